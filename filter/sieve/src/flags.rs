//! IMAP flag lists (RFC 5232 §2): names separated by spaces, compared case-insensitively.

use std::collections::BTreeSet;

use crate::bytes::{lossy, quoted};
use crate::limits::VARIABLE_BYTES_MAX;

const SYSTEM_FLAGS: [&str; 5] = ["\\Answered", "\\Deleted", "\\Draft", "\\Flagged", "\\Seen"];

/// Maximum length of a special-use attribute, of which a run may hold hundreds.
const SPECIAL_USE_BYTES_MAX: usize = 255;

pub(crate) fn words(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.split(|&byte| byte == b' ').filter(|word| !word.is_empty())
}

/// True for a flag that a client could store (RFC 9051 §9).
pub(crate) fn is_valid(flag: &[u8]) -> bool {
    system_flag(flag).is_some() || is_atom(flag)
}

/// Returns the valid flags of `list` that are not in `without`, deduplicated and limited to the
/// size of a variable.
pub(crate) fn normalize(list: &[u8], without: &[u8]) -> Vec<u8> {
    let mut seen: BTreeSet<Vec<u8>> = words(without).map(<[u8]>::to_ascii_lowercase).collect();
    let mut result = Vec::new();
    for flag in words(list).filter(|flag| is_valid(flag)) {
        if result.len() + flag.len() < VARIABLE_BYTES_MAX && seen.insert(flag.to_ascii_lowercase())
        {
            result.extend(flag);
            result.push(b' ');
        }
    }
    result.pop();
    result
}

/// Converts a normalized list for a [`Store`](crate::Store).
pub(crate) fn to_names(list: &[u8]) -> Vec<String> {
    let name = |flag| system_flag(flag).map_or_else(|| lossy(flag), String::from);
    words(list).map(name).collect()
}

/// Parses a `use-attr` (RFC 6154 §6).
pub(crate) fn parse_special_use(text: &[u8]) -> Result<String, String> {
    match text.strip_prefix(b"\\") {
        Some(name) if is_atom(name) && name.len() <= SPECIAL_USE_BYTES_MAX => Ok(lossy(text)),
        _ => Err(format!(
            "invalid special-use attribute {}: expected one such as \"\\\\Junk\"",
            quoted(text)
        )),
    }
}

fn system_flag(flag: &[u8]) -> Option<&'static str> {
    SYSTEM_FLAGS.into_iter().find(|name| name.as_bytes().eq_ignore_ascii_case(flag))
}

fn is_atom(text: &[u8]) -> bool {
    let is_atom_byte = |byte: &u8| byte.is_ascii_graphic() && !b"(){%*\"\\]".contains(byte);
    !text.is_empty() && text.iter().all(is_atom_byte)
}
