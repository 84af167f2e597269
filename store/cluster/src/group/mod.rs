//! Raft group: it orders the commands of one state machine, and replicates them to a majority of disks.

mod error;
pub(crate) mod raft;
mod status;
mod watch;

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_kv::ReadView;
use mailrook_types::ShardId;

pub use error::GroupError;
pub use status::{GroupStatus, RaftRole, ReplicationProgress};
pub use watch::{GroupChange, GroupWatch};

/// Longest command of a group: two of the largest body chunks of 256 KiB, so that no entry delays the others
/// for long.
pub const COMMAND_BYTES_MAX: usize = 512 << 10;

/// Interface of a Raft group. The consensus engine behind it can be replaced or simulated.
pub trait ConsensusGroup: Send + Sync + 'static {
    /// Shard of the group.
    fn shard(&self) -> ShardId;

    /// Proposes `command`, waits until it is durable on a majority and applied on this node, and returns the
    /// state machine's reply.
    ///
    /// Waits while too many proposals are in flight. Dropping the future does not withdraw the command: as
    /// with [`GroupError::OutcomeUnknown`], it may still be applied.
    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>>;

    /// Waits until [`ConsensusGroup::visit_state`] shows every command that any leader acknowledged before
    /// this call. Concurrent callers share one round.
    fn read_barrier(&self) -> BoxFuture<'_, Result<(), GroupError>>;

    /// Calls `visit` once with a snapshot of the applied state and the log's time.
    ///
    /// The time decides what has expired. It is not earlier than any command in the snapshot, and not later
    /// than any command proposed afterwards. The call blocks for disk reads, and is linearizable only after
    /// [`ConsensusGroup::read_barrier`]. [`read`](#method.read) and
    /// [`read_with_time`](#method.read_with_time) return a result.
    fn visit_state(&self, visit: &mut dyn FnMut(&dyn ReadView, i64)) -> Result<(), GroupError>;

    /// Waits a few seconds until entry `index` is applied, and calls `visit` once with a snapshot and its
    /// last applied entry.
    ///
    /// The snapshot's last entry is `index`, unless later entries were applied before, or the time was too
    /// short. Used for comparing replicas. The call blocks. Damage does not stop the replica: the scrub repairs it.
    fn visit_state_at_index(
        &self,
        index: u64,
        visit: &mut dyn FnMut(&dyn ReadView, u64),
    ) -> Result<(), GroupError>;

    /// Subscribes to changes from now on.
    fn watch(&self) -> GroupWatch;

    /// Present status of the group on this node.
    fn status(&self) -> GroupStatus;

    /// True if this node's replica is stopped. The reason is in its status.
    fn is_stopped(&self) -> bool {
        matches!(self.status().role, RaftRole::Stopped { .. })
    }

    /// Stops the replica after finishing its proposals and flushing its state. Later calls fail with
    /// [`GroupError::Stopped`]. A second call waits for the first.
    fn shutdown(&self) -> BoxFuture<'_, ()>;
}

impl dyn ConsensusGroup {
    /// Returns the result of `read` on a snapshot. See [`ConsensusGroup::visit_state`].
    pub fn read<T>(&self, read: impl FnOnce(&dyn ReadView) -> T) -> Result<T, GroupError> {
        self.read_with_time(|state, _time_ms| read(state))
    }

    /// Returns the result of `read` on a snapshot and the log's time.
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
            cause: "its state was not shown".into(),
        })
    }
}
