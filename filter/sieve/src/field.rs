//! Header field, decoded on first use.

use std::borrow::Cow;
use std::sync::OnceLock;

use mailrook_mime::limits::HEADER_BYTES_MAX;
use mailrook_mime::{decode_header, parse_header_fields};

use crate::address::Address;
use crate::bytes::{lossy, quoted};
use crate::limits::FIELDS_MAX;

/// Length at which added fields are folded (RFC 5322 §2.1.1).
const LINE_BYTES: usize = 78;

/// Maximum length of an added name, or of a word that is not encoded, so that lines stay legal.
const WORD_BYTES_MAX: usize = 400;

/// Length at which an encoded word is closed; one more character keeps it within RFC 2047's 75.
const ENCODED_TEXT_BYTES: usize = 48;

#[derive(Debug)]
pub(crate) struct Field<'a> {
    name: Cow<'a, [u8]>,
    raw: Cow<'a, [u8]>,
    text: OnceLock<Vec<u8>>,
    addresses: OnceLock<Vec<Address>>,
}

impl<'a> Field<'a> {
    /// Splits the start of a header into fields, within the limits.
    pub fn parse_all(header: &'a [u8]) -> Vec<Self> {
        let mut len = 0;
        parse_header_fields(header)
            .take(FIELDS_MAX)
            .take_while(|field| {
                len += field.raw.len();
                len <= HEADER_BYTES_MAX
            })
            .map(|field| Self::new(field.name.into(), field.raw.into()))
            .collect()
    }

    /// Builds a field, folded and encoded as needed (RFC 5293 §4). No value can start another field.
    pub fn compose(name: &[u8], value: &[u8]) -> Self {
        let value = lossy(value).replace("\r\n ", " ").replace("\r\n\t", " ");
        let value = value.trim_ascii().replace("\r\n", " ").replace(['\r', '\n'], " ");
        let is_plain = value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'))
            && value.split(' ').all(|word| word.len() <= WORD_BYTES_MAX)
            && !value.contains(&" ".repeat(LINE_BYTES));
        let value = if is_plain { value } else { encode_words(&value) };
        let mut raw = [name, b":"].concat();
        let mut line_start = 0;
        for (position, word) in value.split(' ').enumerate() {
            let is_full = raw.len() - line_start + word.len() >= LINE_BYTES;
            if is_full && position > 0 && !word.trim_ascii().is_empty() {
                raw.extend(b"\r\n");
                line_start = raw.len();
            }
            raw.push(b' ');
            raw.extend(word.bytes());
        }
        raw.extend(b"\r\n");
        Self::new(name.to_vec().into(), raw.into())
    }

    fn new(name: Cow<'a, [u8]>, raw: Cow<'a, [u8]>) -> Self {
        Self { name, raw, text: OnceLock::new(), addresses: OnceLock::new() }
    }

    pub fn has_name(&self, name: &[u8]) -> bool {
        self.name.eq_ignore_ascii_case(name) && !name.is_empty()
    }

    /// Returns the whole field with its line ending.
    pub fn raw(&self) -> &[u8] {
        &self.raw
    }

    /// Returns the value, still folded and encoded.
    pub fn value(&self) -> &[u8] {
        let colon = memchr::memchr(b':', &self.raw);
        colon.map_or(&[], |colon| self.raw[colon + 1..].trim_ascii())
    }

    /// Returns the value in UTF-8, unfolded and trimmed (RFC 5228 §2.7.2, §5.7).
    pub fn text(&self) -> &[u8] {
        self.text.get_or_init(|| {
            // A tab that only indents a continuation line counts as a space, as in Pigeonhole.
            let mut value = Cow::from(self.value());
            for at in memchr::memchr_iter(b'\n', self.value()) {
                if value.get(at + 1) == Some(&b'\t') {
                    value.to_mut()[at + 1] = b' ';
                }
            }
            let mut text = decode_header(&value);
            text.truncate(text.trim_end_matches([' ', '\t']).len());
            text.into_bytes()
        })
    }

    pub fn addresses(&self) -> &[Address] {
        self.addresses.get_or_init(|| Address::parse_field(self.value(), self.text()))
    }
}

/// Checks a `field-name` (RFC 5322 §3.6.8).
pub(crate) fn check_field_name(name: &[u8]) -> Result<(), String> {
    let is_legal = name.iter().all(|&byte| byte.is_ascii_graphic() && byte != b':');
    if is_legal && (1..=WORD_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    Err(format!(
        "invalid header name {}: expected printable ASCII without spaces or ':'",
        quoted(name)
    ))
}

/// Encodes text as Q-encoded words (RFC 2047 §4.2), separated by spaces.
fn encode_words(text: &str) -> String {
    let mut words = Vec::new();
    let mut word = String::new();
    for character in text.chars() {
        if word.len() >= ENCODED_TEXT_BYTES {
            words.push(std::mem::take(&mut word));
        }
        match character {
            ' ' => word.push('_'),
            _ if character.is_ascii_alphanumeric() => word.push(character),
            _ => {
                let mut buffer = [0; 4];
                let bytes = character.encode_utf8(&mut buffer).bytes();
                word.extend(bytes.map(|byte| format!("={byte:02X}")));
            }
        }
    }
    words.push(word);
    format!("=?utf-8?q?{}?=", words.join("?= =?utf-8?q?"))
}
