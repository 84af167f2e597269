//! Addresses: lenient for those that tests read, strict for those that actions send to.

use mailrook_mime::parse_address_list;

use crate::bytes::quoted;
use crate::modifier::escape;

/// Maximum length of an address (RFC 5321 §4.5.3.1.3).
const ADDRESS_BYTES_MAX: usize = 254;

/// Part of an address that a test compares (RFC 5228 §2.7.4, RFC 5233 §4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressPart {
    All,
    LocalPart,
    Domain,
    User,
    Detail,
}

/// Address in a header field or the envelope.
#[derive(Debug)]
pub(crate) struct Address {
    all: Vec<u8>,
    /// Local part, unquoted. Like `domain`, `None` if the address is invalid.
    local: Option<Vec<u8>>,
    domain: Option<Vec<u8>>,
}

impl Address {
    /// Parses a field's value. If it has no valid address, `:all` matches its `text`.
    pub fn parse_field(value: &[u8], text: &[u8]) -> Vec<Self> {
        let complete = parse_address_list(value).into_iter().filter_map(|address| {
            let (local, domain) = (address.mailbox?, address.host?);
            let is_valid = *local != *b"MISSING_MAILBOX" && *domain != *b"MISSING_DOMAIN";
            is_valid.then(|| Self::new(local.into(), domain.into()))
        });
        let mut addresses: Vec<Self> = complete.collect();
        if addresses.is_empty() {
            addresses.push(Self {
                all: text.to_vec(),
                local: text.is_empty().then(Vec::new),
                domain: None,
            });
        }
        addresses
    }

    /// Parses an envelope address. All parts of the null sender are empty (RFC 5228 §5.4).
    pub fn parse_envelope(address: &str) -> Self {
        let (local, domain) = match address.rsplit_once('@') {
            Some((local, domain)) => (local, Some(domain)),
            None => (address, address.is_empty().then_some("")),
        };
        Self {
            all: address.into(),
            local: Some(unquote(local).unwrap_or_else(|| local.into())),
            domain: domain.map(Vec::from),
        }
    }

    fn new(local: Vec<u8>, domain: Vec<u8>) -> Self {
        let all = match is_dot_atom(&local) {
            true => [&local[..], b"@", &domain].concat(),
            false => [b"\"", &escape(&local, b"\"\\")[..], b"\"@", &domain].concat(),
        };
        Self { all, local: Some(local), domain: Some(domain) }
    }

    /// Returns a part, if the address has it.
    pub fn part(&self, part: AddressPart, separators: &str, user: &str) -> Option<&[u8]> {
        let local = self.local.as_deref();
        let is_separator = |byte: &u8| separators.as_bytes().contains(byte);
        let user_len = |local: &[u8]| match local.split_at_checked(user.len()) {
            Some((name, rest))
                if name.eq_ignore_ascii_case(user.as_bytes())
                    && rest.first().is_none_or(is_separator) =>
            {
                name.len()
            }
            _ => local.iter().position(is_separator).unwrap_or(local.len()),
        };
        match part {
            AddressPart::All => Some(&self.all),
            AddressPart::LocalPart => local,
            AddressPart::Domain => self.domain.as_deref(),
            AddressPart::User => local?.get(..user_len(local?)),
            AddressPart::Detail => local?.get(user_len(local?) + 1..),
        }
    }
}

/// Parses `local@domain` or `Name <local@domain>` (RFC 5228 §2.4.2.3) into the former, with the
/// domain in lower case.
pub(crate) fn parse_outgoing(text: &[u8]) -> Result<String, String> {
    outgoing(text).ok_or_else(|| {
        format!("invalid address {}: expected one address such as user@example.org", quoted(text))
    })
}

fn outgoing(text: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(text).ok()?.trim_ascii();
    if text.contains(char::is_control) {
        return None;
    }
    let address = match text.strip_suffix('>').and_then(|text| text.rsplit_once('<')) {
        Some((name, _)) if name.contains('@') && unquote(name.trim_ascii()).is_none() => {
            return None;
        }
        Some((_, address)) => address.trim_ascii(),
        None => text,
    };
    let (local, domain) = address.rsplit_once('@')?;
    let literal = domain.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_domain = match literal {
        Some(literal) => literal.split(':').all(|part| part.bytes().all(is_dot_atom_byte)),
        None => domain.split('.').all(|label| is_dot_atom(label.as_bytes())),
    };
    let is_local = is_dot_atom(local.as_bytes()) || unquote(local).is_some();
    (is_local && is_domain && address.len() <= ADDRESS_BYTES_MAX)
        .then(|| format!("{local}@{}", domain.to_ascii_lowercase()))
}

/// Returns the content of a `quoted-string`.
fn unquote(text: &str) -> Option<Vec<u8>> {
    let mut bytes = text.strip_prefix('"')?.strip_suffix('"')?.bytes();
    let mut content = Vec::new();
    while let Some(byte) = bytes.next() {
        content.push(match byte {
            b'"' => return None,
            b'\\' => bytes.next()?,
            _ => byte,
        });
    }
    Some(content)
}

/// Allows dots anywhere, as real addresses have them, and UTF-8 (RFC 6532 §3.2).
fn is_dot_atom(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(|&byte| is_dot_atom_byte(byte))
}

fn is_dot_atom_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b".!#$%&'*+-/=?^_`{|}~".contains(&byte)
}
