//! Back ends that deny relaying for a domain that is assigned to them. That is a configuration
//! error of the site, so it defers mail and is reported to the administrator.

use std::time::Duration;

use mailrook_cache::Cache;
use mailrook_types::Domain;

/// Time for which a relay denial is reported. Each denied retry of queued mail restarts it, so it
/// exceeds the longest default retry delay.
const LIFETIME: Duration = Duration::from_secs(4 * 3600);

/// Maximum number of denials that are remembered.
const ENTRIES_MAX: u64 = 100;

/// Texts with which Postfix, Exim, Exchange, Sendmail and Gmail deny relaying. Their status codes
/// vary, and Exim sends none.
const TEXTS: [&str; 5] = [
    "relay access denied",
    "relay not permitted",
    "unable to relay",
    "relaying denied",
    "relay denied",
];

/// A back end's refusal to accept mail for a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayDenial {
    /// Name of the back end.
    pub backend: String,
    /// Domain of the recipient.
    pub domain: Domain,
    /// The back end's reply.
    pub reply: String,
}

/// Recent denials, by back end and domain. Clones share their state.
#[derive(Clone)]
pub(super) struct RelayDenials(Cache<(String, Domain), RelayDenial>);

impl RelayDenials {
    pub(super) fn new() -> RelayDenials {
        let cache = Cache::builder().max_capacity(ENTRIES_MAX);
        RelayDenials(cache.time_to_live(LIFETIME).build())
    }

    /// Records a failure reply if it is a relay denial. Returns true if it is.
    pub(super) fn record(&self, backend: &str, domain: &Domain, reply: &str) -> bool {
        let is_denial = is_denial(reply);
        if is_denial {
            let denial = RelayDenial {
                backend: backend.to_owned(),
                domain: domain.clone(),
                reply: reply.to_owned(),
            };
            self.0.insert((backend.to_owned(), domain.clone()), denial);
        }
        is_denial
    }

    /// Forgets a denial, because the back end has accepted a recipient in the domain.
    pub(super) fn clear(&self, backend: &str, domain: &Domain) {
        self.0.invalidate(&(backend.to_owned(), domain.clone()));
    }

    pub(super) fn list(&self) -> Vec<RelayDenial> {
        let mut denials = self.0.values();
        denials.sort_by_cached_key(|denial| (denial.backend.clone(), denial.domain.to_string()));
        denials
    }
}

/// True for a relay denial. Replies with an addressing status (RFC 3463 §3.2) are excluded, because
/// they may quote arbitrary text from the sender.
fn is_denial(reply: &str) -> bool {
    let reply = reply.to_ascii_lowercase();
    let status = reply.split(' ').nth(1).unwrap_or_default();
    !matches!(status.get(..4), Some("4.1." | "5.1."))
        && TEXTS.iter().any(|text| reply.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RetrySchedule;

    #[test]
    fn denial_outlasts_every_default_retry_delay() {
        assert!(RetrySchedule::default().longest_delay() < LIFETIME);
    }
}
