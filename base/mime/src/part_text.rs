//! Decodes a part's text for display and reports encoding problems (RFC 8621 §4.1.4,
//! `EmailBodyValue`).

use std::{convert::Infallible, ops::ControlFlow};

use mailrook_types::BodyPart;

use crate::{
    charset::{BodyDecoder, is_known_charset},
    html::render_lines,
    limits::CHUNK_BYTES,
    part_header::find_parameter,
    transfer::TransferDecoder,
};

/// Decoded text of a part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartText {
    /// The text, with LF line endings.
    pub text: String,
    /// True if the transfer encoding or charset is unknown, or the data is invalid in either.
    pub has_encoding_problem: bool,
    /// True if the text was truncated.
    pub is_truncated: bool,
}

/// Decodes a part's body to at most `bytes_max` bytes of text, without splitting a character or an
/// HTML tag.
pub fn read_part_text(body: &[u8], part: &BodyPart, bytes_max: usize) -> PartText {
    let label = find_parameter(&part.fields.parameters, "charset").unwrap_or_default();
    let label = String::from_utf8_lossy(label);
    let mut charset = BodyDecoder::new(&label);
    let known_transfer = TransferDecoder::new(&part.fields.encoding);
    let has_unknown_label =
        known_transfer.is_err() || !(label.is_empty() || is_known_charset(&label));
    let mut transfer = known_transfer.unwrap_or_else(|_| TransferDecoder::identity());
    let (mut text, mut piece, mut bytes) = (String::new(), String::new(), Vec::new());
    for chunk in body.chunks(CHUNK_BYTES) {
        transfer.push(chunk, &mut bytes);
        charset.push(&bytes, false, &mut piece);
        bytes.clear();
        push_lines(&mut piece, false, &mut text);
        if text.len() > bytes_max {
            break;
        }
    }
    if text.len() <= bytes_max {
        transfer.finish(&mut bytes);
        charset.push(&bytes, true, &mut piece);
        push_lines(&mut piece, true, &mut text);
    }
    let has_wrong_bytes =
        charset.has_guessed_charset() || text.contains(char::REPLACEMENT_CHARACTER);
    let is_truncated = text.len() > bytes_max;
    if is_truncated {
        text.truncate(text.floor_char_boundary(bytes_max));
        if part.fields.media_subtype.eq_ignore_ascii_case("html") {
            remove_open_tag(&mut text);
        }
    }
    PartText { text, has_encoding_problem: has_unknown_label || has_wrong_bytes, is_truncated }
}

/// Moves `piece` to `text`, converting CRLF to LF. A trailing CR is held back unless this is the
/// last piece.
fn push_lines(piece: &mut String, is_last: bool, text: &mut String) {
    let waits = !is_last && piece.ends_with('\r');
    let complete = &piece[..piece.len() - usize::from(waits)];
    let mut lines = complete.split("\r\n");
    text.extend(lines.next());
    lines.for_each(|line| text.extend(["\n", line]));
    piece.clear();
    if waits {
        piece.push('\r');
    }
}

/// Removes a tag that is cut off at the end.
fn remove_open_tag(markup: &mut String) {
    // A `<` further back is literal text, or a tag with an inline image.
    const TAG_BYTES_MAX: usize = 8 << 10;
    let near = markup.ceil_char_boundary(markup.len().saturating_sub(TAG_BYTES_MAX));
    if let Some(at) = markup[near..].rfind(['<', '>'])
        && markup[near + at..].starts_with('<')
    {
        markup.truncate(near + at);
    }
}

/// Renders HTML as plain text, with one line per block.
pub fn render_html(markup: &str) -> String {
    let mut text = String::with_capacity(markup.len() / 2);
    let ControlFlow::<Infallible>::Continue(()) = render_lines(markup, |line| {
        text.push_str(&line.text);
        text.push('\n');
        ControlFlow::Continue(())
    });
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{body_range, parse_structure, slice_range};

    fn read(header: &str, body: &[u8], bytes_max: usize) -> (String, bool, bool) {
        let raw = [header.as_bytes(), b"\r\n\r\n", body].concat();
        let (_, part) = parse_structure(&raw);
        let read = read_part_text(slice_range(&raw, body_range(&part)), &part, bytes_max);
        (read.text, read.has_encoding_problem, read.is_truncated)
    }

    #[test]
    fn texts_are_decoded_and_problems_told() {
        let latin = "Content-Type: text/plain; charset=iso-8859-1";
        for (header, body, text, has_problem) in [
            (latin, &b"gr\xfc\xdfe\r\n\r\nx\r"[..], "grüße\n\nx\r", false),
            ("Subject: x", b"plain", "plain", false),
            ("Subject: x", "grün".as_bytes(), "grün", false),
            ("Subject: x", b"gr\xfcn", "grün", true),
            ("Content-Type: text/plain; charset=x-none", b"a", "a", true),
            ("Content-Type: text/plain; charset=utf-8", b"a\xffb", "a\u{fffd}b", true),
            ("Content-Transfer-Encoding: x-none", b"a=3D", "a=3D", true),
            ("Content-Transfer-Encoding: quoted-printable", b"a=3D=\r\nb", "a=b", false),
        ] {
            let read = read(header, body, usize::MAX);
            assert_eq!(read, (text.to_owned(), has_problem, false), "{header}");
        }
    }

    #[test]
    fn line_ends_may_lie_between_chunks() {
        let body = "x".repeat(CHUNK_BYTES - 1) + "\r\ny\r\n";
        let (text, ..) = read("Subject: x", body.as_bytes(), usize::MAX);
        assert_eq!(text[CHUNK_BYTES - 2..], *"x\ny\n");
    }

    #[test]
    fn cuts_between_characters_and_tags() {
        let html = "Content-Type: text/html; charset=utf-8";
        let text = "Content-Type: text/plain; charset=utf-8";
        for (header, body, bytes_max, expected) in [
            (text, "ää", 3, "ä"),
            (text, "a <b c", 5, "a <b "),
            (html, "a <b>c</b>", 8, "a <b>c"),
            (html, "a <b>c</b>", 5, "a <b>"),
            (html, "a <a href='x'>c</b>", 9, "a "),
        ] {
            let read = read(header, body.as_bytes(), bytes_max);
            assert_eq!(read, (expected.to_owned(), false, true), "{body}");
        }
        assert_eq!(read(text, b"abc", 3), ("abc".to_owned(), false, false));
    }
}
