//! Content of queued mail, decoded for review.

use serde::{Deserialize, Serialize};

use crate::QueuedMessageName;

/// Maximum number of messages per `queue-subjects` request. Each costs a read of its header.
pub const SUBJECTS_MAX: usize = 100;

/// Decoded subject of a queued message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueuedSubject {
    pub id: QueuedMessageName,
    /// Empty if the message has no subject.
    pub subject: String,
}

/// A queued message as plain text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueuedPreview {
    /// Decoded `From`, `Reply-To`, `To`, `Cc`, `Date` and `Subject`, as far as present.
    pub fields: Vec<QueuedHeaderField>,
    /// Text of the message. HTML is converted to text.
    pub text: String,
    /// True if the message has more text.
    pub is_truncated: bool,
}

/// Header field of a queued message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueuedHeaderField {
    pub name: String,
    pub value: String,
}
