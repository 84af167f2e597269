//! Snapshots for openraft.
//!
//! A group's flushed state serves as its snapshot, so nothing is copied until a snapshot must be
//! sent. The replica then receives the parts of a checkpoint that it is missing
//! ([`catch_up`](super::catch_up)) or, if either node runs an older release, the checkpoint's files
//! ([`snapshot_sender`](super::snapshot_sender), [`snapshot_receiver`](super::snapshot_receiver)).
//! A received snapshot is a directory on the group's file system.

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
    /// The group's live state. It is checkpointed before sending, so the checkpoint may contain
    /// later entries: see [`SnapshotSource::checkpoint`].
    CurrentState(Arc<GroupStateStore>),
    /// Directory that contains a received checkpoint.
    Folder(PathBuf),
}

impl SnapshotSource {
    /// Creates a checkpoint, and returns its metadata and directory. This call blocks.
    pub(crate) fn checkpoint(&self, name: &str) -> io::Result<(SnapshotMeta, PathBuf)> {
        match self {
            SnapshotSource::CurrentState(state) => {
                let folder = state.checkpoint_folder(name);
                let applied = state.checkpoint(&folder).map_err(io::Error::other)?;
                Ok((snapshot_meta(&applied), folder))
            }
            SnapshotSource::Folder(_) => Err(io::Error::other(
                "a received snapshot can only be installed, not forwarded",
            )),
        }
    }
}

/// Builds openraft's snapshot metadata from the last applied position.
pub(super) fn snapshot_meta(applied: &AppliedState) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: applied.log_id,
        last_membership: applied.membership.clone(),
    }
}

/// Returns the snapshot to send, or `None` if nothing has been applied. The leader resumes
/// replication after the snapshot's position, so using the flushed position would send all
/// unflushed data twice. At startup the two positions are equal.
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

/// Snapshot builder that flushes only if nothing has been flushed yet. The snapshot reports the
/// flushed position to openraft, which compacts the log up to it.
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
            .ok_or_else(|| io::Error::other("no entry has been applied yet"))
    }
}
