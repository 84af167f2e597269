//! Table `[submission]`: limits on mail submitted by users.

use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    value::{choice, number},
};

settings! {
    /// [Mail submission](../guides/outbound/submission.md) by users.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct SubmissionConfig for Plain("submission") {
        /// Addresses that users may put in the From and Sender headers: only their `"own"`, or
        /// `"any"`. The envelope sender must always belong to the user.
        authors: AuthorPolicyConfig = "own", choice(AUTHORS), reloadable, agree(Front);
        // More than a person writes and enough for an online shop; spam runs send tens of thousands.
        /// Maximum messages per user and hour, cluster-wide; 0 means no limit. The rate limits cap
        /// the spam that can be sent with a stolen password; raise them for applications that send
        /// in bulk. [`mailrook sending limits`](../guides/outbound/abuse.md#limits) overrides them.
        messages_per_hour: u64 = 1000, number(0, 1_000_000_000), reloadable, agree(Front);
        /// Maximum total recipients per user and hour, cluster-wide; 0 means no limit.
        recipients_per_hour: u64 = 10000, number(0, 1_000_000_000), reloadable, agree(Front);
    }
}

impl Default for SubmissionConfig {
    fn default() -> SubmissionConfig {
        defaults(SubmissionConfig::read)
    }
}

/// Addresses that a user may put in the From and Sender headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AuthorPolicyConfig {
    /// Only the user's own addresses.
    Own,
    /// Any address.
    Any,
}

const AUTHORS: &[(&str, AuthorPolicyConfig)] =
    &[("own", AuthorPolicyConfig::Own), ("any", AuthorPolicyConfig::Any)];
