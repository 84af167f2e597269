//! Mailboxes for the reports that other domains send.

use mailrook_types::{Address, Domain};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Account whose mail is searched for DMARC and TLS reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportMailbox {
    pub account: Address,
    /// True if an administrator added the account.
    pub added: bool,
    /// Domains for which the account receives the postmaster's mail.
    pub postmaster_of: Vec<Domain>,
}
