//! Re-encodes messages that some hosts would not accept, without changing their content.
//!
//! RFC 5322 §2.1.1 limits lines to 998 octets, and hosts that enforce the limit reject the entire
//! message. But mail clients may write a paragraph as one line, and devices an entire page. Such
//! parts are re-encoded, as are binary parts that only BDAT can carry (RFC 3030 §3), which mail
//! clients could not read over IMAP or POP3. Long header fields are folded.
//!
//! Signed parts are never changed.

use bytes::Bytes;
use mailrook_mime::{
    ByteEdit, EncodingTarget, LINE_LEN_MAX, apply_edits, is_signed, plan_reencoding,
};

use super::header;

/// Length at which lines are folded where possible (RFC 5322 §2.1.1).
const FOLDED_LEN: usize = 78;

/// Re-encodes the unsigned parts that have overlong lines or binary data; `None` if there are none.
pub(crate) fn encode_body_parts(octets: &[u8]) -> Option<Bytes> {
    let header = header(octets);
    if is_signed(header) {
        return None;
    }
    let mut edits = plan_reencoding(octets, EncodingTarget::MailServers);
    // A fold within a field that is rewritten is skipped.
    fold(header, &mut edits);
    (!edits.is_empty()).then(|| apply_edits(octets, edits).into())
}

/// Folds long lines of a header.
fn fold(header: &[u8], edits: &mut Vec<ByteEdit>) {
    let mut start = 0;
    for line in header.split_inclusive(|byte| *byte == b'\n') {
        // The name and colon stay with a part of the value.
        let colon = line.iter().position(|byte| *byte == b':');
        let mut kept = colon.filter(|_| !is_blank(line[0])).map_or(0, |at| at + 1);
        let (mut from, mut indent) = (0, 0);
        while indent + line.len() - from > LINE_LEN_MAX + 2
            && let Some(at) = fold_at(&line[from..], kept)
        {
            from += at;
            (kept, indent) = (0, usize::from(!is_blank(line[from])));
            edits.push((start + from..start + from, b"\r\n "[..2 + indent].to_vec()));
        }
        start += line.len();
    }
}

/// Position for a fold in a line that is too long, after its first `kept` octets and some text.
///
/// White space is preferred, as a fold there leaves the value unchanged. Next is the place after `,` or `>`, where
/// lists of addresses and message ids allow a new space (RFC 5322 §3.4, §3.6.4).
fn fold_at(line: &[u8], kept: usize) -> Option<usize> {
    let first = kept + line[kept..].iter().position(|byte| !is_blank(*byte))? + 1;
    let is_text = |at: usize| line.get(at).is_some_and(u8::is_ascii_graphic);
    // Folding at a space that is followed by another could leave a whitespace-only line.
    let at_space = |at: &usize| is_blank(line[*at]) && is_text(at + 1);
    let after_item =
        |at: &usize| matches!(line[at - 1], b',' | b'>') && is_text(*at) && line[*at] != b',';
    let within_limit = |is_fold: &dyn Fn(&usize) -> bool| {
        let near = (first..FOLDED_LEN).rev().find(is_fold);
        near.or_else(|| (first.max(FOLDED_LEN)..LINE_LEN_MAX).find(is_fold))
    };
    within_limit(&at_space)
        .or_else(|| within_limit(&after_item))
        .or_else(|| (first.max(LINE_LEN_MAX)..line.len()).find(|at| at_space(at) || after_item(at)))
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

#[cfg(test)]
mod tests {
    use mailrook_mime::has_long_line;
    use mailrook_types::{BodyPart, PartContent};

    use super::*;

    fn made(message: &str) -> Option<String> {
        let made = encode_body_parts(message.as_bytes())?;
        assert!(!has_long_line(&made), "{made:?}");
        Some(String::from_utf8(made.to_vec()).unwrap())
    }

    /// Decoded content of all parts of a message.
    fn contents(octets: &[u8]) -> Vec<Vec<u8>> {
        fn add(octets: &[u8], part: &BodyPart, contents: &mut Vec<Vec<u8>>) {
            match &part.content {
                PartContent::Multipart(multipart) => {
                    let parts = multipart.parts.iter();
                    parts.for_each(|part| add(octets, part, contents));
                }
                PartContent::Message { body, .. } => add(octets, body, contents),
                _ => {
                    let body = &octets[mailrook_mime::body_range(part)];
                    let encoding = &part.fields.encoding;
                    contents.push(mailrook_mime::decode_transfer(encoding, body).unwrap());
                }
            }
        }
        let mut contents = Vec::new();
        add(octets, &mailrook_mime::parse_structure(octets).1, &mut contents);
        contents
    }

    #[test]
    fn a_long_paragraph_reads_the_same() {
        let words = "gr\u{fc}n = gut, ".repeat(100);
        for message in [
            format!("Subject: x\r\n\r\nshort\r\n{words}\r\n"),
            format!("\r\n{words}"),
            format!(
                "MIME-Version: 1.0\r\nContent-Transfer-Encoding: 8bit\r\nTo: a\r\n\r\n{words}\r\n"
            ),
        ] {
            let made = made(&message).unwrap();
            assert!(made.contains("Content-Transfer-Encoding: quoted-printable\r\n"), "{made}");
            assert_eq!(made.matches("MIME-Version: 1.0").count(), 1);
            assert_eq!(contents(made.as_bytes()), contents(message.as_bytes()));
        }
        assert_eq!(made("Subject: x\r\n\r\nshort\r\n"), None);
    }

    #[test]
    fn only_the_part_with_the_line_is_encoded() {
        let (long, head) = ("-x".repeat(600), "MIME-Version: 1.0\r\nContent-Type: multipart");
        let parts = format!(
            "--b\r\n\r\nshort\r\n--b\r\nContent-Type: text/html\r\n\r\n{long}\r\n--b\r\n\
             Content-Type: application/json\r\n\r\n{long}\r\n--b--\r\n"
        );
        let message = format!("{head}/mixed; boundary=b\r\n\r\n{parts}");
        let made = made(&message).unwrap();
        assert!(made.contains("--b\r\n\r\nshort\r\n--b\r\n"), "{made}");
        assert!(made.contains("text/html\r\nContent-Transfer-Encoding: quoted-printable\r\n"));
        assert!(made.contains("json\r\nContent-Transfer-Encoding: base64\r\n"));
        assert_eq!(contents(made.as_bytes()), contents(message.as_bytes()));

        for signed in [
            format!("{head}/signed; boundary=b\r\n\r\n{parts}"),
            format!("DKIM-Signature: v=1\r\n{message}"),
        ] {
            assert_eq!(encode_body_parts(signed.as_bytes()), None);
        }
    }

    #[test]
    fn a_binary_part_can_go_by_data() {
        let message = |of_all: &str, encoding: &str, body: &str| {
            format!(
                "MIME-Version: 1.0\r\nContent-Transfer-Encoding: {of_all}\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
                 --b\r\n\r\nshort\r\n--b\r\nContent-Type: image/png\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n{body}\r\n--b--\r\n"
            )
        };
        let sent = message("binary", "binary", "\0\r\n\u{1}\n");
        assert_eq!(made(&sent), Some(message("8bit", "base64", "AA0KAQo=")));
    }

    #[test]
    fn a_long_field_may_be_the_one_that_is_written_anew() {
        let (comment, text) = ("a ".repeat(600), "x".repeat(1200));
        let message = format!("Content-Transfer-Encoding: 8bit ({comment})\r\n\r\n{text}\r\n");
        let made = made(&message).unwrap();
        assert!(made.starts_with("Content-Transfer-Encoding: quoted-printable\r\n"));
        assert_eq!(contents(made.as_bytes()), contents(message.as_bytes()));
    }

    #[test]
    fn a_long_field_is_folded() {
        let list = "somebody@example.test, ".repeat(100);
        let message = format!("To: {list}a@b.test\r\nSubject: x\r\n\r\ntext\r\n");
        let made = made(&message).unwrap();
        let value = |text: &str| {
            let field = mailrook_mime::parse_header_fields(text.as_bytes()).next().unwrap();
            mailrook_mime::unfold(field.value)
        };
        assert_eq!(value(&made), value(&message));
        assert!(made.ends_with("a@b.test\r\nSubject: x\r\n\r\ntext\r\n"));
    }

    #[test]
    fn references_without_spaces_are_folded() {
        for separator in ["", ","] {
            for count in 30..80 {
                let ids = vec!["<0123456789.abcdef@mail.example.test>"; count].join(separator);
                let message = format!("References: {ids}\r\n {ids}\r\n\r\ntext\r\n");
                let made = made(&message).unwrap();
                assert_eq!(made.replace("\r\n ", ""), message.replace("\r\n ", ""));
                assert!(made.lines().skip(1).all(|line| !line.starts_with(" ,")));
            }
        }
    }
}
