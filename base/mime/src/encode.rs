//! Re-encodes message parts, without changing their content, so that more MTAs and clients accept
//! them.
//!
//! Devices and BDAT can deliver octets that neither DATA nor an IMAP literal can carry, and some
//! mail clients write paragraphs as single lines longer than the 998 octets of RFC 5322 §2.1.1.
//! Such parts are converted to quoted-printable or base64 (RFC 2045 §6), and the
//! `Content-Transfer-Encoding` of their enclosing parts is updated.

use std::ops::Range;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use mailrook_types::{BodyPart, PartContent};

use crate::{
    header::parse_header_fields,
    parsed_message::parse_structure,
    section::{body_range, header_range, slice_range},
    transfer::decode_transfer,
};

/// Maximum line length, excluding CRLF (RFC 5322 §2.1.1).
pub const LINE_LEN_MAX: usize = 998;

/// Maximum line length in quoted-printable and base64 (RFC 2045 §6.7, §6.8).
const ENCODED_LEN_MAX: usize = 76;

/// Input octets per line of base64.
const BASE64_GROUP: usize = ENCODED_LEN_MAX / 4 * 3;

const ENCODING_FIELD: &str = "Content-Transfer-Encoding";

/// Signature fields whose body hash covers the entire message.
const SIGNATURE_FIELDS: [&str; 2] = ["DKIM-Signature", "ARC-Message-Signature"];

/// Kind of receiver that a message is re-encoded for: mail clients or remote MTAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodingTarget {
    /// Mail clients, most of which do not support binary parts (RFC 3516 §6). Parts labelled
    /// `binary` are encoded. Signed parts are left unchanged if DATA could carry them, regardless
    /// of their label.
    MailClients,
    /// Remote MTAs. Parts that require BDAT or have long lines are encoded as well. Signed parts
    /// are left unchanged: `multipart/signed`, and attached messages with a DKIM or ARC signature.
    MailServers,
}

/// Edit of a message: a byte range and its replacement.
pub type ByteEdit = (Range<usize>, Vec<u8>);

/// Returns the edits that a message needs for this target; usually none.
pub fn plan_reencoding(raw: &[u8], readers: EncodingTarget) -> Vec<ByteEdit> {
    let (_, root) = parse_structure(raw);
    let mut encoder = PartEncoder { raw, target: readers, edits: Vec::new(), binary_parts: 0 };
    encoder.encode_part(&root, true);
    encoder.edits
}

/// Applies edits to a message. If edits overlap, the first one wins.
pub fn apply_edits(raw: &[u8], mut edits: Vec<ByteEdit>) -> Vec<u8> {
    edits.sort_by_key(|(range, _)| range.start);
    let (mut output, mut at) = (Vec::with_capacity(raw.len()), 0);
    for (range, text) in edits {
        if range.start < at {
            continue;
        }
        output.extend_from_slice(slice_range(raw, at..range.start));
        output.extend_from_slice(&text);
        at = range.end;
    }
    output.extend_from_slice(slice_range(raw, at..raw.len()));
    output
}

/// True if the text has a line so long that remote MTAs may reject it.
pub fn has_long_line(octets: &[u8]) -> bool {
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', octets) {
        // Allow for the CR of the line ending.
        if end - start > LINE_LEN_MAX + 1 {
            return true;
        }
        start = end + 1;
    }
    octets.len() - start > LINE_LEN_MAX
}

/// True if DATA cannot carry the octets unchanged (RFC 5321 §2.3.7, §4.5.2) because of a NUL or a
/// bare CR or LF.
pub fn requires_binary(octets: &[u8]) -> bool {
    let mut before = 0;
    let is_odd = octets.iter().any(|byte| {
        let is_bare = (*byte == b'\n') != (before == b'\r');
        before = *byte;
        *byte == 0 || is_bare
    });
    is_odd || before == b'\r'
}

/// True if the header has a DKIM or ARC signature.
pub fn is_signed(header: &[u8]) -> bool {
    parse_header_fields(header)
        .any(|field| SIGNATURE_FIELDS.iter().any(|name| field.has_name(name)))
}

struct PartEncoder<'r> {
    raw: &'r [u8],
    target: EncodingTarget,
    edits: Vec<ByteEdit>,
    /// Number of parts that were encoded because DATA cannot carry them.
    binary_parts: usize,
}

impl PartEncoder<'_> {
    /// Encodes the part where necessary. Returns true if any of it remains binary. The parser
    /// bounds the recursion depth.
    fn encode_part(&mut self, part: &BodyPart, heads_message: bool) -> bool {
        let is_binary = part.fields.encoding.eq_ignore_ascii_case("binary");
        let is_signed = self.is_signed(part, heads_message);
        if is_signed && self.target == EncodingTarget::MailServers {
            return is_binary;
        }
        let (edits, binary_contents) = (self.edits.len(), self.binary_parts);
        let stays_binary = self.encode_unsigned_part(part, is_binary, heads_message);
        if is_signed && self.binary_parts == binary_contents {
            self.edits.truncate(edits);
            return is_binary;
        }
        stays_binary
    }

    /// True if a signature covers the part's current encoding.
    fn is_signed(&self, part: &BodyPart, heads_message: bool) -> bool {
        let is_multipart = matches!(part.content, PartContent::Multipart(_));
        (is_multipart && part.fields.media_subtype.eq_ignore_ascii_case("signed"))
            || (heads_message && is_signed(slice_range(self.raw, header_range(part))))
    }

    /// Like [`encode_part`](Self::encode_part), but ignores signatures on the part itself.
    fn encode_unsigned_part(
        &mut self,
        part: &BodyPart,
        is_binary: bool,
        heads_message: bool,
    ) -> bool {
        let stays_binary = match &part.content {
            PartContent::Multipart(multipart) => {
                let parts = multipart.parts.iter();
                parts.fold(false, |stays, part| self.encode_part(part, false) | stays)
            }
            PartContent::Message { body, .. } => self.encode_part(body, true),
            PartContent::Text(_) | PartContent::Basic => {
                return self.encode_content(part, is_binary, heads_message);
            }
        };
        // RFC 2045 §6.4: a composite part is not encoded itself; its label reflects its children.
        if is_binary && !stays_binary {
            self.set_encoding_field(header_range(part), "8bit", heads_message);
        }
        stays_binary
    }

    /// Encodes a leaf part.
    fn encode_content(&mut self, part: &BodyPart, is_binary: bool, heads_message: bool) -> bool {
        let (header, body) = (header_range(part), body_range(part));
        // A part without its own header is the unparsable content of a multipart.
        if !heads_message && header.is_empty() {
            return false;
        }
        let text = slice_range(self.raw, body.clone());
        let is_looked_at = is_binary || self.target == EncodingTarget::MailServers;
        let needs_binary = is_looked_at && requires_binary(text);
        if !(needs_binary || is_looked_at && has_long_line(text)) {
            if is_binary {
                self.set_encoding_field(header, "8bit", heads_message);
            }
            return false;
        }
        // RFC 2045 §6.4: `message/*` parts, such as delivery reports, are never encoded.
        if part.fields.media_type.eq_ignore_ascii_case("message") {
            return is_binary;
        }
        self.binary_parts += usize::from(needs_binary);
        let Ok(content) = decode_transfer(&part.fields.encoding, text) else {
            return false;
        };
        let is_text = matches!(part.content, PartContent::Text(_)) && is_mostly_ascii(&content);
        let (name, output) = match is_text {
            true => ("quoted-printable", encode_quoted_printable(&content)),
            // A message must end with a line ending.
            false => ("base64", encode_base64(&content, heads_message || text.ends_with(b"\r\n"))),
        };
        self.set_encoding_field(header, name, heads_message);
        self.edits.push((body, output));
        false
    }

    /// Sets the part's `Content-Transfer-Encoding`.
    fn set_encoding_field(&mut self, header: Range<usize>, encoding: &str, heads_message: bool) {
        let mut label = format!("{ENCODING_FIELD}: {encoding}\r\n").into_bytes();
        let (mut at, mut has_version) = (header.start, false);
        for field in parse_header_fields(slice_range(self.raw, header)) {
            let end = at + field.raw.len();
            has_version |= field.has_name("MIME-Version");
            if field.has_name(ENCODING_FIELD) {
                self.edits.push((at..end, std::mem::take(&mut label)));
            }
            at = end;
        }
        if heads_message && !has_version {
            label.extend_from_slice(b"MIME-Version: 1.0\r\n");
        }
        if !label.is_empty() {
            self.edits.push((at..at, label));
        }
    }
}

/// True if quoted-printable is shorter than base64: it needs three octets per non-ASCII octet,
/// whereas base64 expands everything by a third.
fn is_mostly_ascii(text: &[u8]) -> bool {
    text.iter().filter(|byte| !byte.is_ascii()).count() <= text.len() / 6
}

/// Encodes as quoted-printable (RFC 2045 §6.7).
pub fn encode_quoted_printable(text: &[u8]) -> Vec<u8> {
    let mut output = Vec::with_capacity(text.len() + text.len() / 8);
    let (mut rest, mut len) = (text, 0);
    while let Some((byte, behind)) = rest.split_first() {
        if rest.starts_with(b"\r\n") {
            output.extend_from_slice(b"\r\n");
            (rest, len) = (&rest[2..], 0);
            continue;
        }
        let ends_line = behind.is_empty() || behind.starts_with(b"\r\n");
        let is_plain = match byte {
            b' ' | b'\t' => !ends_line,
            // A leading hyphen could be mistaken for a boundary.
            b'-' => len > 0,
            byte => byte.is_ascii_graphic() && *byte != b'=',
        };
        let needed = if is_plain { 1 } else { 3 };
        if len + needed > ENCODED_LEN_MAX - usize::from(!ends_line) {
            output.extend_from_slice(b"=\r\n");
            len = 0;
            continue;
        }
        if is_plain {
            output.push(*byte);
        } else {
            output.extend_from_slice(format!("={byte:02X}").as_bytes());
        }
        (rest, len) = (behind, len + needed);
    }
    output
}

/// Encodes as base64 (RFC 2045 §6.8).
fn encode_base64(content: &[u8], ends_line: bool) -> Vec<u8> {
    let lines = content.chunks(BASE64_GROUP).map(|line| STANDARD.encode(line));
    let mut output = lines.collect::<Vec<_>>().join("\r\n").into_bytes();
    if ends_line {
        output.extend_from_slice(b"\r\n");
    }
    output
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn output(message: &str, readers: EncodingTarget) -> Option<String> {
        let edits = plan_reencoding(message.as_bytes(), readers);
        let output = (!edits.is_empty()).then(|| apply_edits(message.as_bytes(), edits));
        output.map(|output| String::from_utf8(output).unwrap())
    }

    fn mixed(of_all: &str, encoding: &str, body: &str) -> String {
        format!(
            "MIME-Version: 1.0\r\nContent-Transfer-Encoding: {of_all}\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
             --b\r\n\r\nHi\r\n--b\r\nContent-Type: image/png\r\nContent-transfer-encoding:\r\n {encoding}\r\nX: y\r\n\r\n{body}\r\n--b--\r\n"
        )
    }

    #[test]
    fn binary_parts_are_encoded_and_nothing_else_changes() {
        let expected = mixed("8bit", "base64", "AA0KAQo=")
            .replace("Content-transfer-encoding:\r\n base64", "Content-Transfer-Encoding: base64");
        for readers in [EncodingTarget::MailClients, EncodingTarget::MailServers] {
            let sent = mixed("binary", "BINARY", "\0\r\n\u{1}\n");
            assert_eq!(output(&sent, readers).as_ref(), Some(&expected));
            assert_eq!(output(&expected, readers), None);
        }
    }

    /// Checks that an attached message gets the same label as a multipart.
    #[test]
    fn what_holds_binary_parts_is_binary_no_more() {
        let attached = |encoding: &str, inner: &str| {
            format!(
                "MIME-Version: 1.0\r\nContent-Type: message/rfc822\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n{inner}"
            )
        };
        let inner = "MIME-Version: 1.0\r\nContent-Type: image/png\r\nContent-Transfer-Encoding: ";
        let sent = attached("binary", &format!("{inner}binary\r\n\r\na\0b"));
        let expected = attached("8bit", &format!("{inner}base64\r\n\r\nYQBi\r\n"));
        for readers in [EncodingTarget::MailClients, EncodingTarget::MailServers] {
            assert_eq!(output(&sent, readers).as_ref(), Some(&expected));
        }
        let signed =
            attached("binary", &format!("DKIM-Signature: v=1\r\n{inner}binary\r\n\r\na\0b"));
        assert_eq!(output(&signed, EncodingTarget::MailServers), None);
    }

    /// Checks that signed parts stay as they are if DATA can carry them.
    #[test]
    fn no_signature_is_broken_without_need() {
        let signed = |text: &str| {
            format!(
                "MIME-Version: 1.0\r\nContent-Transfer-Encoding: binary\r\nContent-Type: multipart/signed; boundary=b\r\n\r\n\
                 --b\r\nContent-Transfer-Encoding: binary\r\n\r\n{text}\r\n--b\r\nContent-Type: application/pgp-signature\r\n\r\nx\r\n--b--\r\n"
            )
        };
        let dkim = |text: &str| {
            format!("DKIM-Signature: v=1\r\nContent-Transfer-Encoding: binary\r\n\r\n{text}")
        };
        let long = "x".repeat(LINE_LEN_MAX + 1);
        for text in ["Hi", &long] {
            assert_eq!(output(&signed(text), EncodingTarget::MailClients), None);
            assert_eq!(output(&dkim(text), EncodingTarget::MailClients), None);
        }
        for message in [signed("a\0b"), dkim("a\0b")] {
            let output = output(&message, EncodingTarget::MailClients).unwrap();
            assert!(!output.contains("binary") && !output.contains('\0'), "{output}");
        }
    }

    /// Checks RFC 2045 §6.4.
    #[test]
    fn reports_are_never_encoded() {
        let report = format!(
            "MIME-Version: 1.0\r\nContent-Type: multipart/report; boundary=b\r\n\r\n--b\r\n\
             Content-Type: message/delivery-status\r\n\r\nDiagnostic-Code: smtp; {}\r\n--b--\r\n",
            "550 no ".repeat(200)
        );
        assert_eq!(output(&report, EncodingTarget::MailServers), None);
    }

    #[test]
    fn text_that_needs_no_encoding_gets_another_label() {
        let message = |encoding| {
            format!(
                "MIME-Version: 1.0\r\nContent-Transfer-Encoding: {encoding}\r\n\r\ngr\u{fc}n\r\n"
            )
        };
        let output = output(&message("binary"), EncodingTarget::MailClients);
        assert_eq!(output, Some(message("8bit")));
    }

    #[test]
    fn binary_is_what_data_would_change() {
        for text in ["", "a\r\nb\r\n", "no end", "\u{fc}\r\n"] {
            assert!(!requires_binary(text.as_bytes()), "{text:?}");
        }
        for text in ["a\nb", "\n", "a\rb", "a\r", "\r\r\n", "\0"] {
            assert!(requires_binary(text.as_bytes()), "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_back(text in prop::collection::vec(
            prop::sample::select(b"a-= \t.\r\n\0\xc3".to_vec()), 0..400,
        )) {
            let output = encode_quoted_printable(&text);
            let read = decode_transfer("quoted-printable", &output);
            prop_assert_eq!(read.unwrap(), text);
            let lines = output.split(|byte| *byte == b'\n');
            for line in lines {
                prop_assert!(line.len() <= ENCODED_LEN_MAX + 1);
            }
        }
    }
}
