//! Offline recovery, from a single replica, of groups that have permanently lost their quorum.
//!
//! A new entry makes this node the only voter. Its term is higher than any that other replicas can
//! have reached, which marks them as predating the recovery. At the next startup, this replica elects
//! itself. Entries on this replica that were never acknowledged become committed. Before that, the
//! replica can take entries that it lacks, or be replaced by a restored one. Each step can be
//! repeated after a crash.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use mailrook_types::{NodeId, ShardId};
use openraft::{EntryPayload, Membership, impls::EmptyNode, vote::leader_id_adv::LeaderId};

use super::{
    ImportedEntry, LogAnchor, NodeEnvironment, NodeOpenError, NodeOptions, ReplicaReport,
    SurvivingReplica,
    opened_data_dir::{OpenedDataDir, open_data_dir},
    surviving_replicas::exported,
};
use crate::{
    data_dir::{DataDir, io_error},
    group::raft::{
        Entry, LogCommand, LogId, Vote, from_saved_vote, log_position, recovery_term, to_saved_vote,
    },
    log::{RaftLogRecordKey, RaftLogWrite, encode_entry, encode_log_id, encode_vote, log_id},
    startup_check::log_group_id,
    state::{AppliedState, GroupStateStore, OpenMode},
};

/// Recovery of groups in a data directory.
pub struct QuorumRecovery {
    pub(super) data_dir: OpenedDataDir,
    pub(super) states: BTreeMap<ShardId, Arc<GroupStateStore>>,
}

impl QuorumRecovery {
    /// Opens the data directory at `data_dir`, which no other process may use.
    ///
    /// # Errors
    /// Fails for the same reasons as opening a node, or if there is no data directory.
    pub fn open(data_dir: &Path) -> Result<QuorumRecovery, NodeOpenError> {
        // A fixed reserve would reset the automatic one.
        let options = NodeOptions { grows_disk_reserve: true, ..NodeOptions::new(data_dir) };
        if DataDir::read_identity_of(&options.data_dir)?.is_none() {
            let text = format!("{} contains no data to recover", options.data_dir.display());
            return Err(NodeOpenError::Options(text));
        }
        let mut data_dir = open_data_dir(&options, NodeEnvironment::default(), true)?;
        // Replicas that cannot even run log-only must not block the recovery of the others.
        for (shard, cause) in std::mem::take(&mut data_dir.damaged) {
            let (engine, path) = (&data_dir.state_engine, data_dir.dir.group_path(shard));
            let unknown = AppliedState::default();
            let state = GroupStateStore::without_tables(engine, &path, shard, unknown, cause);
            data_dir.states.push((shard, state));
        }
        let states = data_dir.states.drain(..).map(|(shard, state)| (shard, Arc::new(state)));
        Ok(QuorumRecovery { states: states.collect(), data_dir })
    }

    /// Id of this node.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.data_dir.dir.identity().node_id)
    }

    /// Id of the cluster.
    pub fn cluster_id(&self) -> u128 {
        self.data_dir.dir.identity().cluster_id
    }

    /// Lists all replicas in the data directory.
    pub fn surviving_replicas(&self) -> Vec<SurvivingReplica> {
        self.states.keys().filter_map(|shard| self.replica(*shard).ok()).collect()
    }

    /// Describes all replicas. This reads all their records other than bodies.
    ///
    /// # Errors
    /// Fails if the log is damaged.
    pub fn replicas(&self) -> Result<Vec<ReplicaReport>, NodeOpenError> {
        self.surviving_replicas().iter().map(|replica| replica.report(true)).collect()
    }

    /// Makes this node the group's only voter, effective at its next startup. `first_command` is
    /// applied before any other command.
    ///
    /// # Errors
    /// Fails without changing anything if there is no usable replica.
    pub fn recover(
        &self,
        shard: ShardId,
        first_command: Option<Bytes>,
    ) -> Result<(), NodeOpenError> {
        let replica = self.replica(shard)?;
        let end = replica.log_end().map_err(|error| replica.failure(error))?;
        self.recover_after(shard, end.term, [], |_, _| Ok(first_command.into_iter().collect()))
    }

    /// Like [`QuorumRecovery::recover`], in the first recovery after `term`, unless that has been
    /// done. The replica first takes the `batches` of consecutive entries that it lacks, which replace
    /// its own unapplied ones if they differ. `first_commands` gets the index of the last entry that was
    /// sent or applied; the fate of later ones is unknown.
    ///
    /// # Errors
    /// Fails if there is no usable replica, or if the entries do not continue its log.
    pub fn recover_after(
        &self,
        shard: ShardId,
        term: u64,
        batches: impl IntoIterator<Item = Result<Vec<ImportedEntry>, NodeOpenError>>,
        first_commands: impl FnOnce(&SurvivingReplica, u64) -> Result<Vec<Bytes>, NodeOpenError>,
    ) -> Result<(), NodeOpenError> {
        let (replica, term, own) = (self.replica(shard)?, recovery_term(term), self.node_id().0);
        let end = replica.log_end().map_err(|error| replica.failure(error))?;
        if end.last.leader_id.term < term {
            check_usable(&replica, end.last, end.members.voter_ids().next().is_some())?;
            let vote = Vote { leader_id: LeaderId { term, node_id: own }, committed: true };
            let mut log = Appender::new(&replica, vote, end.last, end.time_ms);
            let mut committed = replica.state.applied_index();
            for batch in batches {
                for entry in batch? {
                    committed = committed.max(entry.index);
                    log.replay(entry)?;
                }
                log.write_unless_behind()?;
            }
            // Entries that were sent in place of the replica's own leave none of those.
            let first_commands =
                first_commands(&replica, if log.is_appending { u64::MAX } else { committed })?;
            let voters = vec![BTreeSet::from([own])];
            let sole_member = Membership::new(voters, BTreeMap::from([(own, EmptyNode {})]));
            let sole_member = sole_member.map_err(|error| replica.failure(error))?;
            log.push(vote.leader_id, EntryPayload::Membership(sole_member));
            for bytes in first_commands {
                let command = LogCommand { time_ms: log.time_ms, bytes };
                log.push(vote.leader_id, EntryPayload::Normal(command));
            }
            log.write_unless_behind()?;
            self.save_end(shard, vote, log.last)?;
        }
        self.data_dir.dir.set_aside(shard, false)
    }

    /// Replaces this node's replica, if it has one, with that in the finished import at `imported`.
    /// The old one is quarantined. The group must be recovered next.
    ///
    /// # Errors
    /// Fails if files cannot be moved or written.
    pub fn install(&mut self, shard: ShardId, imported: &Path) -> Result<(), NodeOpenError> {
        self.install_from(shard, Some(DataDir::group_path_in(imported, shard)))
    }

    /// Installs the group directory `from`, unless an interrupted call has moved it already.
    pub(super) fn install_from(
        &mut self,
        shard: ShardId,
        from: Option<PathBuf>,
    ) -> Result<(), NodeOpenError> {
        let OpenedDataDir { dir, hard_state, log, state_engine, .. } = &self.data_dir;
        let failure = |cause: String| NodeOpenError::Group { shard, cause };
        let log = log.store().map_err(|error| failure(error.to_string()))?;
        let unsaved = |source| io_error("writing", &dir.hard_state_path(), source);
        if let Some(from) = from.filter(|from| from.exists()) {
            if let Some(old) = self.states.remove(&shard) {
                // Damaged tables may fail to flush.
                drop(old.close());
            }
            dir.save_log(shard, &*log)?;
            hard_state.drop_replica(shard).map_err(unsaved)?;
            dir.replace_group(shard, &from)?;
        }
        // Until the hard state lists the replica, a node ignores its files.
        if hard_state.content().groups.contains_key(&shard) {
            return Ok(());
        }
        let path = dir.group_path(shard);
        let state = GroupStateStore::open(state_engine, &path, shard, OpenMode::Existing)?;
        let last = state.applied().log_id.ok_or_else(|| failure("it is empty".to_owned()))?;
        let old_vote = hard_state.content().dropped_votes.get(&shard).copied().flatten();
        let vote = Vote { leader_id: last.leader_id, committed: true };
        let vote = old_vote.filter(|old| *old > to_saved_vote(&vote)).map_or(vote, from_saved_vote);
        let group = log_group_id(shard);
        let put = |key, value| RaftLogWrite::PutRecord { group, key, value };
        let records = [
            put(RaftLogRecordKey::Vote, encode_vote(&vote)),
            put(RaftLogRecordKey::LastPurged, encode_log_id(&last)),
        ];
        let written = log.write_synced(&[RaftLogWrite::DeleteGroup { group }]);
        written.and(log.write_synced(&records)).map_err(|error| failure(error.to_string()))?;
        hard_state.add_replica(shard, true, None).map_err(unsaved)?;
        self.states.insert(shard, Arc::new(state));
        self.save_end(shard, vote, last)
    }

    /// Raises the generation, so that peers that have seen `known` admit this old copy again.
    ///
    /// # Errors
    /// Fails if the hard state file cannot be written.
    pub fn raise_generation(&self, known: u64) -> Result<(), NodeOpenError> {
        let raised = self.data_dir.hard_state.raise_generation(known);
        raised.map_err(|source| io_error("writing", &self.data_dir.dir.hard_state_path(), source))
    }

    /// Closes the data directory.
    pub fn close(self) {
        drop(self.states);
        self.data_dir.log.close();
        self.data_dir.dir.release();
    }

    fn replica(&self, shard: ShardId) -> Result<SurvivingReplica, NodeOpenError> {
        let cause = "this node has no replica of the group".to_owned();
        let state = self.states.get(&shard).ok_or(NodeOpenError::Group { shard, cause })?;
        let (log, state) = (Arc::clone(&self.data_dir.log), Arc::clone(state));
        let is_set_aside = self.data_dir.dir.is_set_aside(shard);
        Ok(SurvivingReplica { shard, log, state, is_set_aside })
    }

    fn save_end(&self, shard: ShardId, vote: Vote, last: LogId) -> Result<(), NodeOpenError> {
        let hard_state = &self.data_dir.hard_state;
        let saved = hard_state
            .raise_votes(&[(shard, to_saved_vote(&vote))])
            .and_then(|()| hard_state.raise_last_durable(&[(shard, log_position(&last))]));
        saved.map_err(|source| io_error("writing", &self.data_dir.dir.hard_state_path(), source))
    }
}

fn check_usable(
    replica: &SurvivingReplica,
    last: LogId,
    has_voters: bool,
) -> Result<(), NodeOpenError> {
    let cause = match replica.state.suspension() {
        Some(suspension) => &suspension.cause,
        None if !has_voters => "the replica is empty: it never received the group's data",
        None if replica.state.applied().log_id > Some(last) => {
            "a snapshot installation was interrupted: start the server once, stop it, and try again"
        }
        None => return Ok(()),
    };
    Err(replica.failure(cause))
}

/// Writer of a replica's log during its recovery.
struct Appender<'a> {
    replica: &'a SurvivingReplica,
    vote: Vote,
    /// End of the log when it was opened.
    old_end: LogId,
    /// Entry that the next one follows.
    last: LogId,
    time_ms: i64,
    /// True once an entry was new to the replica.
    is_appending: bool,
    unwritten: Vec<Entry>,
}

impl<'a> Appender<'a> {
    fn new(replica: &'a SurvivingReplica, vote: Vote, last: LogId, time_ms: i64) -> Self {
        let unwritten = Vec::new();
        Appender { replica, vote, old_end: last, last, time_ms, is_appending: false, unwritten }
    }

    /// Appends an entry from another copy of the log, unless the replica has it.
    fn replay(&mut self, entry: ImportedEntry) -> Result<(), NodeOpenError> {
        let (replica, index) = (self.replica, entry.index);
        let read = |index| replica.entries_from(index, 1).map_err(|error| replica.failure(error));
        if index <= self.last.index {
            if self.is_appending || index <= replica.state.applied_index() {
                return Ok(());
            }
            let own = read(index)?.pop();
            if own.is_some_and(|own| LogAnchor::from(&entry).matches(&exported(own))) {
                return Ok(());
            }
            let before = read(index - 1)?.pop().map(|before| before.log_id);
            self.last = before.or(replica.state.applied().log_id).unwrap_or(self.last);
        }
        if index != self.last.index + 1 || entry.term < self.last.leader_id.term {
            return Err(replica.failure(format!("entry {index} does not continue the Raft log")));
        }
        // The archive does not name leaders. Any node keeps the log in order.
        let leader = LeaderId { term: entry.term, node_id: self.last.leader_id.node_id };
        self.time_ms = self.time_ms.max(entry.time_ms);
        let payload = match entry.command.is_empty() {
            true => EntryPayload::Blank,
            false => {
                EntryPayload::Normal(LogCommand { time_ms: entry.time_ms, bytes: entry.command })
            }
        };
        self.push(leader, payload);
        Ok(())
    }

    fn push(
        &mut self,
        leader: LeaderId<u64, u64>,
        payload: EntryPayload<LogCommand, Membership<u64, EmptyNode>>,
    ) {
        self.last = log_id(leader.term, leader.node_id, self.last.index + 1);
        self.is_appending = true;
        self.unwritten.push(Entry { log_id: self.last, payload });
    }

    /// Writes the new entries, unless the log would end earlier than it did: after a crash, that
    /// would count as damage, as would an entry with a higher term than the vote.
    fn write_unless_behind(&mut self) -> Result<(), NodeOpenError> {
        if self.unwritten.is_empty() || log_position(&self.last) < log_position(&self.old_end) {
            return Ok(());
        }
        let (group, value) = (log_group_id(self.replica.shard), encode_vote(&self.vote));
        let entries = self.unwritten.drain(..).map(|entry| encode_entry(&entry)).collect();
        let writes = [
            RaftLogWrite::PutRecord { group, key: RaftLogRecordKey::Vote, value },
            RaftLogWrite::Append { group, entries },
        ];
        let written = self.replica.log.store().and_then(|log| log.write_synced(&writes));
        written.map_err(|error| self.replica.failure(error))
    }
}
