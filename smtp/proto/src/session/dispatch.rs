//! Command dispatch: checks that each command is valid in the current state, and rejects it
//! otherwise.

use super::{
    PendingDecision, SmtpCloseReason, SmtpSession, SmtpSessionEvent, State,
    body::{BdatChunk, SessionTransaction},
    event::SecretAuthData,
};
use crate::{
    command::{self, BodyType, ClientCommand, HelloName, HelloVerb, MailCommand, RcptCommand},
    config::SmtpServiceKind,
    limits,
    line::{LineError, ReceivedLine},
    reply::{EnhancedCode as E, ReplyCode as R, SmtpReply},
};

impl SmtpSession {
    /// Processes input while the session expects a command line.
    pub(super) fn read_line(&mut self, input: &[u8]) -> (usize, Option<SmtpSessionEvent>) {
        let auth = matches!(self.state, State::ExpectAuthResponse);
        let (count, line) = self.line.next(input, auth);
        let Some(line) = line else {
            return (count, None);
        };
        self.counters.lines += 1;
        let event = match line {
            ReceivedLine::Bad(bad) => self.bad_line(bad, auth),
            ReceivedLine::Whole(line) if auth => self.auth_response(&line),
            ReceivedLine::Whole(line) => {
                let earlier = self.refusals.len();
                let event = self.command_line(&line, count < input.len());
                self.name_refused_command(earlier, &line);
                event
            }
        };
        (count, event)
    }

    fn command_line(&mut self, line: &str, has_more_input: bool) -> Option<SmtpSessionEvent> {
        let needs_no_name =
            self.config.hello_optional || self.config.service == SmtpServiceKind::Submission;
        if needs_no_name && let Some((verb, name)) = command::parse_nameless_hello(line) {
            return self.command(ClientCommand::Hello(verb, name));
        }
        match command::parse(line) {
            // Commands pipelined after STARTTLS arrived in plaintext, but would be treated as if
            // protected by TLS. A rejected STARTTLS changes no state, so the next command is
            // processed normally.
            Ok(ClientCommand::StartTls) if has_more_input && self.starttls_refusal().is_none() => {
                self.plaintext_after_starttls()
            }
            Ok(command) => self.command(command),
            Err(malformed) => {
                self.reject_command(&malformed.reply);
                if malformed.fatal {
                    self.closing = Some(SmtpCloseReason::OutOfSync);
                }
                None
            }
        }
    }

    fn bad_line(&mut self, bad: LineError, auth: bool) -> Option<SmtpSessionEvent> {
        let (code, enhanced, text) = match bad {
            LineError::BareLf => {
                (R::SyntaxError500, E::SYNTAX, "bare LF received; command lines must end in CRLF")
            }
            LineError::Control => {
                (R::SyntaxError500, E::SYNTAX, "a command line must not contain control characters")
            }
            LineError::NotUtf8 => {
                (R::SyntaxError500, E::SYNTAX, "a command line must be ASCII or UTF-8")
            }
            LineError::TooLong if auth => {
                (R::SyntaxError500, E::AUTH_LINE_TOO_LONG, "the line is too long")
            }
            LineError::TooLong | LineError::Unterminated => {
                (R::SyntaxError500, E::SYNTAX, "the line is too long")
            }
        };
        self.reject_command(&SmtpReply::new(code, enhanced, text));
        if bad == LineError::Unterminated {
            self.closing = Some(SmtpCloseReason::OutOfSync);
        }
        if auth {
            self.state = State::ExpectMail;
            return Some(SmtpSessionEvent::AuthCancelled);
        }
        None
    }

    fn command(&mut self, command: ClientCommand) -> Option<SmtpSessionEvent> {
        let outside = matches!(self.state, State::ExpectHello | State::ExpectMail);
        if self.draining && outside && command != ClientCommand::Quit {
            let reply = SmtpReply::new(
                R::ServiceNotAvailable421,
                E::SYSTEM_SHUTTING_DOWN,
                "server shutting down",
            );
            self.close(&reply, SmtpCloseReason::Draining);
            return None;
        }
        match command {
            ClientCommand::Hello(verb, name) => return self.hello(verb, name),
            ClientCommand::Mail(mail) => return self.run_handler(SmtpSession::mail, mail),
            ClientCommand::Rcpt(_) if self.is_recipient_limit_reached() => self.defer_recipient(),
            ClientCommand::Rcpt(rcpt) => return self.run_handler(SmtpSession::rcpt, rcpt),
            ClientCommand::Data => return self.run_handler(|session, ()| session.data(), ()),
            ClientCommand::Bdat { octets, last } => {
                return self.bdat(BdatChunk { octets, last, announced: octets });
            }
            ClientCommand::Rset => return Some(self.reset()),
            ClientCommand::Auth { mechanism, initial } => {
                return self.run_handler(
                    |session, (mechanism, initial)| session.auth(mechanism, initial),
                    (mechanism, initial),
                );
            }
            ClientCommand::StartTls => {
                return self.run_handler(|session, ()| session.starttls(), ());
            }
            ClientCommand::Quit => {
                let reply = SmtpReply::new(R::Closing221, E::OTHER, "goodbye");
                self.close(&reply, SmtpCloseReason::Quit);
            }
            ClientCommand::Noop => self.write_idle_reply(&SmtpReply::new(R::Ok250, E::OTHER, "ok")),
            // RFC 5321 §3.5.3: does not reveal which addresses exist.
            ClientCommand::Vrfy => {
                self.write_idle_reply(&SmtpReply::new(
                    R::CannotVerify252,
                    E::ADDRESS,
                    "cannot verify the user, but will attempt delivery",
                ));
            }
            ClientCommand::Expn => {
                self.reject_command(&SmtpReply::new(
                    R::NotImplemented502,
                    E::INVALID_COMMAND,
                    "EXPN is not supported",
                ));
            }
            ClientCommand::Help => self.write_idle_reply(&SmtpReply::new(
                R::Help214,
                E::OTHER,
                "this is Mailrook; see RFC 5321 for the commands",
            )),
            ClientCommand::Http => {
                let reply =
                    SmtpReply::new(R::ServiceNotAvailable421, E::SECURITY, "this is a mail server");
                self.close(&reply, SmtpCloseReason::Http);
            }
        }
        None
    }

    /// Runs `handle`, and sends any error it returns as the reply to a client error.
    fn run_handler<T>(
        &mut self,
        handle: impl FnOnce(&mut SmtpSession, T) -> Result<SmtpSessionEvent, SmtpReply>,
        argument: T,
    ) -> Option<SmtpSessionEvent> {
        match handle(self, argument) {
            Ok(event) => Some(event),
            Err(reply) => {
                self.reject_command(&reply);
                None
            }
        }
    }

    fn write_idle_reply(&mut self, reply: &SmtpReply) {
        self.write(reply);
        self.count_idle_command();
    }

    fn hello(&mut self, verb: HelloVerb, name: HelloName) -> Option<SmtpSessionEvent> {
        // RFC 2033 §4.1: LMTP has only LHLO, which SMTP does not have.
        if (verb == HelloVerb::Lhlo) != (self.config.service == SmtpServiceKind::Lmtp) {
            self.reject_command(&command::unknown_command());
            return None;
        }
        self.count_idle_command();
        if self.closing.is_some() {
            return None;
        }
        // RFC 5321 §4.1.4: has the effect of RSET.
        self.state = State::ExpectHello;
        self.pending_decision = Some(PendingDecision::Hello(verb));
        Some(SmtpSessionEvent::Hello { verb, name })
    }

    fn mail(&mut self, mail: MailCommand) -> Result<SmtpSessionEvent, SmtpReply> {
        match self.state {
            State::ExpectHello if self.config.hello_optional => {}
            State::ExpectHello => return Err(self.hello_required_reply()),
            State::ExpectMail => {}
            _ => return Err(bad_sequence_reply("nested MAIL command")),
        }
        let config = &self.config;
        if config.auth_required && !self.authenticated {
            let must_encrypt = self.mechanisms().is_empty();
            // RFC 3207 §4, RFC 4954 §6.
            let text =
                if must_encrypt { "must issue STARTTLS first" } else { "authentication required" };
            return Err(SmtpReply::new(R::AuthRequired530, E::SECURITY, text));
        }
        let uses_extension = mail.size.is_some() || mail.body.is_some() || mail.smtputf8;
        let uses_dsn = mail.ret.is_some() || mail.envid.is_some();
        // The AUTH= parameter is ignored, even if AUTH is not advertised: RFC 4954 §5 allows a
        // server to distrust it.
        if (uses_extension && !self.extended && !config.hello_optional)
            || (uses_dsn && !config.offers_dsn())
            || (mail.smtputf8 && config.hides("SMTPUTF8"))
            || (mail.require_tls && !self.offers_require_tls())
        {
            return Err(extension_not_offered_reply());
        }
        if mail.size.is_some_and(|size| size > config.size_max) {
            let text = format!("the message is larger than {} octets", config.size_max);
            return Err(SmtpReply::new(R::ExceededStorage552, E::MESSAGE_TOO_BIG, text));
        }
        if mail.non_ascii && !mail.smtputf8 {
            // RFC 6531 §3.5.
            return Err(SmtpReply::new(
                R::MailboxUnavailable550,
                E::NON_ASCII_ADDRESS,
                "this address requires SMTPUTF8",
            ));
        }
        if self.counters.mails >= config.mail_max {
            let text = "too many messages on one connection";
            self.closing = Some(SmtpCloseReason::MailMax);
            return Err(SmtpReply::new(R::ServiceNotAvailable421, E::SECURITY, text));
        }
        self.pending_decision = Some(PendingDecision::Mail(SessionTransaction::new(&mail)));
        Ok(SmtpSessionEvent::Mail(mail))
    }

    fn rcpt(&mut self, rcpt: RcptCommand) -> Result<SmtpSessionEvent, SmtpReply> {
        let State::ExpectRcpt(transaction) = &self.state else {
            return Err(bad_sequence_reply("need MAIL command"));
        };
        if (rcpt.notify.is_some() || rcpt.original.is_some()) && !self.config.offers_dsn() {
            return Err(extension_not_offered_reply());
        }
        if rcpt.non_ascii && !transaction.smtputf8 {
            let text = "this address requires SMTPUTF8";
            return Err(SmtpReply::new(R::MailboxNameNotAllowed553, E::NON_ASCII_ADDRESS, text));
        }
        self.pending_decision = Some(PendingDecision::Rcpt);
        Ok(SmtpSessionEvent::Rcpt(rcpt))
    }

    fn is_recipient_limit_reached(&self) -> bool {
        matches!(&self.state, State::ExpectRcpt(transaction) if transaction.accepted >= self.config.rcpt_max)
    }

    /// Defers a RCPT beyond the limit with 452 (RFC 5321 §4.5.3.1.10), so that the client sends to
    /// the remaining recipients later. This does not count as an error, because the client may not
    /// know the limit.
    fn defer_recipient(&mut self) {
        let reply = SmtpReply::new(
            R::InsufficientStorage452,
            E::TOO_MANY_RECIPIENTS,
            "too many recipients",
        );
        self.write(&reply);
        if self.counters.excess_rcpts == 0 {
            self.record_refusal(&reply);
        }
        self.counters.excess_rcpts += 1;
        if self.counters.excess_rcpts > limits::EXCESS_RCPT_MAX {
            self.close_for_abuse("too many recipients");
        }
    }

    fn data(&mut self) -> Result<SmtpSessionEvent, SmtpReply> {
        match &self.state {
            State::ExpectRcpt(transaction) => {
                check_recipients(transaction)?;
                if transaction.body == BodyType::BinaryMime {
                    // RFC 3030 §3.
                    return Err(bad_sequence_reply("BODY=BINARYMIME requires BDAT"));
                }
            }
            State::ExpectBdat(_) => {
                return Err(bad_sequence_reply("DATA is not allowed after BDAT"));
            }
            _ => return Err(bad_sequence_reply("need MAIL command")),
        }
        self.pending_decision = Some(PendingDecision::Data);
        Ok(SmtpSessionEvent::MessageStart)
    }

    fn bdat(&mut self, chunk: BdatChunk) -> Option<SmtpSessionEvent> {
        let (allowed, first) = match &self.state {
            _ if self.config.hides("CHUNKING") => {
                let text = "BDAT is not available; use DATA";
                let reply = SmtpReply::new(R::NotImplemented502, E::INVALID_COMMAND, text);
                (Err(reply), true)
            }
            State::ExpectRcpt(transaction) => (
                check_recipients(transaction).and_then(|()| self.chunk_allowed(transaction, chunk)),
                true,
            ),
            State::ExpectBdat(transaction) => (self.chunk_allowed(transaction, chunk), false),
            _ => (Err(bad_sequence_reply("need MAIL command")), true),
        };
        match allowed {
            Ok(()) if first => {
                self.pending_decision = Some(PendingDecision::Bdat(chunk));
                Some(SmtpSessionEvent::MessageStart)
            }
            Ok(()) => {
                if let Some(transaction) = self.take_transaction() {
                    self.start_chunk(transaction, chunk);
                }
                None
            }
            Err(reply) => self.reject_chunk(chunk, reply, first),
        }
    }

    /// Rejects a BDAT. The client sends the chunk's octets regardless.
    fn reject_chunk(
        &mut self,
        chunk: BdatChunk,
        reply: SmtpReply,
        first: bool,
    ) -> Option<SmtpSessionEvent> {
        self.counters.errors += 1;
        if first {
            self.record_refusal(&reply);
        }
        if chunk.octets > self.config.size_max.saturating_add(limits::DISCARDED_TEXT_MAX)
            || self.counters.errors >= limits::ERRORS_MAX
        {
            self.close(&reply, SmtpCloseReason::OutOfSync);
            return None;
        }
        let transaction = match self.state {
            State::ExpectRcpt(_) | State::ExpectBdat(_) => self.take_transaction(),
            _ => None,
        };
        // The driver may hold earlier chunks and must be notified, unless it already knows why the
        // transaction cannot continue.
        let news =
            !first && transaction.as_ref().is_some_and(|transaction| !transaction.is_refused());
        self.discard_chunk(chunk, reply, transaction);
        news.then_some(SmtpSessionEvent::MessageRefused(super::MessageRefusal::TooLarge))
    }

    fn reset(&mut self) -> SmtpSessionEvent {
        if !matches!(self.state, State::ExpectHello) {
            self.state = State::ExpectMail;
        }
        self.write_idle_reply(&SmtpReply::new(R::Ok250, E::OTHER, "reset"));
        SmtpSessionEvent::Reset
    }

    fn starttls(&mut self) -> Result<SmtpSessionEvent, SmtpReply> {
        if let Some(refusal) = self.starttls_refusal() {
            return Err(refusal);
        }
        self.state = State::ExpectTls;
        self.write_status(R::Ready220, E::OTHER, "ready to start TLS");
        Ok(SmtpSessionEvent::StartTls)
    }

    fn starttls_refusal(&self) -> Option<SmtpReply> {
        if !self.config.starttls {
            let text = "STARTTLS is not available";
            return Some(SmtpReply::new(R::NotImplemented502, E::INVALID_COMMAND, text));
        }
        if self.tls {
            return Some(bad_sequence_reply("TLS is already active"));
        }
        // RFC 3207 §4.2: the handshake resets the session state, including authentication. No
        // legitimate client wants that, and keeping the login would hand it to whoever performs the
        // handshake.
        if self.authenticated {
            return Some(bad_sequence_reply("already authenticated"));
        }
        match self.state {
            State::ExpectMail if self.extended => None,
            State::ExpectHello | State::ExpectMail => Some(self.hello_required_reply()),
            _ => Some(bad_sequence_reply("not allowed during a mail transaction")),
        }
    }

    fn plaintext_after_starttls(&mut self) -> Option<SmtpSessionEvent> {
        let text = "improper pipelining after STARTTLS (RFC 3207 section 4.2)";
        self.close(
            &SmtpReply::new(R::TransactionFailed554, E::INVALID_COMMAND, text),
            SmtpCloseReason::PlaintextAfterStartTls,
        );
        None
    }

    fn auth(
        &mut self,
        mechanism: String,
        initial: Option<Vec<u8>>,
    ) -> Result<SmtpSessionEvent, SmtpReply> {
        let config = &self.config;
        if config.mechanisms_tls.is_empty() && config.mechanisms_plaintext.is_empty() {
            return Err(SmtpReply::new(
                R::NotImplemented502,
                E::INVALID_COMMAND,
                "AUTH is not available",
            ));
        }
        match self.state {
            State::ExpectMail if self.extended => {}
            State::ExpectHello | State::ExpectMail => return Err(self.hello_required_reply()),
            _ => return Err(bad_sequence_reply("not allowed during a mail transaction")),
        }
        if self.authenticated {
            return Err(bad_sequence_reply("already authenticated"));
        }
        if !self.mechanisms().contains(&mechanism) {
            if !self.tls && config.mechanisms_tls.contains(&mechanism) {
                let text = "this mechanism requires encryption; issue STARTTLS first";
                return Err(SmtpReply::new(R::EncryptionRequired538, E::ENCRYPTION_REQUIRED, text));
            }
            let text = "authentication mechanism not supported";
            return Err(SmtpReply::new(R::ParameterNotImplemented504, E::INVALID_ARGUMENTS, text));
        }
        self.pending_decision = Some(PendingDecision::Auth);
        Ok(SmtpSessionEvent::Auth { mechanism, initial: initial.map(SecretAuthData) })
    }

    fn auth_response(&mut self, line: &str) -> Option<SmtpSessionEvent> {
        let refusal = match line {
            // RFC 4954 §4.
            "*" => SmtpReply::new(R::ParameterError501, E::SECURITY, "authentication cancelled"),
            _ => match command::decode_response(line) {
                Ok(response) => {
                    self.pending_decision = Some(PendingDecision::Auth);
                    return Some(SmtpSessionEvent::AuthResponse(SecretAuthData(response)));
                }
                Err(reply) => reply,
            },
        };
        self.state = State::ExpectMail;
        self.reject_command(&refusal);
        Some(SmtpSessionEvent::AuthCancelled)
    }

    fn hello_required_reply(&self) -> SmtpReply {
        bad_sequence_reply(if self.config.service == SmtpServiceKind::Lmtp {
            "send LHLO first"
        } else {
            "send EHLO first"
        })
    }
}

fn check_recipients(transaction: &SessionTransaction) -> Result<(), SmtpReply> {
    match transaction {
        SessionTransaction { accepted: 1.., .. } => Ok(()),
        // RFC 5321 §3.3, RFC 2033 §4.2.
        SessionTransaction { refused: 1.., .. } => {
            Err(SmtpReply::new(R::TransactionFailed554, E::INVALID_COMMAND, "no valid recipients"))
        }
        _ => Err(bad_sequence_reply("need RCPT command")),
    }
}

fn bad_sequence_reply(text: &'static str) -> SmtpReply {
    SmtpReply::new(R::BadSequence503, E::INVALID_COMMAND, text)
}

fn extension_not_offered_reply() -> SmtpReply {
    let text = "parameter requires an extension that was not advertised";
    SmtpReply::new(R::ParametersNotRecognised555, E::INVALID_ARGUMENTS, text)
}
