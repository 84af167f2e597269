//! Checks for strings that compile, but probably do not mean what their author intends.

use crate::bytes::quoted;

/// Warns of a string that is not UTF-8. RFC 5228 §2.1 requires UTF-8, but old scripts in Latin-1
/// must keep running.
pub(super) fn check_utf8(text: &[u8]) -> Result<(), String> {
    match std::str::from_utf8(text) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("{} is not UTF-8; save the script as UTF-8", quoted(text))),
    }
}

/// Detects modified UTF-7 (RFC 3501 §5.1.3), which some rule editors write by default.
pub(super) fn check_mailbox_encoding(name: &[u8]) -> Result<(), String> {
    let is_base64 = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+,".contains(byte);
    let is_shifted = |rest: &[u8]| {
        let len = rest.iter().take_while(is_base64).count();
        // Only these lengths encode whole UTF-16 code units.
        matches!(len % 8, 0 | 3 | 6) && rest.get(len) == Some(&b'-')
    };
    if name.is_ascii() && name.split(|&byte| byte == b'&').skip(1).any(is_shifted) {
        return Err(format!(
            "{} looks like modified UTF-7; write mailbox names in UTF-8",
            quoted(name)
        ));
    }
    Ok(())
}

/// Detects Perl's `\d` and `\D`, which match the letter itself, as in Pigeonhole.
pub(super) fn check_regex_escapes(pattern: &[u8]) -> Result<(), String> {
    let mut bytes = pattern.iter();
    while let Some(&byte) = bytes.next() {
        if byte == b'\\' && matches!(bytes.next(), Some(b'd' | b'D')) {
            return Err(r"POSIX regular expressions have no \d or \D; use [0-9] or [^0-9]".into());
        }
    }
    Ok(())
}
