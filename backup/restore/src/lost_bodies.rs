//! Repairs or removes the messages of a restored shard whose bodies are damaged in the backup.
//!
//! A placeholder replaces each lost chunk during log replay. Afterwards it is filled from any
//! snapshot that has the body. The remaining messages are removed and their bodies freed, so that no
//! client sees a placeholder, and the message is stored again if it is restored from another backup.

use std::{collections::HashSet, ops::ControlFlow};

use mailrook_cluster::ImportedEntry;
use mailrook_kv::{
    KeySpace, KvError, KvWriteBatch, LOST_BODY, ReadView, ScanDirection, StateView, prefix_end,
};
use mailrook_mailbox::{
    BODY_RECORDS, PART_KEYS, body_chunk_keys, body_part_keys, kept_original_body, mark_part_lost,
    read_stored_chunk, visit_chunk_keys,
};
use mailrook_store_api::{
    meta::AccountRecord,
    shard::{
        AccountOperation, BodyChunk, DeliveryJobAction, KEPT_MAILBOX_ID, QueueCommand, Retention,
        RetentionState, ShardCommand, account_operation, adoption_change,
        limits::{
            KEPT_MESSAGES_MAX, MESSAGES_PER_COMMAND_MAX, UNREFERENCED_BODY_RETENTION_LOW_DISK,
        },
        queue_query, retention_call, shard_command,
    },
};
use mailrook_types::{BlobHash, MessageId, ShardId, Timestamp};

use super::{
    account_state::{AccountState, PastMailbox, PastMessage},
    error::{RestoreError, failed},
    losses::Losses,
    offline_commands::{OfflineOperations, apply, commit, list_jobs, read_queue, run},
    source::GroupSource,
};

/// Last byte of an uncompressed chunk in its stored form.
const RAW_FORMAT: u8 = 1;

/// Stored form of an empty chunk, which no real body contains.
pub(super) const PLACEHOLDER: [u8; 1] = [RAW_FORMAT];

/// Keys of a shard's body chunks that were lost and replaced by a placeholder, and of lost parts.
#[derive(Default)]
pub(super) struct LostChunks(pub(super) HashSet<Vec<u8>>);

/// True for each entry with which a move passes over a damaged chunk, and rarely for another.
pub(super) fn may_carry_lost_body(entry: &ImportedEntry) -> bool {
    // The chunk may be nested in an upload. It travels without the format byte.
    let marker = &LOST_BODY[..LOST_BODY.len() - 1];
    matches!(
        ShardCommand::decode(&entry.command),
        Ok(ShardCommand::MoveAccount(_) | ShardCommand::Upload(_))
    ) && entry.command.windows(marker.len()).any(|bytes| bytes == marker)
}

impl LostChunks {
    /// Adds the values that moves in the log have passed over, but restores the parts that the
    /// backup has. Reads all bodies of the shard.
    pub(super) fn add_logged(
        &mut self,
        view: &mut StateView<'_>,
        source: &dyn GroupSource,
        shard: ShardId,
    ) -> Result<(), RestoreError> {
        let (mut keys, mut read) = (Vec::new(), Ok(()));
        let state: &dyn ReadView = &*view;
        let listed = visit_chunk_keys(state, &mut |key| {
            match state.get(KeySpace::Body, key) {
                Ok(Some(value)) if value != LOST_BODY => {}
                Ok(_) => keys.push(key.to_vec()),
                Err(error) => read = Err(error),
            }
            ControlFlow::Continue(())
        });
        listed.and(read).map_err(failed)?;
        let mut batch = KvWriteBatch::default();
        for key in keys {
            // A chunk in the backup may refer to parts that this shard no longer has.
            if key.starts_with(PART_KEYS)
                && let Some(part) =
                    source.bodies(shard, std::slice::from_ref(&key))?.pop().flatten()
            {
                batch.put(KeySpace::Body, key, part);
            } else {
                mark_part_lost(state, &key, &mut batch).map_err(failed)?;
                self.0.insert(key);
            }
        }
        commit(view, batch);
        Ok(())
    }

    /// Rewrites the lost chunks of the bodies that any snapshot has.
    pub(super) fn repair(
        &self,
        view: &mut StateView<'_>,
        source: &dyn GroupSource,
    ) -> Result<(), RestoreError> {
        if self.0.is_empty() {
            return Ok(());
        }
        for hash in self.lost_bodies(&*view)? {
            let Some(body) = source.find_body(&hash)? else {
                continue;
            };
            let keys = body_chunk_keys(&*view, &hash).map_err(failed)?;
            for (key, raw) in keys.into_iter().zip(body.raw.chunks(BodyChunk::RAW_LEN)) {
                if !is_readable(&*view, &key)? {
                    view.put(KeySpace::Body, key, [raw, &[RAW_FORMAT]].concat());
                }
            }
        }
        Ok(())
    }

    fn lost_bodies(&self, view: &dyn ReadView) -> Result<Vec<BlobHash>, RestoreError> {
        let mut lost: Vec<Result<BlobHash, RestoreError>> = Vec::new();
        let end = prefix_end(BODY_RECORDS);
        let mut visit = |key: &[u8], _: &[u8]| {
            if let Some(hash) = key.last_chunk().copied().map(BlobHash) {
                let found = self.is_lost(view, &hash);
                lost.extend(found.map(|is_lost| is_lost.then_some(hash)).transpose());
            }
            ControlFlow::Continue(())
        };
        view.scan(KeySpace::Index, BODY_RECORDS, &end, ScanDirection::Forward, &mut visit)
            .map_err(failed)?;
        lost.into_iter().collect()
    }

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
                Err(error) => {
                    losses.add(&record.address, format!("some messages may be unreadable: {error}"))
                }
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
        let keys = body_chunk_keys(view, hash).map_err(failed)?;
        let parts = body_part_keys(view, hash).map_err(failed)?;
        if !keys.iter().chain(&parts).any(|key| self.0.contains(key)) {
            return Ok(false);
        }
        for key in keys {
            // The body may have been repaired, or freed and stored again.
            if !is_readable(view, &key)? {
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
        for PastMailbox { info, messages, .. } in state.contents()?.into_iter().chain(state.kept()?)
        {
            let mut lost: Vec<PastMessage> = Vec::new();
            for message in messages {
                if self.is_lost(view, &message.detail.hash)? {
                    losses.add(&record.address, message.loss_text(&info));
                    lost.push(message);
                }
            }
            if info.status.id == KEPT_MAILBOX_ID {
                let ids = Vec::from_iter(lost.iter().map(|message| message.entry.message));
                let end = |some: &[MessageId]| retention_call::end(some.to_vec()).request;
                removals.extend(ids.chunks(KEPT_MESSAGES_MAX).map(end));
                continue;
            }
            for some in lost.chunks(MESSAGES_PER_COMMAND_MAX as usize) {
                let uids = some.iter().map(|message| message.entry.uid).collect();
                let expunge = adoption_change::expunge(info.status.id, uids);
                removals.push(account_operation::adopt(token, expunge).request);
            }
        }
        // Not even a legal hold keeps a placeholder, or the same mail could not be restored later.
        let RetentionState { retention, version, .. } = state.retention()?;
        if !removals.is_empty() && retention != Retention::default() {
            removals.insert(0, retention_call::set(Retention::default(), version).request);
            removals.push(retention_call::set(retention, version + 1).request);
        }
        Ok(removals)
    }

    fn queue_removals(
        &self,
        view: &dyn ReadView,
        time_ms: i64,
        losses: &mut Losses,
    ) -> Result<Vec<QueueCommand>, RestoreError> {
        let mut removals = Vec::new();
        for job in list_jobs(view, time_ms).map_err(failed)? {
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
        Ok(removals)
    }
}

fn is_readable(view: &dyn ReadView, chunk_key: &[u8]) -> Result<bool, RestoreError> {
    match read_stored_chunk(view, chunk_key) {
        Ok(chunk) => Ok(chunk.is_some_and(|chunk| !chunk.bytes.is_empty())),
        Err(KvError::Damaged(_)) => Ok(false),
        Err(error) => Err(failed(error)),
    }
}

/// Purges all expunged or expired data. One cleanup command purges only a part, so it is repeated.
fn finish_cleanup(view: &mut StateView<'_>, time_ms: i64) -> Result<(), RestoreError> {
    while let (_, true) = apply(view, time_ms, &ShardCommand::Tick)? {}
    Ok(())
}
