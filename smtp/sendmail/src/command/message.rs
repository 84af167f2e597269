//! Converts a message as written by a local program into the form that the server accepts.

use std::borrow::Cow;

use bytes::Bytes;
use mailrook_types::HeaderAddress;

use super::SendmailError;

/// Placeholder domain that the address parser assigns to an unqualified address.
const NO_DOMAIN: &[u8] = b"MISSING_DOMAIN";

/// Converts line endings to CRLF, and removes a byte order mark and a leading mbox `From ` line.
/// With `ends_at_dot`, a line with a single dot ends the message.
pub fn normalised(message: &[u8], ends_at_dot: bool) -> Vec<u8> {
    let message = message.strip_prefix("\u{feff}".as_bytes()).unwrap_or(message);
    let mut made = Vec::with_capacity(message.len() + message.len() / 32);
    let mut lines = message.split_inclusive(|byte| *byte == b'\n').peekable();
    let is_of_file = |line: &&[u8]| line.starts_with(b"From ") || line.starts_with(b">From ");
    while lines.next_if(is_of_file).is_some() {}
    for line in lines {
        let text = line.strip_suffix(b"\n").unwrap_or(line);
        let end = text.iter().rposition(|byte| *byte != b'\r');
        let text = &text[..end.map_or(0, |end| end + 1)];
        if ends_at_dot && text == b"." {
            break;
        }
        // A bare CR is not allowed in mail; treat it as a line ending.
        for (number, part) in text.split(|byte| *byte == b'\r').enumerate() {
            if number > 0 {
                made.extend_from_slice(b"\r\n");
            }
            made.extend_from_slice(part);
        }
        made.extend_from_slice(b"\r\n");
    }
    made
}

/// Inserts a missing blank line where the server would, so that both agree on where the header
/// ends.
pub fn with_body_separated(message: Vec<u8>) -> Vec<u8> {
    let message = Bytes::from(message);
    // The server sees the message after a `Received` field, where the rule for a submission's first
    // line does not apply.
    let separated = mailrook_smtp_server::separate_body(&message, false);
    separated.unwrap_or(message).into()
}

/// Parses the addresses in the arguments, each of which may be a list.
pub fn listed(arguments: &[String]) -> Result<Vec<String>, SendmailError> {
    let mut all = Vec::new();
    for argument in arguments {
        let named: Vec<String> = addresses(argument.as_bytes()).collect();
        if named.is_empty() {
            return Err(SendmailError::Usage(format!("{argument:?} is not a valid address")));
        }
        all.extend(named);
    }
    Ok(all)
}

/// Collects the recipients from the header; for a resent message, only the `Resent-` recipients.
/// `Bcc` is removed, so that its recipients stay hidden.
pub fn take_recipients(message: Vec<u8>, to: &mut Vec<String>) -> Vec<u8> {
    let resent = ["Resent-To", "Resent-Cc", "Resent-Bcc"];
    let is_resent = mailrook_mime::parse_header_fields(&message)
        .any(|f| resent.iter().any(|name| f.has_name(name)));
    let names = match is_resent {
        true => resent,
        false => ["To", "Cc", "Bcc"],
    };
    let (mut made, mut at) = (Vec::with_capacity(message.len()), 0);
    for field in mailrook_mime::parse_header_fields(&message) {
        if names.iter().any(|name| field.has_name(name)) {
            to.extend(addresses(field.value));
        }
        if !(field.has_name("Bcc") || field.has_name("Resent-Bcc")) {
            made.extend_from_slice(field.raw);
        }
        at += field.raw.len();
    }
    made.extend_from_slice(&message[at..]);
    let mut seen = std::collections::HashSet::new();
    to.retain(|address| seen.insert(address.clone()));
    made
}

/// Builds a `From` field for a message that has none, if the sender's full name is known. Otherwise
/// the server adds the field.
pub fn author(message: &[u8], name: Option<&str>, from: &str) -> String {
    let has_author =
        mailrook_mime::parse_header_fields(message).any(|field| field.has_name("From"));
    match name {
        Some(name) if !has_author && !from.is_empty() => {
            let name: String = name
                .chars()
                .filter(|c| !c.is_control())
                .flat_map(|c| match c {
                    '"' | '\\' => vec!['\\', c],
                    _ => vec![c],
                })
                .collect();
            format!("From: \"{name}\" <{from}>\r\n")
        }
        _ => String::new(),
    }
}

/// Addresses of a field in SMTP form. An address without a domain is a local user name.
fn addresses(value: &[u8]) -> impl Iterator<Item = String> {
    let named = mailrook_mime::parse_address_list(&with_commas(value)).into_iter();
    named.filter_map(|HeaderAddress { mailbox, host, .. }| {
        let (mailbox, host) = (mailbox?, host?);
        let mailbox = String::from_utf8_lossy(&mailbox);
        let is_plain =
            |c: char| !c.is_ascii() || c.is_ascii_graphic() && !"()<>[]:;@\\,\"".contains(c);
        let mailbox = match mailbox.chars().all(is_plain) {
            true => mailbox,
            false => {
                let escaped = mailbox.replace('\\', "\\\\").replace('"', "\\\"");
                Cow::Owned(format!("\"{escaped}\""))
            }
        };
        Some(match &host[..] == NO_DOMAIN {
            true => mailbox.into_owned(),
            false => format!("{mailbox}@{}", String::from_utf8_lossy(&host)),
        })
    })
}

/// Inserts missing commas after complete addresses, because the parser is designed for display and
/// skips everything up to the next comma. A bare address before `<` remains a display name.
fn with_commas(list: &[u8]) -> Vec<u8> {
    let mut made = Vec::with_capacity(list.len());
    let (mut is_quoted, mut is_escaped, mut comment_depth) = (false, false, 0_usize);
    let (mut in_angles, mut has_domain, mut is_spaced, mut last) = (false, false, false, b',');
    for &byte in list {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_quoted || comment_depth > 0 => is_escaped = true,
            _ if is_quoted => is_quoted = byte != b'"',
            b'(' => (comment_depth, is_spaced) = (comment_depth + 1, true),
            _ if comment_depth > 0 => comment_depth -= usize::from(byte == b')'),
            _ if byte.is_ascii_whitespace() => is_spaced = true,
            _ => {
                // RFC 5322 §4.4 allows space around `@` and dots.
                let follows_bare = has_domain && is_spaced && !in_angles && !b".@".contains(&last);
                if (last == b'>' || (follows_bare && byte != b'<')) && !b",;.".contains(&byte) {
                    made.push(b',');
                    has_domain = false;
                }
                match byte {
                    b'"' => is_quoted = true,
                    b'<' | b'>' => in_angles = byte == b'<',
                    b'@' => has_domain = true,
                    b',' | b';' => has_domain = false,
                    _ => {}
                }
                (last, is_spaced) = (byte, false);
            }
        }
        made.push(byte);
    }
    made
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_end_as_in_mail() {
        let normalised =
            |text: &str, dot| String::from_utf8(normalised(text.as_bytes(), dot)).unwrap();
        assert_eq!(normalised("From x y\na\nb\r\nc\r\r\nd", false), "a\r\nb\r\nc\r\nd\r\n");
        assert_eq!(normalised("a\n.\nb\n", true), "a\r\n");
        assert_eq!(normalised("a\n.\nb\n", false), "a\r\n.\r\nb\r\n");
        assert_eq!(normalised("a\rb\n\nc", false), "a\r\nb\r\n\r\nc\r\n");
    }

    #[test]
    fn recipients_stand_in_the_header() {
        let mut to = vec!["x@y.test".to_owned()];
        let message = b"To: root, A <a@b.test>\r\nBcc: c@d.test,\r\n x@y.test\r\nSubject: s\r\n\r\nBcc: t\r\n";
        let left = take_recipients(message.to_vec(), &mut to);
        assert_eq!(to, ["x@y.test", "root", "a@b.test", "c@d.test"]);
        assert_eq!(
            String::from_utf8(left).unwrap(),
            "To: root, A <a@b.test>\r\nSubject: s\r\n\r\nBcc: t\r\n"
        );
    }

    #[test]
    fn a_name_makes_an_author() {
        assert_eq!(
            author(b"A: b\r\n", Some("Cron \"x\""), "root"),
            "From: \"Cron \\\"x\\\"\" <root>\r\n"
        );
        assert_eq!(author(b"From: b\r\n", Some("x"), "root"), "");
        assert_eq!(author(b"A: b\r\n", None, "root"), "");
    }

    #[test]
    fn text_after_the_header_names_no_recipients() {
        let message = b"To: a@b.test\r\nhello\r\nCc: x@far.test\r\nBcc: y@far.test\r\n";
        let mut to = Vec::new();
        let left = take_recipients(with_body_separated(message.to_vec()), &mut to);
        assert_eq!(to, ["a@b.test"]);
        assert_eq!(left, b"To: a@b.test\r\n\r\nhello\r\nCc: x@far.test\r\nBcc: y@far.test\r\n");
    }

    #[test]
    fn a_missing_comma_drops_no_recipient() {
        let named = |list: &str| addresses(list.as_bytes()).collect::<Vec<_>>();
        for list in [
            "a@x.test b@x.test",
            "a@x.test\r\n\tb@x.test\r\n",
            "<a@x.test><b@x.test>",
            "A Z <a@x.test> B Z <b@x.test>",
            "a@x.test (c@x.test (d) \\) e) b@x.test",
            "a@x.test \"c@x.test \\\" d\" <b@x.test>",
            "team: a@x.test b@x.test;",
            "c@x.test <a@x.test>, b @ x . test",
        ] {
            assert_eq!(named(list), ["a@x.test", "b@x.test"], "{list}");
        }
        // An unquoted name or a missing comma: in doubt, both get the mail.
        assert_eq!(named("a@x.test B <b@x.test>"), ["a@x.test", "b@x.test"]);
        assert_eq!(named("a@x.test root"), ["a@x.test", "root"]);
    }

    #[test]
    fn a_byte_order_mark_hides_no_recipient() {
        let message = normalised("\u{feff}To: a@x.test\nCc: b@x.test\n\nx\n".as_bytes(), false);
        let mut to = Vec::new();
        take_recipients(with_body_separated(message), &mut to);
        assert_eq!(to, ["a@x.test", "b@x.test"]);
    }
}
