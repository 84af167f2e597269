//! Read deadlines for the client's commands and message data (RFC 5321 §4.5.3.2).

use std::time::Duration;

use tokio::time::Instant;

use crate::settings::SmtpSessionTimeouts;

/// Deadlines for the bytes that a session awaits.
pub(crate) struct ReadDeadlines {
    timeouts: SmtpSessionTimeouts,
    /// Deadline for the next complete command.
    command: Instant,
    /// Deadline for the whole message, even if it is discarded.
    message: Option<Instant>,
}

impl ReadDeadlines {
    /// Starts with the deadline for a command.
    pub(crate) fn new(timeouts: SmtpSessionTimeouts) -> ReadDeadlines {
        ReadDeadlines { timeouts, command: Instant::now() + timeouts.command, message: None }
    }

    /// Restarts the deadline for the next command.
    pub(crate) fn reset_command(&mut self) {
        self.command = Instant::now() + self.timeouts.command;
    }

    /// Sets the deadline for a new message.
    pub(crate) fn begin_message(&mut self) {
        self.message = Some(Instant::now() + self.timeouts.message);
    }

    /// Extends the deadlines by a delay that the server caused.
    pub(crate) fn extend(&mut self, delay: Duration) {
        self.command += delay;
        self.message = self.message.map(|end| end + delay);
    }

    /// Removes the deadline of the last message.
    pub(crate) fn end_message(&mut self) {
        self.message = None;
    }

    /// Deadline for further command input. `is_begun` is true between BDAT chunks, when the message
    /// holds memory and its own deadline still applies.
    pub(crate) fn command_deadline(&mut self, is_begun: bool) -> Instant {
        if !is_begun {
            self.message = None;
        }
        self.message.map_or(self.command, |end| end.min(self.command))
    }

    /// Deadline for further message data. It also applies to discarded data, because a client that
    /// is disconnected early never sees the rejection and retries the message.
    pub(crate) fn text_deadline(&mut self) -> Instant {
        let now = Instant::now();
        let end = self.message.get_or_insert(now + self.timeouts.message);
        (now + self.timeouts.text).min(*end)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_message_has_its_own_time() {
        let timeouts = SmtpSessionTimeouts::default();
        let mut deadlines = ReadDeadlines::new(timeouts);
        let begun = Instant::now();
        assert_eq!(deadlines.command_deadline(false), begun + timeouts.command);
        deadlines.begin_message();
        advance(timeouts.message - Duration::from_secs(1)).await;
        let end = begun + timeouts.message;
        assert_eq!(deadlines.text_deadline(), end);
        deadlines.reset_command();
        assert_eq!(deadlines.command_deadline(true), end);
        // The message was refused: the next command has its normal timeout.
        let next = Instant::now() + timeouts.command;
        assert_eq!(deadlines.command_deadline(false), next);
        // Discarded text has a deadline even if no message was begun.
        assert_eq!(deadlines.text_deadline(), Instant::now() + timeouts.text);
        advance(timeouts.message).await;
        assert!(deadlines.text_deadline() <= Instant::now());
    }
}
