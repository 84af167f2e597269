//! Entry point for all outbound state transfers, which it limits and spaces out. See [`catch_up`].

use std::{
    collections::HashMap,
    fs, io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_pacing::Backoff;
use mailrook_transport::NodeName;
use mailrook_types::{NodeId, ShardId};
use openraft::error::{NetworkError, StreamingError, Unreachable};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::{sync::Semaphore, time::Instant};

use super::{
    catch_up::{self, CatchUpTraffic, LogPins},
    replica_client::ReplicaClientFactory,
    replication_backlog::ReplicationBacklogs,
    snapshot::{SnapshotOffer, SnapshotSource},
    types::{RaftTypes, SnapshotMeta, Vote},
    wire::WireLogId,
};
use crate::{log::encode_membership, simulation};

/// Maximum number of shard snapshots that a node sends concurrently. Each holds a checkpoint and
/// pins a log.
const SNAPSHOTS_SENDING_MAX: usize = 2;

/// Maximum number of urgent transfers, which do not wait for the others.
const URGENT_SENDING_MAX: usize = 4;

/// Sends snapshots for all groups on a node. Clones share the concurrency limit.
#[derive(Clone)]
pub(crate) struct SnapshotSender {
    permits: Arc<Semaphore>,
    urgent_permits: Arc<Semaphore>,
    /// Number of the next checkpoint.
    next_checkpoint: Arc<AtomicU64>,
    refusals: Arc<Mutex<Refusals>>,
    pub(crate) traffic: Arc<CatchUpTraffic>,
    pub(crate) log_pins: LogPins,
    pub(super) backlogs: ReplicationBacklogs,
}

/// Replicas that refused their last snapshot, with the time of the next offer and the current
/// backoff.
type Refusals = HashMap<(ShardId, NodeId), (Instant, Backoff)>;

/// Initial backoff after a replica refuses a snapshot, for example for lack of space. It grows up
/// to the maximum, because each offer creates a checkpoint.
const OFFER_RETRY_MIN: Duration = Duration::from_millis(250);
const OFFER_RETRY_MAX: Duration = Duration::from_secs(30);

/// Error with the receiver's reason for refusing a snapshot.
#[derive(Debug, Error)]
#[error("{0}")]
pub(super) struct SnapshotRefused(pub(super) String);

#[cfg(test)]
impl Default for SnapshotSender {
    fn default() -> SnapshotSender {
        SnapshotSender::new(u64::MAX)
    }
}

/// Checkpoint directory that is deleted when the transfer ends.
pub(super) struct TemporaryCheckpoint {
    pub(super) folder: PathBuf,
}

impl Drop for TemporaryCheckpoint {
    fn drop(&mut self) {
        let folder = std::mem::take(&mut self.folder);
        let remove = move || {
            if let Err(error) = fs::remove_dir_all(&folder) {
                tracing::warn!(folder = %folder.display(), %error, "cannot delete a checkpoint after sending it; it remains until the next start");
            }
        };
        if simulation::is_active() {
            return remove();
        }
        // Runs in the background, because there may be many files.
        tokio::task::spawn_blocking(remove);
    }
}

fn streaming_error(error: impl Into<io::Error>) -> StreamingError<RaftTypes> {
    StreamingError::Network(NetworkError::new(&error.into()))
}

fn unreachable_error(error: &(impl std::error::Error + 'static)) -> StreamingError<RaftTypes> {
    StreamingError::Unreachable(Unreachable::new(error))
}

impl SnapshotSender {
    /// Creates a node's snapshot sender. Inbound and outbound transfers share the rate limit.
    pub(crate) fn new(bytes_per_second: u64) -> SnapshotSender {
        SnapshotSender {
            permits: Arc::new(Semaphore::new(SNAPSHOTS_SENDING_MAX)),
            urgent_permits: Arc::new(Semaphore::new(URGENT_SENDING_MAX)),
            next_checkpoint: Arc::default(),
            refusals: Arc::default(),
            traffic: Arc::new(CatchUpTraffic::new(bytes_per_second)),
            log_pins: LogPins::default(),
            backlogs: ReplicationBacklogs::default(),
        }
    }

    /// Acquires all permits, to simulate long-running transfers.
    #[cfg(test)]
    pub(crate) async fn occupy(&self) -> tokio::sync::OwnedSemaphorePermit {
        let permits = Arc::clone(&self.permits).acquire_many_owned(SNAPSHOTS_SENDING_MAX as u32);
        permits.await.unwrap()
    }

    /// Sends a snapshot, and returns the receiver's vote once it is installed.
    ///
    /// If the transfer cannot start at once, the call waits and then fails, so that openraft
    /// retries it. openraft resumes replication from the position that the state had at the time of
    /// the call, and those entries are pinned only during a transfer.
    pub(super) async fn send_snapshot(
        &self,
        factory: &ReplicaClientFactory,
        to: NodeId,
        vote: Vote,
        source: SnapshotSource,
    ) -> Result<Vote, StreamingError<RaftTypes>> {
        let SnapshotSource::CurrentState(state) = source else {
            let cause = "a received snapshot can only be installed, not forwarded";
            return Err(streaming_error(io::Error::other(cause)));
        };
        let waited = || unreachable_error(&io::Error::other("the snapshot transfer was postponed"));
        let refused = self.refusals.lock().get(&(factory.shard, to)).copied();
        if let Some((retry_at, _)) = refused.filter(|(retry_at, _)| *retry_at > Instant::now()) {
            tokio::time::sleep_until(retry_at).await;
            return Err(waited());
        }
        let probed = catch_up::probe(&*factory.network, to).await;
        probed.map_err(|error| unreachable_error(&error))?;
        let urgency = factory.commits.urgency(to);
        let is_urgent = urgency.is_urgent();
        let permits = match is_urgent {
            true => &self.urgent_permits,
            false => &self.permits,
        };
        // The meta group bypasses the limit, because it is small and all shards depend on it.
        let permit = (factory.shard != ShardId::META).then(|| permits.try_acquire());
        let Ok(_permit) = permit.transpose() else {
            // The semaphore is never closed.
            match is_urgent {
                true => drop(permits.acquire().await),
                false => urgency.unless_urgent(permits.acquire()).await,
            }
            return Err(waited());
        };
        let pin = self.log_pins.pin(factory.shard);
        let number = self.next_checkpoint.fetch_add(1, Ordering::Relaxed);
        let sent = catch_up::send_differences(factory, to, vote, state, number).await;
        self.note_refusal((factory.shard, to), sent.as_ref().err());
        let vote = sent.map_err(streaming_error)?;
        pin.hand_over();
        tracing::info!(shard = %factory.shard, to = %NodeName(to), "the peer installed the snapshot");
        Ok(vote)
    }

    /// True if a replica of the shard keeps refusing snapshots, for example for lack of space.
    pub(crate) fn is_refused(&self, shard: ShardId) -> bool {
        // The map may still contain entries for replicas that have been removed.
        self.refusals.lock().iter().any(|(receiver, (retry_at, _))| {
            receiver.0 == shard && retry_at.elapsed() < OFFER_RETRY_MAX
        })
    }

    fn note_refusal(&self, receiver: (ShardId, NodeId), error: Option<&io::Error>) {
        let mut refused = self.refusals.lock();
        let is_refusal =
            |error: &io::Error| error.get_ref().is_some_and(|inner| inner.is::<SnapshotRefused>());
        if !error.is_some_and(is_refusal) {
            refused.remove(&receiver);
            return;
        }
        let first = Backoff::new(OFFER_RETRY_MIN, OFFER_RETRY_MAX);
        let mut backoff = refused.get(&receiver).map_or(first, |(_, backoff)| *backoff);
        let retry_at = Instant::now() + backoff.next_delay();
        refused.insert(receiver, (retry_at, backoff));
    }
}

pub(super) fn build_offer(vote: Vote, meta: &SnapshotMeta) -> io::Result<SnapshotOffer> {
    let last = meta.last_log_id.as_ref();
    Ok(SnapshotOffer {
        vote: (&vote).into(),
        last: last
            .map(WireLogId::from)
            .ok_or_else(|| io::Error::other("no entry has been applied yet"))?,
        membership: encode_membership(&meta.last_membership),
        file_count: 0,
    })
}
