//! Script names (RFC 5804 §1.6).

use crate::SieveError;

/// Maximum length of a script name: room for the 128 characters that RFC 5804 §1.6 requires.
pub const SCRIPT_NAME_BYTES_MAX: usize = 512;

/// Checks a script name. Names are stored and compared as given.
///
/// # Errors
/// [`SieveError::InvalidName`].
pub fn check_script_name(name: &str) -> Result<(), SieveError> {
    let is_forbidden = |c: char| c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
    let problem = if name.is_empty() {
        "it is empty"
    } else if name.len() > SCRIPT_NAME_BYTES_MAX {
        "it is longer than 512 bytes"
    } else if name.chars().any(is_forbidden) {
        "it contains a control character or a line break"
    } else {
        return Ok(());
    };
    Err(SieveError::InvalidName(problem))
}
