//! Decides which of an account's kept messages end. This file knows no store and no clock.

use mailrook_store_api::shard::{KeptKind, KeptMessage, QuotaLimit, RetentionState};
use mailrook_types::Timestamp;

/// Limits on an account's kept mail.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeptLimits {
    /// Mail that was deleted before this time has reached its age.
    pub(crate) cutoff: Timestamp,
    pub(crate) quota: QuotaLimit,
    /// Mail that was deleted up to this time makes room on a full disk.
    pub(crate) disk_cutoff: Option<Timestamp>,
}

/// Reason why a kept message ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EndReason {
    /// Only a legal hold keeps such a message.
    NoLegalHold,
    Age,
    Quota,
    FullDisk,
}

impl KeptLimits {
    /// Judges the next message in the order of deletion. `left` has the totals without the earlier
    /// messages that end.
    pub(crate) fn end_reason(
        &self,
        message: &KeptMessage,
        left: &RetentionState,
    ) -> Option<EndReason> {
        let reasons = [
            (EndReason::NoLegalHold, message.kind != KeptKind::Deleted),
            (EndReason::Age, message.deleted < self.cutoff),
            (EndReason::Quota, self.exceeds_quota(left)),
            (EndReason::FullDisk, self.disk_cutoff.is_some_and(|cutoff| message.deleted <= cutoff)),
        ];
        reasons.into_iter().find_map(|(reason, applies)| applies.then_some(reason))
    }

    pub(crate) fn exceeds_quota(&self, kept: &RetentionState) -> bool {
        self.quota.storage_bytes.is_some_and(|limit| kept.bytes > limit)
            || self.quota.messages.is_some_and(|limit| kept.messages > limit)
    }
}
