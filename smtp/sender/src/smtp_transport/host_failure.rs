//! Reasons why no host of a destination could be used, and their effect on its mail.

use std::io;

use mailrook_dns::resolve::LookupError;
use mailrook_routing::tls::{HostCertificateError, HostRefusal};
use mailrook_smtp_proto::client::DisconnectReason;

use crate::{
    DeliveryDiagnostic, DeliveryResult, UnreachableDestination, smtp_connection::disconnect_status,
};

/// Reason why a host, or one of its addresses, was skipped.
#[derive(Debug)]
pub(super) enum HostFailure {
    /// The host's addresses cannot be resolved at the moment.
    NoAddress(LookupError),
    /// The host cannot meet the TLS requirement.
    Refused(HostRefusal),
    /// The connection failed.
    Unreachable(io::Error),
    /// The connection looped back to this machine.
    Loop,
    /// TLS failed.
    Tls(TlsFailure),
    /// The SMTP connection ended during its setup.
    Ended(DisconnectReason),
}

/// Cause of a TLS failure.
#[derive(Clone, Debug)]
pub(super) struct TlsFailure {
    /// Error in the host's certificate, if that was the reason.
    pub(super) fault: Option<HostCertificateError>,
    pub(super) text: String,
}

impl From<&str> for TlsFailure {
    fn from(words: &str) -> TlsFailure {
        TlsFailure { fault: None, text: words.to_owned() }
    }
}

/// Error for a destination without a usable host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NoUsableHost {
    status: DeliveryDiagnostic,
    is_permanent: bool,
    /// True if a message that prefers plaintext to no delivery may still get through.
    pub(super) for_want_of_tls: bool,
}

/// Failures of the hosts that were tried.
#[derive(Debug, Default)]
pub(super) struct HostFailures {
    failures: Vec<(String, HostFailure)>,
    /// True if the timeout expired before the remaining hosts were tried.
    pub(super) timed_out: bool,
}

impl HostFailure {
    fn status(&self, host: &str) -> DeliveryDiagnostic {
        let here = |status: &str, why: &dyn std::fmt::Display| {
            DeliveryDiagnostic::about_host(host, status, why)
        };
        match self {
            // RFC 3463 §3.5: directory server failure; no answer from host; routing loop.
            HostFailure::NoAddress(error) => here("4.4.3", error),
            HostFailure::Unreachable(error) => here("4.4.1", &format!("no connection: {error}")),
            HostFailure::Loop => {
                here("5.4.6", &"mail loops back to this server, which does not host the domain")
            }
            HostFailure::Refused(refusal) => here(refusal.enhanced_status(), refusal),
            // RFC 3463 §3.8: cryptographic failure.
            HostFailure::Tls(why) => here("4.7.5", &format!("TLS failed: {}", why.text)),
            HostFailure::Ended(ended) => disconnect_status(host, ended),
        }
    }

    /// Ranks a failure by how useful it is as a diagnostic. A reply from the host ranks highest.
    fn informativeness(&self) -> u8 {
        match self {
            HostFailure::Ended(
                DisconnectReason::Refused(_) | DisconnectReason::ServiceClosing(_),
            ) => 4,
            HostFailure::Refused(_)
            | HostFailure::Tls(_)
            | HostFailure::Ended(DisconnectReason::TlsUnavailable(_)) => 3,
            HostFailure::Ended(_) => 2,
            HostFailure::Loop | HostFailure::NoAddress(_) | HostFailure::Unreachable(_) => 1,
        }
    }

    fn is_permanent(&self) -> bool {
        match self {
            HostFailure::Loop => true,
            HostFailure::Refused(refusal) => !refusal.is_temporary,
            _ => false,
        }
    }

    fn is_for_want_of_tls(&self) -> bool {
        matches!(
            self,
            HostFailure::Refused(_)
                | HostFailure::Tls(_)
                | HostFailure::Ended(DisconnectReason::TlsUnavailable(_))
        )
    }
}

impl HostFailures {
    pub(super) fn add(&mut self, host: &str, failure: HostFailure) {
        tracing::debug!(host, ?failure, "skipped a host");
        self.failures.push((host.to_owned(), failure));
    }

    /// True if a host looped back to this machine.
    pub(super) fn has_loop(&self) -> bool {
        let mut failures = self.failures.iter();
        failures.any(|(_, failure)| matches!(failure, HostFailure::Loop))
    }

    /// Combines the failures into one error.
    pub(super) fn summarize(&self) -> NoUsableHost {
        let failures = || self.failures.iter().map(|(_, failure)| failure);
        // Among equally informative failures, pick the first, which belongs to the most preferred
        // host.
        let telling = self.failures.iter().rev();
        let telling = telling.max_by_key(|(_, failure)| failure.informativeness());
        let status = match telling {
            Some((host, failure)) => failure.status(host),
            None => DeliveryDiagnostic::local(
                "4.4.1",
                "timed out before any host of the destination was reached",
            ),
        };
        NoUsableHost {
            status,
            is_permanent: !self.timed_out
                && !self.failures.is_empty()
                && failures().all(HostFailure::is_permanent),
            for_want_of_tls: failures().any(HostFailure::is_for_want_of_tls),
        }
    }
}

impl NoUsableHost {
    /// Converts the failure into the delivery result for a single message.
    pub(super) fn to_result(&self) -> DeliveryResult {
        match self.is_permanent {
            true => DeliveryResult::Refused(self.status.clone()),
            false => DeliveryResult::Deferred(self.status.clone()),
        }
    }
}

/// Converts the failure into an error that applies to all mail for the destination.
impl From<NoUsableHost> for UnreachableDestination {
    fn from(error: NoUsableHost) -> UnreachableDestination {
        match error.is_permanent {
            true => UnreachableDestination::Permanent(error.status),
            false => UnreachableDestination::Temporary(error.status),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(failures: Vec<HostFailure>) -> NoUsableHost {
        let mut sum = HostFailures::default();
        for (n, failure) in failures.into_iter().enumerate() {
            sum.add(&format!("mx{n}.test"), failure);
        }
        sum.summarize()
    }

    fn refused() -> HostFailure {
        HostFailure::Unreachable(io::ErrorKind::ConnectionRefused.into())
    }

    #[test]
    fn mail_that_leads_back_fails_unless_a_better_host_may_return() {
        assert!(
            matches!(sum(vec![HostFailure::Loop]).to_result(), DeliveryResult::Refused(status) if status.status == "5.4.6")
        );
        let later = sum(vec![refused(), HostFailure::Loop]).to_result();
        assert!(matches!(later, DeliveryResult::Deferred(status) if status.status == "4.4.1"));
        // Not all hosts were reached in time.
        assert!(matches!(sum(Vec::new()).to_result(), DeliveryResult::Deferred(_)));
        let mut cut_short = HostFailures::default();
        cut_short.add("mx0.test", HostFailure::Loop);
        cut_short.timed_out = true;
        assert!(matches!(cut_short.summarize().to_result(), DeliveryResult::Deferred(_)));
    }

    #[test]
    fn the_most_telling_failure_is_told() {
        let tls = || HostFailure::Tls("the certificate does not match the host name".into());
        let status = sum(vec![refused(), tls(), tls(), refused()]);
        assert!(status.for_want_of_tls && !sum(vec![refused()]).for_want_of_tls);
        assert!(
            matches!(status.to_result(), DeliveryResult::Deferred(status) if status.remote.as_deref() == Some("mx1.test"))
        );
    }
}
