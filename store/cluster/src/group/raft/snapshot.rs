//! Snapshots for openraft.
//!
//! A group's flushed state serves as its snapshot, so nothing is copied until a snapshot must be
//! sent. The replica then receives the parts of a checkpoint that it is missing
//! ([`catch_up`](super::catch_up)). A received snapshot is a directory on the group's file system.

use std::{io, path::PathBuf, sync::Arc};

use openraft::RaftSnapshotBuilder;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    types::{RaftTypes, Snapshot, SnapshotMeta},
    wire::{WireLogId, WireVote},
};
use crate::{
    FaultInjection,
    simulation::run_blocking,
    state::{AppliedState, GroupStateStore},
};

/// Location of a snapshot's data.
#[derive(Clone)]
pub(crate) enum SnapshotSource {
    /// The group's live state. It is checkpointed before sending, so the checkpoint may contain
    /// later entries.
    CurrentState(Arc<GroupStateStore>),
    /// Directory that contains a received checkpoint.
    Folder(PathBuf),
}

/// Log position of a state that a leader offers.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotOffer {
    pub(super) vote: WireVote,
    pub(super) last: WireLogId,
    /// Group membership, encoded as in the Raft log.
    pub(super) membership: Vec<u8>,
    /// Always 0: the length of a list of files, which release 0.4.0 still expects.
    pub(super) file_count: u8,
}

/// Builds openraft's snapshot metadata from the last applied position.
pub(super) fn snapshot_meta(applied: &AppliedState) -> SnapshotMeta {
    SnapshotMeta { last_log_id: applied.log_id, last_membership: applied.membership.clone() }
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

/// Position up to which a compaction of the log was requested. openraft builds the snapshot later,
/// and a flush in between must not extend the compaction to entries that a backup still needs.
#[derive(Clone, Default)]
pub(super) struct CompactionLimit(Arc<Mutex<AppliedState>>);

impl CompactionLimit {
    /// Allows compaction up to `flushed`.
    pub(super) fn raise(&self, flushed: AppliedState) {
        let mut limit = self.0.lock();
        if flushed.log_id > limit.log_id {
            *limit = flushed;
        }
    }

    /// Returns the earlier of `flushed` and the limit, if there is one.
    fn cap(&self, flushed: AppliedState) -> AppliedState {
        let limit = self.0.lock().clone();
        if limit.log_id.is_some() && limit.log_id < flushed.log_id {
            return limit;
        }
        flushed
    }
}

/// Snapshot builder that flushes only if nothing has been flushed yet. The snapshot reports the
/// flushed position to openraft, which compacts the log up to it.
pub(crate) struct FlushedSnapshotBuilder {
    pub(super) state: Arc<GroupStateStore>,
    pub(super) limit: CompactionLimit,
    pub(super) fault_injection: Option<FaultInjection>,
}

impl FlushedSnapshotBuilder {
    /// Snapshot of the flushed state; `None` if nothing is flushed.
    fn flushed_snapshot(&self) -> Option<Snapshot> {
        let flushed = match self.fault_injection {
            Some(FaultInjection::CutUnflushed) => self.state.applied(),
            _ => self.limit.cap(self.state.flushed()),
        };
        flushed.log_id?;
        Some(Snapshot {
            meta: snapshot_meta(&flushed),
            snapshot: SnapshotSource::CurrentState(Arc::clone(&self.state)),
        })
    }
}

impl RaftSnapshotBuilder<RaftTypes> for FlushedSnapshotBuilder {
    type SnapshotData = SnapshotSource;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        if let Some(snapshot) = self.flushed_snapshot() {
            return Ok(snapshot);
        }
        let state = Arc::clone(&self.state);
        run_blocking(move || state.flush()).await?.map_err(io::Error::other)?;
        self.flushed_snapshot().ok_or_else(|| io::Error::other("no entry has been applied yet"))
    }
}
