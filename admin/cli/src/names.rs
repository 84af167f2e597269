//! Lenient parsing of existing addresses and domains pasted from a header, a zone file or a table.

use mailrook_types::{Address, Domain};

/// Removes the blanks, angle brackets and trailing dot around a name.
pub fn bare(text: &str) -> &str {
    let is_around = |c: char| c.is_whitespace() || matches!(c, '<' | '>' | '\u{feff}');
    text.trim_matches(is_around).trim_end_matches('.')
}

/// Parses an address, also accepting the form `<ann@example.org>`.
pub fn parse_address(text: &str) -> Result<Address, String> {
    Address::parse(bare(text)).map_err(|error| error.to_string())
}

/// Parses a domain, also accepting the forms `example.org.` and `@example.org`.
pub fn parse_domain(text: &str) -> Result<Domain, String> {
    Domain::parse(bare(text).trim_start_matches('@')).map_err(|error| error.to_string())
}
