//! Text files that people supply: settings, keys, lists and tables.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use encoding_rs::{Encoding, UTF_8};
use thiserror::Error;
use zeroize::Zeroizing;

/// Error for bytes that are not text in the expected encoding. It never quotes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("line {line}: the text is not {encoding}; save the file as UTF-8")]
pub struct EncodingError {
    /// Number of the first invalid line.
    pub line: usize,
    /// Name of the expected encoding.
    pub encoding: &'static str,
}

/// Decodes a file in the encoding of its byte order mark, or else in `encoding`, or else as UTF-8.
///
/// # Errors
/// Fails if the bytes are invalid in that encoding, or include NUL, as unmarked UTF-16 does.
pub fn decode_text(
    bytes: &[u8],
    encoding: Option<&'static Encoding>,
) -> Result<String, EncodingError> {
    let (text, encoding, is_malformed) = encoding.unwrap_or(UTF_8).decode(bytes);
    match text.find(|c| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER)) {
        Some(at) => {
            let line = text[..at].matches('\n').count() + 1;
            Err(EncodingError { line, encoding: encoding.name() })
        }
        None => Ok(text.into_owned()),
    }
}

/// Reads `input` to its end, and [decodes](decode_text) it.
///
/// # Errors
/// Fails if the input cannot be read, is longer than `bytes_max`, or is not text.
pub fn read_text(input: impl Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Zeroizing::new(Vec::new());
    input.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let why = format!("the file has more than {bytes_max} bytes; check the path");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    decode_text(&bytes, None).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Like [`read_text`], for a path; `-` is standard input.
///
/// # Errors
/// Also fails if the file cannot be opened.
pub fn read_text_file(path: &Path, bytes_max: u64) -> io::Result<String> {
    match path == Path::new("-") {
        true => read_text(io::stdin(), bytes_max),
        false => read_text(File::open(path)?, bytes_max),
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::{UTF_16LE, WINDOWS_1250};

    use super::*;

    #[test]
    fn byte_order_mark_overrides_the_stated_encoding() {
        for (bytes, encoding) in [
            (&b"\xc4\x8d"[..], None),
            (b"\xef\xbb\xbf\xc4\x8d", None),
            (b"\xff\xfe\x0d\x01", None),
            (b"\xfe\xff\x01\x0d", Some(WINDOWS_1250)),
            (b"\x0d\x01", Some(UTF_16LE)),
            (b"\xe8", Some(WINDOWS_1250)),
        ] {
            assert_eq!(decode_text(bytes, encoding).unwrap(), "č", "{bytes:?}");
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        for (bytes, line, encoding) in [
            (&b"a\nB\xfcro\n"[..], 2, "UTF-8"),
            (b"a\0b\0", 1, "UTF-8"),
            (b"\xff\xfea\0\n\0b", 2, "UTF-16LE"),
        ] {
            assert_eq!(decode_text(bytes, None), Err(EncodingError { line, encoding }));
        }
    }

    #[test]
    fn endless_input_is_refused() {
        let error = read_text(io::repeat(b'a'), 9).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }
}
