//! Parses records of the form `name=value; name=value`: MTA-STS (RFC 8461 §3.1) and TLSRPT (RFC 8460 §3).

/// White space that both grammars allow between tokens.
pub(crate) const BLANKS: [char; 2] = [' ', '\t'];

/// Iterates over the fields in order, yielding `None` for a malformed one. A trailing `;` is
/// allowed. Values may contain whitespace.
pub(crate) fn fields(text: &str) -> impl Iterator<Item = Option<(&str, &str)>> {
    let parts = text.split(';').map(|part| part.trim_matches(BLANKS));
    let parts = parts.filter(|part| !part.is_empty());
    parts.map(|part| {
        let (name, value) = part.split_once('=')?;
        let (name, value) = (name.trim_end_matches(BLANKS), value.trim_start_matches(BLANKS));
        let is_name = (1..=32).contains(&name.len())
            && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.'));
        let is_value = value.bytes().all(|b| matches!(b, b'\t' | b' '..=b'~'));
        (is_name && is_value).then_some((name, value))
    })
}
