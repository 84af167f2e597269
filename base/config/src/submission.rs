//! Default limits on mail submitted by users.

/// Limits per user and hour, unless `mailrook sending limits` sets others; 0 means no limit. No key
/// sets them, but the cluster may store removed ones that do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubmissionConfig {
    /// Maximum number of messages.
    pub messages_per_hour: u64,
    /// Maximum number of recipients, across all messages.
    pub recipients_per_hour: u64,
}

impl Default for SubmissionConfig {
    /// More than a person writes and enough for an online shop; spam runs send tens of thousands.
    fn default() -> SubmissionConfig {
        SubmissionConfig { messages_per_hour: 1_000, recipients_per_hour: 10_000 }
    }
}
