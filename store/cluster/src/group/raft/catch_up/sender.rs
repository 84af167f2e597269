//! The leader's side of a catch-up: creates the checkpoint and opens the stream to the replica.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_kv::KvError;
use mailrook_transport::{ClusterNetwork, LinkState, NodeCallError, NodeName, TrafficClass};
use mailrook_types::NodeId;
use tokio::time::Instant;

use super::{
    channel::CatchUpChannel,
    protocol::{LeaderMessage, Offer, PROBE, RecordHasher},
    source::Source,
};
use crate::{
    group::raft::{
        replica_client::ReplicaClientFactory,
        snapshot::snapshot_meta,
        snapshot_sender::{SnapshotRefused, TemporaryCheckpoint, build_offer},
        types::Vote,
        wire,
    },
    simulation::{fill_random, run_blocking},
    state::{Damage, GroupStateStore, state_size},
};

/// Timeout for the probe, which requires no work from the peer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that a node responds, before a checkpoint is created for it.
pub(in crate::group::raft) async fn probe(
    network: &dyn ClusterNetwork,
    to: NodeId,
) -> Result<(), NodeCallError> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let call = network.call(to, TrafficClass::Bulk, Bytes::from_static(PROBE), deadline);
    call.await.map(drop)
}

/// Sends a replica the parts of the current state that it is missing, and returns its vote once it
/// has installed them.
pub(in crate::group::raft) async fn send_differences(
    factory: &ReplicaClientFactory,
    to: NodeId,
    vote: Vote,
    state: Arc<GroupStateStore>,
    checkpoint_number: u64,
) -> io::Result<Vote> {
    let sent_state = Arc::clone(&state);
    let prepared = run_blocking(move || prepare(&sent_state, vote, checkpoint_number)).await?;
    let opening = wire::encode_stream_request(factory.shard);
    let stream = factory.network.open_stream(to, TrafficClass::Bulk, opening);
    let mut channel = CatchUpChannel(stream.map_err(io::Error::other)?);
    let keep_alive = channel.keep_alive();
    let serving = async {
        // The checkpoint is declared first, so that its store is closed before it is deleted.
        let (_checkpoint, source, offer) = prepared?;
        tracing::info!(shard = %factory.shard, to = %NodeName(to), "sending missing data to a lagging replica");
        channel.send(&LeaderMessage::Offer(offer)).await?;
        let (traffic, urgency) = (&factory.snapshots.traffic, factory.commits.urgency(to));
        source
            .serve(&mut channel, traffic, urgency, &|| replaces_missing_replica(factory, to))
            .await
    };
    let served: io::Result<wire::WireVote> = tokio::select! {
        biased;
        served = serving => served,
        never = keep_alive => match never {},
    };
    let error = match served {
        Ok(vote) => return Ok(vote.into()),
        Err(error) => error,
    };
    let own = (error.get_ref()).filter(|inner| inner.is::<KvError>() || inner.is::<Damage>());
    let Some(own) = own else {
        return Err(error);
    };
    let cause = format!("the leader cannot read its state: {own}");
    if let Some(damage) = own.downcast_ref::<Damage>() {
        state.report_damage(damage.clone());
    } else if let Some(KvError::Damaged(cause)) = own.downcast_ref::<KvError>() {
        // The checkpoint cannot be opened.
        state.report_damage(Damage::Unlocated(cause.clone()));
    }
    // Report the cause for the replica's status. A send error means that it has disconnected.
    let _ = channel.send(&LeaderMessage::Failed(cause.clone())).await;
    Err(io::Error::other(SnapshotRefused(cause)))
}

/// True if `to` is a learner in a group that has lost a voter: one is down, or was removed, which
/// leaves an even number, or only one after a quorum recovery. A move has one learner, so a second
/// one waits for an odd number of voters.
fn replaces_missing_replica(factory: &ReplicaClientFactory, to: NodeId) -> bool {
    let ((voters, learners), network) = (factory.commits.members(), &factory.network);
    let is_down =
        |id: &NodeId| *id != network.node_id() && network.link_state(*id) != LinkState::Up;
    let is_short = match voters.len() {
        _ if learners > 1 => true,
        1 => factory.replica_state.recovery_count() > 0,
        count => count.is_multiple_of(2) || voters.iter().any(is_down),
    };
    is_short && !voters.contains(&to)
}

/// Creates and opens a checkpoint, without reading any of its data.
fn prepare(
    state: &Arc<GroupStateStore>,
    vote: Vote,
    number: u64,
) -> io::Result<(TemporaryCheckpoint, Source, Offer)> {
    let folder = state.checkpoint_folder(&number.to_string());
    let applied = state.checkpoint(&folder).map_err(io::Error::other)?;
    let checkpoint = TemporaryCheckpoint { folder };
    let store = state.open_checkpoint(&checkpoint.folder);
    let store = store.map_err(io::Error::other)?;
    let mut hasher = RecordHasher([0; 32]);
    fill_random(&mut hasher.0)?;
    let offer = Offer {
        snapshot: build_offer(vote, &snapshot_meta(&applied))?,
        record: store.record().map_err(io::Error::other)?.unwrap_or_default(),
        size: state_size(&*store, &checkpoint.folder)?,
        hasher,
    };
    let live = Some(Arc::clone(state));
    Ok((checkpoint, Source { store, hasher, live }, offer))
}
