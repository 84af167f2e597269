//! Values of header fields in their forms (RFC 8621 §4.1.2).
//!
//! Parsing is best effort: a malformed field yields as much as can be read.

use mailrook_jmap::OffsetDate;
use mailrook_mime::{SentDate, decode_header, parse_address_list, parse_date, parse_message_ids};
use mailrook_types::HeaderAddress;
use serde_json::{Value, json};
use unicode_normalization::UnicodeNormalization;

use super::HeaderForm;

/// Converts one field. `value` is the still folded bytes after the colon.
pub(crate) fn field_value(form: HeaderForm, value: &[u8]) -> Value {
    match form {
        HeaderForm::Raw => Value::String(raw_text(value)),
        HeaderForm::Text => Value::String(text_value(value)),
        HeaderForm::Addresses => addresses_value(&parse_address_list(value)),
        HeaderForm::GroupedAddresses => grouped_addresses_value(&parse_address_list(value)),
        HeaderForm::MessageIds => ids_value(parse_message_ids(value)),
        HeaderForm::Date => date_value(parse_date(value)),
        HeaderForm::Urls => urls_value(value),
    }
}

/// Decodes bytes that should be UTF-8 as text, removing NUL characters.
pub(crate) fn raw_text(value: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(value).into_owned();
    text.retain(|c| c != '\0');
    text
}

/// Decoded text in NFC, without control characters.
pub(crate) fn text_value(value: &[u8]) -> String {
    let decoded = decode_header(value);
    if decoded.is_ascii() && !decoded.bytes().any(|byte| byte.is_ascii_control()) {
        return decoded;
    }
    let is_text = |c: &char| !c.is_control() || *c == '\t';
    decoded.chars().filter(is_text).nfc().collect()
}

/// Addresses without their groups.
pub(crate) fn addresses_value(addresses: &[HeaderAddress]) -> Value {
    let members = addresses.iter().filter(|address| address.host.is_some());
    members.map(address_value).collect()
}

fn grouped_addresses_value(addresses: &[HeaderAddress]) -> Value {
    let mut groups: Vec<(Option<String>, Vec<Value>)> = Vec::new();
    let mut is_open = false;
    for address in addresses {
        match (&address.host, &address.mailbox) {
            (Some(_), _) => {
                if !is_open {
                    groups.push((None, Vec::new()));
                    is_open = true;
                }
                if let Some((_, members)) = groups.last_mut() {
                    members.push(address_value(address));
                }
            }
            (None, Some(name)) => {
                groups.push((Some(text_value(name)), Vec::new()));
                is_open = true;
            }
            (None, None) => is_open = false,
        }
    }
    let group = |(name, addresses)| json!({"name": name, "addresses": addresses});
    groups.into_iter().map(group).collect()
}

/// Placeholders that the parser inserts for a missing local part or domain, because IMAP requires
/// both.
const MISSING: [&[u8]; 2] = [b"MISSING_MAILBOX", b"MISSING_DOMAIN"];

/// Builds an `EmailAddress`. Text that is not an address, such as a partial one in a draft, goes
/// entirely into `email`.
fn address_value(address: &HeaderAddress) -> Value {
    let given = |text: &Option<Box<[u8]>>| {
        let text = text.as_deref().filter(|text| !MISSING.contains(text));
        text.map(text_value).filter(|text| !text.is_empty())
    };
    let name = given(&address.name).map(|name| name.trim().to_owned());
    let name = name.filter(|name| !name.is_empty());
    match (given(&address.mailbox), given(&address.host)) {
        (Some(local), Some(domain)) => {
            json!({"name": name, "email": format!("{}@{domain}", quoted_if_needed(&local))})
        }
        (Some(local), None) => json!({"name": name, "email": local}),
        (None, Some(domain)) => json!({"name": name, "email": format!("@{domain}")}),
        (None, None) => json!({"name": null, "email": name.unwrap_or_default()}),
    }
}

/// Quotes a local part unless it is a `dot-atom` (RFC 5322 §3.4.1).
fn quoted_if_needed(local: &str) -> String {
    let is_plain =
        |c: char| c.is_ascii_alphanumeric() || !c.is_ascii() || "!#$%&'*+-/=?^_`{|}~.".contains(c);
    if local.chars().all(is_plain) {
        return local.to_owned();
    }
    format!("\"{}\"", local.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Message ids; null if there are none.
pub(crate) fn ids_value(ids: impl Iterator<Item = Box<[u8]>>) -> Value {
    let ids: Vec<Value> = ids.map(|id| Value::String(raw_text(&id))).collect();
    match ids.is_empty() {
        true => Value::Null,
        false => Value::Array(ids),
    }
}

/// Date in the sender's local time.
pub(crate) fn date_value(date: Option<SentDate>) -> Value {
    date.map_or(Value::Null, |sent| {
        let date = OffsetDate { time: sent.at, offset_minutes: i32::from(sent.zone_minutes) };
        Value::String(date.to_string())
    })
}

/// URLs in angle brackets, without comments and white space (RFC 2369 §2).
fn urls_value(value: &[u8]) -> Value {
    let text = raw_text(value);
    let (mut urls, mut url, mut comments) = (Vec::new(), None::<String>, 0_usize);
    for c in text.chars() {
        match (&mut url, c) {
            (Some(_), '>') => urls.extend(url.take().map(Value::String)),
            (Some(url), c) if !c.is_whitespace() => url.push(c),
            (Some(_), _) => {}
            (None, '(') => comments += 1,
            (None, ')') => comments = comments.saturating_sub(1),
            (None, '<') if comments == 0 => url = Some(String::new()),
            (None, _) => {}
        }
    }
    match urls.is_empty() {
        true => Value::Null,
        false => Value::Array(urls),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(form: HeaderForm, text: &str) -> Value {
        field_value(form, text.as_bytes())
    }

    /// RFC 8621 §4.1.2.3 and §4.1.2.4.
    const ADDRESSES: &str = " \"  James Smythe\" <james@example.com>, Friends:\r\n jane@example.com, =?UTF-8?Q?John_Sm=C3=AEth?=\r\n  <john@example.com>;";

    #[test]
    fn addresses_of_the_rfc() {
        let (james, jane, john) = (
            json!({"name": "James Smythe", "email": "james@example.com"}),
            json!({"name": null, "email": "jane@example.com"}),
            json!({"name": "John Smîth", "email": "john@example.com"}),
        );
        assert_eq!(value(HeaderForm::Addresses, ADDRESSES), json!([james, jane, john]));
        let groups = json!([
            {"name": null, "addresses": [james]},
            {"name": "Friends", "addresses": [jane, john]},
        ]);
        assert_eq!(value(HeaderForm::GroupedAddresses, ADDRESSES), groups);
        let empty = json!([{"name": "undisclosed-recipients", "addresses": []}]);
        assert_eq!(value(HeaderForm::GroupedAddresses, "undisclosed-recipients:;"), empty);
    }

    #[test]
    fn broken_addresses_keep_their_text() {
        for (text, name, email) in [
            ("john", None, "john"),
            ("John Smith", None, "John Smith"),
            ("<john>", None, "john"),
            ("\"a b\"@x.test", None, "\"a b\"@x.test"),
            ("\"a\\\"b\" <\"c\\\"\"@x.test>", Some("a\"b"), "\"c\\\"\"@x.test"),
            ("Ann <ann@x.test", Some("Ann"), "ann@x.test"),
        ] {
            let expected = json!([{"name": name, "email": email}]);
            assert_eq!(value(HeaderForm::Addresses, text), expected, "{text}");
        }
        assert_eq!(value(HeaderForm::Addresses, ""), json!([]));
    }

    #[test]
    fn texts_have_no_control_characters() {
        assert_eq!(value(HeaderForm::Text, " a=?utf-8?q?=00b=0Dc?="), json!("abc"));
        // A letter and its accent become one (NFC).
        assert_eq!(value(HeaderForm::Text, "=?utf-8?q?a=CC=88?="), json!("ä"));
        assert_eq!(value(HeaderForm::Raw, " a\r\n b\0"), json!(" a\r\n b"));
    }

    #[test]
    fn ids_dates_and_urls() {
        let ids = value(HeaderForm::MessageIds, "<a@x> (c) <b@y>");
        assert_eq!(ids, json!(["a@x", "b@y"]));
        assert_eq!(value(HeaderForm::MessageIds, "none"), json!(null));
        let date = value(HeaderForm::Date, "Tue, 10 Jul 2018 11:05:08 +1000");
        assert_eq!(date, json!("2018-07-10T11:05:08+10:00"));
        assert_eq!(value(HeaderForm::Date, "soon"), json!(null));
        let urls = value(
            HeaderForm::Urls,
            "<ftp://x.test/a b> (<no>),\r\n <mailto:l@x.test?subject=help>",
        );
        assert_eq!(urls, json!(["ftp://x.test/ab", "mailto:l@x.test?subject=help"]));
        assert_eq!(value(HeaderForm::Urls, "NO (closed)"), json!(null));
    }
}
