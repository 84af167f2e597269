//! Table `[submission]`: limits on mail submitted by users.

use serde::Serialize;

use super::{reader::TableReader, value};

/// Settings of submission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SubmissionConfig {
    /// Permitted From and Sender addresses.
    pub authors: AuthorPolicyConfig,
    /// Maximum messages per user and hour; 0 means no limit.
    pub messages_per_hour: u64,
    /// Maximum total recipients in the same period; 0 means no limit.
    pub recipients_per_hour: u64,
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

pub(super) fn read(section: &TableReader<'_, '_>) -> SubmissionConfig {
    let authors = &[
        ("own", AuthorPolicyConfig::Own),
        ("any", AuthorPolicyConfig::Any),
    ];
    let count = |name, default| section.get_or(name, default, value::number(0, 1_000_000_000));
    let submission = SubmissionConfig {
        authors: section.get_or("authors", AuthorPolicyConfig::Own, value::choice(authors)),
        messages_per_hour: count("messages_per_hour", 1_000),
        recipients_per_hour: count("recipients_per_hour", 10_000),
    };
    section.report_unknown_keys();
    submission
}
