//! Bare LFs, which do not follow a CR: counting them, and converting them to CRLF.

use memchr::memchr_iter;

/// Number of LFs that do not follow a CR. Comparing all pairs of bytes is faster than a call of
/// `memchr` for each line.
pub fn count_bare_lfs(text: &[u8]) -> usize {
    // The count of a run fits in a byte, which lets it be vectorised.
    const RUN: usize = 224;
    let count = |(before, bytes): (&[u8], &[u8])| {
        let pairs = before.iter().zip(bytes);
        let is_bare = pairs.map(|(&before, &byte)| u8::from((before != b'\r') & (byte == b'\n')));
        usize::from(is_bare.fold(0, u8::wrapping_add))
    };
    let after = text.get(1..).unwrap_or_default();
    let runs = text.chunks(RUN).zip(after.chunks(RUN));
    usize::from(text.starts_with(b"\n")) + runs.map(count).sum::<usize>()
}

/// Turns each bare LF into CRLF. A text without any is not copied.
pub fn to_crlf(text: Vec<u8>) -> Vec<u8> {
    let bare_lfs = count_bare_lfs(&text);
    if bare_lfs == 0 {
        return text;
    }
    let mut converted = Vec::with_capacity(text.len() + bare_lfs);
    let mut start = 0;
    for at in memchr_iter(b'\n', &text).filter(|at| !text[..*at].ends_with(b"\r")) {
        converted.extend_from_slice(&text[start..at]);
        converted.push(b'\r');
        start = at;
    }
    converted.extend_from_slice(&text[start..]);
    converted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bare_lfs_are_counted_and_converted() {
        for (text, expected) in [
            ("", ""),
            ("\n", "\r\n"),
            ("a\r\nb\r", "a\r\nb\r"),
            ("a\r\n\n", "a\r\n\r\n"),
            ("a\r\nb\n\nc\r", "a\r\nb\r\n\r\nc\r"),
        ] {
            assert_eq!(to_crlf(text.into()), expected.as_bytes());
            assert_eq!(text.len() + count_bare_lfs(text.as_bytes()), expected.len());
        }
    }

    #[test]
    fn bare_lfs_are_counted_across_runs() {
        assert_eq!(count_bare_lfs(&[b'\n'; 1_000]), 1_000);
        assert_eq!(count_bare_lfs(&b"\r\n\n".repeat(1_000)), 1_000);
    }
}
