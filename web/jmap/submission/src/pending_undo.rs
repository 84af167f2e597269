//! Records of undo-send operations in progress, so that any node can complete one after a node
//! failure.
//!
//! An undo has three steps ([`HeldSubmissions::take_back`]). A pending-undo record is written to a
//! table before the first, and removed after the last.

use std::time::Duration;

use futures::future::BoxFuture;
use mailrook_jmap::Id;
use mailrook_shared_state::{Change, Codec, Table, table_ids::HELD_SUBMISSIONS};
use mailrook_store_api::{MailQueue, SharedTables, StoreError};
use mailrook_types::{AccountId, Timestamp};
use tokio::time::timeout;

use crate::held::{HeldSubmission, HeldSubmissions};

/// Pending-undo records, which are empty.
const NOTES: Table<Vec<u8>> = Table::new(HELD_SUBMISSIONS, Codec::BYTES);

/// Key prefix of the pending-undo records in the table. Keys of held submissions start with an
/// account id, and no account id is large enough to collide with this prefix.
const KEY_PREFIX: &[u8; 8] = b"undoing/";

/// Timeout for writing or removing a pending-undo record. An undo send has only seconds, and must
/// not miss its deadline waiting for a shard.
const NOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// Lifetime of a pending-undo record: longer than the record of any delayed submission.
const NOTE_LIFETIME: Duration = Duration::from_secs(crate::HOLD_SECONDS_MAX + 2 * 86_400);

/// Maximum number of interrupted undo-send operations completed per call.
const BATCH_MAX: u32 = 1_000;

/// Completes interrupted undo-send operations. Safe to run on several nodes at once, and
/// concurrently with an undo in progress.
///
/// # Errors
/// Returns the last failure. The other undos are still completed.
pub fn complete_interrupted_undos<'a>(
    tables: &'a dyn SharedTables,
    queue: &'a dyn MailQueue,
) -> BoxFuture<'a, Result<(), StoreError>> {
    Box::pin(async move {
        let notes = NOTES.scan(tables, KEY_PREFIX, BATCH_MAX);
        let mut result = Ok(());
        for (key, _) in notes.await?.rows {
            let Some((account, id)) = parse_key(&key) else {
                continue;
            };
            let records = HeldSubmissions { tables, queue, account };
            result = records.complete_undo(&id).await.and(result);
        }
        result
    })
}

impl HeldSubmissions<'_> {
    /// Cancels a delayed submission. Returns false if it is too late to cancel.
    pub(crate) async fn undo(&self, id: &Id, held: HeldSubmission) -> Result<bool, StoreError> {
        let expires = Some(Timestamp::now().saturating_add(NOTE_LIFETIME));
        let note = NOTES.put(&self.note_key(id), &Vec::new(), expires);
        self.update_note(note).await;
        let is_canceled = self.take_back(id, held).await?;
        self.update_note(NOTES.delete(&self.note_key(id))).await;
        Ok(is_canceled)
    }

    async fn complete_undo(&self, id: &Id) -> Result<(), StoreError> {
        if let Some(held) = self.get(id).await? {
            self.take_back(id, held).await?;
        }
        self.update_note(NOTES.delete(&self.note_key(id))).await;
        Ok(())
    }

    fn note_key(&self, id: &Id) -> Vec<u8> {
        let account = self.account.0.to_be_bytes();
        [&KEY_PREFIX[..], &account, id.as_str().as_bytes()].concat()
    }

    /// Writes or removes a pending-undo record. A failure does not stop the undo send, which must
    /// also work on a full disk.
    async fn update_note(&self, change: Change<()>) {
        let update = change.apply(self.tables);
        if !matches!(timeout(NOTE_TIMEOUT, update).await, Ok(Ok(()))) {
            tracing::debug!("cannot update the pending undo record");
        }
    }
}

fn parse_key(key: &[u8]) -> Option<(AccountId, Id)> {
    let (account, id) = key.strip_prefix(KEY_PREFIX)?.split_first_chunk()?;
    let id = Id::parse(std::str::from_utf8(id).ok()?).ok()?;
    Some((AccountId(u64::from_be_bytes(*account)), id))
}
