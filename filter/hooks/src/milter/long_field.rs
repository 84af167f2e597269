//! Handling of header fields too large for a packet. Libmilter aborts the session on such a packet,
//! and the message would pass unfiltered. The field is therefore truncated, or the message is
//! rejected if truncation could hide content from the milter.

use crate::message::{EditableMessage, Field};

/// Largest packet data that libmilter accepts, without the command letter (`MILTER_MAX_DATA_SIZE`).
pub(super) const DATA_BYTES_MAX: usize = 65_535;

/// Maximum field name length sent: one line (RFC 5322 §2.1.1).
const NAME_BYTES_MAX: usize = 998;

/// Truncates a field so that it fits a packet with two NULs.
pub(super) fn truncate_field<'a>(name: &'a [u8], value: &'a [u8]) -> (&'a [u8], &'a [u8]) {
    let name = &name[..name.len().min(NAME_BYTES_MAX)];
    let room = DATA_BYTES_MAX - name.len() - 2;
    (name, &value[..value.len().min(room)])
}

/// True if the message's long fields can be truncated safely. Recipient lists can, but a truncated
/// `Content-Type` could hide an attachment, and a truncated `From` the author.
pub(crate) fn may_truncate_fields(message: &EditableMessage) -> bool {
    let must_be_whole = |field: &&Field| {
        let name = field.name().to_ascii_lowercase();
        name.starts_with(b"content-") || matches!(&name[..], b"from" | b"sender" | b"mime-version")
    };
    let is_long = |field: &&Field| field.name().len() + field.value().len() + 2 > DATA_BYTES_MAX;
    !message.fields().filter(is_long).any(|field| must_be_whole(&field))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may_be_cut_with(field: &str) -> bool {
        let letter = format!("{field}: {}\r\n\r\nbody", "x".repeat(DATA_BYTES_MAX));
        may_truncate_fields(&EditableMessage::parse(&letter.into()).unwrap())
    }

    #[test]
    fn what_says_how_a_message_is_read_is_not_cut() {
        assert!(may_be_cut_with("To") && may_be_cut_with("X-Long"));
        assert!(!may_be_cut_with("content-type") && !may_be_cut_with("From"));
        let short = EditableMessage::parse(&"Content-Type: text/plain\r\n\r\n".into()).unwrap();
        assert!(may_truncate_fields(&short));
    }

    #[test]
    fn what_is_shown_fits_a_packet() {
        let long = vec![b'x'; 1 << 17];
        for (name, value) in [(&b"To"[..], &long[..]), (&long, &long), (&long, b"")] {
            let (name, value) = truncate_field(name, value);
            assert!(name.len() + value.len() + 2 <= DATA_BYTES_MAX);
        }
        assert_eq!(truncate_field(b"To", b"a@b.test"), (&b"To"[..], &b"a@b.test"[..]));
    }
}
