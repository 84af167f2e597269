//! Milter session as a state machine without I/O.
//!
//! The caller starts a command ([`MilterSession::mail`], [`MilterSession::rcpt`], [`MilterSession::message`]), and then
//! calls [`MilterSession::step`] until it returns [`MilterStep::Done`]: write, read, or take the verdict. Each command
//! waits for the reply to the previous one, if the milter replies to it at all.

use std::mem;

use bytes::{Bytes, BytesMut};
use mailrook_smtp_proto::SmtpReply;
use mailrook_types::ReversePath;

use super::{
    long_field,
    macros::{MacroContext, MacroStage},
    milter_reply::MilterReply,
    negotiation::{self, NegotiatedOptions, StepFlags},
    packet::{self, MilterProtocolError},
};
use crate::{
    envelope::{HookClientInfo, MailFrom, RcptTo},
    message::{EditableMessage, MessageEdit},
    verdict::RecipientChange,
};

/// Maximum body chunk per packet (`MILTER_CHUNK_SIZE`).
const CHUNK_BYTES: usize = long_field::DATA_BYTES_MAX;

/// Maximum output buffered while no reply is expected.
const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// Maximum changes per message and milter. Removing all `Received` fields of a looping message
/// takes a hundred.
const EDITS_MAX: usize = 1_000;

/// Total size of the header fields that a milter may add.
const ADDED_BYTES_MAX: usize = 1 << 20;

/// Next action for the caller.
#[derive(Debug, PartialEq, Eq)]
pub enum MilterStep {
    /// Write [`MilterSession::output`].
    Write,
    /// Read into [`MilterSession::input`].
    Read,
    /// The command is complete.
    Done(MilterVerdict),
}

/// Verdict on a command.
#[derive(Debug, PartialEq, Eq)]
pub enum MilterVerdict {
    /// Continue.
    Pass,
    /// Reject.
    Refuse(SmtpReply),
    /// Accept the message and drop it, ignoring all further verdicts.
    Discard,
    /// Final verdict on a message: accept it with these changes.
    Changed(Box<HookChanges>),
}

/// Changes that a hook makes to a message.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct HookChanges {
    pub(crate) edits: Vec<MessageEdit>,
    pub(crate) recipients: Vec<RecipientChange>,
    pub(crate) reverse_path: Option<ReversePath>,
    /// Reason for a quarantine.
    pub(crate) quarantine: Option<String>,
    /// Kinds of changes that could not be made.
    pub(crate) unsupported: Vec<&'static str>,
}

/// Next command to send.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MilterCommand {
    Negotiate,
    Connect,
    Hello,
    Mail,
    Rcpt(RcptTo),
    Data,
    Field(usize),
    EndOfHeader,
    /// Body chunk that starts at this offset.
    Body(usize),
    EndOfMessage,
}

/// Commands that the milter still wants.
#[derive(Clone, Debug, PartialEq, Eq)]
enum FilterInterest {
    All,
    /// No commands until the next message; the current one is accepted.
    NextMessage,
    /// No commands until the next message; the current one will be discarded.
    Discarded,
    /// No more commands; all mail on the connection is accepted.
    Accepted,
    /// No more commands; all mail on the connection is rejected.
    Refused(SmtpReply),
}

/// Session with one milter.
#[derive(Debug)]
pub struct MilterSession {
    client: HookClientInfo,
    sender: MailFrom,
    id: String,
    /// `None` before the negotiation.
    options: Option<NegotiatedOptions>,
    interest: FilterInterest,
    /// True between `MAIL` and the end of the transaction.
    in_transaction: bool,
    next: Option<MilterCommand>,
    awaiting_reply: Option<MilterCommand>,
    message: Option<EditableMessage>,
    changed: HookChanges,
    added: usize,
    body_max: usize,
    body: BytesMut,
    input: BytesMut,
    output: Vec<u8>,
}

impl MilterSession {
    /// Creates a session for a client. A milter may replace the body by one of at most `body_max` octets.
    pub fn new(client: HookClientInfo, body_max: usize) -> MilterSession {
        MilterSession {
            client,
            sender: MailFrom { reverse_path: ReversePath::Null, parameters: Vec::new() },
            id: String::new(),
            options: None,
            interest: FilterInterest::All,
            in_transaction: false,
            next: None,
            awaiting_reply: None,
            message: None,
            changed: HookChanges::default(),
            added: 0,
            body_max,
            body: BytesMut::new(),
            input: BytesMut::new(),
            output: Vec::new(),
        }
    }

    /// Starts `MAIL`, preceded by any connection and HELO commands not yet sent to the milter.
    pub fn mail(&mut self, client: &HookClientInfo, sender: MailFrom) {
        self.reset();
        let greeted_anew = (&client.helo, &client.tls) != (&self.client.helo, &self.client.tls);
        self.client = client.clone();
        self.sender = sender;
        if matches!(self.interest, FilterInterest::NextMessage | FilterInterest::Discarded) {
            self.interest = FilterInterest::All;
        }
        self.begin_command(match self.options {
            None => MilterCommand::Negotiate,
            Some(_) if greeted_anew => MilterCommand::Hello,
            Some(_) => MilterCommand::Mail,
        });
    }

    /// Starts `RCPT`.
    pub fn rcpt(&mut self, recipient: RcptTo) {
        self.begin_command(MilterCommand::Rcpt(recipient));
    }

    /// Starts a message, named `id` in the logs.
    pub fn message(&mut self, id: &str, message: EditableMessage) {
        id.clone_into(&mut self.id);
        self.message = Some(message);
        self.begin_command(MilterCommand::Data);
    }

    /// Aborts the transaction. The milter is notified with the next command.
    pub fn reset(&mut self) {
        if mem::take(&mut self.in_transaction) {
            packet::write(&mut self.output, b'A', &[]);
        }
        self.message = None;
        self.id.clear();
        self.changed = HookChanges::default();
        self.body.clear();
        self.added = 0;
    }

    /// Data to write. The caller clears it.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    /// Buffer for data that was read.
    pub fn input(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// Returns the next action for the caller.
    ///
    /// # Errors
    /// Fails if the milter breaks the protocol. The session cannot be used any more.
    pub fn step(&mut self) -> Result<MilterStep, MilterProtocolError> {
        loop {
            let due = self.awaiting_reply.is_some() || self.next.is_none();
            if self.output.len() >= OUTPUT_BYTES_MAX || (due && !self.output.is_empty()) {
                return Ok(MilterStep::Write);
            }
            if let Some(command) = &self.awaiting_reply {
                let Some((letter, data)) = packet::read(&mut self.input)? else {
                    return Ok(MilterStep::Read);
                };
                let command = command.clone();
                if let Some(answer) = self.handle_reply(&command, letter, data)? {
                    return Ok(MilterStep::Done(answer));
                }
            } else if let Some(command) = self.next.take() {
                self.send_command(command);
            } else {
                return Ok(MilterStep::Done(self.standing_verdict()));
            }
        }
    }

    /// Starts a command, unless the milter has already given a final verdict.
    fn begin_command(&mut self, command: MilterCommand) {
        self.awaiting_reply = None;
        self.next = (self.interest == FilterInterest::All).then_some(command);
    }

    /// Returns the verdict that applies while the milter wants no more commands.
    fn standing_verdict(&self) -> MilterVerdict {
        match &self.interest {
            FilterInterest::Refused(reply) => MilterVerdict::Refuse(reply.clone()),
            FilterInterest::Discarded => MilterVerdict::Discard,
            _ => MilterVerdict::Pass,
        }
    }

    /// Sends a command if the milter wants it. Its macros are sent in any case, as in Postfix.
    fn send_command(&mut self, command: MilterCommand) {
        let Some(options) = &self.options else {
            packet::write(&mut self.output, b'O', &[&negotiation::offer()]);
            self.awaiting_reply = Some(MilterCommand::Negotiate);
            self.next = Some(MilterCommand::Connect);
            return;
        };
        let known = MacroContext {
            client: &self.client,
            sender: &self.sender,
            recipient: match &command {
                MilterCommand::Rcpt(recipient) => Some(recipient),
                _ => None,
            },
            id: &self.id,
        };
        let (letter, step, stage) = command.protocol_details();
        if let Some(stage) = stage {
            let macros = known.encode_macros(stage, options);
            packet::write(&mut self.output, b'D', &[&[letter], &macros]);
        }
        let wanted = step.is_none_or(|step| options.is_wanted(step));
        let answers = step.is_none_or(|step| options.is_answered(step));
        self.next = self.next_command(&command, wanted);
        self.in_transaction |= command == MilterCommand::Mail;
        if wanted && self.write_command(&command, letter) && answers {
            self.awaiting_reply = Some(command);
        }
    }

    /// Writes the command's packet. Returns false if there is nothing to send.
    fn write_command(&mut self, command: &MilterCommand, letter: u8) -> bool {
        let out = &mut self.output;
        match command {
            MilterCommand::Connect => packet::write(out, letter, &[&connect_data(&self.client)]),
            MilterCommand::Hello => packet::write(out, letter, &[&text(&self.client.helo), &[0]]),
            MilterCommand::Mail => {
                let path = self.sender.reverse_path.to_string();
                packet::write(out, letter, &[&path_and_parameters(&path, &self.sender.parameters)]);
            }
            MilterCommand::Rcpt(recipient) => {
                let path = format!("<{}>", recipient.address);
                packet::write(out, letter, &[&path_and_parameters(&path, &recipient.parameters)]);
            }
            MilterCommand::Field(n) => {
                let field = self.message.as_ref().and_then(|message| message.field(*n));
                let Some(field) = field.filter(|field| !field.name().is_empty()) else {
                    return false;
                };
                let spaced =
                    self.options.as_ref().is_some_and(NegotiatedOptions::keeps_leading_space);
                let value = header_value(field.value(), spaced);
                let (name, value) = long_field::truncate_field(field.name(), &value);
                packet::write(out, letter, &[name, &[0], value, &[0]]);
            }
            MilterCommand::Body(at) => {
                let chunk = self.chunk(*at);
                if chunk.is_empty() {
                    return false;
                }
                packet::write(&mut self.output, letter, &[&chunk]);
            }
            MilterCommand::Negotiate
            | MilterCommand::Data
            | MilterCommand::EndOfHeader
            | MilterCommand::EndOfMessage => {
                packet::write(out, letter, &[]);
            }
        }
        true
    }

    /// Next command after `command`. Unwanted fields and bodies are skipped as a whole.
    fn next_command(&self, command: &MilterCommand, wanted: bool) -> Option<MilterCommand> {
        let message = self.message.as_ref();
        match command {
            MilterCommand::Negotiate => Some(MilterCommand::Connect),
            MilterCommand::Connect => Some(MilterCommand::Hello),
            MilterCommand::Hello => Some(MilterCommand::Mail),
            MilterCommand::Mail | MilterCommand::Rcpt(_) | MilterCommand::EndOfMessage => None,
            MilterCommand::Data => Some(MilterCommand::Field(0)),
            MilterCommand::Field(n) => {
                let more = wanted && message.is_some_and(|message| message.field(n + 1).is_some());
                Some(match more {
                    true => MilterCommand::Field(n + 1),
                    false => MilterCommand::EndOfHeader,
                })
            }
            MilterCommand::EndOfHeader => Some(MilterCommand::Body(0)),
            MilterCommand::Body(at) => {
                let next = at + CHUNK_BYTES;
                let more = wanted && message.is_some_and(|message| next < message.body().len());
                Some(match more {
                    true => MilterCommand::Body(next),
                    false => MilterCommand::EndOfMessage,
                })
            }
        }
    }

    fn chunk(&self, at: usize) -> Bytes {
        let Some(message) = &self.message else {
            return Bytes::new();
        };
        let body = message.body();
        body.slice(at.min(body.len())..(at + CHUNK_BYTES).min(body.len()))
    }

    /// Handles the reply to `command`. Returns `None` if the exchange continues.
    fn handle_reply(
        &mut self,
        command: &MilterCommand,
        letter: u8,
        data: Bytes,
    ) -> Result<Option<MilterVerdict>, MilterProtocolError> {
        let unexpected = Err(MilterProtocolError::Unexpected(char::from(letter)));
        let Some(options) = &self.options else {
            if letter != b'O' {
                return unexpected;
            }
            self.options = Some(NegotiatedOptions::parse(data)?);
            self.awaiting_reply = None;
            return Ok(None);
        };
        let last = *command == MilterCommand::EndOfMessage;
        let of_connection = matches!(command, MilterCommand::Connect | MilterCommand::Hello);
        let answer = match MilterReply::parse(letter, data, options)? {
            MilterReply::Progress => return Ok(None),
            MilterReply::Continue if last => self.finish(),
            MilterReply::Continue => {
                self.awaiting_reply = None;
                return Ok(None);
            }
            MilterReply::Skip if matches!(command, MilterCommand::Body(_)) => {
                self.awaiting_reply = None;
                self.next = Some(MilterCommand::EndOfMessage);
                return Ok(None);
            }
            MilterReply::Accept if of_connection => {
                self.interest = FilterInterest::Accepted;
                MilterVerdict::Pass
            }
            MilterReply::Accept => {
                self.interest = FilterInterest::NextMessage;
                match last {
                    true => self.finish(),
                    false => MilterVerdict::Pass,
                }
            }
            MilterReply::Refuse(reply) => {
                if of_connection {
                    self.interest = FilterInterest::Refused(reply.clone());
                }
                MilterVerdict::Refuse(reply)
            }
            MilterReply::Discard if !of_connection => {
                self.interest = FilterInterest::Discarded;
                MilterVerdict::Discard
            }
            change if last => {
                self.record_change(letter, change)?;
                return Ok(None);
            }
            _ => return unexpected,
        };
        self.awaiting_reply = None;
        self.next = None;
        self.in_transaction &= !last;
        Ok(Some(answer))
    }

    /// Records a change, within the limits.
    fn record_change(
        &mut self,
        letter: u8,
        change: MilterReply,
    ) -> Result<(), MilterProtocolError> {
        let changed = &mut self.changed;
        match change {
            MilterReply::Edit(MessageEdit::Body(chunk)) => {
                if self.body.len() + chunk.len() > self.body_max {
                    return Err(MilterProtocolError::TooMuch);
                }
                self.body.extend_from_slice(&chunk);
                // All body chunks form one edit, at the position of the first chunk.
                if !changed.edits.iter().any(|edit| matches!(edit, MessageEdit::Body(_))) {
                    changed.edits.push(MessageEdit::Body(Bytes::new()));
                }
            }
            MilterReply::Edit(edit) => {
                if let MessageEdit::Append(field)
                | MessageEdit::Insert { field, .. }
                | MessageEdit::Replace { field, .. } = &edit
                {
                    self.added += field.len();
                }
                changed.edits.push(edit);
            }
            MilterReply::Recipient(change) => changed.recipients.push(change),
            MilterReply::Sender(reverse_path) => changed.reverse_path = Some(reverse_path),
            MilterReply::Quarantine(reason) => changed.quarantine = Some(reason),
            MilterReply::UnsupportedChange(what) => changed.unsupported.push(what),
            _ => return Err(MilterProtocolError::Unexpected(char::from(letter))),
        }
        let changes = changed.edits.len() + changed.recipients.len() + changed.unsupported.len();
        match changes > EDITS_MAX || self.added > ADDED_BYTES_MAX {
            true => Err(MilterProtocolError::TooMuch),
            false => Ok(()),
        }
    }

    /// Verdict at the end of a message, with all changes.
    fn finish(&mut self) -> MilterVerdict {
        let body = mem::take(&mut self.body).freeze();
        let mut changed = mem::take(&mut self.changed);
        self.added = 0;
        for edit in &mut changed.edits {
            if let MessageEdit::Body(whole) = edit {
                *whole = body.clone();
            }
        }
        match changed == HookChanges::default() {
            true => MilterVerdict::Pass,
            false => MilterVerdict::Changed(Box::new(changed)),
        }
    }
}

impl MilterCommand {
    /// Letter (`SMFIC_…`), flags and macro stage of the command.
    fn protocol_details(&self) -> (u8, Option<StepFlags>, Option<MacroStage>) {
        let of = |letter, step, stage| (letter, Some(step), Some(stage));
        match self {
            MilterCommand::Negotiate => (b'O', None, None),
            MilterCommand::Connect => of(b'C', negotiation::CONNECT, MacroStage::Connect),
            MilterCommand::Hello => of(b'H', negotiation::HELLO, MacroStage::Hello),
            MilterCommand::Mail => of(b'M', negotiation::MAIL, MacroStage::Mail),
            MilterCommand::Rcpt(_) => of(b'R', negotiation::RCPT, MacroStage::Rcpt),
            MilterCommand::Data => of(b'T', negotiation::DATA, MacroStage::Data),
            MilterCommand::Field(_) => (b'L', Some(negotiation::HEADER), None),
            MilterCommand::EndOfHeader => {
                of(b'N', negotiation::END_OF_HEADER, MacroStage::EndOfHeader)
            }
            MilterCommand::Body(_) => (b'B', Some(negotiation::BODY), None),
            MilterCommand::EndOfMessage => (b'E', None, Some(MacroStage::EndOfMessage)),
        }
    }
}

/// Client name, address family (`SMFIA_…`), port and address.
fn connect_data(client: &HookClientInfo) -> Vec<u8> {
    let mut data = text(&client.display_name());
    data.push(0);
    match client.ip {
        Some(ip) => {
            data.push(if ip.is_ipv4() { b'4' } else { b'6' });
            data.extend_from_slice(&client.port.to_be_bytes());
            data.extend_from_slice(ip.to_string().as_bytes());
            data.push(0);
        }
        None => data.push(b'U'),
    }
    data
}

/// Path and parameters, each with its NUL.
fn path_and_parameters(path: &str, parameters: &[String]) -> Vec<u8> {
    let mut data = text(path);
    data.push(0);
    for parameter in parameters {
        data.extend(text(parameter));
        data.push(0);
    }
    data
}

/// Returns the bytes of `text`, with no NULs.
fn text(text: &str) -> Vec<u8> {
    text.bytes().filter(|b| *b != 0).collect()
}

/// Header value with LF line ends, as in Sendmail, and without the first space, unless the milter wants it.
fn header_value(value: &[u8], spaced: bool) -> Vec<u8> {
    let value = match value {
        [b' ', rest @ ..] if !spaced => rest,
        value => value,
    };
    let mut out = Vec::with_capacity(value.len());
    for (at, byte) in value.iter().enumerate() {
        let of_line_end = *byte == b'\r' && value.get(at + 1) == Some(&b'\n');
        if *byte != 0 && !of_line_end {
            out.push(*byte);
        }
    }
    out
}

#[cfg(test)]
mod tests;
