//! Streaming charset decoders.
//!
//! encoding_rs handles the web's charsets. This module adds others found in mail: stateful ones
//! (`iso2022`), DOS code pages (`code_page`), UTF-7 (RFC 2152), UTF-32, and Windows names for
//! charsets. Text with a missing, unknown or us-ascii label is decoded as UTF-8, with invalid bytes
//! decoded as windows-1252, because mislabelled mail is usually one of the two. Bodies
//! are long enough for a better guess (`detection`).

mod code_page;
mod detection;
mod iso2022;

use std::sync::LazyLock;

use encoding_rs::{CoderResult, Encoding};

pub(crate) use self::detection::BodyDecoder;
use self::{
    code_page::{UpperHalf, code_page},
    iso2022::Iso2022Decoder,
};

/// Streaming decoder for one text.
pub(crate) enum TextDecoder {
    Labelled(Box<encoding_rs::Decoder>),
    Guessed {
        carry: Vec<u8>,
        /// True once invalid UTF-8 has been seen.
        has_other_bytes: bool,
    },
    Utf7(Utf7),
    Iso2022(Box<Iso2022Decoder>),
    CodePage(&'static UpperHalf),
    /// UTF-16 whose byte order has not been detected yet.
    Utf16 {
        carry: Vec<u8>,
    },
    Utf32(Utf32),
}

/// Decodes text in a charset specified by a client; `None` if the charset is unknown.
pub fn decode_charset(label: &str, bytes: &[u8]) -> Option<String> {
    let mut out = String::with_capacity(bytes.len());
    TextDecoder::for_label(label)?.push(bytes, true, &mut out);
    Some(out)
}

impl TextDecoder {
    /// Creates a decoder for a charset label, which is case-insensitive and may be unknown.
    pub(crate) fn new(label: &str) -> Self {
        Self::for_label(label).unwrap_or_else(Self::guessed)
    }

    fn guessed() -> Self {
        TextDecoder::Guessed { carry: Vec::new(), has_other_bytes: false }
    }

    /// True if the charset was guessed because the input was not valid UTF-8.
    pub(crate) fn has_guessed_charset(&self) -> bool {
        matches!(self, TextDecoder::Guessed { has_other_bytes, .. } if *has_other_bytes)
    }

    /// True if a text of only ASCII bytes decodes to itself.
    pub(crate) fn preserves_ascii(&self) -> bool {
        match self {
            TextDecoder::Labelled(decoder) => decoder.encoding().is_ascii_compatible(),
            TextDecoder::Guessed { .. } => true,
            _ => false,
        }
    }

    fn for_label(label: &str) -> Option<Self> {
        let label = label.trim_matches(|c: char| !c.is_ascii_alphanumeric()).to_ascii_lowercase();
        Self::named(&label).or_else(|| {
            // `utf_8`, `x-utf-8`
            let label = label.replace('_', "-");
            Self::named(label.strip_prefix("x-").unwrap_or(&label))
        })
    }

    fn named(label: &str) -> Option<Self> {
        let iso2022 = |decoder| Some(TextDecoder::Iso2022(Box::new(decoder)));
        match label {
            "us-ascii" | "ascii" => {
                return Some(Self::guessed());
            }
            "utf-7" | "utf7" | "unicode-1-1-utf-7" => {
                return Some(TextDecoder::Utf7(Utf7::default()));
            }
            "utf-16" | "utf16" => return Some(TextDecoder::Utf16 { carry: Vec::new() }),
            "utf-32" | "utf32" | "utf-32le" | "utf-32be" | "ucs-4" | "iso-10646-ucs-4" => {
                return Some(TextDecoder::Utf32(Utf32::default()));
            }
            "x-mac-greek" => return Self::for_code_page(10006),
            "x-mac-ce" | "x-mac-centraleurroman" => return Self::for_code_page(10029),
            "x-mac-icelandic" => return Self::for_code_page(10079),
            "x-mac-turkish" => return Self::for_code_page(10081),
            "iso-2022-kr" | "csiso2022kr" => return iso2022(Iso2022Decoder::korean()),
            "iso-2022-cn" | "iso-2022-cn-ext" => return iso2022(Iso2022Decoder::chinese()),
            "hz-gb-2312" | "hz" => return iso2022(Iso2022Decoder::hz()),
            // `-1`, `-2`, `-3`, `-2004`, `-ms`
            label if label.starts_with("iso-2022-jp") || label == "csiso2022jp" => {
                return iso2022(Iso2022Decoder::japanese());
            }
            // This is an encoding for scripts on the web, not for text.
            "x-user-defined" => return None,
            _ => {}
        }
        if let Some(encoding) = Encoding::for_label_no_replacement(label.as_bytes()) {
            return Some(Self::labelled(encoding));
        }
        let number = label.trim_start_matches(|c: char| !c.is_ascii_digit());
        let makers = ["", "cp", "ibm", "ms", "windows", "win", "dos", "oem", "cspc"];
        if !makers.contains(&label[..label.len() - number.len()].trim_matches('-')) {
            return None;
        }
        let digits = number.find(|c: char| !c.is_ascii_digit());
        Self::for_code_page(number[..digits.unwrap_or(number.len())].parse().ok()?)
    }

    /// Returns a decoder for a Windows or IBM code page.
    fn for_code_page(number: u16) -> Option<Self> {
        let label = match number {
            932 | 943 => "shift_jis",
            936 | 1386 => "gbk",
            949 | 1363 | 51949 => "euc-kr",
            950 => "big5",
            1200 => "utf-16le",
            1201 => "utf-16be",
            10000 => "macintosh",
            10007 => "x-mac-cyrillic",
            20866 => "koi8-r",
            21866 => "koi8-u",
            50220..=50222 => "iso-2022-jp",
            50225 => "iso-2022-kr",
            51932 => "euc-jp",
            54936 => "gb18030",
            65000 => "utf-7",
            65001 => "utf-8",
            28591..=28606 => &format!("iso-8859-{}", number - 28590),
            _ => {
                if let Some(upper) = code_page(number) {
                    return Some(TextDecoder::CodePage(upper));
                }
                &format!("windows-{number}")
            }
        };
        match number {
            50220..=50225 | 65000 => Self::named(label),
            _ => Encoding::for_label_no_replacement(label.as_bytes()).map(Self::labelled),
        }
    }

    fn labelled(encoding: &'static Encoding) -> Self {
        TextDecoder::Labelled(Box::new(encoding.new_decoder_with_bom_removal()))
    }

    /// Starts the next encoded word. Stateful decoders are reset, unless a character is split
    /// across the words.
    pub(crate) fn begin_encoded_word(&mut self) {
        match self {
            TextDecoder::Iso2022(decoder) => decoder.begin_encoded_word(),
            TextDecoder::Utf7(utf7) if !utf7.is_within_character() => *utf7 = Utf7::default(),
            _ => {}
        }
    }

    /// Decodes `bytes` and appends the text to `out`. With `last`, also flushes an incomplete
    /// character.
    pub(crate) fn push(&mut self, bytes: &[u8], last: bool, out: &mut String) {
        match self {
            TextDecoder::Labelled(decoder) => decode_labelled(decoder, bytes, last, out),
            TextDecoder::Guessed { carry, has_other_bytes } => {
                *has_other_bytes |= decode_guessed(carry, bytes, last, out)
            }
            TextDecoder::Utf7(utf7) => bytes.iter().for_each(|&byte| utf7.push(byte, out)),
            TextDecoder::Iso2022(decoder) => decoder.push(bytes, last, out),
            TextDecoder::CodePage(upper) => {
                out.extend(bytes.iter().map(|&byte| match byte.checked_sub(0x80) {
                    Some(place) => upper[usize::from(place)],
                    None => char::from(byte),
                }));
            }
            TextDecoder::Utf16 { carry } => {
                carry.extend_from_slice(bytes);
                if carry.len() >= 2 || last {
                    let bytes = std::mem::take(carry);
                    *self = Self::labelled(detect_utf16_byte_order(&bytes));
                    self.push(&bytes, last, out);
                }
            }
            TextDecoder::Utf32(decoder) => {
                bytes.iter().for_each(|&byte| decoder.push(byte, out));
                if last && !decoder.unit.is_empty() {
                    decoder.unit.clear();
                    out.push(char::REPLACEMENT_CHARACTER);
                }
            }
        }
    }
}

/// True if texts in this charset can be decoded without guessing.
pub(crate) fn is_known_charset(label: &str) -> bool {
    TextDecoder::for_label(label).is_some()
}

/// Decodes all of `bytes`, guessing the charset if the label is unknown.
pub fn decode(label: &str, bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    TextDecoder::new(label).push(bytes, true, &mut out);
    out
}

fn decode_labelled(
    decoder: &mut encoding_rs::Decoder,
    mut bytes: &[u8],
    last: bool,
    out: &mut String,
) {
    loop {
        // Reserve the full size up front, because encoding_rs clears the buffer's spare capacity on
        // each call.
        out.reserve(decoder.max_utf8_buffer_length(bytes.len()).unwrap_or(bytes.len()).max(16));
        let (result, read, _) = decoder.decode_to_string(bytes, out, last);
        bytes = &bytes[read..];
        if result == CoderResult::InputEmpty {
            return;
        }
    }
}

/// Returns true if the input contained invalid UTF-8.
fn decode_guessed(carry: &mut Vec<u8>, bytes: &[u8], last: bool, out: &mut String) -> bool {
    let mut has_other_bytes = false;
    if !carry.is_empty() {
        // An incomplete character has at most three bytes; four more are enough to resolve it.
        let (head, rest) = bytes.split_at(bytes.len().min(4));
        let mut joined = std::mem::take(carry);
        joined.extend_from_slice(head);
        let read = decode_utf8_or_windows_1252(&joined, out, &mut has_other_bytes);
        let unfinished = joined.len() - read;
        if unfinished <= head.len() {
            let rest = &bytes[head.len() - unfinished..];
            return decode_guessed(carry, rest, last, out) || has_other_bytes;
        }
        debug_assert!(rest.is_empty());
        *carry = joined.split_off(joined.len() - unfinished);
    } else {
        let read = decode_utf8_or_windows_1252(bytes, out, &mut has_other_bytes);
        carry.extend_from_slice(&bytes[read..]);
    }
    if last {
        has_other_bytes |= !carry.is_empty();
        carry.drain(..).for_each(|byte| out.push(windows_1252(byte)));
    }
    has_other_bytes
}

/// Decodes UTF-8, falling back to windows-1252 for invalid bytes. Returns the number of bytes
/// consumed, which excludes a trailing incomplete character.
fn decode_utf8_or_windows_1252(
    mut bytes: &[u8],
    out: &mut String,
    has_other_bytes: &mut bool,
) -> usize {
    let length = bytes.len();
    loop {
        match std::str::from_utf8(bytes) {
            Ok(text) => {
                out.push_str(text);
                return length;
            }
            Err(error) => {
                let (valid, rest) = bytes.split_at(error.valid_up_to());
                out.push_str(std::str::from_utf8(valid).unwrap_or_default());
                let Some(wrong) = error.error_len() else {
                    return length - rest.len();
                };
                *has_other_bytes = true;
                rest[..wrong].iter().for_each(|&byte| out.push(windows_1252(byte)));
                bytes = &rest[wrong..];
            }
        }
    }
}

/// Characters of windows-1252.
static WINDOWS_1252: LazyLock<[char; 256]> = LazyLock::new(|| {
    let bytes: Vec<u8> = (0..=u8::MAX).collect();
    let (text, _) = encoding_rs::WINDOWS_1252.decode_without_bom_handling(&bytes);
    let mut table = ['\u{fffd}'; 256];
    table.iter_mut().zip(text.chars()).for_each(|(entry, character)| *entry = character);
    table
});

fn windows_1252(byte: u8) -> char {
    WINDOWS_1252[usize::from(byte)]
}

/// Decoder of UTF-7 (RFC 2152): `+` starts base64 of UTF-16, `-` or any other character ends it.
#[derive(Default)]
pub(crate) struct Utf7 {
    shifted: bool,
    /// True directly after the `+` that starts Base64, where `-` yields a literal plus sign.
    fresh: bool,
    bits: u32,
    bit_count: u32,
    high_surrogate: Option<u16>,
}

impl Utf7 {
    fn is_within_character(&self) -> bool {
        self.high_surrogate.is_some() || self.bit_count >= 6
    }

    fn push(&mut self, byte: u8, out: &mut String) {
        if !self.shifted {
            match byte {
                b'+' => *self = Utf7 { shifted: true, fresh: true, ..Utf7::default() },
                byte if byte.is_ascii() => out.push(char::from(byte)),
                byte => out.push(windows_1252(byte)),
            }
            return;
        }
        if let Some(value) = base64_value(byte) {
            self.fresh = false;
            self.bits = (self.bits << 6 | value) & 0x3f_ffff;
            self.bit_count += 6;
            if self.bit_count >= 16 {
                self.bit_count -= 16;
                self.unit((self.bits >> self.bit_count) as u16, out);
            }
            return;
        }
        let was_fresh = self.fresh;
        *self = Utf7::default();
        match byte {
            b'-' if was_fresh => out.push('+'),
            b'-' => {}
            byte => self.push(byte, out),
        }
    }

    fn unit(&mut self, unit: u16, out: &mut String) {
        let units = self.high_surrogate.take().into_iter().chain([unit]);
        if (0xd800..0xdc00).contains(&unit) {
            self.high_surrogate = Some(unit);
            return;
        }
        out.extend(char::decode_utf16(units).map(|decoded| decoded.unwrap_or('\u{fffd}')));
    }
}

fn base64_value(byte: u8) -> Option<u32> {
    Some(u32::from(match byte {
        b'A'..=b'Z' => byte - b'A',
        b'a'..=b'z' => byte - b'a' + 26,
        b'0'..=b'9' => byte - b'0' + 52,
        b'+' => 62,
        b'/' => 63,
        _ => return None,
    }))
}

/// Detects the byte order of UTF-16 text from its BOM (RFC 2781 §4.3), or from the position of the
/// zero byte in a leading ASCII character. Defaults to little-endian, as on Windows.
fn detect_utf16_byte_order(text: &[u8]) -> &'static Encoding {
    match text {
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => encoding_rs::UTF_16BE,
        _ => encoding_rs::UTF_16LE,
    }
}

/// UTF-32 decoder for either byte order, detected from the first character, which is invalid in the
/// wrong order.
#[derive(Default)]
pub(crate) struct Utf32 {
    /// Bytes of an incomplete character.
    unit: Vec<u8>,
    is_little_endian: Option<bool>,
}

impl Utf32 {
    fn push(&mut self, byte: u8, out: &mut String) {
        self.unit.push(byte);
        let Ok(unit) = <[u8; 4]>::try_from(self.unit.as_slice()) else {
            return;
        };
        self.unit.clear();
        let value = u32::from_be_bytes(unit);
        let is_first = self.is_little_endian.is_none();
        let is_little_endian = *self.is_little_endian.get_or_insert(value > u32::from(char::MAX));
        let value = if is_little_endian { value.swap_bytes() } else { value };
        if !(is_first && value == BYTE_ORDER_MARK) {
            out.push(char::from_u32(value).unwrap_or(char::REPLACEMENT_CHARACTER));
        }
    }
}

const BYTE_ORDER_MARK: u32 = 0xfeff;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels() {
        assert_eq!(decode("ISO-8859-1", b"gr\xfc\xdfe"), "grüße");
        assert_eq!(decode("utf-8", "naïve".as_bytes()), "naïve");
        assert_eq!(decode("koi8-r", b"\xf0\xd2\xc9"), "При");
        assert_eq!(decode("shift_jis", b"\x93\xfa\x96\x7b"), "日本");
        assert_eq!(decode("cp1251", b"\xcf"), "П");
        assert_eq!(decode("utf-7", b"Hi Mom -+Jjo--! +-"), "Hi Mom -\u{263a}-! +"); // RFC 2152, examples
        assert_eq!(decode("utf-7", b"+2D3eAA-"), "\u{1f600}");
    }

    #[test]
    fn charsets_that_the_web_does_not_know() {
        for (label, bytes, text) in [
            ("CP932", &b"\x93\xfa\x96\x7b"[..], "日本"),
            ("windows-936", b"\xd6\xd0", "中"),
            ("cp949", b"\xc7\xd1", "한"),
            ("ibm850", b"\x81ber", "über"),
            ("IBM-437", b"M\x81ller \xe1", "Müller ß"),
            ("cp852", b"\x9d\xe2d\xab", "ŁÔdź"),
            ("cp866", b"\x8f", "П"),
            ("x-mac-ce", b"\x8a", "ä"),
            ("iso-2022-kr", b"\x1b$)C\x0eGQ\x0f!", "한!"),
            ("iso-2022-jp-2", b"\x1b$AVP\x1b$(CGQ\x1b.A\x1bNd\x1b(B.", "中한ä."),
            ("iso-2022-jp", b"\x1b$B\x1b$BF|\x1b(B\x1b(B", "日"),
            ("iso-2022-cn", b"\x1b$)A\x0eVP\x0fx", "中x"),
            ("hz-gb-2312", b"~{VP~}~~", "中~"),
            ("utf-32", b"\0\0\xfe\xff\0\x01\xf6\0", "\u{1f600}"),
            ("utf-32le", b"h\0\0\0i\0\0\0", "hi"),
            ("utf-16", b"\xfe\xff\0h\0i", "hi"),
            ("utf-16", b"\0h\0i", "hi"),
            ("utf-16", b"h\0i\0", "hi"),
            ("utf-16", b"\xff\xfe\x3d\xd8\0\xde", "\u{1f600}"),
            ("cp65001", "ä".as_bytes(), "ä"),
            ("utf_8", "ä".as_bytes(), "ä"),
            ("cp28605", b"\xa4", "€"),
        ] {
            assert_eq!(decode_charset(label, bytes).as_deref(), Some(text), "{label}");
        }
        for unknown in ["", "x-unknown", "utf-9", "99", "cp", "x-user-defined", "replacement"] {
            assert_eq!(decode_charset(unknown, b"a"), None, "{unknown}");
        }
    }

    #[test]
    fn without_a_label_utf_8_and_else_windows_1252() {
        assert_eq!(decode("", "ä€".as_bytes()), "ä€");
        assert_eq!(decode("us-ascii", b"a\xe4b\x80"), "aäb€");
        assert_eq!(decode("x-unknown", b"\xc3"), "Ã");
    }

    #[test]
    fn chunks_do_not_matter() {
        for label in [
            "",
            "utf-8",
            "utf-7",
            "shift_jis",
            "utf-16le",
            "utf-16",
            "utf-32",
            "iso-2022-jp",
            "hz-gb-2312",
            "cp850",
        ] {
            let bytes =
                b"a\xe2\x82\xac\xc3\xe4\xf0\x9f\x98\x80\xf0\x9f+Jjo-\x93\xfa\xe2\x82".as_slice();
            let whole = decode(label, bytes);
            for size in 1..6 {
                let mut decoder = TextDecoder::new(label);
                let mut out = String::new();
                bytes.chunks(size).for_each(|chunk| decoder.push(chunk, false, &mut out));
                decoder.push(b"", true, &mut out);
                assert_eq!(out, whole, "{label} in chunks of {size}");
            }
        }
    }
}
