//! Typed call for each [`AccountMoveStep`], to be sent with
//! [`shard_command::move_account`](crate::shard_command::move_account).
//!
//! A step that works in batches returns the cursor with which to repeat it, or `None` at the end.

use mailrook_types::{BlobHash, UploadId, calls};

use crate::{AccountMoveReply, AccountMoveStep, MovedKeyValue};

/// Reason why the target shard stored none of the key-value pairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstallFailure {
    /// These bodies are missing. Repeat the step with them.
    BodiesMissing(Vec<BlobHash>),
    /// A message record does not match its details.
    Mismatch,
}

calls! {
    AccountMoveStep => AccountMoveReply;

    /// Prepares the target shard.
    pub fn begin() -> Option<Vec<u8>> {
        AccountMoveStep::Begin;
        AccountMoveReply::Done => None,
        AccountMoveReply::More { cursor } => Some(cursor),
    }

    /// Makes the source shard track changes under a copy round.
    pub fn start_copy_round(round: u32, noted_from: u32) -> Option<Vec<u8>> {
        AccountMoveStep::StartCopyRound { round, noted_from };
        AccountMoveReply::Done => None,
        AccountMoveReply::More { cursor } => Some(cursor),
    }

    /// Stores key-value pairs on the target shard.
    pub fn install(pairs: Vec<MovedKeyValue>) -> Result<(), InstallFailure> {
        AccountMoveStep::Install(pairs);
        AccountMoveReply::Done => Ok(()),
        AccountMoveReply::BodiesMissing(hashes) => Err(InstallFailure::BodiesMissing(hashes)),
        AccountMoveReply::Mismatch => Err(InstallFailure::Mismatch),
    }

    /// Stores uploaded key-value pairs on the target shard.
    pub fn install_uploaded(
        upload: UploadId,
        digests: Vec<[u8; 32]>,
    ) -> Result<(), InstallFailure> {
        AccountMoveStep::InstallUploaded { upload, digests };
        AccountMoveReply::Done => Ok(()),
        AccountMoveReply::BodiesMissing(hashes) => Err(InstallFailure::BodiesMissing(hashes)),
        AccountMoveReply::Mismatch => Err(InstallFailure::Mismatch),
    }

    /// Fences the account on the source shard, and returns the record for [`complete`].
    pub fn fence() -> Vec<u8> {
        AccountMoveStep::Fence;
        AccountMoveReply::Fenced { record } => record,
    }

    /// Stores the account record on the target shard; false if the copy does not match it.
    pub fn complete(record: Vec<u8>) -> bool {
        AccountMoveStep::Complete { record };
        AccountMoveReply::Done => true,
        AccountMoveReply::Mismatch => false,
    }

    /// Makes the target shard serve the account.
    pub fn open() -> Option<Vec<u8>> {
        AccountMoveStep::Open;
        AccountMoveReply::Done => None,
        AccountMoveReply::More { cursor } => Some(cursor),
    }

    /// Deletes the account's data on the source shard.
    pub fn drop() -> Option<Vec<u8>> {
        AccountMoveStep::Drop;
        AccountMoveReply::Done => None,
        AccountMoveReply::More { cursor } => Some(cursor),
    }

    /// Makes the source shard serve the account again.
    pub fn return_to_service() -> Option<Vec<u8>> {
        AccountMoveStep::Return;
        AccountMoveReply::Done => None,
        AccountMoveReply::More { cursor } => Some(cursor),
    }

    /// Deletes the account's data on the target shard.
    pub fn discard() -> Option<Vec<u8>> {
        AccountMoveStep::Discard;
        AccountMoveReply::Done => None,
        AccountMoveReply::More { cursor } => Some(cursor),
    }
}
