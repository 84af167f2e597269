//! `Content-Type`, `Content-Disposition` and their parameters (RFC 2045 §5.1, RFC 2183, RFC 2231).
//!
//! RFC 2231 parameters are represented as IMAP servers return them (RFC 9051 §7.5.2): `name*0` and
//! `name*1` are joined as `name`. If any section is extended (`name*0*`), the value is decoded,
//! converted to UTF-8 and named `name*`. Older clients understand `name*` only in RFC 2231 syntax,
//! which [`encode_extended_parameter`] produces.

use std::collections::HashMap;

use percent_encoding::{percent_decode, percent_encode_byte};

use crate::{
    charset,
    header::unfold,
    limits::{PARAMETERS_MAX, TOKEN_BYTES_MAX},
    token::FieldCursor,
};

/// Name and value of a parameter.
pub(crate) type Parameter = (Box<str>, Box<[u8]>);

/// Parses a media type with its parameters. Returns `None` for invalid syntax, in which case the
/// default of RFC 2045 §5.2 applies.
pub fn parse_content_type(value: &[u8]) -> Option<(Box<str>, Box<str>, Vec<Parameter>)> {
    let mut cursor = FieldCursor::new(value);
    let media_type = token(&mut cursor)?;
    cursor.skip_cfws();
    if !cursor.skip_byte(b'/') {
        return None;
    }
    let media_subtype = token(&mut cursor)?;
    Some((media_type, media_subtype, parse_parameters(&mut cursor)))
}

/// Parses a disposition with its parameters.
pub fn parse_disposition(value: &[u8]) -> Option<(Box<str>, Vec<Parameter>)> {
    let mut cursor = FieldCursor::new(value);
    Some((token(&mut cursor)?, parse_parameters(&mut cursor)))
}

/// Parses the first token of a field, such as a transfer encoding or a language.
pub(crate) fn parse_token(value: &[u8]) -> Option<Box<str>> {
    token(&mut FieldCursor::new(value))
}

fn token(cursor: &mut FieldCursor<'_>) -> Option<Box<str>> {
    cursor.skip_cfws();
    let text = cursor.take_until(|byte| !is_token_byte(byte));
    if text.is_empty() || text.len() > TOKEN_BYTES_MAX {
        return None;
    }
    std::str::from_utf8(text).ok().map(Box::from)
}

/// True for a byte of a `token` (RFC 2045 §5.1).
fn is_token_byte(byte: u8) -> bool {
    byte.is_ascii_graphic() && !b"()<>@,;:\\\"/[]?=".contains(&byte)
}

/// Single `name=value` with its name split (RFC 2231 §3, §4).
struct ParameterSection {
    name: Box<str>,
    /// Number in `name*1`; `None` for `name` and `name*`.
    index: Option<u32>,
    /// True for `name*` and `name*1*`: percent-encoded, the first with charset and language.
    extended: bool,
    value: Vec<u8>,
}

fn parse_parameters(cursor: &mut FieldCursor<'_>) -> Vec<Parameter> {
    let mut sections = Vec::new();
    while sections.len() < PARAMETERS_MAX {
        cursor.skip_to(|byte| byte == b';');
        if !cursor.skip_byte(b';') {
            break;
        }
        sections.extend(parse_section(cursor));
    }
    join_sections(sections)
}

fn parse_section(cursor: &mut FieldCursor<'_>) -> Option<ParameterSection> {
    let name = token(cursor)?;
    cursor.skip_cfws();
    if !cursor.skip_byte(b'=') {
        return None;
    }
    cursor.skip_cfws();
    let mut value = Vec::new();
    if cursor.peek() == Some(b'"') {
        cursor.quoted_string(&mut value);
    } else if let Some(file_name) = file_name_with_spaces(&name, cursor) {
        value = file_name;
    } else {
        value.extend_from_slice(cursor.take_until(ends_unquoted_value));
    }
    let (base, extended) = match name.strip_suffix('*') {
        Some(base) => (base, true),
        None => (&*name, false),
    };
    let (base, index) = match base.split_once('*') {
        // Four digits exceed the number of sections that are parsed.
        Some((base, digits)) if (1..=4).contains(&digits.len()) => {
            (base, Some(digits.parse().ok()?))
        }
        Some(_) => return None,
        None => (base, None),
    };
    (!base.is_empty()).then(|| ParameterSection { name: base.into(), index, extended, value })
}

/// Accepts more characters than a token allows, because `name=a/b` and 8-bit names are common.
fn ends_unquoted_value(byte: u8) -> bool {
    matches!(byte, b';' | b'(' | b' ' | b'\t' | b'\r' | b'\n' | 0)
}

/// Reads a file name that should have been quoted, such as `report (1).pdf`. Consumes nothing if
/// the first word is followed only by a comment, or by a parameter without its semicolon.
fn file_name_with_spaces(parameter: &str, cursor: &mut FieldCursor<'_>) -> Option<Vec<u8>> {
    let base = parameter.split('*').next()?;
    if !base.eq_ignore_ascii_case("filename") && !base.eq_ignore_ascii_case("name") {
        return None;
    }
    let start = cursor.position();
    let whole = cursor.take_until(|byte| byte == b';');
    let mut words = FieldCursor::new(whole);
    words.take_until(ends_unquoted_value);
    words.skip_cfws();
    let rest = &whole[words.position()..];
    if rest.is_empty() || (rest.contains(&b'=') && !rest.starts_with(b"=?")) {
        cursor.seek(start);
        return None;
    }
    Some(unfold(whole))
}

/// Joins the sections of each name, in the order in which the names first appear.
fn join_sections(sections: Vec<ParameterSection>) -> Vec<Parameter> {
    let mut joined = Vec::new();
    let mut continued: HashMap<String, usize> = HashMap::new();
    let mut groups: Vec<Vec<ParameterSection>> = Vec::new();
    for section in sections {
        if section.index.is_none() {
            joined.push((groups.len(), section.name.clone()));
            groups.push(vec![section]);
            continue;
        }
        let group = *continued.entry(section.name.to_ascii_lowercase()).or_insert_with(|| {
            joined.push((groups.len(), section.name.clone()));
            groups.push(Vec::new());
            groups.len() - 1
        });
        groups[group].push(section);
    }
    joined
        .into_iter()
        .filter_map(|(group, name)| join_sections_of_name(&name, &mut groups[group]))
        .collect()
}

/// Joins the sections of one parameter in order, stopping at the first missing index.
fn join_sections_of_name(name: &str, sections: &mut [ParameterSection]) -> Option<Parameter> {
    sections.sort_by_key(|section| section.index);
    let mut bytes = Vec::new();
    let mut charset: Option<String> = None;
    let mut expected = 0;
    for section in sections.iter() {
        match section.index {
            Some(index) if index < expected => continue, // duplicate section: the first wins
            Some(index) if index > expected => break,
            _ => expected += 1,
        }
        if !section.extended {
            bytes.extend_from_slice(&section.value);
            continue;
        }
        let mut text = &section.value[..];
        if charset.is_none() {
            let mut pieces = text.splitn(3, |&byte| byte == b'\'');
            let label = match (pieces.next(), pieces.next(), pieces.next()) {
                (Some(label), Some(_language), Some(rest)) => {
                    text = rest;
                    String::from_utf8_lossy(label).into_owned()
                }
                _ => String::new(),
            };
            charset = Some(label);
        }
        bytes.extend(percent_decode(text));
    }
    if expected == 0 {
        return None;
    }
    Some(match charset {
        Some(label) => {
            (format!("{name}*").into(), charset::decode(&label, &bytes).into_bytes().into())
        }
        None => (name.into(), bytes.into()),
    })
}

/// Encodes a `name*` value in the syntax of RFC 2231 §4, such as `utf-8''na%C3%AFve`. RFC 3501
/// clients expect this form (Dovecot sends it), and it is safe where raw UTF-8 is not allowed.
pub fn encode_extended_parameter(value: &[u8]) -> Vec<u8> {
    let mut out = b"utf-8''".to_vec();
    for &byte in value {
        if is_token_byte(byte) && !matches!(byte, b'*' | b'\'' | b'%') {
            out.push(byte);
        } else {
            out.extend_from_slice(percent_encode_byte(byte).as_bytes());
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(value: &str) -> Vec<(String, String)> {
        let (_, _, parameters) = parse_content_type(value.as_bytes()).unwrap();
        let text = |value: &[u8]| String::from_utf8(value.to_vec()).unwrap();
        parameters.iter().map(|(name, value)| (name.to_string(), text(value))).collect()
    }

    fn pair(name: &str, value: &str) -> (String, String) {
        (name.into(), value.into())
    }

    #[test]
    fn rfc_2231_examples() {
        // §3
        assert_eq!(
            read(
                "message/external-body; access-type=URL;\r\n URL*0=\"ftp://\";\r\n URL*1=\"cs.utk.edu/pub/moore/\""
            ),
            [pair("access-type", "URL"), pair("URL", "ftp://cs.utk.edu/pub/moore/")]
        );
        // §4
        assert_eq!(
            read(
                "application/x-stuff;\r\n title*=us-ascii'en-us'This%20is%20%2A%2A%2Afun%2A%2A%2A"
            ),
            [pair("title*", "This is ***fun***")]
        );
        // §4.1
        assert_eq!(
            read(
                "application/x-stuff\r\n ;title*0*=us-ascii'en'This%20is%20even%20more%20\r\n ;title*1*=%2A%2A%2Afun%2A%2A%2A%20\r\n ;title*2=\"isn't it!\""
            ),
            [pair("title*", "This is even more ***fun*** isn't it!")]
        );
    }

    #[test]
    fn sections_in_disorder_twice_or_with_a_gap() {
        assert_eq!(read("a/b; n*2=c; n*0=a; n*1=b; n*1=x; n*4=e"), [pair("n", "abc")]);
        assert_eq!(read("a/b; n*1=b"), []);
        assert_eq!(
            read("a/b; x=1; N*0*=iso-8859-1''%e4; y=2; n*1=!"),
            [pair("x", "1"), pair("N*", "ä!"), pair("y", "2")]
        );
    }

    #[test]
    fn lenient_where_mailers_are_sloppy() {
        assert_eq!(
            read("text/plain; charset = us-ascii (Plain text); x"),
            [pair("charset", "us-ascii")]
        );
        assert_eq!(
            read("text / plain;; name=\"a;\\\"b\" garbage ; n=a/b=c"),
            [pair("name", "a;\"b"), pair("n", "a/b=c")]
        );
        assert!(parse_content_type(b"text").is_none());
        assert!(parse_content_type(b"/plain").is_none());
    }

    #[test]
    fn extended_values_for_older_clients() {
        assert_eq!(
            encode_extended_parameter("naïve (1).txt".as_bytes()),
            b"utf-8''na%C3%AFve%20%281%29.txt"
        );
    }

    #[test]
    fn unquoted_file_name_keeps_its_spaces() {
        for (written, name) in [
            ("a b.txt ", "a b.txt"),
            ("a\r\n b.txt", "a b.txt"),
            ("report (1).pdf", "report (1).pdf"),
            ("=?utf-8?q?a?= =?utf-8?q?b?=", "=?utf-8?q?a?= =?utf-8?q?b?="),
            ("a.txt (a; comment)", "a.txt"),
            ("a.txt\r\n size=3", "a.txt"),
        ] {
            for key in ["name", "FileName"] {
                let parameters = read(&format!("a/b; {key}={written}; charset=x y"));
                assert_eq!(parameters, [pair(key, name), pair("charset", "x")]);
            }
        }
    }
}
