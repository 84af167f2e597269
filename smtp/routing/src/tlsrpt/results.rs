//! Accumulates a domain's TLS results until its report is due. `merge` combines the counts of
//! several front ends.

use std::net::IpAddr;

use mailrook_dns::{DnsName, https::HttpsError, tlsa::TlsaRecord};
use serde::{Deserialize, Serialize};

use super::report::{
    ReportedTlsPolicy, TlsFailureDetails, TlsPolicyResults, TlsPolicyType, TlsResultType,
};
use crate::{mta_sts, tls::HostCertificateError};

/// Maximum number of policies per report. A domain may change its policy, and with DANE each host
/// has its own.
pub const POLICIES_MAX: usize = 32;

/// Maximum number of distinct failures per policy. Further failures are counted only by result
/// type.
pub const DETAILS_MAX: usize = 256;

/// Maximum length of a failure description.
const REASON_BYTES_MAX: usize = 200;

/// TLS results of a domain by policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainTlsResults {
    policies: Vec<TlsPolicyResults>,
}

/// Result of one session.
#[derive(Clone, Debug)]
pub struct TlsSessionResult {
    /// Policy that applied.
    pub policy: ReportedTlsPolicy,
    /// Failure, if any.
    pub failure: Option<TlsResultType>,
    /// Source IP address of the session on this machine.
    pub sending_ip: Option<IpAddr>,
    /// Name of the receiving MX host.
    pub mx: Option<DnsName>,
    /// IP address of the receiving MX host.
    pub receiving_ip: Option<IpAddr>,
    /// Description of the failure.
    pub reason: Option<String>,
}

impl DomainTlsResults {
    /// Counts a session.
    pub fn add(&mut self, session: TlsSessionResult) {
        let Some(results) = self.policy_results_mut(session.policy) else {
            return;
        };
        let Some(result_type) = session.failure else {
            results.summary.total_successful_session_count += 1;
            return;
        };
        results.summary.total_failure_session_count += 1;
        let reason = session.reason.map(|mut reason| {
            reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
            reason
        });
        let details = TlsFailureDetails {
            result_type,
            sending_mta_ip: session.sending_ip,
            receiving_mx_hostname: session.mx,
            receiving_ip: session.receiving_ip,
            failed_session_count: 1,
            failure_reason_code: reason,
        };
        add_details(&mut results.failure_details, details);
    }

    /// Adds the counts of another front end.
    pub fn merge(&mut self, other: DomainTlsResults) {
        for theirs in other.policies {
            let Some(ours) = self.policy_results_mut(theirs.policy) else {
                continue;
            };
            let (sum, more) = (&mut ours.summary, theirs.summary);
            sum.total_successful_session_count += more.total_successful_session_count;
            sum.total_failure_session_count += more.total_failure_session_count;
            for details in theirs.failure_details {
                add_details(&mut ours.failure_details, details);
            }
        }
    }

    /// True if no session was counted.
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// Results for the report.
    pub fn into_policies(self) -> Vec<TlsPolicyResults> {
        self.policies
    }

    /// Returns a copy of the results in which each failure keeps only its type.
    pub(super) fn without_details(&self) -> DomainTlsResults {
        let mut coarse = self.clone();
        for results in &mut coarse.policies {
            let details = std::mem::take(&mut results.failure_details);
            for one in details {
                let count = one.failed_session_count;
                add_details(
                    &mut results.failure_details,
                    details_without_peer(one.result_type, count),
                );
            }
        }
        coarse
    }

    /// Returns a copy of the results in which each policy keeps only its type.
    pub(super) fn without_texts(&self) -> DomainTlsResults {
        let mut coarse = DomainTlsResults::default();
        for mut results in self.policies.clone() {
            results.policy.policy_string.clear();
            results.policy.mx_host.clear();
            coarse.merge(DomainTlsResults { policies: vec![results] });
        }
        coarse
    }

    /// Results of a policy; `None` if there are too many policies.
    fn policy_results_mut(&mut self, policy: ReportedTlsPolicy) -> Option<&mut TlsPolicyResults> {
        let known = self.policies.iter().position(|results| results.policy == policy);
        let at = match known {
            Some(at) => at,
            None if self.policies.len() == POLICIES_MAX => return None,
            None => {
                self.policies.push(TlsPolicyResults {
                    policy,
                    summary: super::TlsSessionCounts::default(),
                    failure_details: Vec::new(),
                });
                self.policies.len() - 1
            }
        };
        self.policies.get_mut(at)
    }
}

/// Creates failure details that contain only the result type and count.
fn details_without_peer(result_type: TlsResultType, count: u64) -> TlsFailureDetails {
    TlsFailureDetails {
        result_type,
        sending_mta_ip: None,
        receiving_mx_hostname: None,
        receiving_ip: None,
        failed_session_count: count,
        failure_reason_code: None,
    }
}

fn add_details(all: &mut Vec<TlsFailureDetails>, details: TlsFailureDetails) {
    let count = details.failed_session_count;
    let bare = details_without_peer(details.result_type, count);
    let is_same = |known: &TlsFailureDetails, wanted: &TlsFailureDetails| {
        let mut known = known.clone();
        known.failed_session_count = wanted.failed_session_count;
        known == *wanted
    };
    if let Some(known) = all.iter_mut().find(|known| is_same(known, &details)) {
        known.failed_session_count += count;
    } else if all.len() < DETAILS_MAX {
        all.push(details);
    } else if let Some(known) = all.iter_mut().find(|known| is_same(known, &bare)) {
        known.failed_session_count += count;
    } else {
        // Adds at most one extra entry per result type.
        all.push(bare);
    }
}

/// TLSA records in the format of a report's `policy-string` (RFC 8460 §4.4).
pub fn dane_strings(records: &[TlsaRecord]) -> Vec<String> {
    let text = |record: &TlsaRecord| {
        let [usage, selector, matching] = record.numbers();
        // The first 64 octets identify the record; a whole certificate would fill the report.
        let hex = hex::encode(&record.data[..record.data.len().min(64)]);
        format!("{usage} {selector} {matching} {hex}")
    };
    records.iter().map(text).collect()
}

/// Lines and host patterns of an MTA-STS policy in the format of a report.
pub fn mta_sts_strings(policy: &mta_sts::MtaStsPolicy) -> (Vec<String>, Vec<String>) {
    let lines = policy.to_string();
    let patterns = policy.mx.iter().map(ToString::to_string);
    (lines.lines().map(str::to_owned).collect(), patterns.collect())
}

impl ReportedTlsPolicy {
    /// Creates the policy description that is reported for a domain without a TLS policy.
    pub fn no_policy(domain: DnsName) -> ReportedTlsPolicy {
        ReportedTlsPolicy {
            policy_type: TlsPolicyType::NoPolicyFound,
            policy_string: Vec::new(),
            policy_domain: domain,
            mx_host: Vec::new(),
        }
    }

    /// Creates the reported policy description from a host's TLSA records.
    pub fn dane(domain: DnsName, host: &DnsName, records: &[TlsaRecord]) -> ReportedTlsPolicy {
        ReportedTlsPolicy {
            policy_type: TlsPolicyType::Tlsa,
            policy_string: dane_strings(records),
            policy_domain: domain,
            mx_host: vec![host.to_string()],
        }
    }

    /// Creates the reported policy description from an MTA-STS policy.
    pub fn mta_sts(domain: DnsName, policy: &mta_sts::MtaStsPolicy) -> ReportedTlsPolicy {
        let (policy_string, mx_host) = mta_sts_strings(policy);
        ReportedTlsPolicy {
            policy_type: TlsPolicyType::Sts,
            policy_string,
            policy_domain: domain,
            mx_host,
        }
    }
}

impl From<HostCertificateError> for TlsResultType {
    fn from(error: HostCertificateError) -> TlsResultType {
        match error {
            HostCertificateError::DaneMismatch => TlsResultType::ValidationFailure,
            HostCertificateError::WrongName => TlsResultType::CertificateHostMismatch,
            HostCertificateError::Expired => TlsResultType::CertificateExpired,
            HostCertificateError::NotTrusted => TlsResultType::CertificateNotTrusted,
        }
    }
}

impl From<&mta_sts::MtaStsError> for TlsResultType {
    fn from(error: &mta_sts::MtaStsError) -> TlsResultType {
        match error {
            mta_sts::MtaStsError::Fetch(HttpsError::Certificate(_)) => {
                TlsResultType::StsWebpkiInvalid
            }
            mta_sts::MtaStsError::Lookup(_) | mta_sts::MtaStsError::Fetch(_) => {
                TlsResultType::StsPolicyFetchError
            }
            mta_sts::MtaStsError::Invalid(_) => TlsResultType::StsPolicyInvalid,
        }
    }
}

#[cfg(test)]
mod tests;
