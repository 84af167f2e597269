//! Validation and installation of a state that [`catch_up`](super::catch_up) receives.

use std::{io, path::PathBuf};

use mailrook_types::NodeId;

use super::{
    raft_group::RaftGroup,
    snapshot::{SnapshotOffer, SnapshotSource},
    types::{LogId, Snapshot, SnapshotMeta, Vote},
    wire::WireVote,
};
use crate::{disk_reserve, log::decode_membership};

impl RaftGroup {
    /// Runs a transfer and records its outcome. Concurrent transfers are refused.
    pub(super) async fn run_transfer(
        &self,
        transfer: impl Future<Output = io::Result<WireVote>>,
    ) -> io::Result<WireVote> {
        let Ok(mut behind_at) = self.receiving.try_lock() else {
            return Err(io::Error::other("another snapshot transfer is in progress"));
        };
        // A suspended store is no base for a transfer, so the restart would wait for a second full copy.
        if self.state.is_rebuilt() {
            return Err(io::Error::other("the replica is restarting"));
        }
        *behind_at = Some(self.position());
        let received = transfer.await;
        *behind_at = Some(self.position());
        (self.catch_up).end(received.as_ref().err().map(io::Error::to_string));
        match &received {
            Ok(_) => {}
            // A full disk has already been logged.
            Err(error) if disk_reserve::is_disk_full(error.kind()) => {
                tracing::debug!(shard = %self.shard(), %error, "not enough disk space for a snapshot");
            }
            Err(error) => {
                tracing::warn!(shard = %self.shard(), %error, "cannot install a snapshot");
            }
        }
        received
    }

    /// Runs `work` until it completes or the replica stops.
    pub(super) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        tokio::select! {
            biased;
            _ = self.replica_state.wait_until(|_| false) => Err(io::Error::other("the replica is stopped")),
            done = work => done,
        }
    }

    /// Installs the received state in `folder`, and returns this replica's vote.
    pub(super) async fn install_folder(
        &self,
        from: NodeId,
        offer: &SnapshotOffer,
        folder: PathBuf,
    ) -> io::Result<WireVote> {
        // Validate the offer again, because the replica's state may have changed during the
        // transfer.
        let meta = self.check_offer(from, offer).await?;
        let snapshot = Snapshot { meta, snapshot: SnapshotSource::Folder(folder) };
        let installed = self
            .raft
            .install_full_snapshot(offer.vote.into(), snapshot)
            .await
            .map_err(io::Error::other)?;
        Ok((&installed.vote).into())
    }

    /// Validates the offer and returns the snapshot's metadata. An invalid snapshot would be fatal
    /// to openraft.
    pub(super) async fn check_offer(
        &self,
        from: NodeId,
        offer: &SnapshotOffer,
    ) -> io::Result<SnapshotMeta> {
        self.check_sender(from, offer.vote, true).map_err(io::Error::other)?;
        let last = LogId::from(offer.last);
        let membership = decode_membership(&offer.membership)?;
        if last.leader_id > Vote::from(offer.vote).leader_id {
            return Err(io::Error::other(
                "invalid snapshot: its last entry is from a later leader than the sender",
            ));
        }
        if *membership.log_id() > Some(last) {
            return Err(io::Error::other(
                "invalid snapshot: its membership is newer than its last entry",
            ));
        }
        let committed = self.raft.with_raft_state(|state| state.local_committed().copied());
        let committed = committed.await.map_err(io::Error::other)?;
        match committed.filter(|committed| last > *committed && last.index <= committed.index) {
            None => Ok(SnapshotMeta { last_log_id: Some(last), last_membership: membership }),
            Some(committed) => Err(io::Error::other(format!(
                "stale snapshot: it ends at {last}, but this replica has committed {committed}"
            ))),
        }
    }
}
