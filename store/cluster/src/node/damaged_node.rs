//! Keeps a node with a damaged Raft log out of service until the Raft groups no longer need its
//! replicas.
//!
//! All groups on a node share its log, so none of its replicas is usable. Its votes remain binding,
//! because they are also in the hard state file. Nothing is changed until every group has removed
//! its replica on this node, which requires a quorum without the node. A power failure that damages
//! three logs at once therefore deletes no data. The log and state are then quarantined, and the
//! node opens without replicas and receives new ones.

use std::path::Path;

use mailrook_types::{NodeId, ShardId};

use super::NodeOpenError;
use crate::{
    GroupStatus,
    data_dir::{DataDir, HardStateGuard},
    disk_reserve::{FileSystemFreeSpace, FreeSpaceSource},
    group::raft::wall_clock_ms,
};

/// A node whose Raft log is damaged. It keeps the data directory locked.
pub struct DamagedNode {
    dir: DataDir,
    hard_state: HardStateGuard,
    cause: String,
}

impl DamagedNode {
    /// Opens the data directory at `data_dir` after [`Node::open`](super::Node::open) failed with `error`.
    /// Returns `None` if the log is not the cause.
    ///
    /// # Errors
    /// Fails if the node's identity or hard state is damaged too.
    pub fn open(
        data_dir: &Path,
        error: &NodeOpenError,
    ) -> Result<Option<DamagedNode>, NodeOpenError> {
        let NodeOpenError::Damaged { path, what, .. } = error else {
            return Ok(None);
        };
        let dir = DataDir::open(data_dir, &[])?;
        if !path.starts_with(dir.log_path()) {
            return Ok(None);
        }
        let hard_state = HardStateGuard::open(dir.hard_state_path())?;
        let cause = format!("the Raft log is damaged: {}: {what}", path.display());
        Ok(Some(DamagedNode { dir, hard_state, cause }))
    }

    /// Id of this node.
    pub fn node_id(&self) -> NodeId {
        NodeId(self.dir.identity().node_id)
    }

    /// See [`Node::generation`](super::Node::generation).
    pub fn generation(&self) -> u64 {
        self.hard_state.generation()
    }

    /// See [`Node::generation_at_start`](super::Node::generation_at_start).
    pub fn generation_at_start(&self) -> u64 {
        self.hard_state.generation_at_open()
    }

    /// See [`Node::wall_clock_ms`](super::Node::wall_clock_ms).
    pub fn wall_clock_ms(&self) -> i64 {
        wall_clock_ms()
    }

    /// Description of the damage.
    pub fn cause(&self) -> &str {
        &self.cause
    }

    /// Free space on the data directory's file system; 0 if unknown.
    pub fn disk_free_bytes(&self) -> u64 {
        let path = self.dir.root().to_owned();
        FileSystemFreeSpace { path }.free_bytes().unwrap_or_default()
    }

    /// Returns the replicas that their groups still depend on. None of them is usable.
    pub fn replicas(&self) -> Vec<GroupStatus> {
        let groups = self.hard_state.content().groups.into_keys();
        let stopped = |shard| GroupStatus::stopped(shard, self.cause.clone());
        groups.map(stopped).collect()
    }

    /// Drops a replica that its group no longer needs, and keeps its vote. Returns once that is durable. Does
    /// nothing if there is no replica.
    ///
    /// # Errors
    /// Fails if the hard state file cannot be written.
    pub fn drop_replica(&self, shard: ShardId) -> std::io::Result<()> {
        self.hard_state.drop_replica(shard)
    }

    /// Moves the log and the state to the quarantine, and releases the directory, which can then be opened
    /// without replicas.
    ///
    /// If interrupted, it must be called again at the next startup, which finds the remaining log
    /// either damaged or without data for any replica.
    ///
    /// # Errors
    /// Fails if any group still depends on a replica on this node, or if the files cannot be moved.
    pub fn quarantine_data(&self) -> Result<(), NodeOpenError> {
        let known = self.hard_state.content();
        if !known.groups.is_empty() {
            let remaining: Vec<ShardId> = known.groups.into_keys().collect();
            let text = format!(
                "cannot quarantine the data: these groups still depend on this node's replicas: {remaining:?}"
            );
            return Err(NodeOpenError::Options(text));
        }
        for shard in known.dropped_votes.into_keys() {
            self.dir.quarantine_group(shard)?;
        }
        self.dir.quarantine_log()?;
        self.dir.release();
        Ok(())
    }
}
