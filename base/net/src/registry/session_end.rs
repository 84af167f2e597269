//! Session termination, at shutdown or by an administrator.

use std::{fmt, sync::Arc, time::Duration};

use thiserror::Error;
use tokio::time::sleep_until;

use super::record::SessionRecord;
use crate::ShutdownSignal;

/// Grace period for a terminated session to finish its current command and send a closing response.
/// After that, for example if the client is not reading, the connection is closed immediately. Any
/// client that is reading receives the response in this time.
pub const SESSION_END_TIMEOUT: Duration = Duration::from_secs(5);

/// Message sent to the client when an administrator terminates a session. It is a valid line of
/// text in all supported protocols.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionEndMessage(Arc<str>);

/// Error for a message that cannot be sent to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the reason must be 1 to {max} printable ASCII characters and must not begin with a bracket",
    max = SessionEndMessage::CHARACTERS_MAX
)]
pub struct SessionEndMessageError;

impl SessionEndMessage {
    /// Maximum message length. Fits easily in an SMTP reply line (512 bytes, RFC 5321 §4.5.3.1.5),
    /// the tightest limit of the three protocols.
    pub const CHARACTERS_MAX: usize = 200;

    /// Validates a message. A leading bracket would be mistaken for a response code (RFC 9051 §9,
    /// `resp-text`; RFC 2449 §8).
    ///
    /// # Errors
    /// Fails if the text is empty, is too long, begins with a bracket, or is not printable ASCII.
    pub fn parse(text: &str) -> Result<SessionEndMessage, SessionEndMessageError> {
        let printable = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        let fits = (1..=SessionEndMessage::CHARACTERS_MAX).contains(&text.len());
        match printable && fits && !text.starts_with('[') {
            true => Ok(SessionEndMessage(text.into())),
            false => Err(SessionEndMessageError),
        }
    }

    /// Text of the message.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for SessionEndMessage {
    fn default() -> SessionEndMessage {
        SessionEndMessage("ended by an administrator".into())
    }
}

impl fmt::Display for SessionEndMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Reason for the end of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEndReason {
    /// The process is shutting down.
    ServerShutdown,
    /// An administrator terminated the session.
    EndedByAdmin(SessionEndMessage),
}

/// Signal for a session to end.
#[derive(Clone)]
pub struct SessionEndSignal {
    shutdown: ShutdownSignal,
    record: Arc<SessionRecord>,
}

impl SessionEndSignal {
    pub(super) fn new(shutdown: ShutdownSignal, record: Arc<SessionRecord>) -> SessionEndSignal {
        SessionEndSignal { shutdown, record }
    }

    /// Returns the reason if termination has been requested.
    pub fn reason(&self) -> Option<SessionEndReason> {
        match self.record.admin_end() {
            Some(end) => Some(SessionEndReason::EndedByAdmin(end.reason.clone())),
            None => (self.shutdown.is_requested()).then_some(SessionEndReason::ServerShutdown),
        }
    }

    /// Waits until termination is requested. Cancel-safe.
    pub async fn wait_for_request(&mut self) -> SessionEndReason {
        tokio::select! {
            biased;
            end = self.record.wait_for_admin_end() => SessionEndReason::EndedByAdmin(end.reason.clone()),
            () = self.shutdown.wait_for_request() => SessionEndReason::ServerShutdown,
        }
    }

    /// Waits until an administrator has terminated the session and its grace period has expired.
    pub async fn wait_until_overdue(self) {
        let deadline = self.record.wait_for_admin_end().await.deadline;
        // Boxed to keep the future small; few sessions end this way.
        Box::pin(sleep_until(deadline)).await;
    }
}

impl fmt::Debug for SessionEndSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Leave({:?})", self.reason())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_a_line_in_every_protocol() {
        for good in ["a", "moved to another machine", &"x".repeat(200)] {
            assert_eq!(SessionEndMessage::parse(good).unwrap().as_str(), good);
        }
        for bad in ["", "a\r\n* OK", "tab\t", "[ALERT] x", "grün", &"x".repeat(201)] {
            assert_eq!(SessionEndMessage::parse(bad), Err(SessionEndMessageError), "{bad:?}");
        }
        assert!(SessionEndMessage::parse(SessionEndMessage::default().as_str()).is_ok());
    }
}
