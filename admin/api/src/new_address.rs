//! Validation of newly created addresses. An address with an invisible character would look correct
//! in every list, but receive no mail. Existing addresses are not checked, so that they can be
//! renamed or removed.

use mailrook_types::{Address, AddressError};

/// Reason why a new address is refused.
#[derive(Debug, thiserror::Error)]
pub enum NewAddressError {
    /// The character at `position`, counted from 1, cannot be seen.
    #[error("character {position} is invisible (U+{code:04X}); remove it")]
    Invisible { position: usize, code: u32 },
    /// The text is not an address.
    #[error(transparent)]
    Syntax(AddressError),
}

/// Parses an address, stripping the byte-order mark and white space that spreadsheets add.
pub fn parse(text: &str) -> Result<Address, NewAddressError> {
    let text = text.trim_matches(|c: char| c == '\u{feff}' || c.is_whitespace());
    require_visible(text)?;
    Address::parse(text).map_err(NewAddressError::Syntax)
}

/// Checks a parsed address. The error names it.
pub fn check(address: &Address) -> Result<(), String> {
    require_visible(&address.to_string()).map_err(|why| format!("in {address}, {why}"))
}

fn require_visible(text: &str) -> Result<(), NewAddressError> {
    let mut previous = '@';
    for (index, c) in text.chars().enumerate() {
        // Persian and Indic scripts are spelt with joiners (RFC 5892 Appendix A.1 and A.2).
        let joins_letters = matches!(c, '\u{200c}' | '\u{200d}') && !previous.is_ascii();
        if is_invisible(c) && !joins_letters {
            let (position, code) = (index + 1, u32::from(c));
            return Err(NewAddressError::Invisible { position, code });
        }
        previous = c;
    }
    Ok(())
}

/// True for non-ASCII spaces and for Unicode's Default_Ignorable_Code_Point characters.
fn is_invisible(c: char) -> bool {
    (!c.is_ascii() && c.is_whitespace())
        || matches!(u32::from(c),
            0xAD | 0x34F | 0x61C | 0x115F..=0x1160 | 0x17B4..=0x17B5 | 0x180B..=0x180F | 0x200B..=0x200F
            | 0x202A..=0x202E | 0x2060..=0x206F | 0x3164 | 0xFE00..=0xFE0F | 0xFEFF | 0xFFA0 | 0xFFF0..=0xFFF8
            | 0x1BCA0..=0x1BCA3 | 0x1D173..=0x1D17A | 0xE0000..=0xE0FFF)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_dropped_at_the_ends_and_named_inside() {
        for text in ["\u{feff}ann@a.test", "ann@a.test\r", " ann@a.test\u{a0}"] {
            assert_eq!(parse(text).unwrap().to_string(), "ann@a.test");
        }
        assert_eq!(
            parse("an\u{200b}n@a.test").unwrap_err().to_string(),
            "character 3 is invisible (U+200B); remove it"
        );
        let error = parse("a\u{a0}b@a.test").unwrap_err();
        assert!(error.to_string().contains("U+00A0"));
        assert!(parse("a\u{200d}b@a.test").is_err());
        assert!(parse("jörg@a.test").is_ok() && parse("\u{645}\u{200c}\u{62e}@a.test").is_ok());
    }
}
