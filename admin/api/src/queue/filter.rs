//! Selection of queued mail.

use std::fmt;

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::HoldReason;

/// Filter for queued mail. All conditions must match; an empty filter selects all mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct QueueFilter {
    /// Recipient domain or address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<QueueAddressFilter>,
    /// Envelope sender domain or address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<QueueAddressFilter>,
    /// User who submitted the mail, regardless of the envelope sender.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Address>,
    /// Delivery state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<DeliveryState>,
    /// Selects only mail that is held for this reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<HoldReason>,
    /// Minimum age of the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub older_than_ms: Option<u64>,
    /// Selects only mail for domains that are not local.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outbound: bool,
    /// If true, selects only mail that an account has received and redirected. If false, selects
    /// all other mail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirected: Option<bool>,
}

/// State of queued mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum DeliveryState {
    /// Waiting for the next delivery attempt
    Waiting,
    /// On hold until `mailrook queue release`
    Held,
    /// Delivery to the remote host is in progress
    Sending,
}

/// Sender or recipient to match: an address, a domain, or the null sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum QueueAddressFilter {
    /// The null sender `<>`, used for bounces.
    Nobody,
    /// Any address in the domain.
    Domain(Domain),
    /// One address.
    Address(Address),
}

impl QueueAddressFilter {
    /// Parses `example.org`, `alice@example.org` or `<>`.
    pub fn parse(text: &str) -> Result<QueueAddressFilter, String> {
        match text {
            "<>" => Ok(QueueAddressFilter::Nobody),
            address if address.contains('@') => Address::parse_lenient(address)
                .map(QueueAddressFilter::Address)
                .map_err(|error| error.to_string()),
            domain => Domain::parse_lenient(domain)
                .map(QueueAddressFilter::Domain)
                .map_err(|error| error.to_string()),
        }
    }

    /// Parses a recipient filter, which cannot be `<>`.
    pub fn parse_recipient(text: &str) -> Result<QueueAddressFilter, String> {
        match QueueAddressFilter::parse(text)? {
            QueueAddressFilter::Nobody => {
                Err("the recipient cannot be empty: specify a domain or an address".to_owned())
            }
            somebody => Ok(somebody),
        }
    }

    /// True if `address` is the filter's address or is in the filter's domain.
    pub fn is(&self, address: &Address) -> bool {
        match self {
            QueueAddressFilter::Nobody => false,
            QueueAddressFilter::Domain(domain) => address.domain == *domain,
            // Only the remote host knows if its local parts are case-sensitive, so a search matches
            // either case.
            QueueAddressFilter::Address(wanted) => address.to_lowercase() == wanted.to_lowercase(),
        }
    }
}

impl fmt::Display for QueueAddressFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            QueueAddressFilter::Nobody => f.write_str("<>"),
            QueueAddressFilter::Domain(domain) => domain.fmt(f),
            QueueAddressFilter::Address(address) => address.fmt(f),
        }
    }
}

impl From<QueueAddressFilter> for String {
    fn from(party: QueueAddressFilter) -> String {
        party.to_string()
    }
}

impl TryFrom<String> for QueueAddressFilter {
    type Error = String;

    fn try_from(text: String) -> Result<QueueAddressFilter, String> {
        QueueAddressFilter::parse(&text)
    }
}
