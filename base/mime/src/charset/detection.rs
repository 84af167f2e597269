//! Charset detection for text parts whose label is missing or contradicts their bytes.
//!
//! The first chunk with an 8-bit byte decides. Earlier chunks are ASCII, so the decoder has no
//! state yet and can be replaced. One legacy charset is never replaced by another, because the
//! label is better evidence than statistics.

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};

use super::TextDecoder;

/// Maximum bytes that the detector reads per part: a paragraph. It runs two dozen decoders.
const SAMPLE_BYTES_MAX: usize = 1 << 10;

/// Minimum number of different letters or symbols for detection. With fewer, chardetng takes
/// prices in `£` for Polish, and a row of `·` for Korean.
const DISTINCT_BYTES_MIN: u32 = 5;

/// Number of 8-bit bytes from which text is unlikely to be valid UTF-8 by accident. About one
/// Chinese character in eight is, so six in a row are rarer than one in 100,000.
const UTF8_BYTES_MIN: usize = 12;

/// Streaming decoder for the body of a text part.
pub(crate) struct BodyDecoder {
    decoder: TextDecoder,
    /// True until the label has been checked against 8-bit bytes.
    needs_check: bool,
    is_detected: bool,
}

impl BodyDecoder {
    /// Creates a decoder for a charset label, which may be empty, unknown or wrong.
    pub(crate) fn new(label: &str) -> BodyDecoder {
        let decoder = TextDecoder::new(label);
        BodyDecoder { needs_check: decoder.preserves_ascii(), decoder, is_detected: false }
    }

    /// True if a text of only ASCII bytes decodes to itself.
    pub(crate) fn preserves_ascii(&self) -> bool {
        self.decoder.preserves_ascii()
    }

    /// True if the text was not decoded as labelled.
    pub(crate) fn has_guessed_charset(&self) -> bool {
        self.is_detected || self.decoder.has_guessed_charset()
    }

    /// Decodes a chunk like [`TextDecoder::push`].
    pub(crate) fn push(&mut self, bytes: &[u8], last: bool, out: &mut String) {
        if self.needs_check && !bytes.is_ascii() {
            self.needs_check = false;
            let detected = match &self.decoder {
                TextDecoder::Labelled(declared) if declared.encoding() != UTF_8 => {
                    is_mislabelled_utf8(bytes, declared.encoding()).then(TextDecoder::guessed)
                }
                _ if is_legacy_text(bytes) => Some(detect(bytes)),
                _ => has_only_legacy_bytes(bytes).then(TextDecoder::guessed),
            };
            if let Some(decoder) = detected {
                (self.decoder, self.is_detected) = (decoder, true);
            }
        }
        self.decoder.push(bytes, last, out);
    }
}

fn eight_bit(bytes: &[u8]) -> impl Iterator<Item = u8> {
    bytes.iter().copied().filter(|byte| !byte.is_ascii())
}

/// Returns the complete characters of a chunk, or `None` if it is not UTF-8.
fn complete_utf8(bytes: &[u8]) -> Option<&[u8]> {
    match std::str::from_utf8(bytes) {
        Ok(_) => Some(bytes),
        Err(error) if error.error_len().is_none() => Some(&bytes[..error.valid_up_to()]),
        Err(_) => None,
    }
}

fn is_mislabelled_utf8(bytes: &[u8], declared: &'static Encoding) -> bool {
    let text = complete_utf8(bytes).unwrap_or_default();
    // `Â`, `Ã`, `â`, `ï` and `ð` are not followed by symbols in real text, unlike `ß` in "Spaß…".
    let is_telltale = |byte: u8| matches!(byte, 0xc2 | 0xc3 | 0xe2 | 0xef | 0xf0);
    eight_bit(text).nth(UTF8_BYTES_MIN - 1).is_some()
        || (declared.is_single_byte() && eight_bit(text).any(is_telltale))
}

/// True if a chunk is not just damaged UTF-8, and is varied enough for detection.
fn is_legacy_text(bytes: &[u8]) -> bool {
    if complete_utf8(bytes).is_some() {
        return false;
    }
    let (mut invalid, mut distinct) = (0_usize, 0_u128);
    for byte in bytes.utf8_chunks().flat_map(|chunk| chunk.invalid()) {
        invalid += 1;
        // The other bytes are mostly punctuation, which the Windows code pages have in common.
        if matches!(byte, 0x8a | 0x8c..=0x8f | 0x9a | 0x9c..) {
            distinct |= 1_u128 << (byte - 0x80);
        }
    }
    // Up to half of the bytes of EUC-JP form valid UTF-8 by accident.
    distinct.count_ones() >= DISTINCT_BYTES_MIN && 3 * invalid > eight_bit(bytes).count()
}

/// True if a chunk is invalid UTF-8 in several places, and has no valid multi-byte character.
fn has_only_legacy_bytes(bytes: &[u8]) -> bool {
    let mut errors = bytes.utf8_chunks().filter(|chunk| !chunk.invalid().is_empty());
    bytes.utf8_chunks().all(|chunk| chunk.valid().is_ascii()) && errors.nth(1).is_some()
}

/// Detects the charset from the words with 8-bit bytes, so that markup does not fill the sample.
fn detect(bytes: &[u8]) -> TextDecoder {
    let words = bytes.split_inclusive(|byte| byte.is_ascii_whitespace() || *byte == b'>');
    let words = words.filter(|word| !word.is_ascii());
    let sample: Vec<u8> = words.flatten().copied().take(SAMPLE_BYTES_MAX).collect();
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    // The sample may end inside a character, so it is not the last input.
    detector.feed(&sample, false);
    match detector.guess(None, Utf8Detection::Deny) {
        // This decoder also reads pieces in UTF-8, such as the footer of a mailing list.
        encoding if encoding == WINDOWS_1252 => TextDecoder::guessed(),
        encoding => TextDecoder::labelled(encoding),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode_part_text, limits::CHUNK_BYTES, parse_structure, read_part_text};

    const RUSSIAN: &str = "Добрый день! Высылаю вам счёт за прошлый месяц.";
    const JAPANESE: &str = "いつもお世話になっております。請求書をお送りします。";

    const TEXTS: [(&str, &str); 9] = [
        ("windows-1250", "Dzień dobry, proszę o fakturę, dziękuję. Łódź"),
        ("windows-1252", "Viele Grüße an Frau Müller"),
        ("koi8-r", RUSSIAN),
        ("windows-1251", RUSSIAN),
        ("shift_jis", JAPANESE),
        ("euc-jp", JAPANESE),
        ("gbk", "您好，附件是上个月的发票，请查收。"),
        ("euc-kr", "안녕하세요. 지난달 청구서를 보내드립니다."),
        ("iso-8859-1", "Où est Noël? Déjà très âgé, ça"),
    ];

    fn encode(charset: &str, text: &str) -> Vec<u8> {
        let encoding = Encoding::for_label(charset.as_bytes()).unwrap();
        encoding.encode(text).0.into_owned()
    }

    /// Returns the displayed text, after checking that search reads the same.
    fn read(label: &str, body: &[u8]) -> String {
        let header = format!("Content-Type: text/plain; charset=\"{label}\"\r\n\r\n");
        let raw = [header.as_bytes(), body].concat();
        let (_, part) = parse_structure(&raw);
        let text = read_part_text(body, &part, usize::MAX).text;
        assert_eq!(decode_part_text(&raw, &part, usize::MAX), text);
        text
    }

    #[test]
    fn missing_and_wrong_charsets_are_detected() {
        for (charset, text) in TEXTS {
            for label in ["", "us-ascii", "unknown-8bit", "utf-8", charset] {
                assert_eq!(read(label, &encode(charset, text)), text, "{charset} as {label}");
                assert_eq!(read(label, text.as_bytes()), text, "UTF-8 as {label}");
            }
        }
        assert_eq!(read("iso-8859-1", "grün".as_bytes()), "grün");
        let late = "x ".repeat(CHUNK_BYTES) + RUSSIAN;
        assert!(read("", &encode("koi8-r", &late)).ends_with(RUSSIAN));
    }

    #[test]
    fn weak_evidence_does_not_change_the_charset() {
        // These are also valid UTF-8.
        for (charset, text) in [("windows-1252", "Spaß…"), ("windows-1251", "Ні"), ("gbk", "谢谢")]
        {
            assert_eq!(read(charset, &encode(charset, text)), text);
        }
        for text in ["It’s “only” £5 – £6 … £7 £8 £9", "·········· x"] {
            assert_eq!(read("", &encode("windows-1252", text)), text);
        }
        let damaged = [RUSSIAN.as_bytes(), &b"\xf8\xf9\xfa\xfb\xfc"[..]].concat();
        assert!(read("utf-8", &damaged).starts_with(RUSSIAN));
    }
}
