//! Raft group, which orders the commands of one state machine and replicates them to a quorum.

mod admission;
mod apply_progress;
mod error;
mod load;
pub(crate) mod raft;
mod status;
mod watch;

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_kv::ReadView;
use mailrook_types::{NodeId, ReplicaCapabilities, ReplicaData, ShardId};

pub use error::GroupError;
pub use load::{AccountWork, GroupLoad};
pub use status::{GroupStatus, RaftRole, ReplicationProgress};
pub use watch::{GroupChange, GroupWatch};

/// Maximum command size: twice the largest body chunk (256 KiB), so that no entry delays the others
/// for long.
pub const COMMAND_BYTES_MAX: usize = 512 << 10;

/// Interface to a Raft group, independent of the consensus implementation so that it can be
/// replaced or simulated.
pub trait ConsensusGroup: Send + Sync + 'static {
    /// Shard of the group.
    fn shard(&self) -> ShardId;

    /// Proposes `command`, waits until it is durable on a quorum and applied locally, and returns
    /// the state machine's reply.
    ///
    /// Waits while too many proposals are in flight, and a large command waits for its account's
    /// turn. If the call is cancelled, the command may still be applied, as with
    /// [`GroupError::OutcomeUnknown`].
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>>;

    /// Waits until [`ConsensusGroup::visit_state`] reflects every command that any leader
    /// acknowledged before this call. Concurrent callers share one ReadIndex round.
    fn read_barrier(&self) -> BoxFuture<'_, Result<(), GroupError>>;

    /// Like [`ConsensusGroup::read_barrier`], for a read that began on another node. After it began,
    /// that node's [`ConsensusGroup::leader_and_term`] must have returned this node and the term.
    /// Takes no round trip if the two nodes are a quorum.
    fn read_barrier_confirmed_by(
        &self,
        _follower: NodeId,
        _term: u64,
    ) -> BoxFuture<'_, Result<(), GroupError>> {
        self.read_barrier()
    }

    /// Calls `visit` once with a snapshot of the applied state and the current log time.
    ///
    /// The log time determines what has expired. It is no earlier than any command in the snapshot,
    /// and no later than any command proposed afterwards. The call blocks on disk reads, and is
    /// linearizable only after [`ConsensusGroup::read_barrier`]. Use [`read`](#method.read) or
    /// [`read_with_time`](#method.read_with_time) to return a value.
    fn visit_state(&self, visit: &mut dyn FnMut(&dyn ReadView, i64)) -> Result<(), GroupError>;

    /// Like [`ConsensusGroup::visit_state`], but never waits for the disk, so a runtime worker may
    /// call it. Returns false after a cache miss, in which case the visit's results are invalid.
    /// The default implementation is for a state in memory.
    fn try_visit_state(
        &self,
        visit: &mut dyn FnMut(&dyn ReadView, i64),
    ) -> Result<bool, GroupError> {
        self.visit_state(visit).map(|()| true)
    }

    /// Waits up to a few seconds for entry `index` to be applied, then calls `visit` once with a
    /// snapshot and its applied index.
    ///
    /// The snapshot is at `index`, unless later entries had already been applied or the wait timed
    /// out. This blocking call is used to compare replicas.
    fn visit_state_at_index(
        &self,
        index: u64,
        visit: &mut dyn FnMut(&dyn ReadView, u64),
    ) -> Result<(), GroupError>;

    /// Subscribes to the changes that the group applies from now on.
    fn watch(&self) -> GroupWatch;

    /// Returns the current status of this node's replica.
    fn status(&self) -> GroupStatus;

    /// Returns the recent load of this node's replica.
    fn load(&self) -> GroupLoad {
        GroupLoad::idle(self.shard())
    }

    /// True if this replica leads, and is making progress on large commands. Callers should then
    /// keep waiting.
    fn is_busy(&self) -> bool {
        false
    }

    /// True if accounts are sending large commands through this replica. Background work that can
    /// wait should not compete for their turns.
    fn has_bulk_commands(&self) -> bool {
        false
    }

    /// Returns the leader known to this replica, and its term. A later one may exist. While a
    /// replica names itself with the same term, its state only advances. A replica that names
    /// another node has not voted for a later one.
    fn leader_and_term(&self) -> Option<(NodeId, u64)> {
        let status = self.status();
        Some((NodeId(status.leader?), status.term))
    }

    /// True if this node's replica is stopped. The reason is in its status.
    fn is_stopped(&self) -> bool {
        matches!(self.status().role, RaftRole::Stopped { .. })
    }

    /// Returns what this node's replica can do now. The default implementation is for a voter that
    /// never lags.
    fn capabilities(&self) -> ReplicaCapabilities {
        ReplicaCapabilities {
            is_voter: true,
            is_running: !self.is_stopped(),
            is_current: true,
            data: ReplicaData::Intact,
        }
    }

    /// Drains in-flight proposals, flushes the state and stops the replica. Later calls fail with
    /// [`GroupError::Stopped`]. A second shutdown waits for the first.
    fn shutdown(&self) -> BoxFuture<'_, ()>;
}

impl dyn ConsensusGroup {
    /// Runs `read` on a snapshot and returns its result. See [`ConsensusGroup::visit_state`].
    pub fn read<T>(&self, read: impl FnOnce(&dyn ReadView) -> T) -> Result<T, GroupError> {
        self.read_with_time(|state, _time_ms| read(state))
    }

    /// Like [`read_with_time`](#method.read_with_time), but returns `None` instead of waiting for
    /// the disk.
    pub fn try_read<T>(
        &self,
        read: impl Fn(&dyn ReadView, i64) -> T,
    ) -> Result<Option<T>, GroupError> {
        let mut result = None;
        let is_complete =
            self.try_visit_state(&mut |state, time_ms| result = Some(read(state, time_ms)))?;
        Ok(result.filter(|_| is_complete))
    }

    /// Runs `read` on a snapshot and the current log time, and returns its result.
    pub fn read_with_time<T>(
        &self,
        read: impl FnOnce(&dyn ReadView, i64) -> T,
    ) -> Result<T, GroupError> {
        let mut read = Some(read);
        let mut result = None;
        self.visit_state(&mut |state, time_ms| {
            if let Some(read) = read.take() {
                result = Some(read(state, time_ms));
            }
        })?;
        // An implementation that succeeds without calling `visit` breaks the contract.
        result.ok_or_else(|| GroupError::Stopped {
            cause: "the state store did not provide a read snapshot".into(),
        })
    }
}
