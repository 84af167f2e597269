//! The `mailto:` notification method (RFC 5436, RFC 6068).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode};

use crate::Notify;
use crate::address::parse_outgoing;
use crate::bytes::{lossy, quoted};
use crate::field::check_field_name;
use crate::limits::NOTIFY_RECIPIENTS_MAX;

/// Everything but the unreserved characters of RFC 3986 §2.3.
pub(crate) const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// `:importance` when none is given (RFC 5435 §3.4).
pub(crate) const IMPORTANCE_NORMAL: u8 = 2;

/// Maximum header fields in a URI, as in Pigeonhole.
const HEADERS_MAX: usize = 16;

/// Fields that a URI cannot set (RFC 5436 §2.7, RFC 6068 §3).
const IGNORED_FIELDS: &[&str] = &[
    "apparently-to",
    "auto-submitted",
    "bcc",
    "date",
    "from",
    "message-id",
    "mime-version",
    "received",
    "return-path",
    "sender",
];
const IGNORED_PREFIXES: &[&str] = &["content-", "resent-"];

/// Parses a notification method into the fields of a [`Notify`] that the URI determines.
pub(crate) fn parse_method(uri: &[u8]) -> Result<Notify, String> {
    parse(uri).map_err(|cause| format!("invalid notification method {}: {cause}", quoted(uri)))
}

pub(crate) fn parse_importance(text: &[u8]) -> Result<u8, String> {
    match text {
        [digit @ b'1'..=b'3'] => Ok(digit - b'0'),
        _ => Err(format!("invalid importance {}: expected \"1\", \"2\" or \"3\"", quoted(text))),
    }
}

fn parse(uri: &[u8]) -> Result<Notify, String> {
    let rest = match uri.split_at_checked("mailto:".len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case(b"mailto:") => rest,
        _ => return Err("only mailto: is supported".into()),
    };
    if rest.iter().any(|&byte| byte == b' ' || byte.is_ascii_control()) {
        return Err("spaces and control characters must be percent-encoded".into());
    }
    let mut notify =
        Notify { method: lossy(uri), importance: IMPORTANCE_NORMAL, ..Notify::default() };
    let (path, query) = split(rest, b'?').unwrap_or((rest, &[]));
    add_recipients(&mut notify, &decode(path)?, false)?;
    for field in query.split(|&byte| byte == b'&').filter(|field| !field.is_empty()) {
        let (name, value) = split(field, b'=').ok_or("expected name=value after '?' and '&'")?;
        add_field(&mut notify, decode(name)?, decode(value)?)?;
    }
    Ok(notify)
}

fn add_field(notify: &mut Notify, name: String, value: String) -> Result<(), String> {
    check_field_name(name.as_bytes())?;
    match name.to_ascii_lowercase().as_str() {
        "to" => add_recipients(notify, &value, false)?,
        "cc" => add_recipients(notify, &value, true)?,
        "body" => notify.body = Some(value),
        name if IGNORED_FIELDS.contains(&name) => {}
        name if IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) => {}
        _ if notify.headers.len() == HEADERS_MAX => {
            return Err(format!("more than {HEADERS_MAX} header fields"));
        }
        _ => notify.headers.push((name, value)),
    }
    Ok(())
}

fn add_recipients(notify: &mut Notify, list: &str, is_cc: bool) -> Result<(), String> {
    for address in list.split(',').filter(|address| !address.is_empty()) {
        let address = parse_outgoing(address.as_bytes())?;
        if notify.to.contains(&address) || notify.cc.contains(&address) {
            continue;
        }
        if notify.to.len() + notify.cc.len() == NOTIFY_RECIPIENTS_MAX {
            return Err(format!("more than {NOTIFY_RECIPIENTS_MAX} recipients"));
        }
        if is_cc { &mut notify.cc } else { &mut notify.to }.push(address);
    }
    Ok(())
}

fn split(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    memchr::memchr(separator, text).map(|at| (&text[..at], &text[at + 1..]))
}

fn decode(text: &[u8]) -> Result<String, String> {
    let is_escape = |at: usize| {
        text.get(at + 1..at + 3).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit))
    };
    if !memchr::memchr_iter(b'%', text).all(is_escape) {
        return Err("'%' must be followed by two hexadecimal digits".into());
    }
    Ok(percent_decode(text).decode_utf8_lossy().into_owned())
}
