//! Modifiers of `set` and `extracttext` (RFC 5229 §4.1). Case changes affect only ASCII.

use percent_encoding::percent_encode;

use crate::bytes::count_characters;
use crate::mailto::RESERVED;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Modifier {
    Lower,
    Upper,
    LowerFirst,
    UpperFirst,
    QuoteWildcard,
    QuoteRegex,
    /// `:encodeurl` (RFC 5435 §6).
    EncodeUrl,
    Length,
}

impl Modifier {
    /// Returns the modifier with this tag, and the extension that defines it.
    pub fn from_tag(tag: &str) -> Option<(Self, &'static str)> {
        Some(match tag {
            "lower" => (Self::Lower, "variables"),
            "upper" => (Self::Upper, "variables"),
            "lowerfirst" => (Self::LowerFirst, "variables"),
            "upperfirst" => (Self::UpperFirst, "variables"),
            "quotewildcard" => (Self::QuoteWildcard, "variables"),
            "quoteregex" => (Self::QuoteRegex, "regex"),
            "encodeurl" => (Self::EncodeUrl, "enotify"),
            "length" => (Self::Length, "variables"),
            _ => return None,
        })
    }

    /// Modifiers apply from the highest precedence to the lowest.
    pub fn precedence(self) -> u8 {
        match self {
            Self::Lower | Self::Upper => 40,
            Self::LowerFirst | Self::UpperFirst => 30,
            Self::QuoteWildcard | Self::QuoteRegex => 20,
            Self::EncodeUrl => 15,
            Self::Length => 10,
        }
    }

    pub fn apply(self, value: &mut Vec<u8>) {
        let first = ..value.len().min(1);
        match self {
            Self::Lower => value.make_ascii_lowercase(),
            Self::Upper => value.make_ascii_uppercase(),
            Self::LowerFirst => value[first].make_ascii_lowercase(),
            Self::UpperFirst => value[first].make_ascii_uppercase(),
            Self::QuoteWildcard => *value = escape(value, b"*?\\"),
            Self::QuoteRegex => *value = escape(value, b"*?\\.[]{}()+^$|"),
            Self::EncodeUrl => *value = percent_encode(value, RESERVED).to_string().into_bytes(),
            Self::Length => *value = count_characters(value).to_string().into_bytes(),
        }
    }
}

/// Puts a backslash before each of the `special` bytes.
pub(crate) fn escape(value: &[u8], special: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(value.len());
    for byte in value {
        if special.contains(byte) {
            escaped.push(b'\\');
        }
        escaped.push(*byte);
    }
    escaped
}
