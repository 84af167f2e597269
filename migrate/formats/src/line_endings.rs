//! Conversion between the LF of files and the CRLF of messages.

use memchr::memchr_iter;

/// Turns each bare LF into CRLF.
pub(crate) fn to_crlf(text: Vec<u8>) -> Vec<u8> {
    // Counting all LFs is vectorized, and much faster than visiting them.
    let lfs = memchr_iter(b'\n', &text).count();
    let (mut converted, mut start) = (Vec::new(), 0);
    for at in bare_lfs(&text) {
        if converted.is_empty() {
            converted.reserve_exact(text.len() + lfs);
        }
        converted.extend_from_slice(&text[start..at]);
        converted.push(b'\r');
        start = at;
    }
    if converted.is_empty() {
        return text;
    }
    converted.extend_from_slice(&text[start..]);
    converted
}

/// Length of the result of [`to_crlf`].
pub(crate) fn crlf_len(text: &[u8]) -> usize {
    text.len() + bare_lfs(text).count()
}

/// Turns each CRLF into LF; `None` if [`to_crlf`] would not undo that.
pub(crate) fn to_lf(message: &[u8]) -> Option<Vec<u8>> {
    let mut converted = Vec::with_capacity(message.len());
    let mut start = 0;
    for at in memchr_iter(b'\n', message) {
        let line = message[start..at].strip_suffix(b"\r")?;
        if line.ends_with(b"\r") {
            return None;
        }
        converted.extend_from_slice(line);
        start = at;
    }
    converted.extend_from_slice(&message[start..]);
    Some(converted)
}

/// Splits into lines that keep their endings.
pub(crate) fn lines(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end = memchr::memchr(b'\n', text).map_or(text.len(), |at| at + 1);
        let (line, rest) = text.split_at(end);
        text = rest;
        (!line.is_empty()).then_some(line)
    })
}

fn bare_lfs(text: &[u8]) -> impl Iterator<Item = usize> {
    memchr_iter(b'\n', text).filter(|at| !text[..*at].ends_with(b"\r"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bare_lfs_are_converted() {
        for (text, expected) in [
            ("", ""),
            ("\n", "\r\n"),
            ("a\r\nb", "a\r\nb"),
            ("a\r\nb\n\nc\r", "a\r\nb\r\n\r\nc\r"),
        ] {
            assert_eq!(to_crlf(text.into()), expected.as_bytes());
            assert_eq!(crlf_len(text.as_bytes()), expected.len());
        }
    }
}
