//! Message as hooks see it, and the changes that they make.
//!
//! Hooks index the header fields that they see. For *insertions*, the index also includes this
//! server's `Received` field, which they do not see: position 0 is above it, and 1 is directly
//! below it (as with Sendmail's `smfi_insheader`, and Postfix). The message here does not have that
//! field yet, so both positions mean the top.

use std::iter;

use bytes::{Bytes, BytesMut};
use mailrook_mime::parse_header_fields;

/// Maximum header size passed to hooks, the same as elsewhere in Mailrook. Larger messages are
/// rejected, because a hook must see everything that the reader sees.
pub(crate) const HEADER_BYTES_MAX: usize = mailrook_mime::limits::HEADER_BYTES_MAX;

/// Maximum size of a field added by a hook. DKIM and ARC fields have a few thousand octets.
const FIELD_BYTES_MAX: usize = 64 << 10;

/// Maximum field name length, so that name and colon fit on a line (RFC 5322 §2.1.1).
const NAME_BYTES_MAX: usize = 997;

/// Message split into header fields and body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EditableMessage {
    fields: Vec<Field>,
    /// Empty line between header and body.
    end_of_header: Bytes,
    body: Bytes,
}

/// Header field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Field {
    /// Name; empty for a line without a colon, which hooks do not see.
    name: Bytes,
    /// Text after the colon, without the last line end.
    value: Bytes,
    /// The whole field.
    raw: Bytes,
}

/// Header field added by a hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewField {
    name: Bytes,
    raw: Bytes,
}

/// Change made by a hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MessageEdit {
    /// Adds a field at the end.
    Append(NewField),
    /// Inserts a field at a position, where this server's `Received` field is number 0.
    Insert { at: usize, field: NewField },
    /// Inserts a field so that it is the nth from the end, starting at 1.
    InsertFromEnd { nth: usize, field: NewField },
    /// Replaces the nth field with its name, starting at 1, or adds the field at the end.
    Replace { nth: usize, field: NewField },
    /// Removes fields with this name.
    Remove { which: FieldPosition, name: Bytes },
    /// Replaces the body.
    Body(Bytes),
}

/// Position among the fields with the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldPosition {
    /// The nth, starting at 1.
    Nth(usize),
    /// The nth from the end, starting at 1.
    FromEnd(usize),
    /// All of them.
    All,
}

impl EditableMessage {
    /// Parses a message. `None` if its header has more than [`HEADER_BYTES_MAX`] octets.
    pub fn parse(octets: &Bytes) -> Option<EditableMessage> {
        let mut header = 0;
        let mut cut = Vec::new();
        for field in parse_header_fields(octets) {
            header += field.raw.len();
            if header > HEADER_BYTES_MAX {
                return None;
            }
            cut.push(Field {
                name: octets.slice_ref(field.name),
                value: octets.slice_ref(field.value),
                raw: octets.slice_ref(field.raw),
            });
        }
        let rest = octets.slice(header..);
        let line_end = match &rest[..] {
            [b'\r', b'\n', ..] => 2,
            [b'\n', ..] => 1,
            _ => 0,
        };
        Some(EditableMessage {
            fields: cut,
            end_of_header: rest.slice(..line_end),
            body: rest.slice(line_end..),
        })
    }

    /// Joins the fields and the body.
    pub fn octets(&self) -> Bytes {
        let header: usize = self.fields.iter().map(|field| field.raw.len() + 2).sum();
        let mut octets = BytesMut::with_capacity(header + 2 + self.body.len());
        for field in &self.fields {
            octets.extend_from_slice(&field.raw);
            // The last field may lack its line end if the message ends within the header.
            if !field.raw.ends_with(b"\n") {
                octets.extend_from_slice(b"\r\n");
            }
        }
        match (self.end_of_header.is_empty(), self.body.is_empty()) {
            (true, false) => octets.extend_from_slice(b"\r\n"),
            _ => octets.extend_from_slice(&self.end_of_header),
        }
        octets.extend_from_slice(&self.body);
        octets.freeze()
    }

    /// Field number `n`, starting at 0.
    pub(crate) fn field(&self, n: usize) -> Option<&Field> {
        self.fields.get(n)
    }

    /// All fields.
    pub(crate) fn fields(&self) -> impl Iterator<Item = &Field> {
        self.fields.iter()
    }

    /// Text after the empty line.
    pub(crate) fn body(&self) -> &Bytes {
        &self.body
    }

    /// Applies a change.
    pub(crate) fn apply(&mut self, edit: MessageEdit) {
        match edit {
            MessageEdit::Append(field) => self.fields.push(field.into()),
            MessageEdit::Insert { at, field } => {
                let at = at.saturating_sub(1).min(self.fields.len());
                self.fields.insert(at, field.into());
            }
            MessageEdit::InsertFromEnd { nth, field } => {
                let at = (self.fields.len() + 1).saturating_sub(nth);
                self.fields.insert(at.min(self.fields.len()), field.into());
            }
            MessageEdit::Replace { nth, field } => match self.position(nth, &field.name) {
                Some(at) => self.fields[at] = field.into(),
                None => self.fields.push(field.into()),
            },
            MessageEdit::Remove { which, name } => {
                let at = match which {
                    FieldPosition::Nth(nth) => self.position(nth, &name),
                    FieldPosition::FromEnd(nth) => {
                        let count = self.positions_named(&name).count();
                        count.checked_sub(nth).and_then(|before| self.position(before + 1, &name))
                    }
                    FieldPosition::All => {
                        let other = |field: &Field| !field.name.eq_ignore_ascii_case(&name);
                        self.fields.retain(other);
                        None
                    }
                };
                if let Some(at) = at {
                    self.fields.remove(at);
                }
            }
            MessageEdit::Body(body) => self.body = body,
        }
    }

    /// Index of the nth field with this name, starting at 1.
    fn position(&self, nth: usize, name: &[u8]) -> Option<usize> {
        self.positions_named(name).nth(nth.saturating_sub(1))
    }

    /// Indexes of all fields with this name.
    fn positions_named(&self, name: &[u8]) -> impl Iterator<Item = usize> {
        let fields = self.fields.iter().enumerate();
        let named = fields.filter(|(_, field)| field.name.eq_ignore_ascii_case(name));
        named.map(|(at, _)| at)
    }
}

impl Field {
    /// Name of the field.
    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns the field's value, still folded.
    pub(crate) fn value(&self) -> &[u8] {
        &self.value
    }
}

impl From<NewField> for Field {
    fn from(new: NewField) -> Field {
        let value = new.raw.slice(new.name.len() + 1..new.raw.len() - 2);
        Field { name: new.name, value, raw: new.raw }
    }
}

impl NewField {
    /// Creates a field. Lines of the value may end in LF or CRLF. `None` if the name is invalid (RFC 5322 §3.6.8), or
    /// the field too long.
    ///
    /// Always creates exactly one field: continuation lines are indented, and empty lines are
    /// dropped.
    pub(crate) fn new(name: &[u8], value: &[u8]) -> Option<NewField> {
        let named = !name.is_empty() && name.len() <= NAME_BYTES_MAX;
        if !named || !name.iter().all(|b| matches!(b, b'!'..=b'9' | b';'..=b'~')) {
            return None;
        }
        let mut raw = BytesMut::with_capacity(name.len() + value.len() + 8);
        raw.extend_from_slice(name);
        raw.extend_from_slice(b":");
        let lines = value.split(|b| matches!(b, b'\n' | b'\r' | 0));
        for (n, line) in lines.enumerate() {
            if n > 0 {
                if line.trim_ascii().is_empty() {
                    continue;
                }
                raw.extend_from_slice(b"\r\n");
                if !line.starts_with(b" ") && !line.starts_with(b"\t") {
                    raw.extend_from_slice(b"\t");
                }
            }
            raw.extend_from_slice(line);
        }
        raw.extend_from_slice(b"\r\n");
        (raw.len() <= FIELD_BYTES_MAX).then(|| {
            let raw = raw.freeze();
            NewField { name: raw.slice(..name.len()), raw }
        })
    }

    /// Like `new`, with the usual space after the colon.
    pub(crate) fn spaced(name: &[u8], value: &[u8]) -> Option<NewField> {
        let value: Vec<u8> = iter::once(b' ').chain(value.iter().copied()).collect();
        NewField::new(name, &value)
    }

    /// Length of the field.
    pub(crate) fn len(&self) -> usize {
        self.raw.len()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(text: &str) -> EditableMessage {
        EditableMessage::parse(&Bytes::copy_from_slice(text.as_bytes())).unwrap()
    }

    fn text(message: &EditableMessage) -> String {
        String::from_utf8(message.octets().to_vec()).unwrap()
    }

    fn new(name: &str, value: &str) -> NewField {
        NewField::spaced(name.as_bytes(), value.as_bytes()).unwrap()
    }

    const LETTER: &str = "Received: a\r\nSubject: x\r\n y\r\nReceived: b\r\n\r\nbody\r\n";

    fn edited(edits: impl IntoIterator<Item = MessageEdit>) -> String {
        let mut letter = message(LETTER);
        edits.into_iter().for_each(|edit| letter.apply(edit));
        text(&letter)
    }

    #[test]
    fn inserts_where_filters_count() {
        let insert = |at| {
            let field = new("X", "1");
            let all = edited([MessageEdit::Insert { at, field }]);
            all.find("X: 1\r\n").unwrap()
        };
        assert_eq!([insert(0), insert(1), insert(2), insert(3), insert(99)], [0, 0, 13, 29, 42]);
    }

    #[test]
    fn replaces_and_removes_by_name() {
        let replace = |nth| MessageEdit::Replace { nth, field: new("received", "c") };
        assert_eq!(
            edited([replace(2)]),
            "Received: a\r\nSubject: x\r\n y\r\nreceived: c\r\n\r\nbody\r\n"
        );
        assert!(edited([replace(3)]).contains("Received: b\r\nreceived: c\r\n\r\n"));
        let name = Bytes::from_static(b"RECEIVED");
        let remove = |which| MessageEdit::Remove { which, name: name.clone() };
        let (first, last) = (remove(FieldPosition::Nth(1)), remove(FieldPosition::FromEnd(1)));
        let bare = "Subject: x\r\n y\r\n\r\nbody\r\n";
        // After the first one is removed, the second one is the first.
        assert_eq!(edited([first.clone(), first.clone(), first.clone()]), bare);
        assert_eq!(edited([remove(FieldPosition::All)]), bare);
        assert!(edited([first]).contains("Received: b"));
        assert!(edited([last]).contains("Received: a"));
        for none in [FieldPosition::Nth(3), FieldPosition::FromEnd(3), FieldPosition::FromEnd(0)] {
            assert_eq!(edited([remove(none)]), LETTER);
        }
        let body = Bytes::from_static(b"new");
        assert!(edited([MessageEdit::Body(body)]).ends_with("b\r\n\r\nnew"));
        let from_end = |nth| {
            let field = new("X", "1");
            edited([MessageEdit::InsertFromEnd { nth, field }]).find("X: 1\r\n")
        };
        let places = [from_end(1), from_end(2), from_end(4), from_end(99)];
        assert_eq!(places, [42, 29, 0, 0].map(Some));
    }

    #[test]
    fn a_value_stays_one_field() {
        let field = NewField::new(b"X", b" a\nb\r\n c\n\n \nBcc: d\r\n\r\nbody").unwrap();
        assert_eq!(field.raw, &b"X: a\r\n\tb\r\n c\r\n\tBcc: d\r\n\tbody\r\n"[..]);
        for name in ["", "a b", "a:", "a\n", "\u{e9}"] {
            assert_eq!(NewField::new(name.as_bytes(), b"x"), None, "{name:?}");
        }
        assert_eq!(NewField::new(b"X", &[b'x'; FIELD_BYTES_MAX]), None);
    }

    #[test]
    fn a_message_without_a_body_or_an_end_is_whole() {
        let add = |letter: &str| {
            let mut letter = message(letter);
            letter.apply(MessageEdit::Append(new("X", "1")));
            text(&letter)
        };
        assert_eq!(add("A: b"), "A: b\r\nX: 1\r\n");
        assert_eq!(add("A: b\r\n\r\n"), "A: b\r\nX: 1\r\n\r\n");
        assert_eq!(add("\r\nbody"), "X: 1\r\n\r\nbody");
        let mut bare = message("A: b\r\n");
        bare.apply(MessageEdit::Body(Bytes::from_static(b"new")));
        assert_eq!(text(&bare), "A: b\r\n\r\nnew");
    }

    #[test]
    fn a_header_beyond_the_bound_is_not_cut() {
        let long = format!("A: {}\r\n", "x".repeat(HEADER_BYTES_MAX));
        assert!(EditableMessage::parse(&long.into()).is_none());
    }

    proptest! {
        #[test]
        fn unchanged_is_the_same(octets in "[A: \r\n\t]{0,60}") {
            let octets = Bytes::from(octets.into_bytes());
            let back = EditableMessage::parse(&octets).unwrap().octets();
            let ended = octets.ends_with(b"\n") || !EditableMessage::parse(&octets).unwrap().body.is_empty() || octets.is_empty();
            prop_assert!(back == octets || !ended);
        }
    }
}
