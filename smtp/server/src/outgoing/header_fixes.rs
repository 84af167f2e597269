//! Changes that a submission server makes to a message (RFC 6409 §8): adding missing fields and
//! removing private ones. For all mail, a missing blank line before the body is inserted.
//!
//! Added fields are prepended to the message and signed with it. Removed fields are removed from
//! all copies, including local ones, because `Bcc` would reveal the hidden recipients. This breaks
//! any signature by the author's client that covers such a field, but RFC 6376 §5.4.1 advises
//! against signing fields that may be removed, and a disclosure cannot be undone.

use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use mailrook_types::{Domain, ReversePath, Timestamp};

/// Fields with hidden recipients (RFC 5322 §3.6.3, §3.6.6).
const BCC_FIELDS: [&str; 2] = ["Bcc", "Resent-Bcc"];

/// Field that only the final delivery MTA may write (RFC 5321 §4.4).
const RETURN_PATH: &str = "Return-Path";

/// Fields that indicate that the header continues after an invalid line, such as a long subject
/// wrapped without leading whitespace.
const COMMON_FIELDS: [&str; 9] = [
    "From",
    "To",
    "Subject",
    "Date",
    "Message-ID",
    "Received",
    "MIME-Version",
    "Content-Type",
    "Content-Transfer-Encoding",
];

/// Values for the fields that a message lacks.
pub(crate) struct MissingFields<'a> {
    pub(crate) author: &'a ReversePath,
    pub(crate) hostname: &'a Domain,
    /// Id under which the message appears in the mail log.
    pub(crate) id: &'a str,
    pub(crate) at: Timestamp,
}

/// True if a message begins with a space or tab. After the prepended fields, that line would
/// continue the last field and change its meaning.
fn begins_folded(octets: &[u8]) -> bool {
    octets.starts_with(b" ") || octets.starts_with(b"\t")
}

/// True for a header field (RFC 5322 §3.6.8), not for text that contains a colon: "Door 7 opened at 10:30".
fn is_field(field: &mailrook_mime::HeaderField<'_>) -> bool {
    !field.name.is_empty() && field.name.iter().all(u8::is_ascii_graphic)
}

/// Inserts a missing blank line before the body. Devices and scripts send messages with no header,
/// or with the body directly after it; the body would then be parsed as header and be invisible. In
/// a submitted message, the body starts at the first line that is not a field, so that no author
/// field can be hidden after it.
pub fn separate_body(octets: &Bytes, is_submitted: bool) -> Option<Bytes> {
    let text = body_start_in_header(octets, is_submitted)?;
    Some([&octets[..text], b"\r\n", &octets[text..]].concat().into())
}

fn body_start_in_header(octets: &[u8], is_submitted: bool) -> Option<usize> {
    if begins_folded(octets) {
        return Some(0);
    }
    let (mut fields, mut at) = (mailrook_mime::parse_header_fields(octets), 0);
    let is_text = |field: &mailrook_mime::HeaderField<'_>| {
        let is_text = !is_field(field);
        at += if is_text { 0 } else { field.raw.len() };
        is_text
    };
    fields.find(is_text)?;
    let is_known = |field: mailrook_mime::HeaderField<'_>| {
        COMMON_FIELDS.iter().any(|name| field.has_name(name))
    };
    let goes_on = !(is_submitted && at == 0) && fields.any(is_known);
    (!goes_on).then_some(at)
}

/// Returns a message's header, without the blank line. Empty if the message does not begin with a
/// field, in which case all of it is body.
pub(crate) fn header(octets: &[u8]) -> &[u8] {
    &octets[..header_fields(octets).map(|field| field.raw.len()).sum()]
}

/// Iterates over the fields of a message's [`header`], without first searching for its end.
pub(crate) fn header_fields(octets: &[u8]) -> impl Iterator<Item = mailrook_mime::HeaderField<'_>> {
    let first = mailrook_mime::parse_header_fields(octets).next();
    let has_header = first.is_some_and(|first| is_field(&first)) && !begins_folded(octets);
    mailrook_mime::parse_header_fields(if has_header { octets } else { &[] })
}

impl MissingFields<'_> {
    /// Fields that RFC 5322 §3.6 requires and the message lacks, each with its line end.
    pub(crate) fn build(&self, octets: &[u8]) -> Vec<u8> {
        let header = header(octets);
        let has = |name: &str| {
            mailrook_mime::parse_header_fields(header).any(|field| field.has_name(name))
        };
        let mut added = String::new();
        if !has("Date") {
            added.push_str(&format!("Date: {}\r\n", self.at.rfc5322_date()));
        }
        if let ReversePath::Address(author) = self.author
            && !has("From")
        {
            added.push_str(&format!("From: <{author}>\r\n"));
        }
        if !has("Message-ID") {
            let (id, ms, hostname) = (self.id, self.at.0, self.hostname);
            added.push_str(&format!("Message-ID: <{id}.{ms}@{hostname}>\r\n"));
        }
        added.into_bytes()
    }
}

fn is_private_field(field: &mailrook_mime::HeaderField<'_>, is_submitted: bool) -> bool {
    field.has_name(RETURN_PATH)
        || (is_submitted && BCC_FIELDS.iter().any(|name| field.has_name(name)))
}

/// True if the message has fields to remove: those that only this server may write and, in
/// submitted messages, the Bcc fields.
pub(crate) fn has_private_fields(octets: &[u8], is_submitted: bool) -> bool {
    header_fields(octets).any(|field| is_private_field(&field, is_submitted))
}

/// Removes the fields that [`has_private_fields`] detects.
pub(crate) fn without_private_fields(octets: Bytes, is_submitted: bool) -> Bytes {
    let mut at = 0;
    let mut hidden = Vec::new();
    for field in header_fields(&octets) {
        if is_private_field(&field, is_submitted) {
            hidden.push(at..at + field.raw.len());
        }
        at += field.raw.len();
    }
    if hidden.is_empty() {
        return octets;
    }
    // In place, unless the octets are shared: a message may be large.
    let octets = octets.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    remove_ranges(octets, &hidden).freeze()
}

/// Removes ranges by shifting the preceding bytes, which are only part of the header, rather than
/// the following ones.
fn remove_ranges(mut octets: BytesMut, gaps: &[Range<usize>]) -> BytesMut {
    let mut free = 0;
    for (number, gap) in gaps.iter().enumerate().rev() {
        let from = number.checked_sub(1).map_or(0, |before| gaps[before].end);
        free += gap.len();
        octets.copy_within(from..gap.start, from + free);
    }
    octets.advance(free);
    octets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_added() {
        let author = ReversePath::Address("user1@example.test".to_owned().try_into().unwrap());
        let hostname = Domain::parse("mx.example.test").unwrap();
        let missing =
            MissingFields { author: &author, hostname: &hostname, id: "7.1", at: Timestamp(1000) };
        let fields = |header: &str| String::from_utf8(missing.build(header.as_bytes())).unwrap();
        assert_eq!(
            fields("Subject: x\r\n\r\nDate: y\r\n"),
            "Date: Thu, 1 Jan 1970 00:00:01 +0000\r\nFrom: <user1@example.test>\r\nMessage-ID: <7.1.1000@mx.example.test>\r\n"
        );
        assert_eq!(fields("date: x\r\nFROM: y\r\nmessage-id: z\r\n"), "");
        // Text stays text, whatever it looks like.
        for text in [
            "hello,\r\nDate: tomorrow\r\n",
            " , boss@example.test, x:\r\nDate: x\r\n",
            "\r\nDate: tomorrow\r\n",
        ] {
            assert!(fields(text).starts_with("Date: Thu, 1 Jan"), "{text}");
        }
    }

    #[test]
    fn text_is_no_header() {
        let separated = |given: &str, is_submitted| {
            let separated = separate_body(&Bytes::from(given.to_owned()), is_submitted);
            separated.map(|octets| String::from_utf8(octets.to_vec()).unwrap())
        };
        for (given, made) in [
            ("Battery low\r\n", "\r\nBattery low\r\n"),
            ("Door 7 opened at 10:30\r\n", "\r\nDoor 7 opened at 10:30\r\n"),
            (" indented\r\n", "\r\n indented\r\n"),
            (
                "Subject: x\r\nTo: y\r\nHello Bob,\r\nsee you at 8: here\r\n",
                "Subject: x\r\nTo: y\r\n\r\nHello Bob,\r\nsee you at 8: here\r\n",
            ),
        ] {
            assert_eq!(separated(given, false).as_deref(), Some(made));
            assert_eq!(separated(given, true).as_deref(), Some(made));
        }
        for whole in [
            "",
            "\r\ntext\r\n",
            "Subject: x\r\n",
            "Subject: x\r\n\r\ntext\r\n",
            // A line that was cut without a space: the header continues.
            "Subject: a long\r\nsubject\r\nContent-Type: text/html\r\n\r\ntext\r\n",
        ] {
            assert_eq!(separated(whole, false), None, "{whole}");
            assert_eq!(separated(whole, true), None, "{whole}");
        }
        let odd = "From a@b.test Thu Jan  1\r\nFrom: a@b.test\r\n\r\ntext\r\n";
        assert_eq!(separated(odd, false), None);
        assert_eq!(separated(odd, true), Some(format!("\r\n{odd}")));
    }

    #[test]
    fn hidden_fields_are_taken_out() {
        for (given, left) in [
            ("Bcc: a\r\n b\r\nTo: c\r\n\r\nBcc: text\r\n", "To: c\r\n\r\nBcc: text\r\n"),
            (
                "A: 1\r\nBCC: a\r\nB: 2\r\nReturn-Path: <x>\r\nresent-bcc: y\r\nC: 3\r\n\r\nz",
                "A: 1\r\nB: 2\r\nC: 3\r\n\r\nz",
            ),
            ("A: 1\r\n\r\nz", "A: 1\r\n\r\nz"),
            ("text\r\nBcc: text\r\n", "text\r\nBcc: text\r\n"),
            ("Bcc: all", ""),
        ] {
            assert_eq!(without_private_fields(Bytes::from(given), true), left);
            let shared = Bytes::from(given.as_bytes().to_vec());
            assert_eq!(without_private_fields(shared.clone(), true), left);
            assert_eq!(shared, given);
        }
        // In mail from other systems only the fields that we write.
        let given = Bytes::from("Bcc: a\r\nReturn-Path: <x@y.test>\r\nTo: c\r\n\r\nz");
        assert!(has_private_fields(&given, false));
        assert_eq!(without_private_fields(given, false), "Bcc: a\r\nTo: c\r\n\r\nz");
    }
}
