//! Events and results that a session returns to its driver.

use std::fmt;

use crate::command::{HelloName, HelloVerb, MailCommand, RcptCommand};

/// Result of a step.
#[derive(Debug, PartialEq, Eq)]
pub enum SmtpSessionStep<'a> {
    /// Event for the driver.
    Event(SmtpSessionEvent),
    /// Message data with dot-stuffing removed. Contains no bare CR or LF unless the body is
    /// BINARYMIME.
    Text(&'a [u8]),
    /// All input was consumed: send the output, then read more.
    NeedInput,
    /// The output is large: send it before the next step.
    Flush,
    /// The session is over.
    Closed,
}

/// Client action. Each variant documents whether the driver must respond.
#[derive(Debug, PartialEq, Eq)]
pub enum SmtpSessionEvent {
    /// EHLO, HELO or LHLO, which ends a transaction. Answer: accept or reject.
    Hello {
        /// Command that was used.
        verb: HelloVerb,
        /// The client's HELO name.
        name: HelloName,
    },
    /// STARTTLS was accepted. Send the output, do the handshake, and call
    /// [`SmtpSession::tls_started`](crate::SmtpSession::tls_started). If the handshake fails, close the connection.
    StartTls,
    /// AUTH starts. Answer: challenge, accept or reject.
    Auth {
        /// One of the advertised mechanisms, in uppercase.
        mechanism: String,
        /// The initial response, if the client sent one.
        initial: Option<SecretAuthData>,
    },
    /// The response to a challenge. Answer: challenge, accept or reject.
    AuthResponse(SecretAuthData),
    /// The client cancelled the exchange, and the session has replied. No answer.
    AuthCancelled,
    /// MAIL starts a transaction. Answer: accept or reject.
    Mail(MailCommand),
    /// RCPT. Answer: accept or reject.
    Rcpt(RcptCommand),
    /// DATA or the first BDAT: [`SmtpSessionStep::Text`] follows. Answer: accept or reject (which ends the
    /// transaction).
    MessageStart,
    /// The message is complete. Answer: [`SmtpSession::finish_message`](crate::SmtpSession::finish_message).
    MessageEnd {
        /// Size of the message.
        octets: u64,
    },
    /// The session itself rejected the message, and replies to the client. The transaction is over:
    /// discard the data. No answer.
    MessageRefused(MessageRefusal),
    /// RSET ended the transaction, if any. No answer.
    Reset,
    /// Send the output and close the connection. No answer.
    Close(SmtpCloseReason),
}

/// Octets of an AUTH exchange. Its `Debug` output hides them.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretAuthData(pub Vec<u8>);

impl fmt::Debug for SecretAuthData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretAuthData({} bytes)", self.0.len())
    }
}

/// Reason why the session rejected a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageRefusal {
    /// The message exceeds the size limit.
    TooLarge,
    /// The message contains a bare CR or LF.
    BareNewline,
}

/// Reason for the end of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SmtpCloseReason {
    /// The client sent QUIT.
    Quit,
    /// The driver replied with 421 or 521.
    Refused,
    /// Too many errors, rejections, failed logins or commands that transfer no mail.
    TooManyErrors,
    /// The session lost track of command boundaries: an unterminated line, a BDAT of unknown
    /// length, or too much rejected data.
    OutOfSync,
    /// The client pipelined input after STARTTLS.
    PlaintextAfterStartTls,
    /// The client speaks HTTP.
    Http,
    /// The client sent more messages than MAILMAX.
    MailMax,
    /// The server is stopping.
    Draining,
}

/// Input or action that a session awaits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SmtpSessionWait {
    /// A command.
    Command {
        /// True within a transaction or an AUTH exchange.
        transaction: bool,
    },
    /// Message data.
    Text,
    /// The driver's TLS handshake.
    Tls,
    /// The driver's decision.
    Decision,
    /// Waits for nothing, because the session is over.
    Nothing,
}
