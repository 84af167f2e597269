//! Patterns for addresses and clients.
//!
//! A pattern has one canonical text. An address is matched by listing the few texts that would
//! match it ([`MailboxPattern::matching`]), so that a lookup is independent of the number of rules.

use std::{fmt, net::IpAddr};

use mailrook_types::{Address, Domain, LocalPart, RecipientDelimiters};
use serde::{Deserialize, Serialize};

const NULL_SENDER: &str = "<>";
const SUBDOMAINS: &str = "@*.";

/// Number of patterns that match a subaddress in a domain of three labels.
const USUAL_PATTERNS: usize = 10;

/// Specificity of a full address: more than twice that of any domain, which has at most 127 labels.
const ADDRESS_SPECIFICITY: usize = 1000;

/// Set of addresses, without regard to letter case.
///
/// | text | addresses |
/// |---|---|
/// | `ann@example.org` | this one, also with a subaddress |
/// | `@example.org` | those of the domain |
/// | `example.org` | those of the domain and its subdomains |
/// | `@*.example.org` | those of the subdomains |
/// | `ann@` | this local part in any domain |
/// | `<>` | the null sender |
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MailboxPattern(String);

impl MailboxPattern {
    /// Parses a pattern from user input.
    ///
    /// # Errors
    /// Returns a message that shows the valid forms.
    pub fn parse(text: &str) -> Result<MailboxPattern, String> {
        let canonical = canonical_pattern(trimmed(text)).ok_or_else(|| {
            format!(
                "{text:?} is not an address pattern; use ann@example.org, @example.org for a \
                 domain, example.org for a domain with its subdomains, *.example.org for the \
                 subdomains alone, ann@ for any domain, or <> for bounces"
            )
        })?;
        Ok(MailboxPattern(canonical))
    }

    /// Pattern of the null sender, which bounces have.
    pub fn null_sender() -> MailboxPattern {
        MailboxPattern(NULL_SENDER.to_owned())
    }

    /// Pattern that names this address.
    pub(crate) fn exactly(address: &Address) -> MailboxPattern {
        MailboxPattern(address.to_lowercase().to_string())
    }

    /// All patterns that match `address`.
    pub fn matching(address: &Address) -> Vec<MailboxPattern> {
        let (local, domain) = (address.local.to_lowercase(), address.domain.as_str());
        let user = RecipientDelimiters::default().users(address).pop();
        // This runs several times for each message, and `format!` would reallocate.
        let mut texts = Vec::with_capacity(USUAL_PATTERNS);
        texts.extend([["@", domain].concat(), domain.to_owned()]);
        for local in user.map(|user| user.local.to_lowercase()).into_iter().chain([local]) {
            let local = local.to_string();
            texts.extend([[&local, "@", domain].concat(), [&local, "@"].concat()]);
        }
        for (dot, _) in domain.match_indices('.') {
            let parent = &domain[dot + 1..];
            texts.extend([[SUBDOMAINS, parent].concat(), parent.to_owned()]);
        }
        texts.into_iter().map(MailboxPattern).collect()
    }

    /// The address, if the pattern names a single one.
    pub fn address(&self) -> Option<Address> {
        Address::parse_lenient(&self.0).ok()
    }

    /// The domain in the pattern. Without a domain, SPF and DKIM cannot authenticate a matching
    /// sender.
    pub fn domain(&self) -> Option<Domain> {
        let text = self.0.rsplit('@').next()?;
        Domain::parse_lenient(text.strip_prefix("*.").unwrap_or(text)).ok()
    }

    /// Specificity among the patterns that match an address: the narrowest ranks highest. Never 0.
    pub(crate) fn specificity(&self) -> usize {
        let of_domain = |domain: &str, extra| 3 * domain.split('.').count() + extra;
        match self.0.rsplit_once('@') {
            None => of_domain(&self.0, 0),
            Some((_, "")) => 1,
            Some(("", domain)) => match domain.strip_prefix("*.") {
                Some(parent) => of_domain(parent, 1),
                None => of_domain(domain, 2),
            },
            Some((local, _)) => ADDRESS_SPECIFICITY + local.len(),
        }
    }
}

fn canonical_pattern(text: &str) -> Option<String> {
    if text == NULL_SENDER {
        return Some(text.to_owned());
    }
    let bracketed = text.strip_prefix('<').and_then(|t| t.strip_suffix('>'));
    let text = bracketed.unwrap_or(text).trim();
    let text = text.strip_suffix('.').unwrap_or(text);
    let (local, domain) = match text.rsplit_once('@') {
        Some((local, domain)) => (Some(local), domain),
        None => (None, text),
    };
    let parse_domain = |text| Domain::parse_lenient(text).ok();
    let parent = domain.strip_prefix("*.").or(domain.strip_prefix('.'));
    match (local, parent) {
        (None | Some("" | "*"), Some(parent)) => {
            Some(format!("{SUBDOMAINS}{}", parse_domain(parent)?))
        }
        (Some("" | "*"), None) => Some(format!("@{}", parse_domain(domain)?)),
        // A single word is more likely a user than a top-level domain, and an IP address is a client.
        (None, None) if !domain.contains('.') || domain.parse::<IpAddr>().is_ok() => None,
        (None, None) => Some(parse_domain(domain)?.to_string()),
        // `*` is valid in a local part, but was almost certainly meant as a wildcard.
        (Some(local), _) if local.contains('*') => None,
        (Some(local), _) => {
            let local = LocalPart::parse_lenient(local).ok()?.to_lowercase();
            match domain {
                "" | "*" => Some(format!("{local}@")),
                domain => Some(format!("{local}@{}", parse_domain(domain)?)),
            }
        }
    }
}

/// Removes surrounding blanks and a byte-order mark.
pub(crate) fn trimmed(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

impl fmt::Display for MailboxPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Network of SMTP clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClientPattern {
    base: IpAddr,
    prefix_len: u8,
}

impl ClientPattern {
    /// Parses an IP address, or a network in CIDR notation.
    ///
    /// # Errors
    /// Returns a message that names the cause.
    pub fn parse(text: &str) -> Result<ClientPattern, String> {
        let wrong = || {
            format!(
                "{text:?} is not an IP address or network; use 192.0.2.7, 192.0.2.0/24 or \
                 2001:db8::/32 (host names are not matched)"
            )
        };
        let bare = trimmed(text).replace(['[', ']'], "");
        let (address, len) = match bare.split_once('/') {
            Some((address, len)) => (address, Some(len.trim())),
            None => (bare.as_str(), None),
        };
        let address: IpAddr = address.trim().parse().map_err(|_| wrong())?;
        let address = address.to_canonical();
        let len = len.map_or(Ok(width(address)), str::parse::<u8>);
        let network = len.ok().and_then(|len| ClientPattern::around(address, len));
        let network = network.ok_or_else(wrong)?;
        match network.base == address {
            true => Ok(network),
            false => Err(format!(
                "{text:?} has host bits set; use {network} for the network, or {address} for the host"
            )),
        }
    }

    /// Network with this prefix length that contains `address`; `None` if the prefix is too long.
    pub(crate) fn around(address: IpAddr, prefix_len: u8) -> Option<ClientPattern> {
        let address = address.to_canonical();
        let host_bits = u32::from(width(address).checked_sub(prefix_len)?);
        let mask = u128::MAX.checked_shl(host_bits).unwrap_or(0);
        let base = match address {
            IpAddr::V4(v4) => IpAddr::V4((v4.to_bits() & mask as u32).into()),
            IpAddr::V6(v6) => IpAddr::V6((v6.to_bits() & mask).into()),
        };
        Some(ClientPattern { base, prefix_len })
    }

    pub(crate) fn prefix_len(self) -> u8 {
        self.prefix_len
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        ClientPattern::around(address, self.prefix_len) == Some(self)
    }
}

fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

impl fmt::Display for ClientPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prefix_len == width(self.base) {
            true => write!(f, "{}", self.base),
            false => write!(f, "{}/{}", self.base, self.prefix_len),
        }
    }
}
