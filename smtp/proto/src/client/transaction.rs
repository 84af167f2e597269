//! Outgoing mail transaction: pipelined MAIL, RCPT and DATA (RFC 2920), the message data, the end
//! of data, and the final replies.

use std::{collections::BTreeSet, time::Duration};

use mailrook_types::Domain;

use super::{
    DisconnectReason, MissingCapability, RecipientOutcome, RemoteCapabilities, RemoteProtocol,
    RemoteReply, SentCommand, SmtpClient, SmtpEnvelope, State,
    encoder::{BodyEncoder, BodyFraming},
    envelope::can_require_tls,
};
use crate::{BodyType, EnhancedCode, limits};

/// Message that is being sent.
pub(super) struct ClientTransaction {
    envelope: SmtpEnvelope,
    /// Outcome of each recipient, once decided.
    outcomes: Vec<Option<RecipientOutcome>>,
    /// Indices of the accepted recipients, in their order.
    accepted: Vec<usize>,
    /// True if MAIL carries SMTPUTF8.
    smtputf8: bool,
    /// Uses BDAT instead of DATA.
    chunking: bool,
    /// True if DSN parameters are passed to the remote host.
    dsn: bool,
    mail_sent: bool,
    mail_accepted: bool,
    /// Index of the next recipient for RCPT.
    next: usize,
    /// Number of recipients sent with RCPT, and their domains.
    named: u32,
    domains: BTreeSet<Domain>,
    /// True if no further RCPT is sent.
    no_more_recipients: bool,
    data_sent: bool,
    /// True once message data has been written to the output buffer.
    body_started: bool,
    /// True if the caller abandoned the message before sending any data.
    abandoned: bool,
    /// True once the end of data has been written to the output buffer.
    committed: bool,
    encoder: BodyEncoder,
    /// Data buffered for the next BDAT.
    chunk: Vec<u8>,
}

impl ClientTransaction {
    fn new(
        envelope: SmtpEnvelope,
        offered: &RemoteCapabilities,
        chunking: bool,
    ) -> ClientTransaction {
        let chunking = (chunking || envelope.body == BodyType::BinaryMime) && offered.chunking;
        let form = match (chunking, envelope.body) {
            (false, _) => BodyFraming::DotStuffed,
            (true, BodyType::BinaryMime) => BodyFraming::Binary,
            (true, _) => BodyFraming::Chunked,
        };
        ClientTransaction {
            outcomes: vec![None; envelope.recipients.len()],
            accepted: Vec::new(),
            smtputf8: envelope.uses_smtputf8(offered),
            chunking,
            dsn: offered.dsn,
            mail_sent: false,
            mail_accepted: false,
            next: 0,
            named: 0,
            domains: BTreeSet::new(),
            no_more_recipients: false,
            data_sent: false,
            body_started: false,
            abandoned: false,
            committed: false,
            encoder: BodyEncoder::new(form),
            chunk: Vec::new(),
            envelope,
        }
    }

    /// Next recipient for RCPT, if the remote's limits allow another one (RFC 9422).
    fn next_recipient(&mut self, offered: &RemoteCapabilities) -> Option<usize> {
        while !self.no_more_recipients && self.next < self.outcomes.len() {
            let index = self.next;
            self.next += 1;
            let recipient = &self.envelope.recipients[index];
            if self.outcomes[index].is_some() {
                continue;
            }
            if offered.rcpt_max.is_some_and(|max| self.named >= max) {
                self.next = self.outcomes.len();
                break;
            }
            if let (Some(max), Some(domain)) = (offered.rcpt_domain_max, recipient.domain())
                && !self.domains.contains(domain)
            {
                if self.domains.len() >= max as usize {
                    continue;
                }
                self.domains.insert(domain.clone());
            }
            self.named += 1;
            return Some(index);
        }
        None
    }

    /// Sets a recipient's outcome, unless it has one.
    fn set_outcome(&mut self, index: usize, outcome: RecipientOutcome) {
        self.outcomes[index].get_or_insert(outcome);
    }

    /// Returns the outcomes when the transaction or its connection (`ended`) ends. If the
    /// connection is still open, undecided recipients need another transaction.
    pub(super) fn into_outcomes(self, ended: Option<&DisconnectReason>) -> Vec<RecipientOutcome> {
        let (committed, accepted) = (self.committed, self.accepted);
        let undecided = |index: usize| match ended {
            None => RecipientOutcome::NextTransaction,
            Some(ended) if committed && accepted.contains(&index) => {
                RecipientOutcome::Unknown(ended.clone())
            }
            Some(ended) => RecipientOutcome::NotSent(ended.clone()),
        };
        let outcomes = self.outcomes.into_iter().enumerate();
        outcomes.map(|(index, outcome)| outcome.unwrap_or_else(|| undecided(index))).collect()
    }
}

/// Outcome for a 4yz or 5yz reply.
fn refusal_outcome(reply: &RemoteReply) -> RecipientOutcome {
    if reply.is_permanent() {
        RecipientOutcome::Refused(reply.clone())
    } else {
        RecipientOutcome::Deferred(reply.clone())
    }
}

/// True if a failure reply to RCPT means "too many recipients" (RFC 5321 §4.5.3.1.10): 452, or 552
/// as in RFC 821, with the matching enhanced status code or none. The caller checks that an earlier
/// recipient was accepted.
fn is_too_many_recipients(reply: &RemoteReply) -> bool {
    let said = reply.enhanced == Some(EnhancedCode::TOO_MANY_RECIPIENTS);
    matches!(reply.code, 452 | 552) && (said || reply.enhanced.is_none())
}

impl SmtpClient {
    /// Starts to send a message. If it needs an extension that the remote does not offer, the transaction finishes
    /// without a command.
    ///
    /// # Panics
    /// Panics unless the next action is
    /// [`SmtpClientAction::Ready`](super::SmtpClientAction::Ready), or if there are no recipients.
    pub fn send_envelope(&mut self, envelope: SmtpEnvelope, now: Duration) {
        self.begin_transaction(envelope, false, now);
    }

    /// Like [`SmtpClient::send_envelope`], but without DATA, to learn whether the remote accepts a
    /// recipient. If it does, [`SmtpClientAction::NeedBody`](super::SmtpClientAction::NeedBody)
    /// follows, and the caller must [abandon](SmtpClient::abandon) the transaction.
    ///
    /// # Panics
    /// Panics under the same conditions.
    pub fn probe_envelope(&mut self, envelope: SmtpEnvelope, now: Duration) {
        self.begin_transaction(envelope, true, now);
    }

    fn begin_transaction(&mut self, mut envelope: SmtpEnvelope, is_probe: bool, now: Duration) {
        assert!(!envelope.recipients.is_empty(), "the envelope has no recipients");
        let lacking = envelope.missing_capability(&self.capabilities, self.tls);
        envelope.require_tls &= can_require_tls(&self.capabilities, self.tls);
        let mut transaction =
            ClientTransaction::new(envelope, &self.capabilities, self.config.chunking);
        // With BDAT, nothing follows RCPT until the caller provides data.
        transaction.chunking |= is_probe;
        if self.state == State::Closed {
            // The connection ended after Ready was returned.
            self.last_outcomes = Some(transaction.into_outcomes(self.ended.as_ref()));
            return;
        }
        assert_eq!(self.state, State::ExpectEnvelope, "a transaction is already in progress");
        for index in 0..transaction.outcomes.len() {
            let utf8 = transaction.envelope.recipients[index].needs_smtputf8();
            let alone =
                (utf8 && !self.capabilities.smtputf8).then_some(MissingCapability::SmtpUtf8);
            if let Some(lacking) = lacking.or(alone) {
                transaction.set_outcome(index, RecipientOutcome::Unsupported(lacking));
            }
        }
        if transaction.outcomes.iter().all(Option::is_some) {
            self.last_outcomes = Some(transaction.into_outcomes(None));
            return;
        }
        self.transaction = Some(Box::new(transaction));
        self.state = State::ExpectEnvelopeReplies;
        self.messages_sent += 1;
        self.send_next_commands();
        self.reset_deadline(now);
    }

    /// Adds message data, in chunks of any size. Data added after the transaction has ended is
    /// dropped.
    pub fn send_body(&mut self, text: &[u8], now: Duration) {
        if self.state != State::ExpectBody || text.is_empty() {
            return;
        }
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        let was_empty = self.output.is_empty();
        if transaction.chunking {
            transaction.encoder.encode(text, &mut transaction.chunk);
            if transaction.chunk.len() >= limits::CHUNK_LEN {
                transaction.body_started = true;
                let chunk = std::mem::take(&mut transaction.chunk);
                self.send_command(
                    SentCommand::Bdat,
                    format!("BDAT {}\r\n", chunk.len()).as_bytes(),
                );
                self.output.push(&chunk);
            }
        } else {
            transaction.body_started = true;
            transaction.encoder.encode(text, self.output.buffer());
        }
        if was_empty {
            self.reset_deadline(now);
        }
    }

    /// Marks the message data as complete.
    /// [`SmtpClientAction::ReadyToCommit`](super::SmtpClientAction::ReadyToCommit) follows once all
    /// of it is written.
    pub fn finish_body(&mut self, now: Duration) {
        if self.state != State::ExpectBody {
            return;
        }
        if let Some(transaction) = &mut self.transaction {
            let out = match transaction.chunking {
                true => &mut transaction.chunk,
                false => self.output.buffer(),
            };
            transaction.encoder.finish(out);
            self.state = State::ExpectCommit;
            self.reset_deadline(now);
        }
    }

    /// Sends the end of data: the final dot, or BDAT LAST with the remaining data (at most
    /// [`limits::CHUNK_LEN`] plus one chunk from the caller). From this point the remote host may
    /// have accepted the message.
    ///
    /// # Panics
    /// Panics if the data is incomplete or not fully written.
    pub fn commit(&mut self, now: Duration) {
        if self.state == State::Closed {
            return;
        }
        assert!(
            self.state == State::ExpectCommit && self.output.is_empty() && self.pending.is_empty(),
            "commit() must follow ReadyToCommit"
        );
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        transaction.committed = true;
        let chunk = transaction.chunking.then(|| std::mem::take(&mut transaction.chunk));
        // RFC 2033 §4.2: one reply for each accepted recipient, in their order.
        let verdicts: Vec<Option<usize>> = match self.config.protocol {
            RemoteProtocol::Smtp => vec![None],
            RemoteProtocol::Lmtp => transaction.accepted.iter().copied().map(Some).collect(),
        };
        match &chunk {
            Some(chunk) => self.output.push(format!("BDAT {} LAST\r\n", chunk.len()).as_bytes()),
            None => self.output.push(b".\r\n"),
        }
        for verdict in verdicts {
            self.expect_reply(SentCommand::EndOfMessage(verdict));
        }
        self.output.push(&chunk.unwrap_or_default());
        self.state = State::ExpectFinalReply;
        self.reset_deadline(now);
    }

    /// Abandons the message. If neither DATA nor BDAT has been sent, the connection stays open and
    /// RSET precedes the next message; otherwise the connection is closed without the end of data.
    /// After [`SmtpClient::commit`] the message cannot be abandoned: undecided recipients get
    /// [`RecipientOutcome::Unknown`].
    pub fn abandon(&mut self, now: Duration) {
        let in_text = matches!(self.state, State::ExpectBody | State::ExpectCommit);
        match &mut self.transaction {
            Some(transaction)
                if self.state == State::ExpectEnvelopeReplies && !transaction.data_sent =>
            {
                transaction.abandoned = true;
                transaction.no_more_recipients = true;
                self.advance_transaction();
            }
            Some(transaction) if in_text && transaction.chunking && !transaction.body_started => {
                transaction.abandoned = true;
                self.finish_transaction();
            }
            _ => self.end_connection(DisconnectReason::Abandoned),
        }
        self.reset_deadline(now);
    }

    /// Sends RSET, MAIL, RCPT and DATA, up to the pipelining limit.
    fn send_next_commands(&mut self) {
        let window = if self.capabilities.pipelining { limits::PIPELINE_MAX } else { 1 };
        while self.pending.len() < window {
            let Some(transaction) = self.transaction.as_mut().filter(|t| !t.abandoned) else {
                return;
            };
            let (command, line) = if self.needs_reset {
                self.needs_reset = false;
                (SentCommand::Rset, "RSET\r\n".to_owned())
            } else if !transaction.mail_sent {
                transaction.mail_sent = true;
                (SentCommand::Mail, transaction.envelope.mail_command(&self.capabilities))
            } else if let Some(index) = transaction.next_recipient(&self.capabilities) {
                let recipient = &transaction.envelope.recipients[index];
                let line = recipient.rcpt_command(&self.capabilities, transaction.smtputf8);
                (SentCommand::Rcpt(index), line)
            } else if self.can_send_data() {
                (SentCommand::Data, "DATA\r\n".to_owned())
            } else {
                return;
            };
            if let (SentCommand::Data, Some(transaction)) = (command, &mut self.transaction) {
                transaction.data_sent = true;
            }
            self.send_command(command, line.as_bytes());
        }
    }

    /// True if DATA can be sent: it follows the last RCPT, unless no recipient can still be
    /// accepted.
    fn can_send_data(&self) -> bool {
        let Some(transaction) = &self.transaction else {
            return false;
        };
        let open = self.pending.iter().any(|command| matches!(command, (SentCommand::Rcpt(_), _)));
        let hope = !transaction.accepted.is_empty() || (open && !transaction.no_more_recipients);
        hope && !transaction.chunking && !transaction.data_sent
    }

    /// Processes a reply within a transaction.
    pub(super) fn on_transaction_reply(&mut self, reply: RemoteReply) {
        let failure = reply.code >= 400;
        if !failure && !reply.is_positive() && reply.command != SentCommand::Data {
            return self.end_connection(DisconnectReason::UnexpectedReply(reply));
        }
        match reply.command {
            SentCommand::Rset if failure => {
                return self.end_connection(DisconnectReason::UnexpectedReply(reply));
            }
            SentCommand::Mail if failure => self.refuse_all(&reply),
            SentCommand::Mail => {
                if let Some(transaction) = &mut self.transaction {
                    transaction.mail_accepted = true;
                }
            }
            SentCommand::Rcpt(index) => self.on_rcpt_reply(index, &reply),
            SentCommand::Data => return self.on_data_reply(reply),
            SentCommand::Bdat if failure => {
                self.refuse_all(&reply);
                self.state = State::ExpectDrained;
            }
            // The remote host accepted a message that it has not fully received.
            SentCommand::EndOfMessage(_) if !failure && !self.output.is_empty() => {
                return self.end_connection(DisconnectReason::UnexpectedReply(reply));
            }
            SentCommand::EndOfMessage(index) => self.on_final_reply(index, &reply),
            _ => {}
        }
        self.advance_transaction();
    }

    fn on_rcpt_reply(&mut self, index: usize, reply: &RemoteReply) {
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        if reply.is_positive() {
            if transaction.mail_accepted && transaction.outcomes[index].is_none() {
                transaction.accepted.push(index);
            }
        } else if is_too_many_recipients(reply) && !transaction.accepted.is_empty() {
            // This recipient and all later ones stay undecided.
            transaction.no_more_recipients = true;
        } else if reply.code == 552 && is_too_many_recipients(reply) && reply.enhanced.is_some() {
            // The remote host does not accept even one recipient: treat this as temporary, whatever
            // the reply class.
            transaction.set_outcome(index, RecipientOutcome::Deferred(reply.clone()));
        } else {
            transaction.set_outcome(index, refusal_outcome(reply));
        }
    }

    fn on_data_reply(&mut self, reply: RemoteReply) {
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        match reply.code {
            354 if transaction.accepted.is_empty() => {
                // RFC 2920 §3.1: the client must still send the final dot; the empty message has no
                // recipients.
                self.send_command(SentCommand::EmptyMessage, b".\r\n");
                self.state = State::ExpectDrained;
            }
            354 => self.state = State::ExpectBody,
            400.. => {
                for index in std::mem::take(&mut transaction.accepted) {
                    transaction.set_outcome(index, refusal_outcome(&reply));
                }
                self.finish_transaction();
            }
            _ => self.end_connection(DisconnectReason::UnexpectedReply(reply)),
        }
    }

    /// Processes a reply to the end of the message.
    fn on_final_reply(&mut self, index: Option<usize>, reply: &RemoteReply) {
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        let outcome = match reply.is_positive() {
            true => RecipientOutcome::Delivered { reply: reply.clone(), dsn: transaction.dsn },
            false => refusal_outcome(reply),
        };
        match index {
            Some(index) => transaction.set_outcome(index, outcome),
            None => {
                for index in std::mem::take(&mut transaction.accepted) {
                    transaction.set_outcome(index, outcome.clone());
                }
            }
        }
    }

    /// Applies a failure reply to all undecided recipients, and stops sending RCPT.
    pub(super) fn refuse_all(&mut self, reply: &RemoteReply) {
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        // After RCPT, the failure applies to the accepted recipients, not to those left for another
        // transaction.
        let accepted = std::mem::take(&mut transaction.accepted);
        let all = accepted.is_empty() && !transaction.mail_accepted;
        let indices = if all { (0..transaction.outcomes.len()).collect() } else { accepted };
        for index in indices {
            transaction.set_outcome(index, refusal_outcome(reply));
        }
        transaction.no_more_recipients = true;
    }

    /// Continues after a reply or an action of the caller.
    fn advance_transaction(&mut self) {
        if self.state == State::ExpectEnvelopeReplies {
            self.send_next_commands();
        }
        if !self.pending.is_empty() {
            return;
        }
        let Some(transaction) = &self.transaction else {
            return;
        };
        match self.state {
            State::ExpectEnvelopeReplies
                if transaction.accepted.is_empty() || transaction.abandoned =>
            {
                self.finish_transaction();
            }
            State::ExpectEnvelopeReplies => self.state = State::ExpectBody,
            State::ExpectFinalReply | State::ExpectDrained => self.finish_transaction(),
            _ => {}
        }
    }

    /// Ends the transaction; the connection stays open.
    fn finish_transaction(&mut self) {
        let Some(transaction) = self.transaction.take() else {
            return;
        };
        let (chunking, committed) = (transaction.chunking, self.state == State::ExpectFinalReply);
        let abandoned = transaction.abandoned.then_some(DisconnectReason::Abandoned);
        let outcomes = transaction.into_outcomes(abandoned.as_ref());
        let is_taken = |outcome: &_| matches!(outcome, RecipientOutcome::Delivered { .. });
        // The end of data resets the remote host's transaction state (RFC 5321 §4.1.1.4). RFC 3030
        // does not guarantee this for a rejected BDAT LAST, and an out-of-sequence MAIL would be
        // rejected permanently.
        self.needs_reset = !committed || (chunking && !outcomes.iter().any(is_taken));
        self.last_outcomes = Some(outcomes);
        self.state = State::ExpectEnvelope;
        if let Some(reply) = self.closing.take() {
            self.end_connection(DisconnectReason::ServiceClosing(reply));
        } else if self.capabilities.mail_max.is_some_and(|max| self.messages_sent >= max) {
            self.send_quit();
        }
    }
}
