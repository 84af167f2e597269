//! Percent-encoding of URL components (RFC 3986 §2.1).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Characters to percent-encode: everything but `unreserved` (RFC 3986 §2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Escapes all but letters, digits and `-._~`.
pub fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Decodes a URL component. `None` if a `%` lacks its two digits, or the result is not UTF-8.
pub fn percent_decode(text: &str) -> Option<String> {
    let has_digits = |piece: &str| piece.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    text.split('%').skip(1).all(has_digits).then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_round_trip_and_broken_escapes_are_refused() {
        assert_eq!(percent_encode("a-._~ /%ü"), "a-._~%20%2F%25%C3%BC");
        assert_eq!(percent_decode("a+%20%25%c3%BC").unwrap(), "a+ %ü");
        for broken in ["%", "%4", "%4g", "%%41", "%FF"] {
            assert_eq!(percent_decode(broken), None, "{broken}");
        }
    }
}
