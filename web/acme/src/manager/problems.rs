//! Certificate problems other than failed orders.

use std::time::Duration;

use super::{CertificateManager, KnownRecords};
use crate::schedule::is_staging;

/// Grace period after startup during which a missing certificate is not reported.
const FIRST_ORDER_TIME: Duration = Duration::from_secs(600);
/// Consecutive ARI failures before a problem is reported: a day's worth, because renewals do not
/// depend on ARI.
const RENEWAL_INFO_FAILURES: u32 = 4;

/// Problem of a certificate that an administrator has to fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateProblem {
    /// Name of the certificate.
    pub id: String,
    /// Description, without a final period.
    pub reason: String,
    /// Suggested remedy, in full sentences.
    pub advice: &'static str,
}

impl CertificateManager {
    /// Problems of this node's certificates, apart from the failures in [`CertificateManager::states`].
    pub fn problems(&self) -> Vec<CertificateProblem> {
        let known = self.known.lock();
        let queries = self.renewal_queries.lock();
        let own = &self.settings.acme.directory;
        let mut problems = dns_problems(&known);
        let mut add = |id: &str, reason: String, advice| {
            let id = id.to_owned();
            problems.push(CertificateProblem { id, reason, advice });
        };
        if let Some((since, error)) = &known.state_error
            && since.elapsed() >= self.settings.timing.lease
        {
            let reason = format!("certificates cannot be read or stored: {error}");
            add(
                "[acme]",
                reason,
                "Check that a quorum of the nodes is up, and that their disks have free space.",
            );
        }
        for wanted in known.wanted.values() {
            let id = wanted.id.as_str();
            let record = known.records.get(id);
            let issued = record.and_then(|record| record.issued.as_ref());
            if let Some(issuer) = issued.map(|issued| &issued.directory) {
                if issuer != own {
                    let advice = match is_staging(own) {
                        true => {
                            "A staging certificate never replaces a trusted one. Revert \
                             acme.directory, and restart."
                        }
                        false => {
                            "Set the same acme.directory on all nodes. To switch to this CA now, run `mailrook certificate renew` on this node."
                        }
                    };
                    add(
                        id,
                        format!(
                            "it was issued by {issuer}, but acme.directory is {own} on this node"
                        ),
                        advice,
                    );
                } else if is_staging(issuer) {
                    let reason = "it was issued by a staging CA, which no client trusts".to_owned();
                    add(
                        id,
                        reason,
                        "Set acme.directory to the production CA on all nodes, and restart.",
                    );
                }
            }
            let is_missing = !wanted.only_if_led_here
                && !known.issued.contains_key(id)
                && !known.waiting_keys.contains_key(id)
                && record.is_none_or(|record| record.failure.is_none());
            if is_missing && self.settings.challenges.is_empty() {
                let reason =
                    "no certificate has been issued, and this node has no listener for ACME challenges".to_owned();
                add(
                    id,
                    reason,
                    "Set acme = [\"*:80\"] in [listen], or add the host name to acme.names on a \
                     node that has an ACME listener.",
                );
            } else if is_missing && self.started.elapsed() >= FIRST_ORDER_TIME {
                let reason = "no certificate has been issued yet".to_owned();
                add(
                    id,
                    reason,
                    "If this persists, check the log, and run `mailrook certificate renew`.",
                );
            }
            if let Some((count, error)) = queries.get(id).and_then(|query| query.failure.as_ref())
                && *count >= RENEWAL_INFO_FAILURES
            {
                let reason = format!("the CA's renewal information is unavailable: {error}");
                add(
                    id,
                    reason,
                    "Check that this node can reach the CA. `mailrook reload` retries immediately.",
                );
            }
        }
        problems
    }
}

fn dns_problems(known: &KnownRecords) -> Vec<CertificateProblem> {
    let mut problems = Vec::new();
    let mut add = |id: &str, reason: &str, advice: &'static str| {
        let (id, reason) = (id.to_owned(), reason.to_owned());
        problems.push(CertificateProblem { id, reason, advice });
    };
    if let Some(error) = &known.dns_file_error {
        add("[acme]", error, "Correct the file, or renewals will fail.");
    }
    for (id, error) in &known.cleanup_errors {
        let advice = "Delete the record yourself, and run `mailrook reload` on this node.";
        add(id, error, advice);
    }
    for (id, reason) in known.waiting_keys.iter().chain(&known.withheld) {
        let advice = "Keep the TLSA records of both the old and the new key published until this \
                      warning ends, and any certificate file for the name has expired. The key \
                      then changes automatically.";
        add(id, reason, advice);
    }
    problems
}
