//! Strings of a script. They are bytes, usually UTF-8: `?` and `${hex:…}` can split a character.

/// Maximum bytes of a string that an error or the trace shows.
const QUOTED_BYTES_MAX: usize = 100;

/// Converts to text, replacing invalid UTF-8.
pub(crate) fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Quotes the start of a string for a one-line message.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let shown = truncated(bytes, QUOTED_BYTES_MAX);
    let more = if shown.len() < bytes.len() { "..." } else { "" };
    format!("{:?}{more}", String::from_utf8_lossy(shown))
}

/// Returns at most `bytes_max` bytes, without splitting a character.
pub(crate) fn truncated(bytes: &[u8], bytes_max: usize) -> &[u8] {
    if bytes.len() <= bytes_max {
        return bytes;
    }
    let mut ends = (bytes_max.saturating_sub(3)..=bytes_max).rev();
    &bytes[..ends.find(|&end| starts_character(bytes[end])).unwrap_or(bytes_max)]
}

/// Returns at most `count` characters.
pub(crate) fn first_characters(bytes: &[u8], count: usize) -> &[u8] {
    let mut starts = (0..bytes.len()).filter(|&at| starts_character(bytes[at]));
    &bytes[..starts.nth(count).unwrap_or(bytes.len())]
}

pub(crate) fn count_characters(bytes: &[u8]) -> usize {
    bytes.iter().filter(|&&byte| starts_character(byte)).count()
}

/// True for an `identifier` (RFC 5228 §8.1).
pub(crate) fn is_identifier(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| !first.is_ascii_digit())
        && bytes.iter().all(|&byte| is_word_byte(byte))
}

pub(crate) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn starts_character(byte: u8) -> bool {
    byte & 0xc0 != 0x80
}
