//! Errors of calls to the store.

use mailrook_budget::OutOfMemory;
use mailrook_types::UnexpectedReply;
use thiserror::Error;

/// Failure of a call to the store. A refused command (no such mailbox, over quota) is a regular
/// reply, not an error.
#[derive(Clone, Debug, Error)]
pub enum StoreError {
    /// There is no leader or no quorum, or the deadline has passed: retry later. Must never be
    /// reported as "not found".
    ///
    /// The change may or may not have been applied, and may still be applied a little later. The
    /// client retried it under one operation ID, which can take effect only once. If requested
    /// again through the same sequence within
    /// [`OperationTracker::RESUME_WITHIN_MAX`](crate::OperationTracker::RESUME_WITHIN_MAX), it is
    /// still the same operation, unless the change is idempotent
    /// ([`OperationFingerprint`](crate::OperationFingerprint)). Through another sequence, such as
    /// the next session's, it is a new operation: deliveries are deduplicated by their key, and
    /// flag changes and expunges are idempotent, but an APPEND or COPY may be duplicated.
    #[error("the mail store is unavailable: {0}")]
    Unavailable(String),
    /// The disk is full or nearly full. Reads still work.
    #[error("the mail store is full: {0}")]
    Full(String),
    /// The request can never succeed, for example a message over the size limit.
    #[error("the mail store refused the request: {0}")]
    Unacceptable(String),
    /// The call depends on data that is damaged on disk, and no other replica has that data. The
    /// rest of the mailbox may be intact.
    #[error("part of the mail store is damaged: {0}")]
    Damaged(String),
    /// Internal error: stored data cannot be decoded, or a reply does not match its request.
    #[error("the mail store failed: {0}")]
    Internal(String),
}

impl StoreError {
    /// Text of [`StoreError::Unavailable`] for a large command that got no turn. It is meant for users.
    pub const OVERLOADED: &'static str =
        "this account or its shard has too many large commands waiting, try again later";

    /// Text of [`StoreError::Unavailable`] for a read that needs the cold tier. It is meant for users.
    pub const COLD_TIER: &'static str = "old attachments cannot be read right now, try again later";

    /// True if a read has failed for want of the cold tier.
    pub fn is_tier_failure(&self) -> bool {
        matches!(self, StoreError::Unavailable(cause) if cause == StoreError::COLD_TIER)
    }
}

impl From<OutOfMemory> for StoreError {
    fn from(error: OutOfMemory) -> StoreError {
        StoreError::Unavailable(error.to_string())
    }
}

impl From<UnexpectedReply> for StoreError {
    fn from(error: UnexpectedReply) -> StoreError {
        StoreError::Internal(error.to_string())
    }
}
