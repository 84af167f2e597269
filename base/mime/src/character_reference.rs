//! HTML character references (HTML §13.1.4): `&rcaron;`, `&#345;`, `&#x159;`.

use encoding_rs::WINDOWS_1252;
use mail_parser::decoders::html::add_html_token;

/// Length of the longest reference, `&CounterClockwiseContourIntegral;`.
const REFERENCE_BYTES_MAX: usize = 33;

/// Decodes the character reference that `markup` starts with, and returns the text after it.
///
/// The `;` is required. A name that maps to two code points yields the first.
pub fn decode_character_reference(markup: &str) -> Option<(char, &str)> {
    let inner = markup.strip_prefix('&')?;
    let mut bytes = inner.bytes().take(REFERENCE_BYTES_MAX - 1);
    let end = bytes.position(|byte| !byte.is_ascii_alphanumeric() && byte != b'#')?;
    let (name, rest) = (&inner[..end], inner[end..].strip_prefix(';')?);
    let character = match name.strip_prefix('#') {
        Some(number) => decode_number(number)?,
        None => decode_named(&markup[..end + 2])?,
    };
    Some((character, rest))
}

fn decode_number(number: &str) -> Option<char> {
    let hex = number.strip_prefix(['x', 'X']);
    let code = hex.map_or_else(|| number.parse(), |hex| u32::from_str_radix(hex, 16));
    match code.ok()? {
        // HTML §13.2.5.80: browsers read C1 controls as Windows-1252.
        code @ 0x80..=0x9f => {
            let byte = [code as u8];
            let (text, _) = WINDOWS_1252.decode_without_bom_handling(&byte);
            text.chars().next()
        }
        code => char::from_u32(code),
    }
}

fn decode_named(reference: &str) -> Option<char> {
    let mut decoded = String::new();
    add_html_token(&mut decoded, reference.as_bytes(), false);
    // An unknown reference is returned unchanged.
    decoded.chars().next().filter(|_| decoded != reference)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_and_numeric_references_are_decoded() {
        for (markup, character) in [
            ("&amp;x", '&'),
            ("&rcaron;x", 'ř'),
            ("&Rcaron;x", 'Ř'),
            ("&hearts;x", '♥'),
            ("&CounterClockwiseContourIntegral;x", '∳'),
            ("&#0000000345;x", 'ř'),
            ("&#X159;x", 'ř'),
            ("&#154;x", 'š'),
        ] {
            assert_eq!(decode_character_reference(markup), Some((character, "x")));
        }
    }

    #[test]
    fn other_text_is_no_reference() {
        for markup in
            ["", "amp;", "&", "&;", "&amp", "&unknown;", "&ä;", "&#;", "&#xd800;", "&a b;"]
        {
            assert_eq!(decode_character_reference(markup), None, "{markup}");
        }
    }
}
