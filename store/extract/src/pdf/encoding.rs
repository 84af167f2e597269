//! Single-byte encodings (§9.6.6), and glyph names for Latin, Greek and Cyrillic, which older
//! documents have instead of a map to Unicode.

use encoding_rs::{Encoding, MACINTOSH, WINDOWS_1252};
use hayro_syntax::object::{Array, Dict, Name, Object};

use super::stream_data;

/// Name, spacing form and combining form of each accent.
pub(super) const ACCENTS: [(&str, &str, char); 14] = [
    ("grave", "`", '\u{300}'),
    ("acute", "´", '\u{301}'),
    ("circumflex", "ˆ", '\u{302}'),
    ("tilde", "˜", '\u{303}'),
    ("macron", "¯", '\u{304}'),
    ("breve", "˘", '\u{306}'),
    ("dotaccent", "˙", '\u{307}'),
    ("dieresis", "¨", '\u{308}'),
    ("ring", "˚", '\u{30a}'),
    ("hungarumlaut", "˝", '\u{30b}'),
    ("caron", "ˇ", '\u{30c}'),
    ("cedilla", "¸", '\u{327}'),
    ("ogonek", "˛", '\u{328}'),
    ("tonos", "΄", '\u{301}'),
];

/// Each character, followed by its name in lower case.
const NAMES: &str = "0zero 1one 2two 3three 4four 5five 6six 7seven 8eight 9nine !exclam \
    \"quotedbl #numbersign $dollar %percent &ampersand 'quotesingle (parenleft )parenright \
    *asterisk +plus ,comma -hyphen -minus .period /slash :colon ;semicolon <less =equal >greater \
    ?question @at [bracketleft \\backslash ]bracketright _underscore {braceleft |bar }braceright \
    ‘quoteleft ’quoteright “quotedblleft ”quotedblright „quotedblbase «guillemotleft \
    »guillemotright –endash —emdash •bullet §section €euro £sterling \u{a0}space ﬀff ﬁfi ﬂfl ﬃffi \
    ﬄffl ßgermandbls æae œoe øoslash łlslash ðeth þthorn đdcroat ıdotlessi șscommaaccent \
    țtcommaaccent αalpha βbeta γgamma δdelta εepsilon ζzeta ηeta θtheta ιiota κkappa λlambda μmu \
    νnu ξxi οomicron πpi ρrho σsigma ςsigma1 τtau υupsilon φphi χchi ψpsi ωomega";

/// Letters from `afii10065` on. Their capitals start at `afii10017`.
const CYRILLIC: &str = "абвгдеёжзийклмнопрстуфхцчшщъыьэюяґђѓєѕіїјљњћќў";

/// PDFDocEncoding from 0x80 on, as far as it differs from Latin-1 (annex D).
const DOCUMENT_ENCODING: &str = "•†‡…—–ƒ⁄‹›−‰„“”‘’‚™ﬁﬂŁŒŠŸŽıłœšž €";

pub(super) fn decode_text_string(bytes: &[u8]) -> String {
    if let Some((encoding, _)) = Encoding::for_bom(bytes) {
        return encoding.decode(bytes).0.into_owned();
    }
    let special = |byte: u8| DOCUMENT_ENCODING.chars().nth(byte.checked_sub(0x80)?.into());
    bytes.iter().map(|&byte| special(byte).unwrap_or(byte.into())).collect()
}

/// Returns the text of each of a simple font's 256 codes.
pub(super) fn simple_encoding(font: &Dict<'_>) -> Vec<String> {
    let encoding = font.get::<Dict<'_>>("Encoding").unwrap_or_default();
    let base = font.get::<Name<'_>>("Encoding").or_else(|| encoding.get("BaseEncoding"));
    let charset = match base.as_deref() {
        Some(b"MacRomanEncoding") => MACINTOSH,
        _ => WINDOWS_1252,
    };
    let bytes: Vec<u8> = (0..=255).collect();
    let mut texts: Vec<_> = charset.decode(&bytes).0.chars().map(String::from).collect();
    let mut rename = |code: usize, name: &str| {
        if let (Some(entry), Some(text)) = (texts.get_mut(code), glyph_text(name)) {
            *entry = text;
        }
    };
    if base.is_none() && !font.contains_key("ToUnicode") {
        // StandardEncoding's ligatures, then a Type 1 program's lines like `dup 12 /fi put`.
        rename(0xae, "fi");
        rename(0xaf, "fl");
        let descriptor = font.get("FontDescriptor").unwrap_or_default();
        let program = stream_data(&descriptor, "FontFile").unwrap_or_default();
        let clear_text = program.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        for entry in clear_text.split("dup ") {
            if let Some((code, rest)) = entry.split_once('/')
                && let (Ok(code), Some((name, _))) = (code.trim().parse(), rest.split_once(' '))
            {
                rename(code, name);
            }
        }
    }
    let mut code = 0;
    for item in encoding.get::<Array<'_>>("Differences").unwrap_or_default().iter() {
        if let Object::Name(name) = item {
            rename(code, name.as_str());
            code += 1;
        } else {
            code = item.into_u16().unwrap_or(u16::MAX).into();
        }
    }
    texts
}

/// Translates a name such as `f_i.alt`, by the rules of the Adobe Glyph List.
fn glyph_text(name: &str) -> Option<String> {
    name.split('.').next()?.split('_').map(component_text).collect()
}

fn component_text(name: &str) -> Option<String> {
    for (accent, spacing, combining) in ACCENTS {
        match name.strip_suffix(accent) {
            Some("") => return Some(spacing.to_owned()),
            Some(letter) => return Some(format!("{}{combining}", letter_text(letter)?)),
            None => {}
        }
    }
    letter_text(name)
}

fn letter_text(name: &str) -> Option<String> {
    if name.len() == 1 {
        return Some(name.to_owned());
    }
    if let Some(digits) = name.strip_prefix("uni").or(name.strip_prefix('u'))
        && let Ok(code) = u32::from_str_radix(digits, 16)
    {
        return char::from_u32(code).map(String::from);
    }
    let (letter, is_capital) = match name.strip_prefix("afii").map(str::parse::<usize>) {
        Some(Ok(number @ 10017..=10110)) => {
            (CYRILLIC.chars().nth((number - 10017) % 48)?, number < 10065)
        }
        _ => {
            let letter = NAMES.split(' ').map(str::chars).find_map(|mut entry| {
                entry.next().filter(|_| entry.as_str().eq_ignore_ascii_case(name))
            });
            (letter?, name.starts_with(char::is_uppercase))
        }
    };
    Some(if is_capital { letter.to_uppercase().collect() } else { letter.into() })
}
