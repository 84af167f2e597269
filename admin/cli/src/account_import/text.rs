//! Decoding of text files in the encodings that editors and spreadsheets use.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// Text with LF line ends.
pub(crate) struct Text {
    pub(crate) content: String,
    /// True if the encoding had to be guessed, because a line was neither UTF-8 nor UTF-16.
    pub(crate) is_guessed: bool,
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Text, String> {
    // The signatures of ZIP (.xlsx, .ods) and of OLE (.xls).
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err("this is a spreadsheet or an archive; save the sheet as CSV".to_owned());
    }
    let (encoding, bom_len) = Encoding::for_bom(bytes).unwrap_or(match bytes {
        [0, _, ..] => (UTF_16BE, 0),
        [_, 0, ..] => (UTF_16LE, 0),
        _ => (UTF_8, 0),
    });
    let bytes = &bytes[bom_len..];
    let mut is_guessed = false;
    let mut content = String::with_capacity(bytes.len());
    if encoding == UTF_8 {
        // A file that was edited over the years may mix encodings.
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            match str::from_utf8(line) {
                Ok(line) => content.push_str(line),
                Err(_) => {
                    is_guessed = true;
                    content.push_str(&WINDOWS_1252.decode_without_bom_handling(line).0);
                }
            }
        }
    } else {
        content.push_str(&encoding.decode_without_bom_handling(bytes).0);
    }
    if content.contains('\0') {
        return Err("this is not a text file".to_owned());
    }
    // DOS programs end a file with Ctrl-Z.
    let content = content.trim_end_matches('\u{1a}').replace("\r\n", "\n");
    Ok(Text {
        content: content.replace('\r', "\n"),
        is_guessed,
    })
}
