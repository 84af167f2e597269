//! Restore of the deleted mail that an account keeps. Nothing here describes a single message.

use mailrook_types::{Address, Timestamp};
use serde::{Deserialize, Serialize};

/// Deleted mail to restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeletedMailSelection {
    pub address: Address,
    /// Full name of the mailbox that the mail returns to, with its children. By default, all.
    #[serde(default)]
    pub mailbox: Option<String>,
    /// Earliest time of deletion, in milliseconds since 1970.
    #[serde(default)]
    pub since: Option<Timestamp>,
    /// Time before which the mail was deleted, in milliseconds since 1970.
    #[serde(default)]
    pub until: Option<Timestamp>,
}

/// Result for one page of an account's deleted mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedMailReport {
    pub user: Address,
    /// Days for which the account keeps deleted mail; zero if it keeps none.
    pub keep_days: u64,
    /// Counts by mailbox. A mailbox can recur on later pages.
    pub folders: Vec<DeletedFolder>,
    /// Value of `cursor` for the next page; absent after the last.
    pub next: Option<u64>,
}

/// Numbers of the selected messages of one mailbox, by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedFolder {
    pub name: String,
    /// Messages that were restored or, in a dry run, would be.
    pub restored: u64,
    /// Messages that the account still has.
    pub present: u64,
    /// Those of the restored messages that go below `Recovered`, because the mailbox has gained readers.
    pub diverted: u64,
    /// Messages that do not fit in the quota.
    pub over_quota: u64,
    /// Messages that were refused for the reason in `failure`.
    pub failed: u64,
    pub failure: Option<String>,
}

impl DeletedMailSelection {
    /// Describes the selection for the log.
    pub(crate) fn describe(&self, dry_run: bool) -> String {
        let mut text = self.address.to_string();
        text.extend(self.mailbox.iter().map(|name| format!(", mailbox {name:?}")));
        text.extend(self.since.map(|time| format!(", since {}", time.rfc3339())));
        text.extend(self.until.map(|time| format!(", until {}", time.rfc3339())));
        text + if dry_run { ", dry run" } else { "" }
    }
}
