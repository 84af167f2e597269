//! Decodes header text for display: unfolds it, decodes encoded words (RFC 2047, RFC 2231 §5) and
//! converts to UTF-8.

use crate::{
    charset::{self, TextDecoder},
    header::unfold,
    transfer::decode_transfer,
};

/// Maximum length of the charset and language in an encoded word. The longest registered charset
/// name has 45 bytes.
const CHARSET_BYTES_MAX: usize = 80;

/// Decodes a field's value.
///
/// White space between encoded words is dropped (RFC 2047 §6.2). A character split across two words
/// of the same charset is rejoined: §5 forbids the split, but mail clients do it. Unencoded text is
/// read as UTF-8 or windows-1252.
pub fn decode_header(value: &[u8]) -> String {
    let value = unfold(value);
    if value.is_ascii() && memchr::memmem::find(&value, b"=?").is_none() {
        return String::from_utf8(value).unwrap_or_default();
    }
    let mut out = String::with_capacity(value.len());
    let mut rest = &value[..];
    let mut previous: Option<(&[u8], TextDecoder)> = None;
    // Offset of the next search for `=?`, past any that did not start an encoded word.
    let mut from = 0;
    while let Some(found) = memchr::memmem::find(&rest[from..], b"=?").map(|found| found + from) {
        let Some((charset, bytes, length)) = parse_encoded_word(&rest[found..]) else {
            from = found + 2;
            continue;
        };
        let between = &rest[..found];
        if previous.is_none() || !between.iter().all(u8::is_ascii_whitespace) {
            flush_charset(&mut previous, &mut out);
            push_plain(between, &mut out);
        }
        match &mut previous {
            Some((before, decoder)) if before.eq_ignore_ascii_case(charset) => {
                decoder.begin_encoded_word()
            }
            _ => {
                flush_charset(&mut previous, &mut out);
                previous = Some((charset, TextDecoder::new(&String::from_utf8_lossy(charset))));
            }
        }
        if let Some((_, decoder)) = &mut previous {
            decoder.push(&bytes, false, &mut out);
        }
        rest = &rest[found + length..];
        from = 0;
    }
    flush_charset(&mut previous, &mut out);
    push_plain(rest, &mut out);
    out
}

/// Appends what [`decode_header`] returns. Most values only need unfolding, and no allocation.
pub(crate) fn decode_header_into(value: &[u8], out: &mut String) {
    let Ok(mut rest) = std::str::from_utf8(value.trim_ascii()) else {
        return out.push_str(&decode_header(value));
    };
    let start = out.len();
    while let Some(at) = memchr::memchr3(b'\n', b'?', 0, rest.as_bytes()) {
        let (line, after) = rest.split_at(at);
        let Some(after) = after.strip_prefix('\n') else {
            out.truncate(start);
            return out.push_str(&decode_header(value));
        };
        out.push_str(line.strip_suffix('\r').unwrap_or(line));
        rest = after;
    }
    out.push_str(rest);
}

fn flush_charset(decoder: &mut Option<(&[u8], TextDecoder)>, out: &mut String) {
    if let Some((_, mut decoder)) = decoder.take() {
        decoder.push(&[], true, out);
    }
}

fn push_plain(text: &[u8], out: &mut String) {
    match std::str::from_utf8(text) {
        Ok(text) => out.push_str(text),
        Err(_) => out.push_str(&charset::decode("", text)),
    }
}

/// Parses `=?charset*language?B?text?=` at the start of `text`. Returns the charset, the decoded
/// bytes and the length consumed.
///
/// Never scans past the fourth `?`, so that input consisting only of `=?` takes linear time.
fn parse_encoded_word(text: &[u8]) -> Option<(&[u8], Vec<u8>, usize)> {
    let inner = &text[2..];
    let charset_end = inner.iter().take(CHARSET_BYTES_MAX).position(|&byte| byte == b'?')?;
    let charset = inner[..charset_end].split(|&byte| byte == b'*').next()?;
    let &[encoding, b'?', ref encoded @ ..] = &inner[charset_end + 1..] else {
        return None;
    };
    let end = memchr::memchr(b'?', encoded)?;
    if charset.is_empty() || encoded.get(end + 1) != Some(&b'=') {
        return None;
    }
    let encoded = &encoded[..end];
    let bytes = match encoding {
        b'b' | b'B' => decode_transfer("base64", encoded).ok()?,
        b'q' | b'Q' => decode_q_encoding(encoded),
        _ => return None,
    };
    Some((charset, bytes, 2 + charset_end + 3 + end + 2))
}

/// Decodes the Q encoding (RFC 2047 §4.2): an underscore is a space, and `=` with two hex digits is
/// a byte.
fn decode_q_encoding(text: &[u8]) -> Vec<u8> {
    let hex = |byte: Option<&u8>| byte.and_then(|&byte| char::from(byte).to_digit(16));
    let mut out = Vec::with_capacity(text.len());
    let mut at = 0;
    while at < text.len() {
        match (text[at], hex(text.get(at + 1)), hex(text.get(at + 2))) {
            (b'=', Some(high), Some(low)) => {
                out.push((high << 4 | low) as u8);
                at += 2;
            }
            (b'_', ..) => out.push(b' '),
            (byte, ..) => out.push(byte),
        }
        at += 1;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(text: &str) -> String {
        decode_header(text.as_bytes())
    }

    #[test]
    fn rfc_2047_examples() {
        // §8
        assert_eq!(decoded("(=?ISO-8859-1?Q?a?= =?ISO-8859-1?Q?b?=)"), "(ab)");
        assert_eq!(decoded("(=?ISO-8859-1?Q?a?=\r\n    =?ISO-8859-1?Q?b?=)"), "(ab)");
        assert_eq!(decoded("(=?ISO-8859-1?Q?a_b?= c)"), "(a b c)");
        assert_eq!(decoded("=?US-ASCII*EN?Q?Keith_Moore?= <m@x>"), "Keith Moore <m@x>");
        assert_eq!(
            decoded(
                "=?ISO-8859-1?B?SWYgeW91IGNhbiByZWFkIHRoaXMgeW8=?=\r\n =?ISO-8859-2?B?dSB1bmRlcnN0YW5kIHRoZSBleGFtcGxlLg==?="
            ),
            "If you can read this you understand the example."
        );
    }

    #[test]
    fn characters_cut_between_words_are_joined() {
        assert_eq!(decoded("=?utf-8?Q?=E2=82?= =?UTF-8?Q?=AC?="), "€");
        assert_eq!(decoded("=?utf-8?B?4oI=?= =?UTF-8?B?rA==?= x"), "€ x");
        assert_eq!(decoded("=?utf-8?Q?=E2=82?= a"), "\u{fffd} a");
    }

    #[test]
    fn charsets_with_a_state_begin_anew_in_each_word() {
        // 日本, cut as RFC 1468 has it, without its last escape, and within a character.
        for words in [
            "=?iso-2022-jp?B?GyRCRnwbKEI=?= =?ISO-2022-JP?B?GyRCS1wbKEI=?=",
            "=?iso-2022-jp?B?GyRCRnw=?= =?iso-2022-jp?B?GyRCS1wbKEI=?=",
            "=?iso-2022-jp?B?GyRCRnxL?= =?iso-2022-jp?B?XBsoQg==?=",
        ] {
            assert_eq!(decoded(words), "日本", "{words}");
        }
        assert_eq!(decoded("=?iso-2022-jp?B?GyRCRnw=?= =?iso-2022-jp?Q?a?="), "日a");
        assert_eq!(decoded("=?utf-7?Q?+AOQ?= =?utf-7?Q?+AOQ-a?="), "ääa");
    }

    #[test]
    fn what_is_no_encoded_word_stays() {
        for text in
            ["=?", "=?utf-8?Q?abc", "=?utf-8?X?abc?=", "=??Q?a?=", "a =?= b", "=?utf-8?Q?a?b?="]
        {
            assert_eq!(decoded(text), text);
        }
        assert_eq!(decoded("=?=?utf-8?Q?a?="), "=?a");
        assert_eq!(decode_header(b"gr\xfc\xdf"), "grüß");
    }

    #[test]
    fn decoding_into_a_string_gives_the_same_text() {
        for value in [
            &b" plain "[..],
            b" a\r\n\tb\r\r\n c\n d\re",
            b"a\r\n =?utf-8?q?b?= ?",
            b"a\r\n \0",
            b"gr\xc3\xbcn\r\n gr\xfcn",
        ] {
            let mut line = "Name: ".to_owned();
            decode_header_into(value, &mut line);
            assert_eq!(line, format!("Name: {}", decode_header(value)));
        }
    }
}
