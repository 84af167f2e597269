//! Undos that have begun, so that any node can complete one whose node died.
//!
//! An undo takes three steps ([`HeldSubmissions::take_back`]). It is noted in a table before the first, and the note is
//! removed after the last.

use std::time::Duration;

use mailrook_jmap::Id;
use mailrook_store_api::{
    MailQueue, SharedTables, StoreError, shard::SharedTableOp, table_ids::HELD_SUBMISSIONS,
};
use mailrook_types::{AccountId, Timestamp};
use tokio::time::timeout;

use crate::held::{HeldSubmission, HeldSubmissions};

/// Start of the keys. Those of held submissions start with an account id, and none is that large.
const KEY_PREFIX: &[u8; 8] = b"undoing/";

/// Time to write or remove a note. The undo has only seconds, and must not become too late by waiting for a shard.
const NOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// Lifetime of a note: longer than the record of any held submission.
const NOTE_LIFETIME: Duration = Duration::from_secs(crate::HOLD_SECONDS_MAX + 2 * 86_400);

/// Undos that one call completes.
const BATCH_MAX: u32 = 1_000;

/// Completes undos that were interrupted. It may run on several nodes at once, and beside an undo in progress.
///
/// # Errors
/// The last failure. The other undos are still completed.
pub async fn complete_interrupted_undos(
    tables: &dyn SharedTables,
    queue: &dyn MailQueue,
) -> Result<(), StoreError> {
    let notes = tables.scan(HELD_SUBMISSIONS, KEY_PREFIX.to_vec(), BATCH_MAX);
    let mut result = Ok(());
    for (key, _) in notes.await? {
        let Some((account, id)) = parse_key(&key) else {
            continue;
        };
        let records = HeldSubmissions {
            tables,
            queue,
            account,
        };
        result = records.complete_undo(&id).await.and(result);
    }
    result
}

impl HeldSubmissions<'_> {
    /// Cancels a submission; false if it is too late.
    pub(crate) async fn undo(&self, id: &Id, held: HeldSubmission) -> Result<bool, StoreError> {
        let note = SharedTableOp::Put {
            value: Vec::new(),
            expires: Some(Timestamp::now().saturating_add(NOTE_LIFETIME)),
        };
        self.update_note(id, note).await;
        let is_canceled = self.take_back(id, held).await?;
        self.update_note(id, SharedTableOp::Delete).await;
        Ok(is_canceled)
    }

    async fn complete_undo(&self, id: &Id) -> Result<(), StoreError> {
        if let Some(held) = self.get(id).await? {
            self.take_back(id, held).await?;
        }
        self.update_note(id, SharedTableOp::Delete).await;
        Ok(())
    }

    /// A failure does not stop the undo, which also has to work on a full disk.
    async fn update_note(&self, id: &Id, change: SharedTableOp) {
        let account = self.account.0.to_be_bytes();
        let key = [&KEY_PREFIX[..], &account, id.as_str().as_bytes()].concat();
        let update = self.tables.update(vec![(HELD_SUBMISSIONS, key, change)]);
        if !matches!(timeout(NOTE_TIMEOUT, update).await, Ok(Ok(_))) {
            tracing::debug!("cannot update the note of an undo");
        }
    }
}

fn parse_key(key: &[u8]) -> Option<(AccountId, Id)> {
    let (account, id) = key.strip_prefix(KEY_PREFIX)?.split_first_chunk()?;
    let id = Id::parse(std::str::from_utf8(id).ok()?).ok()?;
    Some((AccountId(u64::from_be_bytes(*account)), id))
}
