//! Encoding of text beyond ASCII for systems that accept only ASCII: encoded words in the header (RFC 2047),
//! quoted-printable in the body (RFC 2045 §6.7).

use std::fmt::Write as _;

/// Characters within an encoded word: the 75 that RFC 2047 §2 allows, without its delimiters.
const WORD_LEN_MAX: usize = 75 - "=?utf-8?Q??=".len();

/// Characters of a quoted-printable line, without its soft line break (RFC 2045 §6.7).
const LINE_LEN_MAX: usize = 75;

/// Encodes a text as the value of a header field, folded if it is long. Control characters become spaces.
pub fn header_text(text: &str) -> String {
    let clean = |c: char| if c.is_control() { ' ' } else { c };
    let text: String = text.chars().map(clean).collect();
    // Text that looks like an encoded word would be decoded as one.
    if text.is_ascii() && !text.contains("=?") {
        return text;
    }
    let mut words = vec![String::new()];
    for c in text.chars() {
        let mut encoded = String::new();
        match c {
            ' ' => encoded.push('_'),
            c if c.is_ascii_alphanumeric() => encoded.push(c),
            c => push_hex(&mut encoded, c),
        }
        if words
            .last()
            .is_some_and(|word| word.len() + encoded.len() > WORD_LEN_MAX)
        {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut() {
            word.push_str(&encoded);
        }
    }
    let words: Vec<String> = words
        .iter()
        .map(|word| format!("=?utf-8?Q?{word}?="))
        .collect();
    words.join("\r\n ")
}

/// Encodes lines that end in `<CR><LF>` as quoted-printable.
pub(crate) fn quoted_printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len() * 2);
    for line in text.split_inclusive("\r\n") {
        let (line, end) = match line.strip_suffix("\r\n") {
            Some(line) => (line, "\r\n"),
            None => (line, ""),
        };
        let mut len = 0;
        let mut chars = line.chars().peekable();
        while let Some(c) = chars.next() {
            let mut encoded = String::new();
            match c {
                // Systems on the way may remove white space at the end of a line.
                ' ' if chars.peek().is_none() => push_hex(&mut encoded, c),
                '=' => push_hex(&mut encoded, c),
                ' '..='~' => encoded.push(c),
                c => push_hex(&mut encoded, c),
            }
            if len + encoded.len() > LINE_LEN_MAX {
                out.push_str("=\r\n");
                len = 0;
            }
            len += encoded.len();
            out.push_str(&encoded);
        }
        out.push_str(end);
    }
    out
}

fn push_hex(out: &mut String, c: char) {
    for byte in c.encode_utf8(&mut [0; 4]).bytes() {
        // Writing to a string never fails.
        let _ = write!(out, "={byte:02X}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_read_as_it_was_meant() {
        let long = "Größe und Übermut, ".repeat(20) + "x";
        for text in [
            "plain: (text)",
            "Grüße, \"Jörg\" =?x?",
            "€",
            &long,
            "=?utf-8?Q?a?=",
        ] {
            let encoded = header_text(text);
            assert!(encoded.is_ascii() && encoded.lines().all(|line| line.len() <= 76));
            assert_eq!(mailrook_mime::decode_header(encoded.as_bytes()), text);
        }
        assert_eq!(header_text("a\r\nBcc: b"), "a  Bcc: b");
    }

    #[test]
    fn a_body_is_read_as_it_was_meant() {
        let text = format!("Empfänger = unbekannt \r\n{}\r\n.end", "ü ".repeat(100));
        let encoded = quoted_printable(&text);
        assert!(encoded.is_ascii() && encoded.lines().all(|line| line.len() <= 76));
        let decoded = mailrook_mime::decode_transfer("quoted-printable", encoded.as_bytes());
        assert_eq!(decoded.unwrap(), text.as_bytes());
    }
}
