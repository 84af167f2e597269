//! Server side of a session: the valid commands in each state, and their replies.
//!
//! States are named after the input they expect. When the driver must decide something, the session
//! pauses with a [`PendingDecision`] until the driver calls [`SmtpSession::accept`],
//! [`SmtpSession::reject`], [`SmtpSession::finish_message`] or [`SmtpSession::challenge`]. Replies
//! accumulate in one buffer, so a pipelined group of commands is answered with a single write
//! (RFC 2920).

mod body;
mod dispatch;
mod event;
mod refusal;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};

pub use event::{
    MessageRefusal, SecretAuthData, SmtpCloseReason, SmtpSessionEvent, SmtpSessionStep,
    SmtpSessionWait,
};
pub use refusal::RefusedCommand;

use self::body::{BdatChunk, DiscardedInput, SessionTransaction};
use crate::{
    command::HelloVerb,
    config::{SmtpServiceKind, SmtpSessionConfig},
    data::BodyDecoder,
    limits,
    line::LineReader,
    reply::{EnhancedCode, ReplyCode, SmtpReply},
};

/// Server state machine for one connection. The crate's documentation shows how to drive it.
#[derive(Debug)]
pub struct SmtpSession {
    config: Arc<SmtpSessionConfig>,
    state: State,
    pending_decision: Option<PendingDecision>,
    line: LineReader,
    output: Vec<u8>,
    closing: Option<SmtpCloseReason>,
    /// True after EHLO or LHLO: extensions may be used.
    extended: bool,
    tls: bool,
    authenticated: bool,
    draining: bool,
    /// Mechanisms set by [`SmtpSession::offer_mechanisms`]. If `None`, the configured mechanisms
    /// apply.
    offered: Option<Vec<String>>,
    counters: Counters,
    /// Rejected commands that the driver has not collected yet.
    refusals: Vec<RefusedCommand>,
}

/// Counters that enforce a session's limits. All but the first two are reset when a message is
/// accepted.
#[derive(Debug, Default)]
struct Counters {
    lines: u64,
    mails: u32,
    errors: u32,
    refusals: u32,
    idle_commands: u32,
    excess_rcpts: u32,
    auth_failures: u32,
    /// Octets of messages that were read and discarded.
    discarded_octets: u64,
}

/// State, named by the input that is awaited.
#[derive(Debug)]
enum State {
    /// Awaits EHLO: the client has connected, or TLS has just started.
    ExpectHello,
    /// Awaits MAIL: HELO has been accepted, and no transaction is open.
    ExpectMail,
    /// Awaits RCPT, DATA or BDAT, after MAIL.
    ExpectRcpt(SessionTransaction),
    /// Awaits message data up to the final dot, after 354.
    ExpectText(SessionTransaction, BodyDecoder),
    /// Awaits the octets that BDAT announced.
    ExpectChunk(SessionTransaction, BdatChunk),
    /// Awaits the next BDAT, after one without LAST.
    ExpectBdat(SessionTransaction),
    /// Discards the octets of a rejected BDAT.
    ExpectDiscard(DiscardedInput),
    /// Awaits the driver's decision about a complete message.
    ExpectVerdict(SessionTransaction),
    /// Awaits the client's SASL response, after 334.
    ExpectAuthResponse,
    /// Awaits the driver's TLS handshake, after the 220 reply to STARTTLS.
    ExpectTls,
    /// Waits for nothing, because the session is over.
    Closed,
}

/// Decision that the driver must make before the next step.
#[derive(Debug)]
enum PendingDecision {
    Greeting,
    Hello(HelloVerb),
    Mail(SessionTransaction),
    Rcpt,
    Data,
    Bdat(BdatChunk),
    Message,
    Auth,
}

impl SmtpSession {
    /// Creates a session. The first decision is the greeting: [`accept`](SmtpSession::accept) sends
    /// 220, and [`reject`](SmtpSession::reject) rejects the client. `tls` is true for implicit TLS
    /// (RFC 8314 §3).
    pub fn new(config: Arc<SmtpSessionConfig>, tls: bool) -> SmtpSession {
        SmtpSession {
            config,
            state: State::ExpectHello,
            pending_decision: Some(PendingDecision::Greeting),
            line: LineReader::default(),
            output: Vec::new(),
            closing: None,
            extended: false,
            tls,
            authenticated: false,
            draining: false,
            offered: None,
            counters: Counters::default(),
            refusals: Vec::new(),
        }
    }

    /// Consumes a prefix of `input`, and returns its length and the result. Pass the remainder to
    /// the next call. `input` may be empty, to poll for a result that needs no input.
    ///
    /// # Panics
    /// Panics if the last event was not answered, or the handshake was not done.
    pub fn step<'a>(&mut self, input: &'a [u8]) -> (usize, SmtpSessionStep<'a>) {
        assert!(
            self.pending_decision.is_none(),
            "a decision on {:?} is pending",
            self.pending_decision
        );
        assert!(!matches!(self.state, State::ExpectTls), "the TLS handshake is pending");
        let mut taken = 0;
        loop {
            if let Some(reason) = self.closing.take() {
                self.state = State::Closed;
                return (taken, SmtpSessionStep::Event(SmtpSessionEvent::Close(reason)));
            }
            if self.output.len() > limits::OUTPUT_MAX {
                return (taken, SmtpSessionStep::Flush);
            }
            let rest = &input[taken..];
            let due = match &self.state {
                State::Closed => return (taken, SmtpSessionStep::Closed),
                State::ExpectChunk(_, chunk) => chunk.octets == 0,
                State::ExpectDiscard(discard) => discard.octets == 0,
                _ => false,
            };
            if rest.is_empty() && !due {
                return (taken, SmtpSessionStep::NeedInput);
            }
            let (count, step) = match self.state {
                State::ExpectText(..) | State::ExpectChunk(..) | State::ExpectDiscard(_) => {
                    self.read_body(rest)
                }
                _ => {
                    let (count, event) = self.read_line(rest);
                    (count, event.map(SmtpSessionStep::Event))
                }
            };
            taken += count;
            if let Some(step) = step {
                return (taken, step);
            }
        }
    }

    /// Accepts the pending request: the connection, HELO name, sender, recipient, credentials, or
    /// start of a message.
    ///
    /// # Panics
    /// Panics if no such decision is pending. [`SmtpSessionEvent::MessageEnd`] is answered by
    /// [`finish_message`](SmtpSession::finish_message).
    pub fn accept(&mut self) {
        use EnhancedCode as E;
        match self.pending_decision.take() {
            Some(PendingDecision::Greeting) => self.write_greeting(),
            Some(PendingDecision::Hello(verb)) => self.write_hello_reply(verb),
            Some(PendingDecision::Mail(transaction)) => {
                self.counters.mails += 1;
                self.state = State::ExpectRcpt(transaction);
                self.write_status(ReplyCode::Ok250, E::OTHER, "sender ok");
            }
            Some(PendingDecision::Rcpt) => {
                if let State::ExpectRcpt(transaction) = &mut self.state {
                    transaction.accepted += 1;
                }
                self.write_status(ReplyCode::Ok250, E::RECIPIENT_VALID, "recipient ok");
            }
            Some(PendingDecision::Data) => {
                let Some(transaction) = self.take_transaction() else {
                    return;
                };
                self.state = State::ExpectText(
                    transaction,
                    BodyDecoder::for_data(self.config.bare_newlines),
                );
                self.write(&SmtpReply::without_enhanced_code(
                    ReplyCode::StartMail354,
                    "go ahead, end with <CRLF>.<CRLF>",
                ));
            }
            Some(PendingDecision::Bdat(chunk)) => {
                let Some(transaction) = self.take_transaction() else {
                    return;
                };
                self.start_chunk(transaction, chunk);
            }
            Some(PendingDecision::Auth) => {
                self.authenticated = true;
                self.state = State::ExpectMail;
                self.write_status(ReplyCode::AuthSucceeded235, E::SECURITY, "authenticated");
            }
            question @ (Some(PendingDecision::Message) | None) => {
                panic!("accept() is not valid for {question:?}")
            }
        }
    }

    /// Rejects the pending request. A 421 reply (or 521 as the greeting) also ends the session.
    ///
    /// # Panics
    /// Panics if no such decision is pending, or the reply is not a failure.
    pub fn reject(&mut self, reply: SmtpReply) {
        assert!(reply.code.is_failure(), "{reply} is not a failure reply");
        let ends = matches!(reply.code, ReplyCode::ServiceNotAvailable421 | ReplyCode::NoMail521);
        match self.pending_decision.take() {
            Some(PendingDecision::Greeting) => self.close(&reply, SmtpCloseReason::Refused),
            Some(PendingDecision::Hello(_)) => {
                self.state = State::ExpectHello;
                self.write(&reply);
            }
            Some(PendingDecision::Mail(_)) => self.refuse_address(&reply),
            Some(PendingDecision::Rcpt) => {
                if let State::ExpectRcpt(transaction) = &mut self.state {
                    transaction.refused += 1;
                }
                self.refuse_address(&reply);
            }
            Some(PendingDecision::Data) => {
                self.state = State::ExpectMail;
                self.write(&reply);
            }
            Some(PendingDecision::Bdat(_)) if ends => self.close(&reply, SmtpCloseReason::Refused),
            Some(PendingDecision::Bdat(chunk)) => {
                let transaction = self.take_transaction();
                self.discard_chunk(chunk, reply, transaction);
            }
            Some(PendingDecision::Auth) => self.auth_failed(&reply),
            question @ (Some(PendingDecision::Message) | None) => {
                panic!("reject() is not valid for {question:?}")
            }
        }
        if ends && self.closing.is_none() {
            self.closing = Some(SmtpCloseReason::Refused);
        }
    }

    /// Answers [`SmtpSessionEvent::MessageEnd`]: with one reply for SMTP, or one for each accepted recipient in their
    /// order for LMTP (RFC 2033 §4.2).
    ///
    /// # Panics
    /// Panics if no message awaits its reply, or the number of replies is wrong.
    pub fn finish_message(&mut self, replies: &[SmtpReply]) {
        let (Some(PendingDecision::Message), State::ExpectVerdict(transaction)) =
            (self.pending_decision.take(), &self.state)
        else {
            panic!("finish_message() called without a pending message");
        };
        assert_eq!(
            replies.len(),
            transaction.reply_count(self.config.service),
            "one reply per recipient is required"
        );
        self.state = State::ExpectMail;
        replies.iter().for_each(|reply| self.write(reply));
        if replies.iter().any(|reply| !reply.code.is_failure()) {
            let Counters { lines, mails, .. } = self.counters;
            self.counters = Counters { lines, mails, ..Counters::default() };
        }
        if replies.iter().any(|reply| reply.code == ReplyCode::ServiceNotAvailable421) {
            self.closing = Some(SmtpCloseReason::Refused);
        }
    }

    /// Answers [`SmtpSessionEvent::Auth`] or [`SmtpSessionEvent::AuthResponse`] with the next challenge (334).
    ///
    /// # Panics
    /// Panics if no exchange is open.
    pub fn challenge(&mut self, challenge: &[u8]) {
        let question = self.pending_decision.take();
        assert!(
            matches!(question, Some(PendingDecision::Auth)),
            "challenge() is not valid for {question:?}"
        );
        self.state = State::ExpectAuthResponse;
        self.output.extend_from_slice(b"334 ");
        self.output.extend_from_slice(STANDARD.encode(challenge).as_bytes());
        self.output.extend_from_slice(b"\r\n");
    }

    /// Continues after the handshake for [`SmtpSessionEvent::StartTls`]. All state from before the
    /// handshake is discarded (RFC 3207 §4.2).
    ///
    /// # Panics
    /// Panics if no handshake was requested.
    pub fn tls_started(&mut self) {
        assert!(matches!(self.state, State::ExpectTls), "no STARTTLS was accepted");
        self.tls = true;
        self.extended = false;
        self.line = LineReader::default();
        self.offered = None;
        self.state = State::ExpectHello;
    }

    /// Overrides the configured SASL mechanisms for this connection, until TLS starts. Channel
    /// binding depends on the connection (RFC 5802 §6).
    pub fn offer_mechanisms(&mut self, mechanisms: impl IntoIterator<Item = impl Into<String>>) {
        self.offered = Some(mechanisms.into_iter().map(Into::into).collect());
    }

    /// Stops accepting new transactions: the next command outside a transaction gets 421.
    pub fn drain(&mut self) {
        self.draining = true;
    }

    /// Ends the session in any state with `reply`, for example on a timeout or at shutdown.
    pub fn shut_down(&mut self, reply: &SmtpReply) {
        self.pending_decision = None;
        self.closing = None;
        self.write(reply);
        self.state = State::Closed;
    }

    /// Replies not yet sent.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// Marks `count` bytes of the output as sent.
    pub fn output_sent(&mut self, count: usize) {
        self.output.drain(..count);
        // A connection may be idle for minutes between messages, so free a buffer that grew during
        // a burst.
        if self.output.is_empty() && self.output.capacity() > limits::COMMAND_LINE_MAX * 2 {
            self.output = Vec::new();
        }
    }

    /// Input or action that the session awaits. It determines the timeout.
    pub fn waits_for(&self) -> SmtpSessionWait {
        match self.state {
            _ if self.pending_decision.is_some() => SmtpSessionWait::Decision,
            State::ExpectText(..) | State::ExpectChunk(..) | State::ExpectDiscard(_) => {
                SmtpSessionWait::Text
            }
            State::ExpectTls => SmtpSessionWait::Tls,
            State::ExpectHello | State::ExpectMail => {
                SmtpSessionWait::Command { transaction: false }
            }
            State::Closed => SmtpSessionWait::Nothing,
            _ => SmtpSessionWait::Command { transaction: true },
        }
    }

    /// Number of lines received from the client: commands and SASL responses, but not message data.
    pub fn lines_seen(&self) -> u64 {
        self.counters.lines
    }

    /// Number of replies that [`finish_message`](SmtpSession::finish_message) needs after
    /// [`SmtpSessionEvent::MessageEnd`].
    pub fn replies_due(&self) -> usize {
        match &self.state {
            State::ExpectVerdict(transaction) => transaction.reply_count(self.config.service),
            _ => 0,
        }
    }

    /// True if the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        self.tls
    }

    /// True after a successful AUTH.
    #[cfg(test)]
    pub(crate) fn is_authenticated(&self) -> bool {
        self.authenticated
    }

    /// True after EHLO or LHLO.
    pub fn is_esmtp(&self) -> bool {
        self.extended
    }

    fn write_greeting(&mut self) {
        let protocol = if self.config.service == SmtpServiceKind::Lmtp { "LMTP" } else { "ESMTP" };
        self.write(&SmtpReply::without_enhanced_code(
            ReplyCode::Ready220,
            format!("{} {protocol} Mailrook", self.config.hostname),
        ));
    }

    /// Replies to HELO, EHLO or LHLO with the extensions that are offered now.
    fn write_hello_reply(&mut self, verb: HelloVerb) {
        self.state = State::ExpectMail;
        self.extended = verb != HelloVerb::Helo;
        let config = &self.config;
        let mut text = config.hostname.to_string();
        if self.extended {
            // BINARYMIME is accepted but not advertised: IMAP and POP3 clients and most remote
            // hosts cannot handle such mail.
            let size = format!(" {}", config.size_max);
            let limits = format!(" MAILMAX={} RCPTMAX={}", config.mail_max, config.rcpt_max);
            for (keyword, parameters) in [
                ("PIPELINING", ""),
                ("8BITMIME", ""),
                ("SMTPUTF8", ""),
                ("CHUNKING", ""),
                ("ENHANCEDSTATUSCODES", ""),
                ("HELP", ""),
                ("SIZE", size.as_str()),
                ("LIMITS", limits.as_str()),
            ] {
                if !config.hides(keyword) {
                    text.extend(["\n", keyword, parameters]);
                }
            }
            if config.offers_dsn() {
                text.push_str("\nDSN");
            }
            if self.offers_require_tls() {
                text.push_str("\nREQUIRETLS");
            }
            if config.starttls && !self.tls && !self.authenticated {
                text.push_str("\nSTARTTLS");
            }
            let mechanisms = self.mechanisms();
            if !mechanisms.is_empty() && !self.authenticated {
                text.push_str(&format!("\nAUTH {}", mechanisms.join(" ")));
            }
        }
        self.write(&SmtpReply::without_enhanced_code(ReplyCode::Ok250, text));
    }

    /// True if REQUIRETLS is offered, which needs TLS (RFC 8689 §2).
    fn offers_require_tls(&self) -> bool {
        self.config.require_tls && self.tls
    }

    /// SASL mechanisms that are offered now.
    fn mechanisms(&self) -> &[String] {
        match &self.offered {
            Some(mechanisms) => mechanisms,
            None => self.config.mechanisms(self.tls),
        }
    }

    fn write(&mut self, reply: &SmtpReply) {
        reply.write_to(&mut self.output);
    }

    fn write_status(&mut self, code: ReplyCode, enhanced: EnhancedCode, text: &'static str) {
        self.write(&SmtpReply::new(code, enhanced, text));
    }

    fn close(&mut self, reply: &SmtpReply, reason: SmtpCloseReason) {
        self.write(reply);
        self.closing = Some(reason);
    }

    /// Replies to a client error. Too many errors end the session.
    fn reject_command(&mut self, reply: &SmtpReply) {
        self.write(reply);
        self.record_refusal(reply);
        self.counters.errors += 1;
        if self.counters.errors >= limits::ERRORS_MAX {
            self.close_for_abuse("too many errors");
        }
    }

    /// Rejects a sender or recipient on behalf of the driver. Too many rejections end the session.
    fn refuse_address(&mut self, reply: &SmtpReply) {
        self.write(reply);
        self.counters.refusals += 1;
        if self.counters.refusals >= limits::REFUSALS_MAX {
            self.close_for_abuse("too many rejected addresses");
        }
    }

    /// Counts a command that transfers no mail. Too many such commands end the session.
    fn count_idle_command(&mut self) {
        self.counters.idle_commands += 1;
        if self.counters.idle_commands >= limits::IDLE_COMMANDS_MAX {
            self.close_for_abuse("too many commands without mail");
        }
    }

    fn close_for_abuse(&mut self, what: &'static str) {
        let reply = SmtpReply::new(ReplyCode::ServiceNotAvailable421, EnhancedCode::SECURITY, what);
        self.close(&reply, SmtpCloseReason::TooManyErrors);
    }

    fn auth_failed(&mut self, reply: &SmtpReply) {
        self.state = State::ExpectMail;
        self.write(reply);
        self.counters.auth_failures += 1;
        if self.counters.auth_failures >= limits::AUTH_FAILURES_MAX {
            self.close_for_abuse("too many failed authentications");
        }
    }

    /// Takes the transaction out of the state, which becomes [`State::ExpectMail`].
    fn take_transaction(&mut self) -> Option<SessionTransaction> {
        match std::mem::replace(&mut self.state, State::ExpectMail) {
            State::ExpectRcpt(transaction)
            | State::ExpectBdat(transaction)
            | State::ExpectText(transaction, _) => Some(transaction),
            _ => None,
        }
    }
}
