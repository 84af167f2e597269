//! Results of delivery attempts.

use std::fmt;

/// Result of an attempt for one recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryResult {
    /// The remote host has accepted the message.
    Delivered {
        /// Status from the remote host's reply.
        status: DeliveryDiagnostic,
        /// True if the remote host takes responsibility for the requested DSNs (RFC 3461 §5.2.1),
        /// so this server sends none.
        reports: bool,
        /// True for final delivery to the mailbox, false for an intermediate relay
        /// (RFC 3464 §2.3.3).
        is_final: bool,
    },
    /// Permanent failure: 5yz, or an error that a retry cannot fix.
    Refused(DeliveryDiagnostic),
    /// Temporary failure: 4yz, no connection, or no reply. If the reply to the final dot was lost,
    /// the remote host may still have accepted the message.
    Deferred(DeliveryDiagnostic),
    /// Not attempted for a local reason: the claim was lost, or the runner is stopping.
    NotAttempted,
}

/// Status of a delivery attempt, for DSNs and the queue listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryDiagnostic {
    /// Status code by RFC 3463, such as `4.4.1`.
    pub status: String,
    /// Remote host's reply, such as `550 5.1.1 no such user`; `None` if there was none.
    pub reply: Option<String>,
    /// Name of the remote host that replied.
    pub remote: Option<String>,
    /// Locally generated explanation, if there was no reply.
    pub reason: Option<String>,
}

impl DeliveryDiagnostic {
    /// Creates a locally generated status.
    pub fn local(status: &str, reason: impl Into<String>) -> DeliveryDiagnostic {
        DeliveryDiagnostic {
            status: status.to_owned(),
            reply: None,
            remote: None,
            reason: Some(reason.into()),
        }
    }

    /// Creates a status from a remote host's reply.
    pub fn from_remote(remote: &str, status: &str, reply: impl Into<String>) -> DeliveryDiagnostic {
        DeliveryDiagnostic {
            status: status.to_owned(),
            reply: Some(reply.into()),
            remote: Some(remote.to_owned()),
            reason: None,
        }
    }

    /// Returns the same status with class 4, for an attempt that will be retried (RFC 3463 §2:
    /// persistent transient failure).
    pub(crate) fn as_temporary(&self) -> DeliveryDiagnostic {
        let mut status = self.clone();
        if let Some(rest) = status.status.strip_prefix('5') {
            status.status = format!("4{rest}");
        }
        status
    }

    /// Parses the status of an earlier attempt from the text that the store keeps. A local reason
    /// about a host can quote that host, so nothing after its colon counts as a reply.
    pub(crate) fn parse(text: &str) -> DeliveryDiagnostic {
        if let Some((remote, reply)) = text.split_once(" said: ")
            && !remote.contains(": ")
            && reply.starts_with(|c: char| c.is_ascii_digit())
        {
            let class = if reply.starts_with('5') { "5" } else { "4" };
            let enhanced = reply.split(' ').nth(1);
            let enhanced = enhanced
                .filter(|code| is_status(code) && code.starts_with(['4', '5']))
                .map(str::to_owned);
            let status = enhanced.unwrap_or_else(|| format!("{class}.0.0"));
            return DeliveryDiagnostic::from_remote(remote, &status, reply);
        }
        let reason = text.strip_suffix(')').and_then(|text| text.rsplit_once(" ("));
        match reason.filter(|(_, status)| is_status(status)) {
            Some((reason, status)) => DeliveryDiagnostic::local(status, reason),
            None => DeliveryDiagnostic::local("4.0.0", text),
        }
    }
}

/// True if the text is an enhanced status code: three dot-separated numbers, as in `4.4.1`.
fn is_status(text: &str) -> bool {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    text.split('.').count() == 3 && text.split('.').all(is_number)
}

impl fmt::Display for DeliveryDiagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.remote, &self.reply, &self.reason) {
            (Some(remote), Some(reply), _) => write!(f, "{remote} said: {reply}"),
            (None, Some(reply), _) => f.write_str(reply),
            (_, None, Some(reason)) => write!(f, "{} ({})", reason, self.status),
            (_, None, None) => f.write_str(&self.status),
        }
    }
}

/// Results of an attempt for a whole job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptResults {
    /// One result for each recipient, in the order of the job.
    pub results: Vec<DeliveryResult>,
}

impl AttemptResults {
    /// Assigns the same delivery result to all recipients of a job.
    pub fn all(recipients: usize, outcome: &DeliveryResult) -> AttemptResults {
        AttemptResults { results: vec![outcome.clone(); recipients] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_kept_of_a_try_is_understood() {
        for status in [
            DeliveryDiagnostic::from_remote("mx.remote.test", "4.7.1", "451 4.7.1 come again"),
            DeliveryDiagnostic::from_remote("mx.remote.test", "4.0.0", "421 closing"),
            DeliveryDiagnostic::local(
                "4.4.1",
                "mx.remote.test: no connection: refused (os error 111)",
            ),
        ] {
            assert_eq!(DeliveryDiagnostic::parse(&status.to_string()), status);
        }
        assert_eq!(DeliveryDiagnostic::parse("odd (x)").status, "4.0.0");
    }
}
