//! Problems that no failed order shows.

use std::time::Duration;

use super::CertificateManager;
use crate::schedule::is_staging;

/// Time after a start in which a missing certificate is expected.
const FIRST_ORDER_TIME: Duration = Duration::from_secs(600);
/// Failed ARI queries in a row that are reported: a day's worth, since renewals do not depend on them.
const RENEWAL_INFO_FAILURES: u32 = 4;

/// Problem of a certificate that an administrator has to fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateProblem {
    /// Name of the certificate.
    pub id: String,
    /// Description, without a final period.
    pub reason: String,
    /// Remedy, in sentences.
    pub advice: &'static str,
}

impl CertificateManager {
    /// Problems of this node's certificates, apart from the failures in [`CertificateManager::states`].
    pub fn problems(&self) -> Vec<CertificateProblem> {
        let known = self.known.lock();
        let queries = self.renewal_queries.lock();
        let own = &self.settings.directory;
        let mut problems = Vec::new();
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
                "Check that a quorum of the nodes is up, and that their disks have space.",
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
                            "A staging CA never replaces a trusted certificate. Set acme.directory back, and restart."
                        }
                        false => {
                            "Set the same acme.directory on all nodes. To switch to this CA now, run `mailrook certificate renew` here."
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
                    let reason = "it is from a staging CA, which no client trusts".to_owned();
                    add(
                        id,
                        reason,
                        "Set acme.directory to the production CA on all nodes, and restart.",
                    );
                }
            }
            let is_missing = !wanted.only_if_led_here
                && !known.issued.contains_key(id)
                && record.is_none_or(|record| record.failure.is_none());
            if is_missing && self.settings.challenges.is_empty() {
                let reason =
                    "there is none, and this node has no port for ACME challenges".to_owned();
                add(
                    id,
                    reason,
                    "Set acme = [\"*:80\"] in [listen], or add the name to acme.names of a node that has it.",
                );
            } else if is_missing && self.started.elapsed() >= FIRST_ORDER_TIME {
                let reason = "there is none yet".to_owned();
                add(
                    id,
                    reason,
                    "If this lasts, see the log, and run `mailrook certificate renew`.",
                );
            }
            if let Some((count, error)) = queries.get(id).and_then(|query| query.failure.as_ref())
                && *count >= RENEWAL_INFO_FAILURES
            {
                let reason = format!("the CA's renewal information is unavailable: {error}");
                add(
                    id,
                    reason,
                    "Check that this node reaches the CA. `mailrook reload` retries at once.",
                );
            }
        }
        problems
    }
}
