//! Exemptions from the spam filter, which the server grants for the site's allow rules.

use std::fmt;

use mailrook_mailauth::AuthenticationResults;
use mailrook_types::AccountId;

/// Source of the exemptions for one message. They depend on SPF and DKIM, which the filter checks.
pub trait SpamExemptions: Sync {
    /// Returns the recipients that are exempt, given these authentication results.
    fn exemption(&self, authentication: &AuthenticationResults) -> SpamExemption;
}

impl fmt::Debug for dyn SpamExemptions + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SpamExemptions")
    }
}

/// Recipients of a message that are exempt from the spam verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpamExemption {
    /// Exempt accounts, in ascending order.
    pub accounts: Vec<AccountId>,
    /// True if any account or remote address is exempt.
    pub is_for_any: bool,
    /// True if all accounts and remote addresses are exempt.
    pub is_for_all: bool,
    /// True if a remote address or a user at an external back end gets the message without being
    /// exempt.
    pub has_other_forwards: bool,
    /// True if no recipient is exempt, but a DNS failure may have prevented the sender
    /// authentication that an allow rule requires.
    pub awaits_proof: bool,
}
