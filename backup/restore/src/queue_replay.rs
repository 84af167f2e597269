//! Queue of a backed-up shard at a point in time.
//!
//! Besides the queue's own commands, Sieve scripts queue mail. Their accounts are replayed too,
//! because later commands name messages by the number that each has got.

use std::{
    collections::{BTreeMap, HashSet},
    ops::ControlFlow,
};

use mailrook_cluster::ImportedEntry;
use mailrook_kv::{KvError, ReadView, StateMachine, WriteOverlay};
use mailrook_mailbox::{AccountReplay, ShardStateMachine, begin_partial_replay, queue_keys};
use mailrook_store_api::shard::{
    BodyChunk, BodySource, DeliveryJobInfo, NewQueuedMessage, QueueCommand, QueuedMessageId,
    QueuedMessageInfo, ShardCommand, queue_query, shard_query,
};
use mailrook_types::{AccountId, ShardId, UploadId};

use super::{
    error::RestoreError,
    log_replay::{LogGap, decode, visit_until_gap},
    offline_commands::{commit, execute, list_jobs, read_queue, read_shard},
    shard_view::{BackupView, LoadedRecords},
    source::GroupSource,
};

/// Replayed queue of one shard.
pub struct PastQueue<'a> {
    view: &'a dyn ReadView,
    /// Source that underlies the view.
    base: &'a BackupView<'a>,
    /// Gap in the archived log at which the replay stopped.
    pub gap: Option<LogGap>,
}

/// Lists a shard's queue at the source's target time, or at the first gap in its log.
pub fn queued_jobs(
    source: &dyn GroupSource,
    shard: ShardId,
) -> Result<Vec<DeliveryJobInfo>, RestoreError> {
    PastQueue::with(source, shard, |queue| queue.jobs())
}

impl<'a> PastQueue<'a> {
    /// Replays the queue, and passes it to `read`.
    pub fn with<T>(
        source: &dyn GroupSource,
        shard: ShardId,
        read: impl FnOnce(&PastQueue<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let needs = QueueNeeds::find(source, shard)?;
        let base = BackupView::new(source, LoadedRecords::load_range(source, shard, queue_keys())?);
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        begin_partial_replay(&mut view).map_err(|error| base.explain(error))?;
        let start = source.position(shard)?;
        let mut time_ms = start.time_ms;
        let gap = visit_until_gap(source, shard, start, &mut |entry| {
            if let Some(command) = decode(&entry)? {
                time_ms = ShardStateMachine.log_time_at(time_ms, entry.time_ms, &entry.command);
                for encoded in needs.select(&command, &entry) {
                    let executed = execute(&view, time_ms, &encoded);
                    let (_, writes) = executed.map_err(|error| base.explain(error))?;
                    commit(&mut view, writes);
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        read(&PastQueue { view: &view, base: &base, gap })
    }

    /// All jobs, ascending by ID.
    pub fn jobs(&self) -> Result<Vec<DeliveryJobInfo>, RestoreError> {
        list_jobs(self.view, 0).map_err(|error| self.base.explain(error))
    }

    /// Reads a message with its body.
    pub fn message(
        &self,
        id: QueuedMessageId,
    ) -> Result<(QueuedMessageInfo, Vec<BodyChunk>), RestoreError> {
        let lost = || RestoreError::Damaged("it is missing or damaged".to_owned());
        let message = read_queue(self.view, 0, queue_query::message(id));
        let message = *message.map_err(|error| self.base.explain(error))?.ok_or_else(lost)?;
        let count = message.size.div_ceil(BodyChunk::RAW_LEN as u32);
        let read = read_shard(self.view, 0, shard_query::chunks(message.hash, 0, count));
        let chunks = match read {
            Ok(Some(chunks)) => chunks,
            Err(error @ KvError::Engine(_)) => return Err(self.base.explain(error)),
            _ => self.base.source.find_body(&message.hash)?.ok_or_else(lost)?.chunks,
        };
        Ok((message, chunks))
    }
}

/// Commands on which a queue depends.
#[derive(Default)]
struct QueueNeeds {
    /// Uploads with the bodies of queued messages.
    uploads: HashSet<UploadId>,
    /// Accounts whose scripts or forwarding have queued mail.
    senders: BTreeMap<AccountId, AccountReplay>,
}

impl QueueNeeds {
    fn find(source: &dyn GroupSource, shard: ShardId) -> Result<QueueNeeds, RestoreError> {
        let (start, mut needs) = (source.position(shard)?, QueueNeeds::default());
        visit_until_gap(source, shard, start, &mut |entry| {
            decode(&entry)?.iter().for_each(|command| needs.note(command));
            Ok(ControlFlow::Continue(()))
        })?;
        if !needs.senders.is_empty() {
            visit_until_gap(source, shard, start, &mut |entry| {
                if let Some(command) = decode(&entry)? {
                    for sender in needs.senders.values_mut() {
                        sender.note(&command);
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(needs)
    }

    fn note(&mut self, command: &ShardCommand) {
        match command {
            ShardCommand::DeliverWithSieve { delivery, actions, .. } => {
                for (to, actions) in delivery.recipients.iter().zip(actions) {
                    if actions.as_ref().is_some_and(|actions| !actions.outgoing.is_empty()) {
                        self.senders.insert(to.account, AccountReplay::new(to.account));
                    }
                }
            }
            ShardCommand::Queue(
                QueueCommand::Enqueue(enqueue) | QueueCommand::EnqueueTransmission { enqueue, .. },
            ) => self.note_upload(&enqueue.message),
            ShardCommand::Queue(QueueCommand::ReportJointly { dsn, .. }) => self.note_upload(dsn),
            ShardCommand::Queue(QueueCommand::Report(reports)) => {
                let notifications = reports.iter().filter_map(|report| report.dsn.as_deref());
                notifications.for_each(|dsn| self.note_upload(dsn));
            }
            _ => {}
        }
    }

    fn note_upload(&mut self, message: &NewQueuedMessage) {
        if let BodySource::Uploaded { upload, .. } = &message.body.source {
            self.uploads.insert(*upload);
        }
    }

    /// Returns the encoded commands to apply for an entry: itself, some of its parts, or none.
    fn select(&self, command: &ShardCommand, entry: &ImportedEntry) -> Vec<Vec<u8>> {
        let is_needed = match command {
            ShardCommand::Queue(_)
            | ShardCommand::MoveSlots(_)
            | ShardCommand::SkipNumbers
            | ShardCommand::RewindTime { .. } => true,
            ShardCommand::Upload(chunk) => self.uploads.contains(&chunk.upload),
            _ => false,
        };
        let parts = self.senders.values().filter_map(|of| of.select(command, &entry.command));
        let parts = Vec::from_iter(parts);
        match is_needed || parts.iter().any(|part| **part == *entry.command) {
            true => vec![entry.command.to_vec()],
            false => parts.into_iter().map(|part| part.into_owned()).collect(),
        }
    }
}
