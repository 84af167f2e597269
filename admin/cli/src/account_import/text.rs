//! Decoding of text files in the encodings that editors and spreadsheets use.

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// Letters that have the same byte in the Latin code pages Windows-1250, 1252, 1254 and 1257, and in
/// ISO 8859-1, 2, 9, 13 and 15.
const COMMON_LETTERS: &str = "ÄÉÓÖÜßäéóöü";

/// Signs on which those Windows code pages agree. In DOS and Mac files, their bytes are letters.
const COMMON_SIGNS: &str = "€§°µ";

const NOT_UTF8: &str = "the text is not UTF-8; specify --encoding, such as windows-1252";

/// Text with LF line ends.
pub(crate) struct Text {
    pub(crate) content: String,
    /// True if the encoding had to be guessed, because a line was neither UTF-8 nor UTF-16.
    pub(crate) is_guessed: bool,
    /// True if such lines are more likely to be in another encoding than Windows-1252.
    is_doubtful: bool,
}

impl Text {
    /// Fails if the `keys` (addresses and logins) depend on a guessed encoding, or the other
    /// values on a doubtful guess.
    pub(crate) fn check_encoding(&self, keys: &str, values: &str) -> Result<(), String> {
        // The detector knows neither DOS nor Mac code pages, whose letters become other signs.
        let is_western = |c: char| matches!(c, 'À'..='ÿ') || "€£§°’–œ\u{a0}".contains(c);
        let is_certain = |c: char| !self.is_doubtful && is_western(c);
        // Words in other alphabets become runs of accented letters.
        let mut runs = values.split(|c: char| c.is_ascii());
        let is_latin = |run: &str| run.chars().count() <= 3 && run.chars().all(is_certain);
        if !self.is_guessed || (keys.is_ascii() && runs.all(is_latin)) {
            return Ok(());
        }
        Err(NOT_UTF8.to_owned())
    }

    /// Fails unless the Latin code pages that fit the file agree on the password.
    pub(crate) fn check_password(&self, password: &str) -> Result<(), String> {
        let is_letter = |c: char| COMMON_LETTERS.contains(c);
        let is_agreed = |c: char| {
            is_letter(c) || (COMMON_SIGNS.contains(c) && self.content.contains(is_letter))
        };
        let mut runs = password.split(|c: char| c.is_ascii());
        if !self.is_guessed
            || runs.all(|run| run.chars().count() <= 3 && run.chars().all(is_agreed))
        {
            return Ok(());
        }
        Err(NOT_UTF8.to_owned())
    }
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Text, String> {
    decode_as(bytes, None)
}

/// A byte order mark overrides the `stated` encoding.
pub(crate) fn decode_as(bytes: &[u8], stated: Option<&'static Encoding>) -> Result<Text, String> {
    // The signatures of ZIP (.xlsx, .ods) and of OLE (.xls).
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err("this is a spreadsheet or an archive; save the sheet as CSV".to_owned());
    }
    let declared = Encoding::for_bom(bytes).or(stated.map(|encoding| (encoding, 0)));
    let (encoding, bom_len) = declared.unwrap_or(match bytes {
        [0, _, ..] => (UTF_16BE, 0),
        [_, 0, ..] => (UTF_16LE, 0),
        _ => (UTF_8, 0),
    });
    let bytes = &bytes[bom_len..];
    let mut guessed = Vec::new();
    let mut content = String::with_capacity(bytes.len());
    if encoding == UTF_8 && stated.is_none() {
        // A file that was edited over the years may mix encodings.
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            match str::from_utf8(line) {
                Ok(line) => content.push_str(line),
                Err(_) => {
                    guessed.extend_from_slice(line);
                    content.push_str(&WINDOWS_1252.decode_without_bom_handling(line).0);
                }
            }
        }
    } else {
        let (decoded, is_malformed) = encoding.decode_without_bom_handling(bytes);
        if is_malformed && !decoded.contains('\0') {
            let valid = decoded.split('\u{fffd}').next().unwrap_or_default();
            let line = valid.matches('\n').count() + 1;
            return Err(format!("line {line}: the text is not {}", encoding.name()));
        }
        content.push_str(&decoded);
    }
    if content.contains('\0') {
        return Err("this is not a text file".to_owned());
    }
    // DOS programs end a file with Ctrl-Z.
    let content = content.trim_end_matches('\u{1a}').replace("\r\n", "\n");
    Ok(Text {
        content: content.replace('\r', "\n"),
        is_guessed: !guessed.is_empty(),
        is_doubtful: !guessed.is_empty() && !is_likely_western(&guessed),
    })
}

fn is_likely_western(bytes: &[u8]) -> bool {
    // The detector takes French names such as Hélène and Loïc for Czech or Baltic ones.
    let is_common = |byte: &u8| byte.is_ascii() || "àâäçèéëîïôöüßÄÉÖÜ".contains(char::from(*byte));
    if bytes.iter().all(is_common) {
        return true;
    }
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(bytes, true);
    let likely = detector.guess(None, Utf8Detection::Deny);
    likely.decode_without_bom_handling(bytes).0 == WINDOWS_1252.decode_without_bom_handling(bytes).0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn french_names_need_no_stated_encoding_but_czech_ones_do() {
        let is_read = |name: &[u8]| {
            let text = decode(&[&b"ann@example.org;"[..], name, b";secret\n"].concat()).unwrap();
            text.check_encoding("", &text.content).is_ok()
        };
        assert!(is_read(b"H\xe9l\xe8ne") && is_read(b"Lo\xefc"));
        assert!(!is_read(b"Dvo\xf8\xe1k"));
    }

    #[test]
    fn password_needs_no_stated_encoding_if_the_code_pages_agree() {
        let is_read = |password: &[u8]| {
            let text = decode(password).unwrap();
            text.check_password(&text.content).is_ok()
        };
        assert!(is_read(b"gr\xfcn") && is_read(b"Gr\xfc\xdfe5\x80"));
        // Windows-1250, DOS and Mac.
        assert!(!is_read(b"ko\xe8ka") && !is_read(b"gr\x81n") && !is_read(b"Fu\xa7"));
    }
}
