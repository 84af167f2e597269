//! A message split into header fields and body.

use mailrook_mime::{HeaderField, parse_header_fields};

use crate::limits::{FIELDS_MAX, HEADER_BYTES_MAX};

/// Parsed message.
pub(crate) struct Message<'a> {
    /// Header fields. Empty if the header exceeds [`FIELDS_MAX`] fields or [`HEADER_BYTES_MAX`]
    /// octets; the message is then treated as unsigned, but its author is still checked.
    pub(crate) fields: Vec<HeaderField<'a>>,
    pub(crate) body: &'a [u8],
    octets: &'a [u8],
}

impl<'a> Message<'a> {
    /// Parses a message with `head` prepended. If `head` ends with an empty line, `octets` is the
    /// body.
    pub(crate) fn with_prepended_fields(head: &'a [u8], octets: &'a [u8]) -> Message<'a> {
        if head.ends_with(b"\r\n\r\n") {
            return Message { fields: parse_header_fields(head).collect(), body: octets, octets };
        }
        let mut message = Message::parse(octets);
        message.fields.splice(..0, parse_header_fields(head));
        message
    }

    /// Parses a message.
    pub(crate) fn parse(octets: &'a [u8]) -> Message<'a> {
        let mut cut: Vec<_> = parse_header_fields(octets).take(FIELDS_MAX + 1).collect();
        let mut header: usize = cut.iter().map(|field| field.raw.len()).sum();
        if cut.len() > FIELDS_MAX || header > HEADER_BYTES_MAX {
            (cut, header) = (Vec::new(), 0);
        }
        let rest = &octets[header..];
        let body = rest.strip_prefix(b"\r\n").or_else(|| rest.strip_prefix(b"\n"));
        Message { fields: cut, body: body.unwrap_or(rest), octets }
    }

    /// True if the header was too large to be parsed.
    pub(crate) fn is_too_large(&self) -> bool {
        self.fields.is_empty() && parse_header_fields(self.octets).next().is_some()
    }

    /// All `From` fields, however large the header is.
    pub(crate) fn author_fields(&self) -> impl Iterator<Item = HeaderField<'a>> {
        parse_header_fields(self.octets).filter(|field| field.has_name("From"))
    }

    /// Fields with this name, in header order.
    pub(crate) fn fields_named<'m>(
        &'m self,
        name: &'m str,
    ) -> impl Iterator<Item = &'m HeaderField<'a>> + 'm {
        self.fields.iter().filter(move |field| field.has_name(name))
    }

    /// Fields that a signature covers (RFC 6376 §5.4.2). Each repetition of a name selects the next
    /// field from the bottom. Listing a name more often than it occurs (oversigning) asserts that
    /// there is no further instance.
    pub(crate) fn signed_fields<'m>(
        &'m self,
        names: impl Iterator<Item = &'m str>,
    ) -> impl Iterator<Item = &'m HeaderField<'a>> {
        let mut taken: Vec<(&str, usize)> = Vec::new();
        names.filter_map(move |name| {
            let at = taken.iter().position(|(known, _)| known.eq_ignore_ascii_case(name));
            let at = at.unwrap_or_else(|| {
                taken.push((name, self.fields.len()));
                taken.len() - 1
            });
            let below = taken[at].1;
            let found = self.fields[..below].iter().rposition(|field| field.has_name(name));
            taken[at].1 = found.unwrap_or(0);
            Some(&self.fields[found?])
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_names_take_fields_from_the_bottom() {
        let message = Message::parse(b"A: 1\r\nB: 2\r\na: 3\r\n\r\nbody\r\n");
        assert_eq!(message.body, b"body\r\n");
        let names = ["a", "A", "a", "b", "none"];
        let signed = message.signed_fields(names.into_iter());
        let values: Vec<_> = signed.map(|field| field.value).collect();
        assert_eq!(values, [b" 3", b" 1", b" 2"]);
    }

    #[test]
    fn a_message_may_be_text_alone() {
        let message = Message::with_prepended_fields(b"A: 1\r\n\r\n", b"B: text\r\n\r\nmore\r\n");
        assert_eq!((message.fields.len(), message.body), (1, &b"B: text\r\n\r\nmore\r\n"[..]));
        let message = Message::with_prepended_fields(b"A: 1\r\n", b"B: 2\r\n\r\nmore\r\n");
        assert_eq!((message.fields.len(), message.body), (2, &b"more\r\n"[..]));
    }

    #[test]
    fn a_message_may_be_a_header_alone() {
        for octets in ["A: 1\r\n", "A: 1", "A: 1\r\n\r\n", ""] {
            assert_eq!(Message::parse(octets.as_bytes()).body, b"");
        }
    }

    #[test]
    fn too_many_fields_hide_no_author() {
        let many = "A: 1\r\n".repeat(FIELDS_MAX);
        let long = format!("A: {}\r\n", "1".repeat(HEADER_BYTES_MAX));
        for fields in [many, long] {
            let octets = fields + "From: a@b.example\r\n\r\n";
            let message = Message::parse(octets.as_bytes());
            assert!(message.fields.is_empty() && message.is_too_large());
            assert_eq!(message.author_fields().count(), 1);
        }
    }
}
