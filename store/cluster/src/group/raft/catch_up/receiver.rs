//! The replica's side of a catch-up: manages the staging store and disk space, and installs the
//! result.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mailrook_kv::{KvError, KvWriteBatch};
use mailrook_transport::NodeChannel;
use mailrook_types::{NodeId, ShardId};
use tokio::time::Instant;

use super::{
    CatchUpStatus, SpaceShortage,
    channel::CatchUpChannel,
    protocol::{LeaderMessage, OFFER, Offer, ReplicaMessage},
    reconciler::Reconciler,
};
use crate::{
    GroupError,
    disk_reserve::SpaceClaim,
    group::raft::{raft_group::RaftGroup, types::LogId, wire::WireVote},
    simulation::run_blocking,
    state::{StagingBase, StateStore, folder_bytes, state_size},
};

/// Retry delay after a transfer ran out of space, while the disk remains full. Each attempt
/// refetches whatever the previous one could not flush.
const NO_SPACE_RETRY_DELAY: Duration = Duration::from_secs(300);

/// If a catch-up starts within this time of the previous one, the leader is assumed to have
/// compacted its log past the state that was transferred.
const REPEAT_WITHIN: Duration = Duration::from_secs(30);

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
        // A send error means that the leader has disconnected. It will offer its state again.
        let _ = channel.send(&message).await;
    }

    /// Status of this replica's catch-up, if there is one.
    pub(crate) fn catch_up_status(&self) -> Option<CatchUpStatus> {
        (self.catch_up.status(self.shard)).filter(|_| self.is_running())
    }

    /// Returns the disk space shortage that prevents this replica from catching up, if any.
    pub(crate) fn catch_up_shortage(&self) -> Option<SpaceShortage> {
        self.catch_up.shortage()
    }

    /// True if the replica has resumed log replication since startup or the last transfer, which
    /// makes a partial transfer obsolete. This can happen if a new leader still has older log
    /// entries.
    pub(crate) fn has_needless_transfer(&self) -> bool {
        (self.receiving.try_lock()).is_ok_and(|behind_at| self.has_moved_on(*behind_at))
    }

    /// Deletes the leftovers of an obsolete transfer. Otherwise the staging store would keep
    /// deleted mail on disk indefinitely.
    pub(crate) async fn discard_needless_transfer(&self) {
        let mut behind_at = self.receiving.lock().await;
        if !self.has_moved_on(*behind_at) || !self.is_running() {
            return;
        }
        *behind_at = None;
        self.catch_up.clear();
        let state = Arc::clone(&self.state);
        if let Ok(Err(error)) = run_blocking(move || state.remove_staging()).await {
            tracing::warn!(shard = %self.shard, %error, "cannot delete the files of an incomplete state transfer");
        }
    }

    fn has_moved_on(&self, behind_at: Option<Option<LogId>>) -> bool {
        // A replica follows the log during its rebuild.
        !self.state.is_rebuilding() && behind_at.is_some_and(|position| position != self.position())
    }

    /// Returns the last log entry or the last applied entry, whichever is later.
    pub(in crate::group::raft) fn position(&self) -> Option<LogId> {
        self.log.last().max(self.state.applied().log_id)
    }

    async fn reconcile_and_install(
        &self,
        from: NodeId,
        channel: &mut CatchUpChannel,
    ) -> io::Result<WireVote> {
        let offer = match self.unless_stopped(channel.receive::<LeaderMessage>()).await? {
            (LeaderMessage::Failed(cause), _) => return Err(io::Error::other(cause)),
            (message, _) => OFFER.decode(message).map_err(io::Error::other)?,
        };
        if self.state.is_rebuilding() {
            if !self.is_own_learner(from, offer.snapshot.vote) {
                self.check_offer(from, &offer.snapshot).await?;
            }
            // The damaged tables are kept, so the transfer frees no space.
            self.fill_staging(&offer, 0, channel).await?;
            return self.install_rebuilt(from, &offer.snapshot).await;
        }
        let meta = self.check_offer(from, &offer.snapshot).await?;
        // If the offer is not newer, the acknowledgement of an earlier transfer was lost, and
        // openraft only needs to respond.
        if meta.last_log_id > self.state.applied().log_id {
            let state = Arc::clone(&self.state);
            let own_bytes = run_blocking(move || folder_bytes(&state.current_folder()?)).await??;
            let (own, members) = (self.network.node_id().0, meta.last_membership.membership());
            let is_voter = members.voter_ids().any(|id| id == own);
            // A quorum may need a voter, and a full disk has its own rules.
            let _claim = match is_voter || self.shard == ShardId::META || self.reserve.is_full() {
                true => None,
                false => Some(self.claim_space(own_bytes, offer.size.bytes).await?),
            };
            let filled = self.fill_staging(&offer, own_bytes, channel).await;
            if filled.as_ref().is_err_and(is_out_of_space) {
                self.catch_up.set_shortage(SpaceShortage {
                    bytes: own_bytes,
                    freeable_bytes: own_bytes.saturating_sub(offer.size.bytes),
                    voters: meta.last_membership.membership().voter_ids().collect(),
                    index: meta.last_log_id.map_or(0, |id| id.index),
                });
            }
            filled?;
        }
        self.install_folder(from, &offer.snapshot, self.state.staging_folder()).await
    }

    /// Claims the space that a learner still needs, so that its copy stops no other shard's mail.
    async fn claim_space(&self, own_bytes: u64, leader_bytes: u64) -> io::Result<SpaceClaim<'_>> {
        let present_bytes = own_bytes.max(self.staged_bytes().await?);
        self.reserve.claim_for_copy(leader_bytes.saturating_sub(present_bytes))
    }

    async fn staged_bytes(&self) -> io::Result<u64> {
        let folder = self.state.staging_folder();
        let bytes = run_blocking(move || folder_bytes(&folder).unwrap_or(0)).await?;
        Ok(bytes)
    }

    /// Deletes the staging store when the leader's state becomes smaller, and again each time that
    /// state shrinks by a tenth. Mail that has since been deleted may occupy space that the next
    /// attempt needs.
    async fn discard_outgrown_staging(&self, own_bytes: u64, leader_bytes: u64) -> io::Result<()> {
        let before = self.leader_bytes_at_discard.load(Ordering::Relaxed);
        let staged_bytes = self.staged_bytes().await?;
        if leader_bytes >= own_bytes.max(staged_bytes).min(before - before / 10) {
            return Ok(());
        }
        self.leader_bytes_at_discard.store(leader_bytes, Ordering::Relaxed);
        *self.catch_up_ran_out_at.lock() = None;
        let state = Arc::clone(&self.state);
        run_blocking(move || state.remove_staging()).await?
    }

    /// Reconciles the staging store with the leader's checkpoint, then closes it.
    async fn fill_staging(
        &self,
        offer: &Offer,
        own_bytes: u64,
        channel: &mut CatchUpChannel,
    ) -> io::Result<()> {
        let (reserve, leader_bytes) = (&self.reserve, offer.size.bytes);
        // On a full disk, fetching a much smaller state from scratch frees all the space of the old
        // state at once.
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
            self.discard_outgrown_staging(own_bytes, leader_bytes).await?;
            return Err(error);
        }
        let ran_out_at = *self.catch_up_ran_out_at.lock();
        if reserve.is_full()
            && !replaces_all
            && ran_out_at.is_some_and(|at| at.elapsed() < NO_SPACE_RETRY_DELAY)
        {
            let cause = "not enough disk space for the mail that the replica missed";
            return Err(io::Error::new(io::ErrorKind::StorageFull, cause));
        }
        let base = match replaces_all {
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
        let yields = yields_to_mail(self.shard, *self.caught_up_at.lock());
        let mut reconciler = Reconciler {
            staging: Arc::clone(&staging),
            replica: Some(Arc::clone(&self.state)),
            hasher: offer.hasher,
            body_keys: self.state_machine.body_key_decoder(),
            channel,
            traffic: &self.catch_up_traffic,
            progress: &self.catch_up,
            check_space: &check_space,
            log_appends: &|| if yields { self.log.node_appends() } else { 0 },
            is_urgent: false,
            is_rebuild: false,
        };
        let reconciled = self.unless_stopped(reconciler.run()).await;
        drop(reconciler);
        let record = reconciled.is_ok().then(|| offer.record.clone());
        let closed = run_blocking(move || close_staging(staging, record)).await?;
        let filled = reconciled.and(closed.map_err(io::Error::other));
        if filled.is_ok() {
            *self.caught_up_at.lock() = Some(Instant::now());
        }
        if filled.as_ref().is_err_and(is_out_of_space) {
            *self.catch_up_ran_out_at.lock() = Some(Instant::now());
        }
        if filled.as_ref().is_err_and(is_damage) {
            // The damage may be in a file that the staging store shares with the live state.
            let state = Arc::clone(&self.state);
            let emptied = run_blocking(move || state.reset_staging()).await?;
            emptied.map_err(io::Error::other)?;
        }
        filled
    }
}

/// True if the catch-up should pause while the node is storing mail. The meta group never pauses,
/// because all mail depends on it. Neither does a catch-up that closely follows another, because
/// the previous one was too slow: the leader compacted its log in the meantime.
fn yields_to_mail(shard: ShardId, caught_up_at: Option<Instant>) -> bool {
    shard != ShardId::META && caught_up_at.is_none_or(|at| at.elapsed() > REPEAT_WITHIN)
}

/// Flushes and closes the staging store. If the store is complete, `record` is written as its
/// applied position.
fn close_staging(staging: Arc<dyn StateStore>, record: Option<Vec<u8>>) -> Result<(), KvError> {
    let recorded = record.map_or(Ok(()), |record| staging.commit(KvWriteBatch::default(), record));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repeated_catch_up_and_meta_group_do_not_yield() {
        assert!(yields_to_mail(ShardId(1), None));
        assert!(!yields_to_mail(ShardId::META, None));
        let caught_up_at = Some(Instant::now());
        assert!(!yields_to_mail(ShardId(1), caught_up_at));
        tokio::time::advance(REPEAT_WITHIN * 2).await;
        assert!(yields_to_mail(ShardId(1), caught_up_at));
    }
}
