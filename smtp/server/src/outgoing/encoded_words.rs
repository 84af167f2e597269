//! Converts raw UTF-8 in the header of a submitted message to encoded words (RFC 2047). Raw UTF-8
//! requires SMTPUTF8 at every hop (RFC 6532), which a message with ASCII addresses does not
//! otherwise need.
//!
//! Text in other charsets is left unchanged, because the charset is unknown. Signed messages are
//! also left unchanged.

use bytes::Bytes;
use mailrook_mime::{HeaderField, decode_header, header_text, is_signed, parse_address_list};

use super::header;
use crate::{
    header_addresses::{format_address_list, map_fields},
    policy::author::envelope_address,
};

/// Unstructured fields, where RFC 2047 §5 allows encoded words anywhere.
const TEXT_FIELDS: [&str; 5] =
    ["Subject", "Comments", "Content-Description", "Organization", "Thread-Topic"];

/// Address fields, where encoded words are allowed in display names.
const ADDRESS_FIELDS: [&str; 10] = [
    "From",
    "Sender",
    "Reply-To",
    "To",
    "Cc",
    "Resent-From",
    "Resent-Sender",
    "Resent-To",
    "Resent-Cc",
    "Disposition-Notification-To",
];

/// Encodes subjects and display names. `None` if nothing changes.
pub(crate) fn encode_header_text(octets: &Bytes) -> Option<Bytes> {
    let header = header(octets);
    if header.is_ascii() || is_signed(header) {
        return None;
    }
    map_fields(octets, |field| {
        let is_one_of = |names: &[&str]| names.iter().any(|name| field.has_name(name));
        if field.value.is_ascii() || std::str::from_utf8(field.value).is_err() {
            None
        } else if is_one_of(&TEXT_FIELDS) {
            Some(header_text(&decode_header(field.value)).into_bytes())
        } else if is_one_of(&ADDRESS_FIELDS) {
            encode_display_names(field)
        } else {
            None
        }
    })
}

fn encode_display_names(field: &HeaderField<'_>) -> Option<Vec<u8>> {
    let mut members = parse_address_list(field.value);
    let mut is_changed = false;
    for member in &mut members {
        let name = match member.host {
            Some(_) => &mut member.name,
            // The start of a group has its name in place of a local part.
            None => &mut member.mailbox,
        };
        if let Some(name) = name.as_mut().filter(|name| !name.is_ascii()) {
            let words = header_text(&decode_header(name)).replace("\r\n", "");
            *name = words.into_bytes().into_boxed_slice();
            is_changed = true;
        }
    }
    format_address_list(&members, &|member| Some((envelope_address(member)?, true)))
        .filter(|_| is_changed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_and_display_names_become_ascii() {
        let given = "From: \"M\u{fc}ller, J.\" <j@a.test>\r\nTo: G\u{e4}ste: b@b.test;\r\n\
                     Subject: =?iso-8859-1?Q?=E4?= \u{f6}\r\n\r\n\u{fc}\r\n";
        assert_eq!(
            encode_header_text(&Bytes::from(given)).unwrap(),
            "From: =?utf-8?Q?M=C3=BCller=2C_J=2E?= <j@a.test>\r\nTo: =?utf-8?Q?G=C3=A4ste?=: <b@b.test>;\r\n\
             Subject: =?utf-8?Q?=C3=A4_=C3=B6?=\r\n\r\n\u{fc}\r\n"
        );
    }

    #[test]
    fn signed_mail_addresses_and_other_charsets_are_unchanged() {
        for given in [
            &b"Subject: M\xfcller\r\n\r\n"[..],
            "DKIM-Signature: v=1\r\nSubject: M\u{fc}ller\r\n\r\n".as_bytes(),
            "To: j\u{fc}rgen@a.test\r\n\r\n".as_bytes(),
        ] {
            assert_eq!(encode_header_text(&Bytes::from_static(given)), None);
        }
    }
}
