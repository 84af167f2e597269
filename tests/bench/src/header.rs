//! Header fields of a message with CRLF line ends, in any charset.

/// Splits a message into its fields, each with its line ends, and the rest from the empty line on.
pub(crate) fn split(text: &[u8]) -> (Vec<&[u8]>, &[u8]) {
    let (mut fields, mut start, mut end) = (Vec::new(), 0, 0);
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    for line in lines.take_while(|line| *line != b"\r\n") {
        end += line.len();
        // RFC 5322 §2.2.3
        if !matches!(text.get(end), Some(b' ' | b'\t')) {
            fields.push(&text[start..end]);
            start = end;
        }
    }
    (fields, &text[end..])
}

/// Name of a field, in lower case.
pub(crate) fn name(field: &[u8]) -> String {
    let name = field.split(|byte| *byte == b':').next().unwrap_or(field);
    String::from_utf8_lossy(name).to_lowercase()
}

/// Value of the first field with this lower-case name.
pub(crate) fn value(text: &[u8], wanted: &str) -> Option<String> {
    let field = split(text).0.into_iter().find(|field| name(field) == wanted)?;
    Some(String::from_utf8_lossy(field.get(wanted.len() + 1..)?).trim().to_owned())
}
