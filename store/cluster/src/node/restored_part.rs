//! Shards that a machine has restored as its part of a cluster, until it joins that cluster.
//!
//! They wait in a sibling of the data directory, where no node opens them. The low half of the
//! cluster ID identifies the restore, and is the same for all parts. The high half is random, and
//! is taken from the first part at the join.

use std::{
    fs,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use mailrook_types::{NodeId, ShardId};

use super::{NodeOpenError, QuorumRecovery, import_folder};
use crate::data_dir::{DataDir, HardStateGuard, NodeIdentity, io_error, sync_dir};

/// Identity of a machine in a restore onto several machines.
#[derive(Clone, Copy, Debug)]
pub struct PartIdentity {
    /// Digest of all that the parts must agree on, such as the point in time.
    pub restore_id: u64,
    /// ID with which the node will join; `None` for the first node, which keeps the meta group.
    pub joining_node: Option<NodeId>,
}

impl PartIdentity {
    pub(super) fn apply_to(self, random: &mut NodeIdentity) {
        random.cluster_id = (random.cluster_id << 64) | u128::from(self.restore_id);
        if let Some(node) = self.joining_node {
            random.node_id = node.0;
        }
    }
}

fn check_finished(data_dir: &Path) -> Result<(), NodeOpenError> {
    let unfinished = import_folder(data_dir);
    if unfinished.exists() {
        return Err(NodeOpenError::Options(format!(
            "`mailrook restore cluster` has not finished on this machine: wait for it, or run \
                 it again. To give it up, delete {}",
            unfinished.display()
        )));
    }
    Ok(())
}

/// Completely restored shards of a node that has yet to join.
pub struct RestoredPart {
    dir: DataDir,
    shards: Vec<ShardId>,
}

impl RestoredPart {
    /// Returns the directory in which a part waits to become `data_dir`.
    pub fn folder(data_dir: &Path) -> PathBuf {
        import_folder(data_dir).with_extension("restored")
    }

    /// Opens the part that waits to become `data_dir`, if there is one.
    ///
    /// # Errors
    /// Fails if files cannot be read, or if a restore is unfinished.
    pub fn open(data_dir: &Path) -> Result<Option<RestoredPart>, NodeOpenError> {
        check_finished(data_dir)?;
        let folder = RestoredPart::folder(data_dir);
        if DataDir::read_identity_of(&folder)?.is_none() {
            return Ok(None);
        }
        let dir = DataDir::open(&folder, &[])?;
        let hard_state = HardStateGuard::open(dir.hard_state_path())?.content();
        let shards = hard_state.groups.into_keys().collect();
        Ok(Some(RestoredPart { dir, shards }))
    }

    /// Checks that no part waits to become `data_dir`.
    ///
    /// # Errors
    /// Names the next step if one does.
    pub fn check_absent(data_dir: &Path) -> Result<(), NodeOpenError> {
        let folder = RestoredPart::folder(data_dir);
        if !folder.exists() {
            return Ok(());
        }
        Err(NodeOpenError::Options(format!(
            "this machine has restored its part of a cluster: run `mailrook node join` with a \
             token from the machine of part 1. To start over, delete {}",
            folder.display()
        )))
    }

    /// Checks that a new store in `data_dir` would displace neither a part nor an unfinished restore.
    ///
    /// # Errors
    /// Names the next step of the restore.
    pub fn check_no_restore(data_dir: &Path) -> Result<(), NodeOpenError> {
        check_finished(data_dir).and_then(|()| RestoredPart::check_absent(data_dir))
    }

    /// Restored shards, ascending.
    pub fn shards(&self) -> &[ShardId] {
        &self.shards
    }

    /// Checks that the part was restored for this cluster and node.
    ///
    /// # Errors
    /// Names the difference.
    pub fn check_belongs_to(&self, cluster_id: u128, node: NodeId) -> Result<(), NodeOpenError> {
        let own = self.dir.identity();
        let cause = if own.cluster_id << 64 != cluster_id << 64 {
            "the token's cluster was not restored from the same backup and point in time, in the \
             same number of parts. Use a token from the machine of part 1"
        } else if own.node_id != node.0 {
            "the file joining.key, which the restore created, is lost. Put it back"
        } else {
            return Ok(());
        };
        Err(NodeOpenError::Options(format!(
            "{cause}, or delete {} and restore this part again",
            self.dir.root().display()
        )))
    }

    /// Moves the part to `data_dir`, which must be missing or empty, as a member of the cluster.
    /// For each of the `recoveries`, every shard first starts a new timeline with that command.
    ///
    /// # Errors
    /// Fails if files cannot be written.
    pub fn install(
        self,
        data_dir: &Path,
        cluster_id: u128,
        recoveries: &[Bytes],
    ) -> Result<(), NodeOpenError> {
        self.dir.save_cluster_id(cluster_id)?;
        let folder = self.dir.root();
        if !recoveries.is_empty() {
            self.dir.release();
            let recovery = QuorumRecovery::open(folder)?;
            for command in recoveries {
                for shard in &self.shards {
                    recovery.recover(*shard, Some(command.clone()))?;
                }
            }
            recovery.close();
        }
        fs::rename(folder, data_dir).map_err(|source| io_error("moving", folder, source))?;
        let parent = data_dir.parent().unwrap_or(data_dir);
        sync_dir(parent).map_err(|source| io_error("syncing", parent, source))
    }
}
