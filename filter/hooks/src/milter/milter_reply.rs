//! Parses replies of milters (`SMFIR_…`).

use bytes::Bytes;
use mailrook_smtp_proto::{NotifyParameter, SmtpReply};
use mailrook_types::{Address, ReversePath};

use super::{
    negotiation::NegotiatedOptions,
    packet::{self, MilterProtocolError},
};
use crate::{
    message::{FieldPosition, MessageEdit, NewField},
    reply,
    verdict::RecipientChange,
};

/// Reply of a milter.
#[derive(Debug)]
pub(super) enum MilterReply {
    /// Continue with the next command.
    Continue,
    /// Accept this message without further commands. If sent before `MAIL`, it applies to the whole
    /// connection.
    Accept,
    /// Reject.
    Refuse(SmtpReply),
    /// Accept the message and drop it.
    Discard,
    /// Skip the rest of the body.
    Skip,
    /// Still working: extend the timeout.
    Progress,
    /// Quarantine the message.
    Quarantine(String),
    /// Change the message.
    Edit(MessageEdit),
    /// Change the recipients.
    Recipient(RecipientChange),
    /// Change the sender.
    Sender(ReversePath),
    /// Change that cannot be made, because an address or a field is invalid.
    UnsupportedChange(&'static str),
}

impl MilterReply {
    pub(super) fn parse(
        letter: u8,
        mut data: Bytes,
        options: &NegotiatedOptions,
    ) -> Result<MilterReply, MilterProtocolError> {
        let name = char::from(letter);
        let malformed = || MilterProtocolError::Malformed(name);
        let field = |data: &mut Bytes| -> Result<(Bytes, Bytes), MilterProtocolError> {
            let name = packet::string(data).ok_or_else(malformed)?;
            Ok((name, packet::string(data).ok_or_else(malformed)?))
        };
        let new = |name: &[u8], value: &[u8]| match options.keeps_leading_space() {
            true => NewField::new(name, value),
            false => NewField::spaced(name, value),
        };
        let no_field = MilterReply::UnsupportedChange("a header field");
        let parsed = match letter {
            b'c' => MilterReply::Continue,
            b'a' => MilterReply::Accept,
            b'r' => MilterReply::Refuse(reply::rejected()),
            // "Connection failed" and "shutdown" mean SMTP's 421. The session continues here.
            b't' | b'f' | b'4' => MilterReply::Refuse(reply::try_again_later()),
            b'y' => {
                let text = packet::string(&mut data).ok_or_else(malformed)?;
                MilterReply::Refuse(reply::parse(&text).ok_or_else(malformed)?)
            }
            b'd' => MilterReply::Discard,
            b's' => MilterReply::Skip,
            b'p' => MilterReply::Progress,
            b'q' => {
                let reason = packet::string(&mut data).ok_or_else(malformed)?;
                MilterReply::Quarantine(String::from_utf8_lossy(&reason).into_owned())
            }
            b'h' => {
                let (name, value) = field(&mut data)?;
                new(&name, &value)
                    .map_or(no_field, |field| MilterReply::Edit(MessageEdit::Append(field)))
            }
            b'i' => {
                let at = packet::number(&mut data).ok_or_else(malformed)? as usize;
                let (name, value) = field(&mut data)?;
                new(&name, &value)
                    .map_or(no_field, |field| MilterReply::Edit(MessageEdit::Insert { at, field }))
            }
            b'm' => {
                let nth = packet::number(&mut data).ok_or_else(malformed)? as usize;
                let (name, value) = field(&mut data)?;
                match value.is_empty() {
                    // As in Sendmail, position 0 also means the first field.
                    true => MilterReply::Edit(MessageEdit::Remove {
                        which: FieldPosition::Nth(nth),
                        name,
                    }),
                    false => new(&name, &value).map_or(no_field, |field| {
                        MilterReply::Edit(MessageEdit::Replace { nth, field })
                    }),
                }
            }
            b'b' => MilterReply::Edit(MessageEdit::Body(data.split_to(data.len()))),
            b'+' | b'2' | b'-' | b'e' => {
                let address = packet::string(&mut data).ok_or_else(malformed)?;
                // ESMTP parameters may follow.
                let parameters = data.split_to(data.len());
                parse_envelope_change(letter, &address, &parameters)
            }
            _ => return Err(MilterProtocolError::Unexpected(name)),
        };
        match data.is_empty() {
            true => Ok(parsed),
            false => Err(malformed()),
        }
    }
}

/// Parses a request to change the envelope.
fn parse_envelope_change(letter: u8, address: &[u8], parameters: &[u8]) -> MilterReply {
    let text = String::from_utf8_lossy(address);
    let text = text.trim();
    let bare = text.strip_prefix('<').and_then(|text| text.strip_suffix('>'));
    let text = bare.unwrap_or(text);
    let address = Address::parse_lenient(text);
    match (letter, address) {
        (b'e', _) if text.is_empty() => MilterReply::Sender(ReversePath::Null),
        (b'e', Ok(address)) => MilterReply::Sender(ReversePath::Address(address)),
        (b'e', Err(_)) => MilterReply::UnsupportedChange("a sender"),
        (b'-', Ok(address)) => MilterReply::Recipient(RecipientChange::Remove(address)),
        (_, Ok(address)) => {
            MilterReply::Recipient(RecipientChange::Add { address, notify: notify(parameters) })
        }
        (_, Err(_)) => MilterReply::UnsupportedChange("a recipient"),
    }
}

/// Parses `NOTIFY` (RFC 3461 §4.1). Other parameters are ignored, as in Postfix.
fn notify(parameters: &[u8]) -> Option<NotifyParameter> {
    let text = String::from_utf8_lossy(parameters);
    text.split(['\0', ' ']).find_map(|parameter| {
        let (keyword, value) = parameter.split_once('=')?;
        let is_notify = keyword.eq_ignore_ascii_case("NOTIFY");
        NotifyParameter::parse(value).filter(|_| is_notify)
    })
}
