//! openraft log storage for one group, backed by the node's shared log.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::{Arc, Weak},
};

use futures::{Stream, stream};
use mailrook_types::{BatchSize, ShardId};
use openraft::{
    EntryPayload, LogState, OptionalSend, RaftLogReader,
    error::LeaderChanged,
    storage::{IOFlushed, LeaderBoundedStreamError, LeaderBoundedStreamResult, RaftLogStorage},
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    apply_markers::ApplyMarkers,
    log_cache::LogTailCache,
    replica_state::ReplicaState,
    skip_ledger::SkipLedger,
    snapshot::CompactionLimit,
    types::{Entry, LogId, RaftTypes, StoredMembership, Vote, to_saved_vote},
};
use crate::{
    FaultInjection,
    log::{
        RaftLogError, RaftLogRecordKey, RaftLogStore, RaftLogWrite, SharedLog, decode_entry,
        decode_log_id, decode_vote, encode_entry, encode_log_id, encode_vote,
    },
    simulation::run_blocking,
    startup_check::log_group_id,
    state::{AppliedState, GroupStateStore},
};

/// Read batch size for applying entries: about eight maximum-size entries.
const APPLY_BATCH_BYTES: usize = 4 << 20;

/// Maximum size of one replication request. A slow replica may buffer dozens of requests per group,
/// and writes all pending ones together.
const REPLICATION_BATCH_BYTES: BatchSize = BatchSize::new(256 << 10);

type LeaderId = openraft::type_config::alias::LeaderIdOf<RaftTypes>;

struct LogTail {
    last_purged: Option<LogId>,
    /// True while a [`DeferredDeletion`] exists.
    defers_deletion: bool,
    /// Index up to which a purge defers the deletion in any case; 0 for none.
    defers_deletion_upto: u64,
    /// Index after which the purged entries are still stored, if their deletion was deferred.
    retained_after: Option<u64>,
    last: Option<LogId>,
    vote: Option<Vote>,
    cache: LogTailCache,
    markers: ApplyMarkers,
    /// Sequence number of the last append.
    append_number: u64,
}

impl LogTail {
    /// Index of the next entry. After a snapshot, `last` may have a higher term than `last_purged`,
    /// and yet a lower index.
    fn next_index(&self) -> u64 {
        let after = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        after(self.last).max(after(self.last_purged))
    }

    /// Last purged entry, if purged entries are still stored and none is after `index`.
    fn deletable_end(&self, index: u64) -> Option<u64> {
        let is_deletable = self.retained_after.is_some() && !self.defers_deletion;
        self.last_purged.map(|purged| purged.index).filter(|last| is_deletable && *last <= index)
    }
}

/// Log of one group.
#[derive(Clone)]
pub(crate) struct GroupLog {
    shard: ShardId,
    shared: Arc<SharedLog>,
    replica_state: Arc<ReplicaState>,
    inner: Arc<Mutex<LogTail>>,
    durable_end: Arc<Mutex<DurableEnd>>,
    /// Notified when more entries are durable.
    durable_advanced: Arc<Notify>,
    /// Held while the writes of a purge are queued, which must stay in order.
    purging: Arc<tokio::sync::Mutex<()>>,
    /// Source of the record [`RaftLogRecordKey::Flushed`].
    state: Weak<GroupStateStore>,
    pub(super) skips: Arc<Mutex<SkipLedger>>,
    pub(super) compaction_limit: CompactionLimit,
    pub(super) fault_injection: Option<FaultInjection>,
}

/// Guard returned by [`GroupLog::defer_deletion`].
pub(super) struct DeferredDeletion<'a>(&'a GroupLog);

impl Drop for DeferredDeletion<'_> {
    fn drop(&mut self) {
        self.0.inner.lock().defers_deletion = false;
    }
}

/// Position up to which the log is durable.
struct DurableEnd {
    /// Sequence number of the last durable append.
    append_number: u64,
    /// Last entry of the last durable append.
    last: Option<LogId>,
}

impl GroupLog {
    /// See [`SharedLog::appends`].
    pub(super) fn node_appends(&self) -> u64 {
        self.shared.appends()
    }

    /// Opens the group's part of the shared log.
    pub(super) async fn open(
        shard: ShardId,
        shared: Arc<SharedLog>,
        replica_state: Arc<ReplicaState>,
        cache_bytes_max: usize,
    ) -> Result<GroupLog, RaftLogError> {
        let store = shared.store()?;
        let group = log_group_id(shard);
        let vote = store
            .read_record(group, RaftLogRecordKey::Vote)
            .map(|bytes| decode_vote(&bytes))
            .transpose()?;
        let purged = store
            .read_record(group, RaftLogRecordKey::LastPurged)
            .map(|bytes| decode_log_id(&bytes))
            .transpose()?;
        let last = match store.entry_bounds(group) {
            Some((_, last)) => {
                let store = Arc::clone(&store);
                let read =
                    run_blocking(move || read_stored_entries(&*store, group, last..last + 1));
                let failed =
                    |error: io::Error| RaftLogError::other("reading entries", error.to_string());
                read.await.map_err(failed)??.pop().map(|entry| entry.log_id)
            }
            None => None,
        };
        if let Some(vote) = &vote {
            replica_state.record_vote(vote);
            replica_state.record_durable_vote(vote);
        }
        let inner = LogTail {
            last_purged: purged,
            defers_deletion: false,
            defers_deletion_upto: 0,
            retained_after: None,
            last: last.max(purged),
            vote,
            cache: LogTailCache::new(cache_bytes_max),
            markers: ApplyMarkers::default(),
            append_number: 0,
        };
        let skips = SkipLedger::load(
            store.read_record(group, RaftLogRecordKey::Skips).as_deref(),
            vote.map_or(0, |vote| vote.leader_id.term),
            inner.last.map_or(0, |id| id.index),
        );
        let log = GroupLog {
            shard,
            shared,
            replica_state,
            durable_end: Arc::new(Mutex::new(DurableEnd { append_number: 0, last: inner.last })),
            durable_advanced: Arc::default(),
            purging: Arc::default(),
            state: Weak::new(),
            skips: Arc::new(Mutex::new(skips)),
            compaction_limit: CompactionLimit::default(),
            fault_injection: None,
            inner: Arc::new(Mutex::new(inner)),
        };
        if let Some(purged) = purged {
            log.resume_purge(purged).await?;
        }
        Ok(log)
    }

    /// Handles purged entries that are still stored, after a deferred deletion or a crash. They are
    /// retained for backups if they lead up to `purged`. Otherwise a snapshot has replaced them, and
    /// the next append would leave a gap.
    async fn resume_purge(&self, purged: LogId) -> Result<(), RaftLogError> {
        let (store, group) = (self.shared.store()?, log_group_id(self.shard));
        let bounds = store.entry_bounds(group);
        let Some((first, last)) = bounds.filter(|(first, _)| *first <= purged.index) else {
            return Ok(());
        };
        let first_kept = purged.index + 1;
        let has_purged_entry = move || {
            read_stored_entries(&*store, group, purged.index..first_kept)
                .is_ok_and(|entries| entries.iter().any(|entry| entry.log_id == purged))
        };
        if last >= purged.index && run_blocking(has_purged_entry).await.unwrap_or(false) {
            self.inner.lock().retained_after = Some(first.saturating_sub(1));
        } else {
            self.write_in_background(RaftLogWrite::Compact { group, first_kept }).await;
        }
        Ok(())
    }

    /// Records the position and membership of `state` in the log at each purge, and now if the log
    /// was purged without that, for example by an earlier release.
    pub(super) async fn track_state(
        &mut self,
        state: &Arc<GroupStateStore>,
    ) -> Result<(), RaftLogError> {
        self.state = Arc::downgrade(state);
        let recorded = AppliedState::recorded_in(&*self.shared.store()?, self.shard);
        if recorded.is_none() {
            self.record_flushed().await;
        }
        Ok(())
    }

    async fn record_flushed(&self) {
        let Some(flushed) = self.state.upgrade().map(|state| state.flushed()) else {
            return;
        };
        self.write_in_background(RaftLogWrite::PutRecord {
            group: log_group_id(self.shard),
            key: RaftLogRecordKey::Flushed,
            value: flushed.encode(),
        })
        .await;
    }

    /// Shard of the group.
    pub(super) fn shard(&self) -> ShardId {
        self.shard
    }

    /// Last log entry, even if it is not durable yet.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.inner.lock().last
    }

    /// Last durable entry.
    pub(crate) fn durable_last(&self) -> Option<LogId> {
        self.durable_end.lock().last
    }

    /// Waits until the entry is durable on this node.
    pub(super) async fn wait_durable(&self, id: &LogId) {
        loop {
            let advanced = self.durable_advanced.notified();
            tokio::pin!(advanced);
            advanced.as_mut().enable();
            // Log IDs compare by term first, so an overwriting entry sorts after the entries that
            // it replaced.
            if self.durable_last().as_ref() >= Some(id) {
                return;
            }
            advanced.await;
        }
    }

    /// Records that a snapshot up to `last` is about to be installed, so that a shorter log is not
    /// mistaken for damage.
    pub(super) async fn record_snapshot_install(&self, last: &LogId) -> Result<(), RaftLogError> {
        self.write_record(RaftLogRecordKey::InstallingSnapshot, encode_log_id(last), None).await
    }

    /// Starts or prolongs the tracking in the [`SkipLedger`], without saving it.
    pub(super) fn track_applies(&self, applied_index: u64) {
        let last_index = self.last().map_or(0, |id| id.index);
        self.skips.lock().track(applied_index, last_index);
    }

    /// Makes the [`SkipLedger`] durable.
    pub(super) async fn save_skips(&self) -> Result<(), RaftLogError> {
        let term = self.inner.lock().vote.map_or(0, |vote| vote.leader_id.term);
        let record = self.skips.lock().encode(term);
        self.write_record(RaftLogRecordKey::Skips, record, None).await
    }

    async fn write_record(
        &self,
        key: RaftLogRecordKey,
        value: Vec<u8>,
        vote: Option<&Vote>,
    ) -> Result<(), RaftLogError> {
        let write = RaftLogWrite::PutRecord { group: log_group_id(self.shard), key, value };
        let vote = vote.map(|vote| (self.shard, to_saved_vote(vote)));
        self.shared.write_durably(write, vote).await
    }

    /// Queues a write without waiting for it.
    async fn write_in_background(&self, write: RaftLogWrite) {
        self.shared.write(write, None, Box::new(|_| {})).await;
    }

    /// Streams committed entries in batches, because the entire log is replayed after a crash.
    pub(super) fn stream_committed(
        &self,
        range: Range<u64>,
    ) -> impl Stream<Item = io::Result<Entry>> + Send + use<> {
        stream_entries(self.clone(), range, |_| Ok::<(), io::Error>(()))
    }

    /// Like [`GroupLog::read_entries`], but reads from the disk on another thread.
    async fn fetch_entries(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if let Ok(entries) = self.read_cached(range.clone(), bytes_max) {
            return Ok(entries);
        }
        let log = self.clone();
        Ok(run_blocking(move || log.read_entries(range, bytes_max)).await??)
    }

    /// Reads entries from the cache, or returns the range that must be read from the disk first.
    fn read_cached(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Range<u64>> {
        let inner = self.inner.lock();
        let end = range.end.min(inner.last.map_or(0, |last| last.index + 1));
        let start = range.start.max(inner.last_purged.map_or(0, |purged| purged.index + 1));
        if start >= end {
            return Ok(Vec::new());
        }
        match inner.cache.first_index() {
            Some(first) if first <= start => Ok(inner.cache.read(start..end, bytes_max)),
            Some(first) => Err(start..first.min(end)),
            None => Err(start..end),
        }
    }

    /// Reads entries from the start of `range`: at least one, and up to `bytes_max`. Entries
    /// missing from the log are skipped.
    fn read_entries(
        &self,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, RaftLogError> {
        let missing = match self.read_cached(range, bytes_max) {
            Ok(entries) => return Ok(entries),
            Err(missing) => missing,
        };
        let group = log_group_id(self.shard);
        let encoded =
            self.shared.store()?.read_entries(group, missing.start, missing.end, bytes_max)?;
        let starts_right = encoded.first().is_none_or(|first| first.index == missing.start);
        if encoded.is_empty() || !starts_right {
            return Err(RaftLogError::corruption(
                "reading entries",
                format!("entry {} of group {} is missing", missing.start, self.shard),
            ));
        }
        encoded.into_iter().map(decode_entry).collect()
    }

    /// Reads the entries from `after` (exclusive) to `last`: at least one, and up to `bytes_max`.
    /// Returns `None` if the first has been deleted. A skipped command is returned as a blank entry,
    /// or a restore would apply it. It is withheld until the skip is flushed, because a replay after
    /// a crash could still apply it.
    pub(crate) fn read_after(
        &self,
        after: u64,
        last: u64,
        bytes_max: usize,
    ) -> Result<Option<Vec<Entry>>, RaftLogError> {
        let read = self.read_entries(after + 1..last + 1, bytes_max);
        // Check after the read, because the log may be purged concurrently.
        let mut entries = match after < last && self.is_purged(after + 1) {
            true => self.read_retained(after, last, bytes_max)?,
            false => Some(read?),
        };
        let flushed = (self.state.upgrade()).map_or(0, |state| state.flushed().index());
        let skips = self.skips.lock();
        let is_undecided = |index: u64| index > flushed && skips.is_skipped(index);
        // Nothing is applied after an unflushed skip.
        if let Some(entries) = &mut entries {
            entries.pop_if(|entry| is_undecided(entry.log_id.index));
        }
        for entry in entries.iter_mut().flatten() {
            if skips.is_skipped(entry.log_id.index) {
                entry.payload = EntryPayload::Blank;
            }
        }
        Ok(entries)
    }

    /// Like [`GroupLog::read_after`], for purged entries whose deletion was deferred.
    fn read_retained(
        &self,
        after: u64,
        last: u64,
        bytes_max: usize,
    ) -> Result<Option<Vec<Entry>>, RaftLogError> {
        if after < self.deleted_index() {
            return Ok(None);
        }
        let (store, group) = (self.shared.store()?, log_group_id(self.shard));
        let end = last.min(self.purged_index()) + 1;
        let read = store.read_entries(group, after + 1, end, bytes_max);
        if after < self.deleted_index() {
            return Ok(None);
        }
        let entries: Result<_, _> = read?.into_iter().map(decode_entry).collect();
        entries.map(Some)
    }

    /// While the guard exists, a purge only hides entries from Raft. Backups can read them until a
    /// later purge deletes them. Only for a leader, whose purged entries are all in
    /// its log.
    pub(super) fn defer_deletion(&self) -> DeferredDeletion<'_> {
        self.inner.lock().defers_deletion = true;
        DeferredDeletion(self)
    }

    /// Like [`GroupLog::defer_deletion`], for any later purge that ends at or before `index`,
    /// which must be applied.
    pub(super) fn defer_deletion_upto(&self, index: u64) {
        self.inner.lock().defers_deletion_upto = index;
    }

    /// Records that no backup needs the entries up to `index`. Returns true if
    /// [`GroupLog::delete_retained`] is due.
    pub(super) fn release_upto(&self, index: u64) -> bool {
        let mut inner = self.inner.lock();
        if inner.defers_deletion_upto <= index {
            inner.defers_deletion_upto = 0;
        }
        inner.deletable_end(index).is_some()
    }

    /// Deletes the purged entries that are still stored, unless one is after `index`.
    pub(super) async fn delete_retained(&self, index: u64) {
        let _purging = self.purging.lock().await;
        let first_kept = {
            let mut inner = self.inner.lock();
            let Some(last) = inner.deletable_end(index) else {
                return;
            };
            inner.retained_after = None;
            last + 1
        };
        let group = log_group_id(self.shard);
        self.write_in_background(RaftLogWrite::Compact { group, first_kept }).await;
    }

    /// Last entry that backups can no longer read; 0 for none.
    pub(crate) fn deleted_index(&self) -> u64 {
        let inner = self.inner.lock();
        let purged = inner.last_purged.map_or(0, |purged| purged.index);
        inner.retained_after.unwrap_or(purged)
    }

    /// Queues the deletion of log entries whose changes the state store has flushed. While Raft
    /// runs, only openraft may call this.
    pub(crate) async fn purge_entries(&self, upto: LogId) {
        let _purging = self.purging.lock().await;
        let deleted = self.deleted_index();
        let is_deferred = {
            let mut inner = self.inner.lock();
            let is_deferred =
                inner.defers_deletion || (1..=inner.defers_deletion_upto).contains(&upto.index);
            inner.retained_after = is_deferred.then_some(deleted);
            inner.last_purged = inner.last_purged.max(Some(upto));
            inner.last = inner.last.max(Some(upto));
            inner.cache.drop_before(upto.index + 1);
            is_deferred
        };
        let group = log_group_id(self.shard);
        self.record_flushed().await;
        // Write the purge record first: entries before it may still exist, but entries after it
        // must not be missing. A compaction beyond the last entry must also precede any entries
        // appended after a snapshot, or the log would have a gap.
        self.write_in_background(RaftLogWrite::PutRecord {
            group,
            key: RaftLogRecordKey::LastPurged,
            value: encode_log_id(&upto),
        })
        .await;
        if is_deferred {
            return;
        }
        self.write_in_background(RaftLogWrite::Compact { group, first_kept: upto.index + 1 }).await;
    }

    /// Last purged entry; 0 for none.
    pub(crate) fn purged_index(&self) -> u64 {
        let purged = self.inner.lock().last_purged;
        purged.map_or(0, |purged| purged.index)
    }

    fn is_purged(&self, index: u64) -> bool {
        let purged = self.inner.lock().last_purged;
        purged.is_some_and(|purged| index <= purged.index)
    }

    /// Stops the replica after an error.
    pub(super) fn stop_replica(&self, cause: String) -> io::Error {
        tracing::error!(shard = %self.shard, cause, "a replica was stopped after an error");
        self.replica_state.stop(&cause);
        io::Error::other(cause)
    }

    /// Fails unless the current vote is a committed vote for `leader`.
    fn check_leader(&self, leader: &LeaderId) -> Result<(), LeaderChanged<RaftTypes>> {
        let vote = self.inner.lock().vote;
        if vote.is_some_and(|vote| vote.committed && vote.leader_id == *leader) {
            Ok(())
        } else {
            Err(LeaderChanged::new(*leader, vote))
        }
    }
}

fn read_stored_entries(
    store: &dyn RaftLogStore,
    group: u64,
    range: Range<u64>,
) -> Result<Vec<Entry>, RaftLogError> {
    store
        .read_entries(group, range.start, range.end, APPLY_BATCH_BYTES)?
        .into_iter()
        .map(decode_entry)
        .collect()
}

fn to_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<RaftTypes> for GroupLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let mut range = to_range(&range);
        let mut entries: Vec<Entry> = Vec::new();
        loop {
            let batch = self.fetch_entries(range.clone(), APPLY_BATCH_BYTES).await?;
            let Some(last) = batch.last() else {
                return Ok(entries);
            };
            range.start = last.log_id.index + 1;
            entries.extend(batch);
        }
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let read = self.fetch_entries(start..end, REPLICATION_BATCH_BYTES.get()).await;
        // openraft should not request purged entries. If it does, return nothing, or it would send
        // the remaining entries as if there were no gap before them.
        if self.is_purged(start) {
            return Ok(Vec::new());
        }
        read
    }

    /// Returns [markers](super::apply_markers), not entries. openraft calls this once for each
    /// committed range, and passes the result only to the state machine.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let markers = self.inner.lock().markers.take(to_range(&range));
        stream::iter(markers.into_iter().map(Ok))
    }

    async fn leader_bounded_stream<RB>(
        &mut self,
        leader: LeaderId,
        range: RB,
    ) -> impl Stream<Item = LeaderBoundedStreamResult<RaftTypes>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        stream_entries(self.clone(), to_range(&range), move |log| {
            log.check_leader(&leader).map_err(LeaderBoundedStreamError::LeaderChanged)
        })
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.inner.lock().vote)
    }
}

/// Streams the entries of `range` in batches. `check` must succeed before and after each read.
fn stream_entries<E: From<io::Error> + Send + 'static>(
    log: GroupLog,
    range: Range<u64>,
    check: impl Fn(&GroupLog) -> Result<(), E> + Send + 'static,
) -> impl Stream<Item = Result<Entry, E>> + Send {
    let start = (log, range, check, Vec::new().into_iter());
    stream::try_unfold(start, |(log, mut range, check, mut batch)| async move {
        if batch.len() == 0 {
            check(&log)?;
            let read =
                log.fetch_entries(range.clone(), APPLY_BATCH_BYTES).await.map_err(E::from)?;
            check(&log)?;
            range.start = read.last().map_or(range.end, |last| last.log_id.index + 1);
            batch = read.into_iter();
        }
        Ok(batch.next().map(|entry: Entry| (entry, (log, range, check, batch))))
    })
}

impl RaftLogStorage<RaftTypes> for GroupLog {
    type LogReader = GroupLog;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypes>, io::Error> {
        let inner = self.inner.lock();
        Ok(LogState { last_purged_log_id: inner.last_purged, last_log_id: inner.last })
    }

    async fn get_log_reader(&mut self) -> GroupLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let saved = self.inner.lock().vote;
        if let Some(saved) = saved.filter(|saved| saved.leader_id > vote.leader_id) {
            return Err(self.stop_replica(format!("the vote would go back from {saved} to {vote}")));
        }
        // Update the vote first, so that replication readers of the previous leader stop
        // immediately.
        self.inner.lock().vote = Some(*vote);
        self.replica_state.record_vote(vote);
        self.write_record(RaftLogRecordKey::Vote, encode_vote(vote), Some(vote)).await?;
        self.replica_state.record_durable_vote(vote);
        Ok(())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<RaftTypes>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (encoded, append, last) = {
            let mut inner = self.inner.lock();
            let (mut entries, next) = (entries.into_iter().peekable(), inner.next_index());
            if let Some(first) = entries.peek().map(|entry| entry.log_id.index)
                && first != next
            {
                return Err(self.stop_replica(format!("entry {first} would be appended at {next}")));
            }
            inner.append_number += 1;
            let append = inner.append_number;
            let mut encoded = Vec::new();
            for entry in entries {
                if let EntryPayload::Membership(membership) = &entry.payload {
                    let members = StoredMembership::new(Some(entry.log_id), membership.clone());
                    self.replica_state.record_membership(Some(&members));
                }
                if self.replica_state.is_own_entry(&entry.log_id) {
                    inner.markers.push_proposal(&entry);
                }
                encoded.push(encode_entry(&entry));
                inner.last = Some(entry.log_id);
                inner.cache.push(entry, append);
            }
            inner.cache.trim(self.durable_end.lock().append_number);
            (encoded, append, inner.last)
        };
        let write = RaftLogWrite::Append { group: log_group_id(self.shard), entries: encoded };
        let (durable_end, durable_advanced) =
            (Arc::clone(&self.durable_end), Arc::clone(&self.durable_advanced));
        let done = Box::new(move |result: Result<(), RaftLogError>| {
            if result.is_ok() {
                *durable_end.lock() = DurableEnd { append_number: append, last };
                durable_advanced.notify_waiters();
            }
            callback.io_completed(result.map_err(io::Error::from));
        });
        self.shared.write(write, None, done).await;
        Ok(())
    }

    /// Truncates in memory only. After a crash, the entries may reappear until they are
    /// overwritten, which is safe because the truncation was never acknowledged.
    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let mut inner = self.inner.lock();
        let first_dropped = last.map_or(0, |last| last.index + 1);
        inner.cache.drop_from(first_dropped);
        inner.markers.drop_from(first_dropped);
        inner.last = last;
        self.replica_state.record_membership(None);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        // The planted bug is left for the startup check to find.
        if let Some(flushed) = self.state.upgrade().map(|state| state.flushed().index())
            && upto.index > flushed
            && self.fault_injection != Some(FaultInjection::CutUnflushed)
        {
            let cause =
                format!("entry {} would be purged, but only {flushed} is flushed", upto.index);
            return Err(self.stop_replica(cause));
        }
        self.purge_entries(upto).await;
        Ok(())
    }
}
