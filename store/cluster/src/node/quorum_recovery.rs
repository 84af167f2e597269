//! Offline recovery, from a single replica, of groups that have permanently lost their quorum.
//!
//! Existing log entries are not modified. A new entry makes this node the only voter. Its term is
//! higher than any that other replicas can have reached, which marks them as predating the
//! recovery. At the next startup, this replica elects itself. Entries that other replicas
//! acknowledged after this replica's last entry are lost, and cannot be identified. Entries on this
//! replica that were never acknowledged become committed.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use mailrook_types::{NodeId, ShardId};
use openraft::{EntryPayload, Membership, impls::EmptyNode, vote::leader_id_adv::LeaderId};

use super::{
    NodeEnvironment, NodeOpenError, NodeOptions,
    opened_data_dir::{OpenedDataDir, open_data_dir},
    scrub::recorded_damage,
};
use crate::{
    data_dir::{DataDir, damage_error},
    group::raft::{
        Entry, LogCommand, LogId, StoredMembership, Vote, log_position, recovery_term,
        to_saved_vote,
    },
    log::{
        RaftLogError, RaftLogRecordKey, RaftLogStore, RaftLogWrite, decode_log_id, decode_vote,
        encode_entry, encode_vote, log_id, visit_entries,
    },
    startup_check::log_group_id,
    state::{AppliedState, GroupStateStore},
};

/// Last log position and membership of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// Shard of the group.
    pub shard: ShardId,
    /// Index of the last entry; 0 if the replica is empty.
    pub last_index: u64,
    /// Term of the last entry.
    pub last_term: u64,
    /// Log time at the last entry, in Unix milliseconds; 0 if there is none.
    pub log_time_ms: i64,
    /// Voters at the last entry.
    pub voters: BTreeSet<NodeId>,
    /// Learners at the last entry.
    pub learners: BTreeSet<NodeId>,
    /// False if the tables do not open, in which case the replica cannot be recovered.
    pub has_tables: bool,
    /// Damage of the tables, if any was found.
    pub table_damage: Option<String>,
    /// Number of body chunks that the scrub found damaged and has not repaired.
    pub damaged_chunks: usize,
}

impl ReplicaReport {
    /// True if the replica has received the group's data. Without tables, its voters may be unknown.
    pub fn has_content(&self) -> bool {
        !self.voters.is_empty() || (!self.has_tables && self.last_index > 0)
    }
}

/// Last position of a replica, considering both its log and its applied state.
struct ReplicaLog {
    last: LogId,
    time_ms: i64,
    members: StoredMembership,
    vote: Option<Vote>,
}

/// Recovery of groups in a data directory.
pub struct QuorumRecovery {
    data_dir: OpenedDataDir,
}

impl QuorumRecovery {
    /// Opens the data directory at `data_dir`, which no other process may use.
    ///
    /// # Errors
    /// Fails for the same reasons as opening a node, or if there is no data directory.
    pub fn open(data_dir: &Path) -> Result<QuorumRecovery, NodeOpenError> {
        if DataDir::read_identity_of(data_dir)?.is_none() {
            let text = format!("{} contains no data to recover", data_dir.display());
            return Err(NodeOpenError::Options(text));
        }
        let options = NodeOptions {
            // A fixed reserve would reset the automatic one.
            grows_disk_reserve: true,
            ..NodeOptions::new(data_dir)
        };
        let mut data_dir = open_data_dir(&options, NodeEnvironment::default(), true)?;
        // Replicas that cannot even run log-only must not block the recovery of the others.
        for (shard, cause) in std::mem::take(&mut data_dir.damaged) {
            let (engine, path) = (&data_dir.state_engine, data_dir.dir.group_path(shard));
            let unknown = AppliedState::default();
            let state = GroupStateStore::without_tables(engine, &path, shard, unknown, cause);
            data_dir.states.push((shard, state));
        }
        data_dir.states.sort_by_key(|(shard, _)| *shard);
        Ok(QuorumRecovery { data_dir })
    }

    /// Id of this node.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.data_dir.dir.identity().node_id)
    }

    /// Id of the cluster.
    pub fn cluster_id(&self) -> u128 {
        self.data_dir.dir.identity().cluster_id
    }

    /// All replicas in the data directory. This reads all their records other than bodies.
    ///
    /// # Errors
    /// Fails if the log is damaged.
    pub fn replicas(&self) -> Result<Vec<ReplicaReport>, NodeOpenError> {
        let states = self.data_dir.states.iter();
        states
            .map(|(shard, state)| Ok(self.read_replica(*shard, state)?.report(*shard, state)))
            .collect()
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
        let unusable = |cause: &str| NodeOpenError::Group { shard, cause: cause.to_owned() };
        let mut states = self.data_dir.states.iter();
        let state = states.find(|(known, _)| *known == shard);
        let (_, state) = state.ok_or_else(|| unusable("this node has no replica of the group"))?;
        let replica = self.read_replica(shard, state)?;
        if let Some(suspension) = state.suspension() {
            return Err(unusable(&suspension.cause));
        }
        if replica.members.voter_ids().next().is_none() {
            return Err(unusable("the replica is empty: it never received the group's data"));
        }
        if state.applied().log_id > Some(replica.last) {
            let text = "a snapshot installation was interrupted: start the server once, stop it, and try again";
            return Err(unusable(text));
        }
        self.append_recovery_entries(shard, &replica, first_command)
    }

    fn append_recovery_entries(
        &self,
        shard: ShardId,
        replica: &ReplicaLog,
        first_command: Option<Bytes>,
    ) -> Result<(), NodeOpenError> {
        let own = self.node_id().0;
        let known = replica.vote.map_or(0, |vote| vote.leader_id.term);
        let term = recovery_term(known.max(replica.last.leader_id.term));
        let vote = Vote { leader_id: LeaderId { term, node_id: own }, committed: true };
        let sole_member =
            Membership::new(vec![BTreeSet::from([own])], BTreeMap::from([(own, EmptyNode {})]))
                .map_err(|error| self.damage_error(shard, error))?;
        let mut payloads = vec![EntryPayload::Membership(sole_member)];
        payloads.extend(
            first_command
                .map(|bytes| EntryPayload::Normal(LogCommand { time_ms: replica.time_ms, bytes })),
        );
        let entries: Vec<Entry> = (replica.last.index + 1..)
            .zip(payloads)
            .map(|(index, payload)| Entry { log_id: log_id(term, own, index), payload })
            .collect();
        let last = entries.last().map_or(replica.last, |entry| entry.log_id);
        let group = log_group_id(shard);
        // Write both atomically: an entry with a higher term than the vote would be treated as
        // damage.
        let writes = vec![
            RaftLogWrite::PutRecord {
                group,
                key: RaftLogRecordKey::Vote,
                value: encode_vote(&vote),
            },
            RaftLogWrite::Append { group, entries: entries.iter().map(encode_entry).collect() },
        ];
        self.store(shard)?
            .write_synced(&writes)
            .map_err(|error| self.damage_error(shard, error))?;
        let hard_state = &self.data_dir.hard_state;
        let saved = hard_state
            .raise_votes(&[(shard, to_saved_vote(&vote))])
            .and_then(|()| hard_state.raise_last_durable(&[(shard, log_position(&last))]));
        saved.map_err(|source| {
            crate::data_dir::io_error("writing", &self.data_dir.dir.hard_state_path(), source)
        })
    }

    /// Closes the data directory.
    pub fn close(self) {
        let OpenedDataDir { dir, log, states, .. } = self.data_dir;
        drop(states);
        log.close();
        dir.release();
    }

    fn read_replica(
        &self,
        shard: ShardId,
        state: &GroupStateStore,
    ) -> Result<ReplicaLog, NodeOpenError> {
        let store = self.store(shard)?;
        let damaged = |error: RaftLogError| self.damage_error(shard, error);
        let group = log_group_id(shard);
        let read = |key, what: fn(&[u8]) -> Result<LogId, RaftLogError>| {
            let bytes = store.read_record(group, key);
            bytes.map(|bytes| what(&bytes)).transpose()
        };
        let purged = read(RaftLogRecordKey::LastPurged, decode_log_id).map_err(damaged)?;
        let vote = store.read_record(group, RaftLogRecordKey::Vote);
        let vote = vote.map(|bytes| decode_vote(&bytes)).transpose();
        let applied = state.applied();
        let mut replica = ReplicaLog {
            last: purged.unwrap_or_else(|| log_id(0, 0, 0)),
            time_ms: applied.time_ms,
            members: applied.membership,
            vote: vote.map_err(damaged)?,
        };
        replica.read_log(&*store, group).map_err(damaged)?;
        Ok(replica)
    }

    fn store(&self, shard: ShardId) -> Result<Arc<dyn RaftLogStore>, NodeOpenError> {
        let store = self.data_dir.log.store();
        store.map_err(|error| self.damage_error(shard, error))
    }

    fn damage_error(&self, shard: ShardId, what: impl ToString) -> NodeOpenError {
        damage_error(&self.data_dir.dir.log_path(), format!("group {shard}: {}", what.to_string()))
    }
}

impl ReplicaLog {
    /// Reads the log to its end.
    fn read_log(&mut self, store: &dyn RaftLogStore, group: u64) -> Result<(), RaftLogError> {
        let Some((first, last)) = store.entry_bounds(group) else {
            return Ok(());
        };
        // Purged entries may still be in the files.
        let first = first.max(self.last.index);
        visit_entries(store, group, first, last, |entry| {
            self.last = self.last.max(entry.log_id);
            match entry.payload {
                EntryPayload::Normal(command) => {
                    self.time_ms = self.time_ms.max(command.time_ms);
                }
                EntryPayload::Membership(members)
                    if Some(entry.log_id) > *self.members.log_id() =>
                {
                    self.members = StoredMembership::new(Some(entry.log_id), members);
                }
                EntryPayload::Membership(_) | EntryPayload::Blank => {}
            }
        })
    }

    fn report(&self, shard: ShardId, state: &GroupStateStore) -> ReplicaReport {
        let recorded = state.current_folder().map(|folder| recorded_damage(&folder));
        let (file_damage, damaged_chunks) = recorded.unwrap_or_default();
        let unreadable = state.verify_records().err().map(|error| error.to_string());
        let voters: BTreeSet<NodeId> = self.members.voter_ids().map(NodeId).collect();
        let nodes = self.members.membership().nodes();
        let learners = nodes.map(|(id, _)| NodeId(*id));
        ReplicaReport {
            shard,
            last_index: self.last.index,
            last_term: self.last.leader_id.term,
            log_time_ms: self.time_ms,
            learners: learners.filter(|id| !voters.contains(id)).collect(),
            voters,
            has_tables: !state.is_suspended(),
            table_damage: unreadable.or(file_damage),
            damaged_chunks,
        }
    }
}
