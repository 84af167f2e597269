//! The `type` of a new part. RFC 8621 §4.1.4 defines it without parameters, but clients put an
//! invitation's `method` there.

/// Maximum parameters per part; more than any media type defines.
const PARAMETERS_MAX: usize = 16;

/// Media type with its parameters (RFC 2045 §5.1).
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MediaType {
    /// Type and subtype in lower case.
    pub(super) essence: String,
    /// Parameters as pairs of lowercase name and unquoted value.
    pub(super) parameters: Vec<(String, String)>,
}

impl MediaType {
    pub(super) fn parse(text: &str) -> Option<MediaType> {
        let (essence, mut rest) = text.split_once(';').unwrap_or((text, ""));
        let essence = essence.trim().to_ascii_lowercase();
        let (kind, subtype) = essence.split_once('/')?;
        if !is_token(kind) || !is_token(subtype) {
            return None;
        }
        let mut parameters = Vec::new();
        loop {
            rest = rest.trim_start_matches([';', ' ', '\t']);
            if rest.is_empty() {
                return Some(MediaType { essence, parameters });
            }
            let (name, value) = rest.split_once('=')?;
            let name = name.trim().to_ascii_lowercase();
            let (value, after) = parse_value(value.trim_start())?;
            let is_plain = !value.contains(char::is_control);
            if !is_token(&name) || !is_plain || parameters.len() == PARAMETERS_MAX {
                return None;
            }
            parameters.push((name, value));
            rest = after;
        }
    }
}

/// Reads a value, quoted or up to the next `;`, and returns the rest.
fn parse_value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(';').unwrap_or((text, ""));
        return Some((value.trim_end().to_owned(), rest));
    };
    let mut value = String::new();
    let mut chars = quoted.chars();
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => value.push(chars.next()?),
            other => value.push(other),
        }
    }
}

/// True for a `token` of RFC 2045 §5.1.
pub(super) fn is_token(text: &str) -> bool {
    let is_special = |byte: u8| b"()<>@,;:\\\"/[]?=".contains(&byte);
    (1..=127).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_graphic() && !is_special(byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_keep_their_case_and_lose_their_quotes() {
        let parsed = MediaType::parse(r#"Text/Calendar ; Method=REPLY;x="a;\"b";"#).unwrap();
        assert_eq!(parsed.essence, "text/calendar");
        let expected = [("method", "REPLY"), ("x", "a;\"b")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(parsed.parameters, expected);
        for wrong in ["text", "a/b; c", "a/b; c=\"d", "a/b; c=d\r\nBcc: x", "a/b; c d=e"] {
            assert_eq!(MediaType::parse(wrong), None, "{wrong}");
        }
    }
}
