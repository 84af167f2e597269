//! Encodes non-ASCII header text as encoded words (RFC 2047), for hosts that accept only ASCII.

use std::fmt::Write as _;

/// Maximum payload length of an encoded word: the 75 characters of RFC 2047 §2, minus the
/// delimiters.
const WORD_LEN_MAX: usize = 75 - "=?utf-8?Q??=".len();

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
        if words.last().is_some_and(|word| word.len() + encoded.len() > WORD_LEN_MAX) {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut() {
            word.push_str(&encoded);
        }
    }
    let words: Vec<String> = words.iter().map(|word| format!("=?utf-8?Q?{word}?=")).collect();
    words.join("\r\n ")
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
        for text in ["plain: (text)", "Grüße, \"Jörg\" =?x?", "€", &long, "=?utf-8?Q?a?="] {
            let encoded = header_text(text);
            assert!(encoded.is_ascii() && encoded.lines().all(|line| line.len() <= 76));
            assert_eq!(crate::decode_header(encoded.as_bytes()), text);
        }
        assert_eq!(header_text("a\r\nBcc: b"), "a  Bcc: b");
    }
}
