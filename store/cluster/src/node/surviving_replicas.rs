//! A node's replicas as a recovery sees them, whether the node is running or not.

use std::{collections::BTreeSet, sync::Arc};

use mailrook_kv::ReadView;
use mailrook_types::{BatchSize, NodeId, ShardId};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::{ImportPosition, ImportedEntry, Node, NodeOpenError, scrub::recorded_damage};
use crate::{
    data_dir::DataDir,
    group::raft::{Entry, LogId, RaftGroup, SkipLedger, StoredMembership, recovery_count},
    log::{
        RaftLogError, RaftLogRecordKey, SharedLog, decode_entry, decode_log_id, decode_vote,
        log_id, visit_entries,
    },
    simulation::run_blocking,
    startup_check::log_group_id,
    state::GroupStateStore,
};

/// Size of one page of a log. A larger entry is a page of its own.
const PAGE_BYTES: BatchSize = BatchSize::new(2 << 20);

/// Last log position and membership of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// Shard of the group.
    pub shard: ShardId,
    /// Index of the last entry; 0 if the replica is empty.
    pub last_index: u64,
    /// Term of the last entry.
    pub last_term: u64,
    /// Log time at the last entry, in Unix milliseconds; 0 if there is none.
    pub log_time_ms: i64,
    /// Last applied entry, which is therefore committed.
    pub applied: ImportPosition,
    /// The same entry, with its own timestamp, which may be below the log time.
    pub applied_entry: LogAnchor,
    /// Last purged entry.
    pub purged_index: u64,
    /// Highest term that the replica has seen.
    pub term: u64,
    /// Voters at the last entry.
    pub voters: BTreeSet<NodeId>,
    /// Sets of voters of which a quorum needs a majority each: two during a membership change.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// Learners at the last entry.
    pub learners: BTreeSet<NodeId>,
    /// False if the tables do not open, in which case the replica cannot be recovered.
    pub has_tables: bool,
    /// Damage of the tables, if any was found.
    pub table_damage: Option<String>,
    /// Number of body chunks that the scrub found damaged and has not repaired.
    pub damaged_chunks: usize,
    /// True if a recovery keeps the replica stopped.
    pub is_set_aside: bool,
}

impl ReplicaReport {
    /// True if the replica has received the group's data. Without tables, its voters may be unknown.
    pub fn has_content(&self) -> bool {
        !self.voters.is_empty() || (!self.has_tables && self.last_index > 0)
    }

    /// Number of quorum recoveries that the replica has seen.
    pub fn recovery_count(&self) -> u64 {
        recovery_count(self.last_term)
    }

    /// True if a group can continue from this replica.
    pub fn is_intact(&self) -> bool {
        self.has_content() && self.has_tables && self.table_damage.is_none()
    }
}

/// Entry that two copies of a log must share for one to continue the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogAnchor {
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Timestamp of the entry, if known. A reverted node reuses terms, but not timestamps.
    pub time_ms: Option<i64>,
}

impl LogAnchor {
    /// True if `entry` is this entry. Only commands have timestamps of their own.
    pub fn matches(self, entry: &ImportedEntry) -> bool {
        (self.index, self.term) == (entry.index, entry.term)
            && (entry.command.is_empty() || self.time_ms.is_none_or(|ms| ms == entry.time_ms))
    }
}

impl From<ImportPosition> for LogAnchor {
    fn from(at: ImportPosition) -> LogAnchor {
        LogAnchor { index: at.index, term: at.term, time_ms: Some(at.time_ms) }
    }
}

impl From<&ImportedEntry> for LogAnchor {
    fn from(entry: &ImportedEntry) -> LogAnchor {
        let time_ms = (!entry.command.is_empty()).then_some(entry.time_ms);
        LogAnchor { index: entry.index, term: entry.term, time_ms }
    }
}

/// One replica. All its methods block.
pub struct SurvivingReplica {
    pub(super) shard: ShardId,
    pub(super) log: Arc<SharedLog>,
    pub(super) state: Arc<GroupStateStore>,
    pub(super) is_set_aside: bool,
}

/// Last position of a replica, considering both its log and its applied state.
pub(super) struct LogEnd {
    pub(super) last: LogId,
    pub(super) purged: LogId,
    pub(super) time_ms: i64,
    pub(super) members: StoredMembership,
    pub(super) term: u64,
}

impl SurvivingReplica {
    /// Shard of the group.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// True if a recovery keeps the replica stopped.
    pub fn is_set_aside(&self) -> bool {
        self.is_set_aside
    }

    /// Describes the replica. Damage is what is known, unless `scans_tables` has all records other
    /// than bodies read.
    ///
    /// # Errors
    /// Fails if the log is damaged.
    pub fn report(&self, scans_tables: bool) -> Result<ReplicaReport, NodeOpenError> {
        let (state, applied) = (&self.state, self.state.position());
        let end = self.log_end().map_err(|error| self.failure(error))?;
        let own = self.export_from(applied.index, 1).map_err(|error| self.failure(error))?.pop();
        let recorded = state.current_folder().map(|folder| recorded_damage(&folder));
        let (file_damage, damaged_chunks) = recorded.unwrap_or_default();
        let unreadable = scans_tables.then(|| state.verify_records().err()).flatten();
        let suspension = state.suspension().map(|known| known.cause.clone());
        let membership = end.members.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().map(NodeId).collect();
        let nodes = membership.nodes().map(|(id, _)| NodeId(*id));
        let ids = |set: &BTreeSet<u64>| set.iter().copied().map(NodeId).collect();
        Ok(ReplicaReport {
            shard: self.shard,
            last_index: end.last.index,
            last_term: end.last.leader_id.term,
            log_time_ms: end.time_ms,
            applied,
            applied_entry: own.as_ref().map_or(applied.into(), LogAnchor::from),
            purged_index: end.purged.index,
            term: end.term,
            voter_sets: membership.get_joint_config().iter().map(ids).collect(),
            learners: nodes.filter(|id| !voters.contains(id)).collect(),
            voters,
            has_tables: !state.is_suspended(),
            table_damage: (unreadable.map(|error| error.to_string()))
                .or(file_damage)
                .or(state.damage.table_damage())
                .or(suspension),
            damaged_chunks,
            is_set_aside: self.is_set_aside,
        })
    }

    /// Reads a page of the log after `anchor`, committed or not. Skipped commands are blank.
    /// Returns `None` if the log lacks the anchor.
    ///
    /// # Errors
    /// Fails if the log is damaged.
    pub fn entries_after(
        &self,
        anchor: LogAnchor,
    ) -> Result<Option<Vec<ImportedEntry>>, NodeOpenError> {
        let read = || {
            let is_known = match self.export_from(anchor.index, 1)?.pop() {
                Some(entry) => anchor.matches(&entry),
                None => {
                    let purged = self.purged()?;
                    (purged.index, purged.leader_id.term) == (anchor.index, anchor.term)
                }
            };
            is_known.then(|| self.export_from(anchor.index + 1, PAGE_BYTES.get())).transpose()
        };
        read().map_err(|error: RaftLogError| self.failure(error))
    }

    /// Reads the tables, which may be behind the group's. Returns `None` if they are closed.
    pub fn read_tables<T>(&self, read: impl FnOnce(&dyn ReadView) -> T) -> Option<T> {
        Some(read(&*self.state.store().ok()?))
    }

    pub(super) fn log_end(&self) -> Result<LogEnd, RaftLogError> {
        let (store, group) = (self.log.store()?, log_group_id(self.shard));
        let vote = store.read_record(group, RaftLogRecordKey::Vote);
        let vote = vote.map(|bytes| decode_vote(&bytes)).transpose()?;
        let (applied, purged) = (self.state.applied(), self.purged()?);
        let (applied_index, time_ms, members) =
            (applied.index(), applied.time_ms, applied.membership);
        let mut end = LogEnd { last: purged, purged, time_ms, members, term: 0 };
        if let Some((first, last)) = store.entry_bounds(group) {
            // Purged entries may still be in the files.
            let first = first.max(purged.index).max(applied_index.min(last));
            visit_entries(&*store, group, first, last, |entry| end.add(entry))?;
        }
        end.term = vote.map_or(0, |vote| vote.leader_id.term).max(end.last.leader_id.term);
        Ok(end)
    }

    /// Reads entries from `index` on; none if the log does not have that one.
    pub(super) fn entries_from(
        &self,
        index: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, RaftLogError> {
        let (store, group) = (self.log.store()?, log_group_id(self.shard));
        match store.entry_bounds(group) {
            Some((first, last)) if (first..=last).contains(&index) => {
                let entries = store.read_entries(group, index, last + 1, bytes_max)?;
                entries.into_iter().map(decode_entry).collect()
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Like [`SurvivingReplica::entries_from`], with skipped commands blank, as in a backup.
    fn export_from(
        &self,
        index: u64,
        bytes_max: usize,
    ) -> Result<Vec<ImportedEntry>, RaftLogError> {
        let skips =
            self.log.store()?.read_record(log_group_id(self.shard), RaftLogRecordKey::Skips);
        let skips = SkipLedger::load(skips.as_deref(), 0, 0);
        let mut entries = self.entries_from(index, bytes_max)?;
        for entry in entries.iter_mut().filter(|entry| skips.is_skipped(entry.log_id.index)) {
            entry.payload = EntryPayload::Blank;
        }
        Ok(entries.into_iter().map(exported).collect())
    }

    fn purged(&self) -> Result<LogId, RaftLogError> {
        let store = self.log.store()?;
        let record = store.read_record(log_group_id(self.shard), RaftLogRecordKey::LastPurged);
        record.map_or(Ok(log_id(0, 0, 0)), |bytes| decode_log_id(&bytes))
    }

    pub(super) fn failure(&self, cause: impl ToString) -> NodeOpenError {
        NodeOpenError::Group { shard: self.shard, cause: cause.to_string() }
    }
}

impl LogEnd {
    fn add(&mut self, entry: Entry) {
        self.last = self.last.max(entry.log_id);
        match entry.payload {
            EntryPayload::Normal(command) => self.time_ms = self.time_ms.max(command.time_ms),
            EntryPayload::Membership(members) if Some(entry.log_id) > *self.members.log_id() => {
                self.members = StoredMembership::new(Some(entry.log_id), members);
            }
            EntryPayload::Membership(_) | EntryPayload::Blank => {}
        }
    }
}

pub(super) fn exported(entry: Entry) -> ImportedEntry {
    let (index, term) = (entry.log_id.index, entry.log_id.leader_id.term);
    match entry.payload {
        EntryPayload::Normal(command) => {
            ImportedEntry { index, term, time_ms: command.time_ms, command: command.bytes }
        }
        _ => ImportedEntry { index, term, time_ms: 0, command: bytes::Bytes::new() },
    }
}

impl Node {
    /// Lists the replicas whose log is usable.
    pub fn surviving_replicas(&self) -> Vec<SurvivingReplica> {
        let replica = |group: Arc<RaftGroup>| {
            let shard = group.shard();
            let (log, state) = (Arc::clone(&self.inner.log), Arc::clone(&group.state));
            SurvivingReplica { shard, log, state, is_set_aside: self.inner.dir.is_set_aside(shard) }
        };
        self.inner.groups().into_iter().map(replica).collect()
    }

    /// Stops a replica until it is recovered or dropped, also after a restart. With `false`, it runs
    /// again from the next start on.
    ///
    /// # Errors
    /// Fails if the mark cannot be written.
    pub async fn set_aside(&self, shard: ShardId, is_set_aside: bool) -> Result<(), NodeOpenError> {
        let _one = self.inner.replica_changes.lock().await;
        let inner = Arc::clone(&self.inner);
        let marked = run_blocking(move || inner.dir.set_aside(shard, is_set_aside)).await;
        marked.map_err(|error| NodeOpenError::Group { shard, cause: error.to_string() })??;
        if let Some(group) = self.inner.group(shard) {
            stop_if_set_aside(&self.inner.dir, &group);
            if is_set_aside {
                group.stop_raft().await;
            }
        }
        Ok(())
    }

    /// Refuses to drop these replicas, until the next call.
    pub fn protect_replicas(&self, shards: BTreeSet<ShardId>) {
        *self.inner.protected.lock() = shards;
    }
}

pub(super) fn stop_if_set_aside(dir: &DataDir, group: &RaftGroup) {
    if dir.is_set_aside(group.shard()) {
        group.stop_permanently("`mailrook recover` has set this replica aside");
    }
}
