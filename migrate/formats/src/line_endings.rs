//! Splitting into lines, and conversion from the CRLF of messages to the LF of files.

use memchr::memchr_iter;

/// Turns each CRLF into LF; `None` if [`mailrook_mime::to_crlf`] would not undo that.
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
