//! Rewrites addresses in the header of a submitted message. Author addresses are rewritten like the
//! envelope sender, because readers see only the header. Unqualified names, which programs and
//! devices write, are qualified with a domain.

use bytes::Bytes;
use mailrook_config::{RewriteConfig, RewriteScope};
use mailrook_mime::HeaderField;
use mailrook_types::{Address, HeaderAddress, LocalPart};

use crate::{
    outgoing::header,
    policy::{author, machine_name, rewrite},
    relay_permission::RelayPermission,
    settings::SmtpServerSettings,
};

/// Fields with the author, the sender and the address for replies (RFC 5322 §3.6.2).
const SENDER_FIELDS: [&str; 3] = ["From", "Sender", "Reply-To"];

/// The sender fields, plus `Resent-From` and the recipient fields.
const ADDRESS_FIELDS: [&str; 6] = ["From", "Sender", "Reply-To", "Resent-From", "To", "Cc"];

/// Placeholder domain that the parser assigns to an unqualified address.
const MISSING_DOMAIN: &[u8] = b"MISSING_DOMAIN";

/// Maps a member of an address list to its address, and a flag that is true if the address changed.
type AddressMapping<'a> = &'a dyn Fn(&HeaderAddress) -> Option<(Address, bool)>;

/// Applies the rewrite rules for senders to the header. `None` if nothing changes.
pub(crate) fn rewrite_senders(octets: &Bytes, rules: &[RewriteConfig]) -> Option<Bytes> {
    let rewrites_senders = |rule: &RewriteConfig| rule.of.contains(&RewriteScope::Senders);
    if !rules.iter().any(rewrites_senders) {
        return None;
    }
    map_addresses(octets, &SENDER_FIELDS, &|member| {
        let address = author::envelope_address(member)?;
        let rewritten = rewrite::rewrite_sender(rules, &address);
        let is_other = rewritten.is_some();
        Some((rewritten.unwrap_or(address), is_other))
    })
}

/// Adds a domain to unqualified addresses, as in `From: root (Cron Daemon)`. `None` if there are
/// none.
pub(crate) fn qualify_addresses(octets: &Bytes, permission: &RelayPermission) -> Option<Bytes> {
    map_addresses(octets, &ADDRESS_FIELDS, &|member| {
        if member.host.as_deref() != Some(MISSING_DOMAIN) {
            return Some((author::envelope_address(member)?, false));
        }
        let local = std::str::from_utf8(member.mailbox.as_deref()?).ok()?;
        Some((permission.qualify(LocalPart::parse(local).ok()?), true))
    })
}

/// Replaces this machine's names in addresses such as `root@localhost`; `None` if none occur.
pub(crate) fn qualify_machine_names(
    octets: &Bytes,
    permission: &RelayPermission,
    settings: &SmtpServerSettings,
) -> Option<Bytes> {
    let senders = ["From", "Sender", "Resent-From", "Resent-Sender"];
    let changed = map_addresses(octets, &senders, &|member| {
        let address = author::envelope_address(member)?;
        let qualified = machine_name::qualify_sender(&address, permission, settings);
        Some(qualified.map_or((address, false), |qualified| (qualified, true)))
    });
    let current = changed.as_ref().unwrap_or(octets);
    map_addresses(current, &["Reply-To", "To", "Cc"], &|member| {
        let mut address = author::envelope_address(member)?;
        let is_replaced = machine_name::is_short_name(&address.domain, settings)
            && !permission.is_sender_allowed(&address);
        if is_replaced {
            address.domain = permission.domain.clone();
        }
        Some((address, is_replaced))
    })
    .or(changed)
}

fn map_addresses(octets: &Bytes, names: &[&str], change: AddressMapping<'_>) -> Option<Bytes> {
    map_fields(octets, |field| {
        names.iter().find(|name| field.has_name(name))?;
        format_address_list(&mailrook_mime::parse_address_list(field.value), change)
    })
}

/// Replaces the value of each field for which `new_value` returns one. `None` if there is no such field.
pub(crate) fn map_fields(
    octets: &Bytes,
    new_value: impl Fn(&HeaderField<'_>) -> Option<Vec<u8>>,
) -> Option<Bytes> {
    let (mut made, mut copied, mut at) = (Vec::new(), 0, 0);
    for field in mailrook_mime::parse_header_fields(header(octets)) {
        let end = at + field.raw.len();
        if let Some(value) = new_value(&field) {
            made.extend_from_slice(&octets[copied..at]);
            made.extend_from_slice(field.name);
            made.extend_from_slice(b": ");
            made.extend_from_slice(&value);
            made.extend_from_slice(b"\r\n");
            copied = end;
        }
        at = end;
    }
    (copied > 0).then(|| {
        made.extend_from_slice(&octets[copied..]);
        made.into()
    })
}

/// New value of an address field. `None` if it is malformed or does not change.
pub(crate) fn format_address_list(
    members: &[HeaderAddress],
    change: AddressMapping<'_>,
) -> Option<Vec<u8>> {
    let (mut value, mut is_changed, mut in_group) = (Vec::new(), false, false);
    let mut separator: &[u8] = b"";
    for member in members {
        match (&member.mailbox, &member.host) {
            (Some(group), None) => {
                value.extend_from_slice(separator);
                format_display_name(group, &mut value);
                value.push(b':');
                (separator, in_group) = (b" ", true);
            }
            (None, None) => {
                value.push(b';');
                (separator, in_group) = (b",\r\n ", false);
            }
            _ => {
                let (address, is_other) = change(member)?;
                is_changed |= is_other;
                value.extend_from_slice(separator);
                format_mailbox(member, &address.to_string(), &mut value);
                separator = b",\r\n ";
            }
        }
    }
    (is_changed && !in_group).then_some(value)
}

fn format_mailbox(member: &HeaderAddress, address: &str, out: &mut Vec<u8>) {
    let name = member.name.as_deref().filter(|name| !name.is_empty());
    if let Some(name) = name {
        format_display_name(name, out);
        out.push(b' ');
    }
    out.push(b'<');
    out.extend_from_slice(address.as_bytes());
    out.push(b'>');
}

/// Appends a display name in header syntax (RFC 5322 §3.2.5). Encoded words are written as atoms,
/// because inside quotes they would be literal text (RFC 2047 §5).
fn format_display_name(text: &[u8], out: &mut Vec<u8>) {
    let is_plain = |byte: &u8| {
        byte.is_ascii_alphanumeric() || !byte.is_ascii() || b" !#$%&'*+-/=?^_`{|}~".contains(byte)
    };
    if text.iter().all(is_plain) {
        return out.extend_from_slice(text);
    }
    out.push(b'"');
    for byte in text {
        if matches!(byte, b'"' | b'\\') {
            out.push(b'\\');
        }
        out.push(*byte);
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use mailrook_types::{AddressPattern, RewriteTarget};

    use super::*;

    fn rewritten(message: &str) -> Option<String> {
        let rules = [RewriteConfig {
            from: AddressPattern::parse("@host.example.test").unwrap(),
            to: RewriteTarget::parse("@example.test").unwrap(),
            of: vec![RewriteScope::Senders],
        }];
        let octets = Bytes::copy_from_slice(message.as_bytes());
        let made = rewrite_senders(&octets, &rules)?;
        Some(String::from_utf8(made.to_vec()).unwrap())
    }

    #[test]
    fn authors_change_and_all_else_stays() {
        for (given, made) in [
            (
                "A: 1\r\nFrom: root@host.example.test\r\nTo: b@host.example.test\r\n\r\nFrom: c@host.example.test\r\n",
                "A: 1\r\nFrom: <root@example.test>\r\nTo: b@host.example.test\r\n\r\nFrom: c@host.example.test\r\n",
            ),
            (
                "from: \"Doe, J. \\\"X\\\"\"\r\n <j@host.example.test>, =?utf-8?q?J=C3=BC?= <k@else.test>\r\nreply-to: r@host.example.test\r\n\r\n",
                "from: \"Doe, J. \\\"X\\\"\" <j@example.test>,\r\n =?utf-8?q?J=C3=BC?= <k@else.test>\r\nreply-to: <r@example.test>\r\n\r\n",
            ),
            (
                "From: us: a@host.example.test, b@b.test;\r\n",
                "From: us: <a@example.test>,\r\n <b@b.test>;\r\n",
            ),
        ] {
            assert_eq!(rewritten(given).as_deref(), Some(made), "{given}");
        }
    }

    #[test]
    fn what_no_rule_names_and_what_is_not_understood_stay() {
        for given in [
            "From: a@example.test\r\n\r\n",
            "From: a@host.example.test, b\r\n\r\n",
            "Subject: x\r\n\r\nFrom: a@host.example.test\r\n",
            "text\r\n",
        ] {
            assert_eq!(rewritten(given), None, "{given}");
        }
    }
}
