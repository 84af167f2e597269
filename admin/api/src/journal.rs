//! Requests and replies of `mailrook journal`.

use std::fmt;

use mailrook_types::{Address, Domain};
use serde::{Deserialize, Serialize};

use crate::operation::operations;

operations! {
    command: "journal" => Journal;

    /// Request about journals.
    pub enum JournalRequest {
        /// Starts journaling: sending a copy of each message, with its envelope, to an archive.
        Add(journal: JournalInfo) => {
            operation: write "add" in Messages;
            call: add -> JournalReply;
            reply: Journal { journal_reply } => *journal_reply;
            subject: Some(journal.to_string());
        }

        /// Stops journaling. Journal reports that are already queued are still delivered.
        Remove(journal: JournalInfo) => {
            operation: write "remove" in Messages;
            call: remove -> JournalReply;
            reply: Journal { journal_reply } => *journal_reply;
            subject: Some(journal.to_string());
        }

        /// Lists all journals.
        List => {
            operation: read "list" in Messages;
            call: list -> JournalReply;
            reply: Journal { journal_reply } => *journal_reply;
        }
    }
}

/// Journal for a domain, for an account or, if neither is set, for the whole site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct JournalInfo {
    /// Local account or remote address that receives the journal reports.
    pub to: Address,
    #[serde(default)]
    pub domain: Option<Domain>,
    #[serde(default)]
    pub account: Option<Address>,
}

/// Reply to a [`JournalRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JournalReply {
    pub changed: bool,
    /// The journal that was added or removed, or all journals.
    pub journals: Vec<JournalInfo>,
    /// Undelivered reports; set only in the reply to `list`.
    pub undelivered: Vec<JournalBacklog>,
}

/// Reports for one journal address that are deferred or on hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JournalBacklog {
    pub to: Address,
    /// Number of reports; a lower bound, because only the oldest jobs of each shard are read.
    pub reports: u64,
    /// Result of the last delivery attempt for one report; `None` if all are on hold and untried.
    pub last_error: Option<String>,
}

impl JournalInfo {
    /// Describes whose mail is journaled: an account, a domain or the site.
    pub fn scope(&self) -> String {
        match (&self.account, &self.domain) {
            (Some(account), _) => account.to_string(),
            (None, Some(domain)) => domain.to_string(),
            (None, None) => "the site".to_owned(),
        }
    }
}

impl fmt::Display for JournalInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "mail of {} to {}", self.scope(), self.to)
    }
}
