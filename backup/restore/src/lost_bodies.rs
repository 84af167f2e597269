//! Removes messages from a restored shard if their bodies are damaged in the backup.
//!
//! A placeholder replaces each lost chunk during log replay. Afterwards the affected messages are
//! removed and their bodies freed, so that no client sees a placeholder, and the message is stored
//! again if it is restored from another backup.

use std::collections::HashSet;

use mailrook_kv::{KeySpace, ReadView, StateView};
use mailrook_mailbox::{body_chunk_keys, body_part_keys, kept_original_body};
use mailrook_store_api::{
    meta::AccountRecord,
    shard::{
        AccountOperation, DeliveryJobAction, QueueCommand, ShardCommand, account_operation,
        adoption_change,
        limits::{MESSAGES_PER_COMMAND_MAX, UNREFERENCED_BODY_RETENTION_LOW_DISK},
        queue_query, shard_command,
    },
};
use mailrook_types::{BlobHash, Timestamp};

use super::{
    account_state::{AccountState, PastMessage},
    cluster_import::list_jobs,
    error::{RestoreError, failed},
    losses::Losses,
    offline_commands::{OfflineOperations, apply, read_queue, run},
};

/// Stored form of an empty chunk, which no real body contains.
pub(super) const PLACEHOLDER: [u8; 1] = [1];

/// Keys of a shard's body chunks that were lost and replaced by a placeholder, and of lost parts.
#[derive(Default)]
pub(super) struct LostChunks(pub(super) HashSet<Vec<u8>>);

impl LostChunks {
    /// Removes the messages of `accounts` and of the queue that have a lost chunk, and lists them.
    pub(super) fn remove_messages(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        operations: &mut OfflineOperations,
        accounts: &[&AccountRecord],
        losses: &mut Losses,
    ) -> Result<(), RestoreError> {
        if self.0.is_empty() {
            return Ok(());
        }
        finish_cleanup(view, time_ms)?;
        // A body can be freed only several minutes after its last message is removed, so backdate
        // the removal.
        let delay_ms = UNREFERENCED_BODY_RETENTION_LOW_DISK.as_secs().cast_signed() * 1_000;
        let earlier_ms = time_ms - delay_ms;
        for removal in self.queue_removals(&*view, time_ms, losses)? {
            if let Err(refusal) = run(view, earlier_ms, shard_command::queue(removal))? {
                losses.add("queue", format!("a damaged message stays: {refusal}"));
            }
        }
        for record in accounts {
            match self.account_removals(&*view, record, losses) {
                Ok(removals) => {
                    for removal in removals {
                        let call = operations.command(record.id, removal);
                        if let Err(refusal) = run(view, earlier_ms, call)? {
                            let loss = format!("some messages are unreadable: {refusal}");
                            losses.add(&record.address, loss);
                        }
                    }
                }
                Err(error) => losses.add(
                    &record.address,
                    format!("some messages may be unreadable: {error}"),
                ),
            }
        }
        finish_cleanup(view, earlier_ms)?;
        let mut from: Option<Timestamp> = None;
        loop {
            from = run(view, time_ms, shard_command::free_bodies(from))?;
            if from.is_none() {
                return Ok(());
            }
        }
    }

    fn is_lost(&self, view: &dyn ReadView, hash: &BlobHash) -> Result<bool, RestoreError> {
        let mut keys = body_chunk_keys(view, hash).map_err(failed)?;
        keys.extend(body_part_keys(view, hash).map_err(failed)?);
        for key in keys {
            // The log may have freed the body, and stored it again.
            if self.0.contains(&key)
                && view
                    .get(KeySpace::Body, &key)
                    .map_err(failed)?
                    .is_none_or(|chunk| chunk == PLACEHOLDER)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn account_removals(
        &self,
        view: &dyn ReadView,
        record: &AccountRecord,
        losses: &mut Losses,
    ) -> Result<Vec<AccountOperation>, RestoreError> {
        let state = AccountState::of_view(view, record.id);
        // During a migration, the shard may refuse every change without the migration's token.
        let token = state.migration_token()?;
        let mut removals = Vec::new();
        for info in state.mailboxes()?.mailboxes {
            let mut lost: Vec<PastMessage> = Vec::new();
            for message in state.messages(&info)? {
                if self.is_lost(view, &message.detail.hash)? {
                    losses.add(&record.address, message.loss_text(&info));
                    lost.push(message);
                }
            }
            for some in lost.chunks(MESSAGES_PER_COMMAND_MAX as usize) {
                let uids = some.iter().map(|message| message.entry.uid).collect();
                let expunge = adoption_change::expunge(info.status.id, uids);
                removals.push(account_operation::adopt(token, expunge).request);
            }
        }
        Ok(removals)
    }

    fn queue_removals(
        &self,
        view: &dyn ReadView,
        time_ms: i64,
        losses: &mut Losses,
    ) -> Result<Vec<QueueCommand>, RestoreError> {
        let (mut removals, mut after) = (Vec::new(), None);
        loop {
            let (jobs, next) = list_jobs(view, time_ms, after).map_err(failed)?;
            for job in jobs {
                let call = queue_query::message(job.id.message);
                let Some(message) = read_queue(view, time_ms, call).map_err(failed)? else {
                    continue;
                };
                // A bounce must not put a damaged original back into the queue.
                let is_original_lost = match kept_original_body(view, job.id.message) {
                    Ok(Some(hash)) => self.is_lost(view, &hash)?,
                    Ok(None) => false,
                    Err(error) => return Err(failed(error)),
                };
                if is_original_lost || self.is_lost(view, &message.hash)? {
                    let loss = format!(
                        "message from {} to {}, received {}",
                        job.reverse_path,
                        job.destination,
                        job.received.rfc3339()
                    );
                    losses.add("queue", loss);
                    removals.push(QueueCommand::Change {
                        jobs: vec![job.id],
                        change: DeliveryJobAction::Delete,
                    });
                }
            }
            if next.is_none() {
                return Ok(removals);
            }
            after = next;
        }
    }
}

/// Purges all expunged or expired data. One cleanup command purges only a part, so it is repeated.
fn finish_cleanup(view: &mut StateView<'_>, time_ms: i64) -> Result<(), RestoreError> {
    while let (_, true) = apply(view, time_ms, &ShardCommand::Tick)? {}
    Ok(())
}
