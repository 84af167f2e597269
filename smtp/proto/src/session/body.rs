//! Receives message data: DATA up to the final dot, BDAT chunks (RFC 3030), and input that is
//! discarded.

use super::{
    MessageRefusal, PendingDecision, SmtpCloseReason, SmtpSession, SmtpSessionEvent,
    SmtpSessionStep, State,
};
use crate::{
    command::{BodyType, MailCommand},
    config::SmtpServiceKind,
    data::{BodyDecoder, DecodedPart},
    limits,
    reply::{EnhancedCode, ReplyCode, SmtpReply},
};

/// State of a mail transaction.
#[derive(Debug)]
pub(super) struct SessionTransaction {
    pub(super) body: BodyType,
    pub(super) smtputf8: bool,
    /// Number of accepted recipients.
    pub(super) accepted: u32,
    /// Number of rejected recipients.
    pub(super) refused: u32,
    /// Octets of the message so far.
    octets: u64,
    /// Rejection by the session itself, sent after the end of data.
    verdict: Option<SmtpReply>,
    /// Checks line ends across chunks. `None` for BINARYMIME.
    decoder: Option<BodyDecoder>,
    /// True after the first BDAT was accepted.
    pub(super) chunked: bool,
}

/// Progress of the BDAT chunk being received.
#[derive(Clone, Copy, Debug)]
pub(super) struct BdatChunk {
    pub(super) octets: u64,
    pub(super) last: bool,
    /// Announced size, for the reply.
    pub(super) announced: u64,
}

/// Octets to discard, and the reply and state that follow them.
#[derive(Debug)]
pub(super) struct DiscardedInput {
    pub(super) octets: u64,
    reply: SmtpReply,
    times: usize,
    then: Box<State>,
}

impl SessionTransaction {
    /// Starts a transaction with MAIL.
    pub(super) fn new(mail: &MailCommand) -> SessionTransaction {
        SessionTransaction {
            body: mail.body.unwrap_or_default(),
            smtputf8: mail.smtputf8,
            accepted: 0,
            refused: 0,
            octets: 0,
            verdict: None,
            decoder: None,
            chunked: false,
        }
    }

    /// Number of replies that follow the message.
    pub(super) fn reply_count(&self, service: SmtpServiceKind) -> usize {
        if service == SmtpServiceKind::Lmtp { self.accepted as usize } else { 1 }
    }

    /// True if the session has rejected the message. The driver has already been notified.
    pub(super) fn is_refused(&self) -> bool {
        self.verdict.is_some()
    }

    /// Counts decoded data, or rejects the message.
    fn receive<'a>(
        &mut self,
        piece: &DecodedPart<'a>,
        size_max: u64,
    ) -> Option<SmtpSessionStep<'a>> {
        match piece {
            _ if self.verdict.is_some() => None,
            DecodedPart::Text(text) => {
                self.octets += text.len() as u64;
                if self.octets > size_max {
                    self.verdict = Some(too_large_reply(size_max));
                    return Some(SmtpSessionStep::Event(SmtpSessionEvent::MessageRefused(
                        MessageRefusal::TooLarge,
                    )));
                }
                Some(SmtpSessionStep::Text(text))
            }
            DecodedPart::BareNewline => {
                self.verdict = Some(SmtpReply::new(
                    ReplyCode::MailboxUnavailable550,
                    EnhancedCode::INVALID_CHARACTERS,
                    "bare CR or LF in message; lines must end in CRLF (RFC 5321 section 2.3.8)",
                ));
                Some(SmtpSessionStep::Event(SmtpSessionEvent::MessageRefused(
                    MessageRefusal::BareNewline,
                )))
            }
            DecodedPart::End => None,
        }
    }
}

fn too_large_reply(size_max: u64) -> SmtpReply {
    // RFC 1870 §6.
    let text = format!("the message is larger than {size_max} octets");
    SmtpReply::new(ReplyCode::ExceededStorage552, EnhancedCode::MESSAGE_TOO_BIG, text)
}

impl SmtpSession {
    /// Processes input while message data is being received or discarded.
    pub(super) fn read_body<'a>(
        &mut self,
        input: &'a [u8],
    ) -> (usize, Option<SmtpSessionStep<'a>>) {
        let size_max = self.config.size_max;
        let unwanted = match &mut self.state {
            State::ExpectText(transaction, decoder) => {
                let (count, piece) = decoder.next(input);
                if piece == Some(DecodedPart::End) {
                    let event = self
                        .take_transaction()
                        .and_then(|transaction| self.finish_body(transaction));
                    return (count, event.map(SmtpSessionStep::Event));
                }
                let event = piece.and_then(|piece| transaction.receive(&piece, size_max));
                if transaction.verdict.is_none() || event.is_some() {
                    return (count, event);
                }
                count
            }
            State::ExpectChunk(..) => return self.take_chunk(input),
            State::ExpectDiscard(discard) => {
                let count = input.len().min(usize::try_from(discard.octets).unwrap_or(usize::MAX));
                discard.octets -= count as u64;
                count
            }
            _ => 0,
        };
        self.count_discarded(unwanted);
        if let State::ExpectDiscard(discard) = &mut self.state
            && discard.octets == 0
        {
            let then = std::mem::replace(&mut *discard.then, State::Closed);
            let (reply, times) = (discard.reply.clone(), discard.times);
            self.state = then;
            (0..times).for_each(|_| self.write(&reply));
        }
        (unwanted, None)
    }

    /// Counts data received after a rejection, and ends the session if there is too much.
    fn count_discarded(&mut self, octets: usize) {
        self.counters.discarded_octets += octets as u64;
        if self.counters.discarded_octets
            > self.config.size_max.saturating_add(limits::DISCARDED_TEXT_MAX)
        {
            let text = "too much data after the message was rejected";
            let reply = SmtpReply::new(
                ReplyCode::ServiceNotAvailable421,
                EnhancedCode::MESSAGE_TOO_BIG,
                text,
            );
            self.close(&reply, SmtpCloseReason::OutOfSync);
        }
    }

    /// Reads the octets of an accepted BDAT.
    pub(super) fn start_chunk(&mut self, mut transaction: SessionTransaction, chunk: BdatChunk) {
        if !transaction.chunked && transaction.body != BodyType::BinaryMime {
            transaction.decoder = Some(BodyDecoder::for_bdat(self.config.bare_newlines));
        }
        transaction.chunked = true;
        self.state = State::ExpectChunk(transaction, chunk);
    }

    /// Discards the octets of a rejected BDAT (RFC 3030 §2). If `transaction` is given, it ends
    /// with the last chunk; after any other chunk it can only be reset.
    pub(super) fn discard_chunk(
        &mut self,
        chunk: BdatChunk,
        reply: SmtpReply,
        transaction: Option<SessionTransaction>,
    ) {
        let (mut times, mut then) = (1, State::ExpectMail);
        match transaction {
            Some(transaction) if chunk.last => times = transaction.reply_count(self.config.service),
            Some(mut transaction) => {
                transaction.chunked = true;
                transaction.verdict = Some(SmtpReply::new(
                    ReplyCode::BadSequence503,
                    EnhancedCode::INVALID_COMMAND,
                    "an earlier chunk of this message was rejected; send RSET",
                ));
                then = State::ExpectBdat(transaction);
            }
            None => then = std::mem::replace(&mut self.state, State::Closed),
        }
        // A reply is required even if no recipient was accepted.
        self.state = State::ExpectDiscard(DiscardedInput {
            octets: chunk.octets,
            reply,
            times: times.max(1),
            then: Box::new(then),
        });
    }

    /// Checks whether the transaction allows another BDAT. The error is the reply to send.
    pub(super) fn chunk_allowed(
        &self,
        transaction: &SessionTransaction,
        chunk: BdatChunk,
    ) -> Result<(), SmtpReply> {
        if let Some(verdict) = &transaction.verdict {
            return Err(verdict.clone());
        }
        if transaction.octets.saturating_add(chunk.octets) > self.config.size_max {
            return Err(too_large_reply(self.config.size_max));
        }
        Ok(())
    }

    fn take_chunk<'a>(&mut self, input: &'a [u8]) -> (usize, Option<SmtpSessionStep<'a>>) {
        let size_max = self.config.size_max;
        let State::ExpectChunk(transaction, chunk) = &mut self.state else {
            return (0, None);
        };
        if chunk.octets == 0 {
            // A trailing CR may still turn out to be bare.
            let held = if chunk.last { transaction.decoder.take() } else { None };
            let event = held
                .and_then(|mut decoder| decoder.finish())
                .and_then(|piece| transaction.receive(&piece, size_max));
            return (0, event.or_else(|| self.end_of_chunk().map(SmtpSessionStep::Event)));
        }
        let within = &input[..input.len().min(usize::try_from(chunk.octets).unwrap_or(usize::MAX))];
        let (count, piece) = match &mut transaction.decoder {
            Some(decoder) => decoder.next(within),
            None => (within.len(), Some(DecodedPart::Text(within))),
        };
        chunk.octets -= count as u64;
        let refused_before = transaction.verdict.is_some();
        let event = piece.and_then(|piece| transaction.receive(&piece, size_max));
        if refused_before {
            self.count_discarded(count);
        }
        (count, event)
    }

    /// Processes the end of a BDAT.
    fn end_of_chunk(&mut self) -> Option<SmtpSessionEvent> {
        match std::mem::replace(&mut self.state, State::ExpectMail) {
            State::ExpectChunk(transaction, BdatChunk { last: true, .. }) => {
                self.finish_body(transaction)
            }
            State::ExpectChunk(transaction, chunk) => {
                let reply = transaction.verdict.clone().unwrap_or_else(|| {
                    let text = format!("{} octets received", chunk.announced);
                    SmtpReply::new(ReplyCode::Ok250, EnhancedCode::OTHER, text)
                });
                self.write(&reply);
                self.state = State::ExpectBdat(transaction);
                if chunk.announced == 0 {
                    self.count_idle_command();
                }
                None
            }
            _ => None,
        }
    }

    /// Handles the end of data: the driver decides, unless the session has already rejected the
    /// message.
    fn finish_body(&mut self, transaction: SessionTransaction) -> Option<SmtpSessionEvent> {
        if let Some(verdict) = &transaction.verdict {
            (0..transaction.reply_count(self.config.service)).for_each(|_| self.write(verdict));
            return None;
        }
        let octets = transaction.octets;
        self.state = State::ExpectVerdict(transaction);
        self.pending_decision = Some(PendingDecision::Message);
        Some(SmtpSessionEvent::MessageEnd { octets })
    }
}
