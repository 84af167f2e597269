//! Text and width of a font's character codes (§9.6, §9.7, §9.10).

use std::collections::BTreeMap;

use hayro_cmap::{BfString, CMap, CMapName, load_embedded};
use hayro_syntax::object::{self, Array, Dict, Name, Object};

use super::{encoding, stream_data};

pub(super) struct Font {
    /// Size of an em in text space. Only a Type 3 font may have another than 1.
    pub(super) em: f32,
    codes: Codes,
}

#[derive(Clone)]
pub(super) struct Character {
    pub(super) text: String,
    pub(super) width: f32,
    pub(super) takes_word_spacing: bool,
}

enum Codes {
    Simple(Vec<Character>),
    Composite(Box<CompositeFont>),
}

struct CompositeFont {
    encoding: CMap,
    to_unicode: Option<CMap>,
    /// True if `ToUnicode` names an identity map.
    has_unicode_codes: bool,
    /// Text by CID, for Adobe's Chinese, Japanese and Korean character collections.
    collection: Option<CMap>,
    /// Last CID and width of each range, by first CID.
    widths: BTreeMap<u32, (u32, f32)>,
    default_width: f32,
}

impl Font {
    pub(super) fn new(font: &Dict<'_>) -> Font {
        let descendants = font.get::<Array<'_>>("DescendantFonts");
        if let Some(descendant) = descendants.and_then(|fonts| fonts.iter().next()) {
            let codes = Codes::Composite(Box::new(CompositeFont::new(font, &descendant)));
            return Font { em: 1.0, codes };
        }
        let to_unicode = cmap(font, "ToUnicode");
        let unit = font.get::<[f32; 6]>("FontMatrix").map(|matrix| matrix[0].abs());
        let first = font.get::<u32>("FirstChar").unwrap_or(0);
        let widths = font.get::<Vec<f32>>("Widths").unwrap_or_default();
        let is_courier =
            font.get::<Name<'_>>("BaseFont").is_some_and(|name| name.starts_with(b"Courier"));
        let characters = (0..).zip(encoding::simple_encoding(font)).map(|(code, text)| {
            let text = lookup(to_unicode.as_ref(), code).unwrap_or(text);
            let width = match widths.get(code.wrapping_sub(first) as usize) {
                Some(width) => width * unit.unwrap_or(0.001),
                None if is_courier => 0.6,
                None => estimated_width(&text),
            };
            Character { text, width, takes_word_spacing: code == 32 }
        });
        Font {
            em: unit.map_or(1.0, |unit| unit * widths.iter().copied().fold(0.0, f32::max)),
            codes: Codes::Simple(characters.collect()),
        }
    }

    /// Removes the first code from `codes`.
    pub(super) fn next_character(&self, codes: &mut &[u8]) -> Option<Character> {
        match &self.codes {
            Codes::Simple(table) => table.get(usize::from(*codes.split_off_first()?)).cloned(),
            Codes::Composite(font) => font.next_character(codes),
        }
    }
}

impl CompositeFont {
    fn new(font: &Dict<'_>, descendant: &Dict<'_>) -> CompositeFont {
        let to_unicode = cmap(font, "ToUnicode");
        let system = descendant.get::<Dict<'_>>("CIDSystemInfo").unwrap_or_default();
        let collection = system
            .get::<object::String<'_>>("Ordering")
            .filter(|_| to_unicode.is_none())
            .and_then(|name| predefined_cmap(&[b"Adobe-", name.as_bytes(), b"-UCS2"].concat()));
        CompositeFont {
            encoding: cmap(font, "Encoding").unwrap_or_else(CMap::identity_h),
            to_unicode,
            has_unicode_codes: font
                .get::<Name<'_>>("ToUnicode")
                .is_some_and(|name| name.starts_with(b"Identity")),
            collection,
            widths: cid_widths(&descendant.get("W").unwrap_or_default()),
            default_width: descendant.get("DW").unwrap_or(1000.0),
        }
    }

    fn next_character(&self, codes: &mut &[u8]) -> Option<Character> {
        let value = |bytes: &[u8]| bytes.iter().fold(0, |code, &byte| code << 8 | u32::from(byte));
        let known = (1..=4).find_map(|length| {
            let bytes = codes.get(..usize::from(length))?;
            Some((bytes.len(), self.encoding.lookup_cid_code(value(bytes), length)?))
        });
        let (length, cid) = known.unwrap_or((2, 0));
        let code = codes.split_off(..length)?;
        let literal = char::from_u32(value(code)).filter(|_| self.has_unicode_codes);
        let text = lookup(self.to_unicode.as_ref(), value(code))
            .or_else(|| lookup(self.collection.as_ref(), cid))
            .or_else(|| literal.map(String::from));
        let width = match self.widths.range(..=cid).next_back() {
            Some((_, &(last, width))) if cid <= last => width,
            _ => self.default_width,
        };
        Some(Character {
            text: text.unwrap_or_default(),
            width: width / 1000.0,
            takes_word_spacing: code == b" ",
        })
    }
}

/// Reads entries of the forms `first [width …]` and `first last width` (§9.7.4.3).
fn cid_widths(array: &Array<'_>) -> BTreeMap<u32, (u32, f32)> {
    let (mut widths, mut items) = (BTreeMap::new(), array.flex_iter());
    while let Some(first) = items.next::<u32>() {
        match items.next() {
            Some(Object::Array(list)) => {
                for (cid, width) in (first..u32::MAX).zip(list.iter()) {
                    widths.insert(cid, (cid, width));
                }
            }
            Some(Object::Number(last)) => {
                widths.insert(first, (last.as_i64() as u32, items.next().unwrap_or(0.0)));
            }
            _ => break,
        }
    }
    widths
}

fn cmap(font: &Dict<'_>, key: &str) -> Option<CMap> {
    match stream_data(font, key) {
        Some(data) => CMap::parse(&data, load_embedded),
        None => predefined_cmap(&font.get::<Name<'_>>(key)?),
    }
}

fn predefined_cmap(name: &[u8]) -> Option<CMap> {
    match CMapName::from_bytes(name) {
        // Most documents need not decompress the collection.
        CMapName::IdentityH | CMapName::IdentityV | CMapName::Custom(_) => None,
        name => CMap::parse(load_embedded(name)?, load_embedded),
    }
}

fn lookup(cmap: Option<&CMap>, code: u32) -> Option<String> {
    Some(match cmap?.lookup_bf_string(code)? {
        BfString::Char('\0') => String::new(),
        BfString::Char(character) => character.into(),
        BfString::String(text) => text,
    })
}

/// Approximates Times and Helvetica, whose widths a document may omit (§9.6.2.2).
fn estimated_width(text: &str) -> f32 {
    match text {
        " " | "." | "," | ":" | "f" | "i" | "j" | "l" | "r" | "t" | "I" => 0.28,
        "m" | "w" | "M" | "W" => 0.8,
        _ if text.starts_with(char::is_uppercase) => 0.67,
        _ => 0.49,
    }
}
