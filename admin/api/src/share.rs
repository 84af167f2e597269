//! Mailboxes that are shared with other users.

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

/// User or users with whom a mailbox is shared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum ShareGrantee {
    /// One user, or the members of an alias.
    User(Address),
    /// `anyone`: all users of the owner's domain.
    Anyone,
}

impl ShareGrantee {
    /// Parses `anyone` or an address.
    pub fn parse(text: &str) -> Result<ShareGrantee, String> {
        if text.eq_ignore_ascii_case("anyone") {
            return Ok(ShareGrantee::Anyone);
        }
        let address = Address::parse(text).map_err(|error| error.to_string())?;
        Ok(ShareGrantee::User(address))
    }
}

impl std::fmt::Display for ShareGrantee {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ShareGrantee::User(address) => write!(f, "{address}"),
            ShareGrantee::Anyone => f.write_str("anyone"),
        }
    }
}

impl TryFrom<String> for ShareGrantee {
    type Error = String;
    fn try_from(text: String) -> Result<ShareGrantee, String> {
        ShareGrantee::parse(&text)
    }
}

impl From<ShareGrantee> for String {
    fn from(with: ShareGrantee) -> String {
        with.to_string()
    }
}

/// A grantee's rights to a mailbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MailboxShare {
    /// The mailbox; `*` for a share of the whole account.
    pub mailbox: String,
    /// Holder of the rights.
    pub with: ShareGrantee,
    /// RFC 4314 rights letters.
    pub rights: String,
}

impl MailboxShare {
    /// Mailbox name under which a share of the whole account is listed.
    pub const ALL_MAILBOXES: &str = "*";

    /// True for a share of the whole account.
    pub fn is_whole_account(&self) -> bool {
        self.mailbox == Self::ALL_MAILBOXES
    }
}
