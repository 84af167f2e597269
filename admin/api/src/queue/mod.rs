//! The outbound queue.

mod content;
mod filter;
mod hold;
mod overview;
mod page;

use serde::{Deserialize, Serialize};

pub use content::{QueuedHeaderField, QueuedPreview, QueuedSubject, SUBJECTS_MAX};
pub use filter::{DeliveryState, QueueAddressFilter, QueueFilter};
pub use hold::{QueuedHoldInfo, QueuedHoldKind};
pub use overview::{
    DestinationBacklog, QueueOverview, QueueSenders, SenderBacklog, UndeliverableBacklog,
};
pub use page::{QueueCursor, QueuePage, QueuedJobInfo, QueuedMessageInfo, QueuedRecipientInfo};

/// Maximum number of jobs per change request, which is the most that a shard accepts at once.
pub const CHANGED_MAX: usize = 1_000;

/// Action to apply to queued mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum QueueAction {
    /// Suspends delivery attempts and expiry until the mail is released.
    Hold,
    /// Resumes delivery attempts on the normal schedule.
    Release,
    /// Attempts delivery now.
    Retry,
    /// Deletes the mail without notifying the sender.
    Delete,
    /// Deletes the mail and sends a bounce to the sender.
    Bounce,
    /// Delivers the mail to another address instead, and ends any hold but that of a rule or hook.
    Redirect,
}
