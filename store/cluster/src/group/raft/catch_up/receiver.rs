//! The replica's side of a catch-up: its staging store, the disk space, and the installation.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mailrook_kv::{KvError, KvWriteBatch};
use mailrook_transport::NodeChannel;
use mailrook_types::NodeId;
use tokio::time::Instant;

use super::{
    CatchUpStatus,
    channel::{CatchUpChannel, out_of_turn},
    protocol::{LeaderMessage, Offer, ReplicaMessage},
    reconciler::Reconciler,
};
use crate::{
    GroupError,
    group::raft::{raft_group::RaftGroup, types::LogId, wire::WireVote},
    simulation::run_blocking,
    state::{StagingBase, StateStore, folder_bytes, state_size},
};

/// Delay after a transfer that ran out of disk space, while the disk stays full. Each attempt fetches again what
/// the last one could not flush.
const NO_SPACE_RETRY_DELAY: Duration = Duration::from_secs(300);

impl RaftGroup {
    /// Catches up with the state that a leader offers on this stream.
    pub(crate) async fn receive_differences(&self, from: NodeId, stream: NodeChannel) {
        let mut channel = CatchUpChannel(stream);
        let keep_alive = channel.keep_alive();
        let received = tokio::select! {
            biased;
            received = self.run_transfer(self.reconcile_and_install(from, &mut channel)) => received,
            never = keep_alive => match never {},
        };
        let message = match received {
            Ok(vote) => ReplicaMessage::Installed(vote),
            Err(error) => ReplicaMessage::Failed(error.to_string()),
        };
        // An error means that the leader has gone. It will offer its state again.
        let _ = channel.send(&message).await;
    }

    /// Status of this replica's catch-up, if there is one.
    pub(crate) fn catch_up_status(&self) -> Option<CatchUpStatus> {
        (self.catch_up.status(self.shard)).filter(|_| self.is_running())
    }

    /// Deletes what an unfinished transfer has left, once the replica follows a log again: a new leader's may
    /// reach further back. The staging store would keep deleted mail on the disk for good. Blocks.
    pub(crate) fn discard_needless_transfer(&self) {
        let Ok(mut behind_at) = self.receiving.try_lock() else {
            return;
        };
        if behind_at.is_some_and(|position| position != self.position()) {
            *behind_at = None;
            self.catch_up.clear();
            if let Err(error) = self.state.remove_transfer_folders() {
                tracing::warn!(shard = %self.shard, %error, "the files of an unfinished transfer could not be deleted");
            }
        }
    }

    /// End of the log or of the state, whichever is later.
    pub(in crate::group::raft) fn position(&self) -> Option<LogId> {
        self.log.last().max(self.state.applied().log_id)
    }

    async fn reconcile_and_install(
        &self,
        from: NodeId,
        channel: &mut CatchUpChannel,
    ) -> io::Result<WireVote> {
        let offer = match self
            .unless_stopped(channel.receive::<LeaderMessage>())
            .await?
        {
            (LeaderMessage::Offer(offer), _) => offer,
            (LeaderMessage::Failed(cause), _) => return Err(io::Error::other(cause)),
            _ => return Err(out_of_turn()),
        };
        let meta = self.check_offer(from, &offer.snapshot).await?;
        // Otherwise the confirmation of an earlier transfer was lost, and the engine only answers.
        if meta.last_log_id > self.state.applied().log_id {
            self.fill_staging(&offer, channel).await?;
        }
        self.install_folder(from, &offer.snapshot, self.state.staging_folder())
            .await
    }

    /// Deletes the staging store once the leader's state has shrunk by a tenth. It may have used up the space that
    /// the next attempt needs, for mail that is deleted by now.
    async fn discard_outgrown_staging(&self, own_bytes: u64, leader_bytes: u64) -> io::Result<()> {
        let before = self.leader_bytes_at_discard.load(Ordering::Relaxed);
        if leader_bytes >= own_bytes.min(before - before / 10) {
            return Ok(());
        }
        self.leader_bytes_at_discard
            .store(leader_bytes, Ordering::Relaxed);
        let state = Arc::clone(&self.state);
        run_blocking(move || state.remove_transfer_folders()).await?
    }

    /// Makes the staging store equal to the leader's checkpoint, and closes it.
    async fn fill_staging(&self, offer: &Offer, channel: &mut CatchUpChannel) -> io::Result<()> {
        let state = Arc::clone(&self.state);
        let own_bytes = run_blocking(move || folder_bytes(&state.current_folder()?)).await??;
        let (reserve, leader_bytes) = (&self.reserve, offer.size.bytes);
        // On a full disk, a copy of a much smaller state frees the space of the whole old one at once.
        let replaces_all = reserve.is_full()
            && (reserve.check_snapshot(own_bytes, leader_bytes, leader_bytes)).is_ok();
        let check_space = || -> io::Result<()> {
            let no_space = |error: GroupError| io::Error::new(io::ErrorKind::StorageFull, error);
            if !replaces_all {
                reserve.check_replicated_entries(0).map_err(no_space)?;
            }
            (reserve.check_snapshot(own_bytes, leader_bytes, 0)).map_err(no_space)
        };
        if let Err(error) = check_space() {
            self.discard_outgrown_staging(own_bytes, leader_bytes)
                .await?;
            return Err(error);
        }
        let ran_out_at = *self.catch_up_ran_out_at.lock();
        if reserve.is_full()
            && !replaces_all
            && ran_out_at.is_some_and(|at| at.elapsed() < NO_SPACE_RETRY_DELAY)
        {
            let cause = "the missed mail does not fit on the disk";
            return Err(io::Error::new(io::ErrorKind::StorageFull, cause));
        }
        let base = match replaces_all || self.state.is_damaged() {
            true => StagingBase::Empty,
            false => StagingBase::OwnState,
        };
        let state = Arc::clone(&self.state);
        let opened = run_blocking(move || {
            let staging = state.open_staging(base).map_err(io::Error::other)?;
            let size = state_size(&*staging, &state.staging_folder())?;
            Ok::<_, io::Error>((staging, size))
        });
        let (staging, size) = opened.await??;
        let missing_bytes = leader_bytes.saturating_sub(size.bytes);
        self.catch_up.begin(offer.size.records, missing_bytes);
        let mut reconciler = Reconciler {
            staging: Arc::clone(&staging),
            hasher: offer.hasher,
            body_keys: self.state_machine.body_key_decoder(),
            channel,
            traffic: &self.catch_up_traffic,
            progress: &self.catch_up,
            check_space: &check_space,
        };
        let reconciled = self.unless_stopped(reconciler.run()).await;
        drop(reconciler);
        let record = reconciled.is_ok().then(|| offer.record.clone());
        let closed = run_blocking(move || close_staging(staging, record)).await?;
        let filled = reconciled.and(closed.map_err(io::Error::other));
        if filled.as_ref().is_err_and(is_out_of_space) {
            *self.catch_up_ran_out_at.lock() = Some(Instant::now());
        }
        if filled.as_ref().is_err_and(is_damage) {
            // The damage may be in a file that it shares with the state.
            let state = Arc::clone(&self.state);
            let emptied = run_blocking(move || state.reset_staging()).await?;
            emptied.map_err(io::Error::other)?;
        }
        filled
    }
}

/// Flushes and closes the staging store. A complete one gets the record of its position.
fn close_staging(staging: Arc<dyn StateStore>, record: Option<Vec<u8>>) -> Result<(), KvError> {
    let recorded = record.map_or(Ok(()), |record| {
        staging.commit(KvWriteBatch::default(), record)
    });
    let flushed = recorded.and_then(|()| staging.flush());
    staging.close();
    flushed
}

fn is_out_of_space(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    error.kind() == io::ErrorKind::StorageFull || matches!(inner, Some(KvError::Full(_)))
}

fn is_damage(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    matches!(inner, Some(KvError::Damaged(_)))
}
