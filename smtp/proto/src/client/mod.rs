//! Client side of SMTP (RFC 5321) and LMTP (RFC 2033), as a state machine without socket, clock or store.
//!
//! The caller owns the socket and does what [`SmtpClient::next_step`] returns, until that is
//! [`SmtpClientAction::Closed`]:
//!
//! ```text
//! match client.next_step() {
//!     Write                         => write client.output(), then client.output_sent(count, now),
//!     Read                          => client.receive(&bytes, now), client.connection_lost() at the end or an error,
//!                                      or client.close_if_expired(now) after client.deadline(),
//!     StartTls                      => do the TLS handshake, then client.tls_started(verified, now),
//!     Ready                         => client.send_envelope(envelope, now), or client.quit(now),
//!     NeedBody                      => client.send_body(&text, now), or client.finish_body(now),
//!     ReadyToCommit                 => check the lease, then client.commit(now) or client.abandon(now),
//!     TransactionFinished(outcomes) => one outcome for each recipient, in the envelope's order,
//!     Closed(reason)                => close the connection,
//! }
//! ```
//!
//! Times are a monotonic [`Duration`] since an epoch of the caller's choice. The caller may read
//! while it writes or collects a body. After a failed write it should read once more, because a
//! host that closes the connection often sends the reason first.
//!
//! The client enforces these rules:
//! - every reply must match a command. An unsolicited reply, or a reply to a command that has not
//!   been written yet, ends the connection, so a `250` received before the final dot never counts
//!   as acceptance of the message;
//! - if the connection ends after [`SmtpClient::commit`] but before all final replies, the outcome
//!   is [`RecipientOutcome::Unknown`]. If it ends earlier, the outcome is
//!   [`RecipientOutcome::NotSent`] and the remote host cannot have the message: the data contains
//!   no lone dot (`encoder.rs`), and no BDAT had LAST;
//! - plaintext after the reply to STARTTLS ends the connection, and all state from before the TLS
//!   handshake is discarded;
//! - credentials are sent only under TLS, and never appear in `Debug` output.

mod capabilities;
mod config;
mod encoder;
mod envelope;
mod outcome;
mod output;
mod reply;
mod session_setup;
#[cfg(test)]
mod tests;
mod transaction;

use std::{collections::VecDeque, fmt, time::Duration};

pub use capabilities::RemoteCapabilities;
pub use config::{
    ConnectionSecurity, RemoteProtocol, SmtpClientConfig, SmtpClientTimeouts, SmtpCredentials,
    StartTlsPolicy,
};
pub use envelope::{EnvelopeRecipient, SmtpEnvelope};
pub use outcome::{DisconnectReason, MissingCapability, RecipientOutcome};
pub use reply::{RemoteReply, ReplyParseError};

use crate::limits;
use output::OutputBuffer;
use reply::{RawReply, ReplyReader};
use transaction::ClientTransaction;

/// Command that a reply answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SentCommand {
    /// The connection itself, whose reply is the greeting.
    Connect,
    /// EHLO, or LHLO.
    Ehlo,
    /// HELO, after EHLO was rejected.
    Helo,
    /// STARTTLS.
    StartTls,
    /// XCLIENT.
    Xclient,
    /// AUTH, and each response of its exchange.
    Auth,
    /// RSET.
    Rset,
    /// MAIL.
    Mail,
    /// RCPT for the recipient with this index.
    Rcpt(usize),
    /// DATA.
    Data,
    /// BDAT that is not the last one.
    Bdat,
    /// The final dot, or BDAT LAST. With LMTP, for the recipient with this index.
    EndOfMessage(Option<usize>),
    /// The dot right after DATA when no recipient was accepted.
    EmptyMessage,
    /// QUIT.
    Quit,
    /// No command: the reply was unsolicited.
    Unsolicited,
}

/// Names the command as in a DSN: "in reply to …".
impl fmt::Display for SentCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SentCommand::Connect => "the connection",
            SentCommand::Ehlo => "EHLO",
            SentCommand::Helo => "HELO",
            SentCommand::StartTls => "STARTTLS",
            SentCommand::Xclient => "XCLIENT",
            SentCommand::Auth => "AUTH",
            SentCommand::Rset => "RSET",
            SentCommand::Mail => "MAIL FROM",
            SentCommand::Rcpt(_) => "RCPT TO",
            SentCommand::Data => "DATA",
            SentCommand::Bdat => "BDAT",
            SentCommand::EndOfMessage(_) | SentCommand::EmptyMessage => "the end of the message",
            SentCommand::Quit => "QUIT",
            SentCommand::Unsolicited => "nothing",
        })
    }
}

/// Next action for the caller.
#[derive(Debug, PartialEq, Eq)]
pub enum SmtpClientAction {
    /// Write [`SmtpClient::output`].
    Write,
    /// Read, until [`SmtpClient::deadline`].
    Read,
    /// Perform a TLS handshake as client, then call [`SmtpClient::tls_started`], or [`SmtpClient::connection_lost`] if
    /// it failed.
    StartTls,
    /// Send a message with [`SmtpClient::send_envelope`], or end the connection with [`SmtpClient::quit`].
    Ready,
    /// Provide more message data with [`SmtpClient::send_body`], or end it with
    /// [`SmtpClient::finish_body`].
    NeedBody,
    /// Everything except the end of data has been written and acknowledged. Call
    /// [`SmtpClient::commit`] or [`SmtpClient::abandon`].
    ReadyToCommit,
    /// Take the outcomes of the finished transaction, one for each recipient in the envelope's order.
    TransactionFinished(Vec<RecipientOutcome>),
    /// Close the connection, which has ended for the given reason.
    Closed(DisconnectReason),
}

/// State of the connection, named by what it awaits. The current transaction is in [`SmtpClient::transaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Awaits the greeting, or a reply to EHLO, STARTTLS or AUTH.
    ExpectSetupReply,
    ExpectHandshake,
    ExpectEnvelope,
    /// Awaits the replies to MAIL, RCPT and DATA.
    ExpectEnvelopeReplies,
    /// Awaits message data from the caller.
    ExpectBody,
    /// Awaits the caller's decision to send the end of data.
    ExpectCommit,
    /// Awaits the replies to the end of data.
    ExpectFinalReply,
    /// Awaits outstanding replies that no longer affect the outcome.
    ExpectDrained,
    ExpectQuitReply,
    Closed,
}

/// Client state machine for one connection. The module's documentation shows how to drive it.
pub struct SmtpClient {
    config: SmtpClientConfig,
    tls: ConnectionSecurity,
    capabilities: RemoteCapabilities,
    state: State,
    /// Commands awaiting a reply, each with the output offset of the end of its line.
    pending: VecDeque<(SentCommand, u64)>,
    reader: ReplyReader,
    output: OutputBuffer,
    /// Outcomes of the last transaction, until the caller has taken them.
    last_outcomes: Option<Vec<RecipientOutcome>>,
    /// Reason why the connection ended.
    ended: Option<DisconnectReason>,
    transaction: Option<Box<ClientTransaction>>,
    login: Option<mailrook_sasl::SaslClient>,
    /// True if the remote may still hold part of a transaction: RSET precedes the next one.
    needs_reset: bool,
    /// A 421 reply to the end of data. The connection is closed after the transaction.
    closing: Option<RemoteReply>,
    messages_sent: u32,
    deadline: Option<Duration>,
}

impl SmtpClient {
    /// Creates a client for a connection that was just opened.
    pub fn new(config: SmtpClientConfig, now: Duration) -> SmtpClient {
        let mut client = SmtpClient {
            tls: config.tls,
            config,
            capabilities: RemoteCapabilities::default(),
            state: State::ExpectSetupReply,
            pending: VecDeque::from([(SentCommand::Connect, 0)]),
            reader: ReplyReader::default(),
            output: OutputBuffer::default(),
            last_outcomes: None,
            ended: None,
            transaction: None,
            login: None,
            needs_reset: false,
            closing: None,
            messages_sent: 0,
            deadline: None,
        };
        client.reset_deadline(now);
        client
    }

    /// Returns the next action for the caller. [`SmtpClientAction::TransactionFinished`] is
    /// returned once; every other action is returned until the caller has performed it.
    pub fn next_step(&mut self) -> SmtpClientAction {
        if let Some(outcomes) = self.last_outcomes.take() {
            return SmtpClientAction::TransactionFinished(outcomes);
        }
        if let Some(ended) = &self.ended {
            return SmtpClientAction::Closed(ended.clone());
        }
        if !self.output.is_empty() {
            return SmtpClientAction::Write;
        }
        match self.state {
            State::ExpectHandshake => SmtpClientAction::StartTls,
            State::ExpectEnvelope => SmtpClientAction::Ready,
            State::ExpectBody if self.pending.len() < self.unanswered_chunks_max() => {
                SmtpClientAction::NeedBody
            }
            State::ExpectCommit if self.pending.is_empty() => SmtpClientAction::ReadyToCommit,
            _ => SmtpClientAction::Read,
        }
    }

    /// Processes bytes from the remote.
    pub fn receive(&mut self, mut bytes: &[u8], now: Duration) {
        let mut answered = false;
        while !bytes.is_empty() && self.state != State::Closed {
            if self.state == State::ExpectHandshake {
                self.end_connection(DisconnectReason::PlaintextAfterStartTls);
                break;
            }
            let (taken, result) = self.reader.next(bytes);
            bytes = &bytes[taken..];
            match result {
                Ok(None) => {}
                Ok(Some(raw)) => {
                    answered = true;
                    self.on_reply(&raw);
                }
                Err(error) => self.end_connection(error.into()),
            }
        }
        if answered {
            self.reset_deadline(now);
        }
    }

    /// Bytes to write.
    pub fn output(&self) -> &[u8] {
        self.output.unsent()
    }

    /// Marks `count` bytes of the output as written. Call it before [`Self::receive`] for bytes that were read
    /// afterwards: a reply to a command that is not written yet is a protocol error.
    ///
    /// # Panics
    /// Panics if `count` exceeds the output.
    pub fn output_sent(&mut self, count: usize, now: Duration) {
        self.output.mark_sent(count);
        if count > 0 {
            self.reset_deadline(now);
        }
    }

    /// Ends the connection because it was closed, broke, or could not be secured.
    pub fn connection_lost(&mut self) {
        self.end_connection(DisconnectReason::ConnectionLost);
    }

    /// Deadline for the remote host to respond. `None` while the client is waiting for its caller.
    pub fn deadline(&self) -> Option<Duration> {
        self.deadline
    }

    /// Ends the connection if its deadline has passed. Returns true if it did.
    pub fn close_if_expired(&mut self, now: Duration) -> bool {
        let expired = self.deadline.is_some_and(|deadline| deadline <= now);
        if expired {
            let command = match self.pending.front() {
                Some((command, _)) => *command,
                None if self.state == State::ExpectHandshake => SentCommand::StartTls,
                None => SentCommand::Data,
            };
            self.end_connection(DisconnectReason::TimedOut(command));
        }
        expired
    }

    /// Security of the connection.
    pub fn tls(&self) -> ConnectionSecurity {
        self.tls
    }

    /// True if a message can be sent, now or after the next [`SmtpClientAction::Ready`].
    pub fn is_open(&self) -> bool {
        !matches!(self.state, State::Closed | State::ExpectQuitReply) && self.closing.is_none()
    }

    /// Extensions that the remote offers, as far as known.
    pub fn capabilities(&self) -> &RemoteCapabilities {
        &self.capabilities
    }

    /// Ends the connection with QUIT, after [`SmtpClientAction::Ready`].
    ///
    /// # Panics
    /// Panics within a transaction.
    pub fn quit(&mut self, now: Duration) {
        if self.state == State::Closed {
            return;
        }
        assert_eq!(self.state, State::ExpectEnvelope, "QUIT is only valid between transactions");
        self.send_quit();
        self.reset_deadline(now);
    }

    fn send_quit(&mut self) {
        self.send_command(SentCommand::Quit, b"QUIT\r\n");
        self.state = State::ExpectQuitReply;
    }

    fn send_command(&mut self, command: SentCommand, line: &[u8]) {
        self.output.push(line);
        self.expect_reply(command);
    }

    /// Expects a reply to the last line in the output.
    fn expect_reply(&mut self, command: SentCommand) {
        self.pending.push_back((command, self.output.end_offset()));
    }

    /// Processes one complete reply.
    fn on_reply(&mut self, raw: &RawReply) {
        // A reply to a command that has not been written yet is premature or injected.
        let written = self.output.sent_offset();
        let asked = self.pending.pop_front_if(|(_, line_end)| *line_end <= written);
        let Some((command, _)) = asked else {
            return self.on_unsolicited(RemoteReply::new(SentCommand::Unsolicited, raw));
        };
        let reply = RemoteReply::new(command, raw);
        // RFC 5321 §3.8. A 421 in reply to the end of data is handled like any other 4yz, and then
        // the connection ends.
        if raw.code == 421 {
            match command {
                SentCommand::EndOfMessage(_) => self.closing = Some(reply.clone()),
                SentCommand::Quit => {}
                _ => return self.end_connection(DisconnectReason::ServiceClosing(reply)),
            }
        }
        match command {
            SentCommand::Connect
            | SentCommand::Ehlo
            | SentCommand::Helo
            | SentCommand::StartTls
            | SentCommand::Xclient
            | SentCommand::Auth => self.on_setup_reply(raw, reply),
            SentCommand::Quit => self.end_connection(DisconnectReason::Quit),
            _ => self.on_transaction_reply(reply),
        }
    }

    /// Processes a reply that answers no command.
    fn on_unsolicited(&mut self, mut reply: RemoteReply) {
        let in_text = matches!(self.state, State::ExpectBody | State::ExpectCommit);
        if reply.code == 421 {
            self.end_connection(DisconnectReason::ServiceClosing(reply));
        } else if in_text && reply.code >= 400 {
            // The remote host rejected the message before the end of data. How it will interpret
            // the remaining data is unknown.
            reply.command = SentCommand::Data;
            self.refuse_all(&reply);
            self.end_connection(DisconnectReason::MessageRefusedEarly(reply));
        } else {
            self.end_connection(DisconnectReason::UnexpectedReply(reply));
        }
    }

    /// Ends the connection and its transaction.
    fn end_connection(&mut self, ended: DisconnectReason) {
        if self.state == State::Closed {
            return;
        }
        let ended = match self.state {
            // The reply to QUIT does not matter.
            State::ExpectQuitReply => DisconnectReason::Quit,
            _ => ended,
        };
        if let Some(transaction) = self.transaction.take() {
            self.last_outcomes = Some(transaction.into_outcomes(Some(&ended)));
        }
        self.ended = Some(ended);
        self.state = State::Closed;
        self.pending.clear();
        self.output.clear();
        self.login = None;
        self.deadline = None;
    }

    /// Sets the deadline for the reply or action that is now awaited.
    fn reset_deadline(&mut self, now: Duration) {
        let timeouts = &self.config.timeouts;
        let text = matches!(self.state, State::ExpectBody | State::ExpectCommit);
        let wait = match self.pending.front() {
            _ if self.state == State::ExpectHandshake => Some(timeouts.command),
            None if text && !self.output.is_empty() => Some(timeouts.data_block),
            None => None,
            Some((command, _)) => Some(match command {
                SentCommand::Connect => timeouts.greeting,
                SentCommand::Mail => timeouts.mail,
                SentCommand::Rcpt(_) => timeouts.rcpt,
                SentCommand::Data => timeouts.data,
                SentCommand::Bdat => timeouts.data_block,
                SentCommand::EndOfMessage(_) | SentCommand::EmptyMessage => timeouts.end_of_message,
                SentCommand::Quit => timeouts.quit,
                _ => timeouts.command,
            }),
        };
        self.deadline = wait.map(|wait| now + wait);
    }

    /// Number of unacknowledged BDAT commands at which the client stops requesting more data. With
    /// DATA, no command is unacknowledged at that point.
    fn unanswered_chunks_max(&self) -> usize {
        if self.capabilities.pipelining { limits::CHUNKS_MAX } else { 1 }
    }
}

/// Omits the output buffer, which may contain credentials and mail.
impl fmt::Debug for SmtpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("state", &self.state)
            .field("tls", &self.tls)
            .field("pending", &self.pending)
            .field("deadline", &self.deadline)
            .finish_non_exhaustive()
    }
}
