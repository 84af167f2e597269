//! Snapshots for openraft.
//!
//! The flushed state of a group is its snapshot, so nothing is copied until a snapshot is sent. Then a
//! replica gets what it lacks of a checkpoint ([`catch_up`](super::catch_up)), or, if one of the nodes is of an
//! older release, its files ([`snapshot_sender`](super::snapshot_sender),
//! [`snapshot_receiver`](super::snapshot_receiver)). A received snapshot is a folder on the group's file
//! system.

use std::{io, path::PathBuf, sync::Arc};

use openraft::RaftSnapshotBuilder;

use super::types::{RaftTypes, Snapshot, SnapshotMeta};
use crate::{
    FaultInjection,
    simulation::run_blocking,
    state::{AppliedState, GroupStateStore},
};

/// Location of a snapshot's data.
#[derive(Clone)]
pub(crate) enum SnapshotSource {
    /// The group's own state. A checkpoint is created before sending it, which may contain later entries:
    /// [`SnapshotSource::checkpoint`].
    CurrentState(Arc<GroupStateStore>),
    /// Folder with a received checkpoint.
    Folder(PathBuf),
}

impl SnapshotSource {
    /// Creates a checkpoint, and returns its folder and last entry. Blocks.
    pub(crate) fn checkpoint(&self, name: &str) -> io::Result<(SnapshotMeta, PathBuf)> {
        match self {
            SnapshotSource::CurrentState(state) => {
                let folder = state.checkpoint_folder(name);
                let applied = state.checkpoint(&folder).map_err(io::Error::other)?;
                Ok((snapshot_meta(&applied), folder))
            }
            SnapshotSource::Folder(_) => Err(io::Error::other(
                "a snapshot that arrived is installed, not sent on",
            )),
        }
    }
}

/// Snapshot metadata of an applied state.
pub(super) fn snapshot_meta(applied: &AppliedState) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: applied.log_id,
        last_membership: applied.membership.clone(),
    }
}

/// Snapshot to send; `None` if nothing is applied. The leader continues with the entries after its position,
/// so that of the flushed state would send all unflushed data twice. At a start the two are the same.
pub(super) fn applied_snapshot(state: &Arc<GroupStateStore>) -> Option<Snapshot> {
    let applied = state.applied();
    applied.log_id?;
    Some(Snapshot {
        meta: snapshot_meta(&applied),
        snapshot: SnapshotSource::CurrentState(Arc::clone(state)),
    })
}

/// Snapshot of the flushed state; `None` if nothing is flushed.
fn flushed_snapshot(
    state: &Arc<GroupStateStore>,
    fault_injection: Option<FaultInjection>,
) -> Option<Snapshot> {
    let flushed = match fault_injection {
        Some(FaultInjection::CutUnflushed) => state.applied(),
        _ => state.flushed(),
    };
    flushed.log_id?;
    Some(Snapshot {
        meta: snapshot_meta(&flushed),
        snapshot: SnapshotSource::CurrentState(Arc::clone(state)),
    })
}

/// Builder of snapshots. It flushes only if nothing is flushed yet. The result tells openraft the flushed
/// position, up to which it compacts the log.
pub(crate) struct FlushedSnapshotBuilder {
    pub(super) state: Arc<GroupStateStore>,
    pub(super) fault_injection: Option<FaultInjection>,
}

impl RaftSnapshotBuilder<RaftTypes> for FlushedSnapshotBuilder {
    type SnapshotData = SnapshotSource;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        if let Some(snapshot) = flushed_snapshot(&self.state, self.fault_injection) {
            return Ok(snapshot);
        }
        let state = Arc::clone(&self.state);
        run_blocking(move || state.flush())
            .await?
            .map_err(io::Error::other)?;
        flushed_snapshot(&self.state, self.fault_injection)
            .ok_or_else(|| io::Error::other("nothing is applied yet"))
    }
}
