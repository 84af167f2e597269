//! The leader's side of a catch-up: its checkpoint, and the stream to the replica.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_kv::KvError;
use mailrook_transport::{ClusterNetwork, NodeCallError, NodeName, TrafficClass};
use mailrook_types::NodeId;
use tokio::time::Instant;

use super::{
    channel::CatchUpChannel,
    protocol::{LeaderMessage, Offer, PROBE, PROBE_REFUSAL, RecordHasher},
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
    state::{DamagedChunk, GroupStateStore, state_size},
};

/// Time for a node to answer the probe, which takes no work.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Asks a node whether it can catch up by differences. False for a release that only receives files.
pub(in crate::group::raft) async fn probe(
    network: &dyn ClusterNetwork,
    to: NodeId,
) -> Result<bool, NodeCallError> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let call = network.call(to, TrafficClass::Bulk, Bytes::from_static(PROBE), deadline);
    match call.await {
        Ok(_highest_version) => Ok(true),
        // Any other refusal, as of a node that is starting, must not lead to a transfer of everything.
        Err(NodeCallError::Refused { cause, .. }) if cause.contains(PROBE_REFUSAL) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Sends a replica what it lacks of the present state, and returns its vote once that is installed.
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
        tracing::info!(shard = %factory.shard, to = %NodeName(to), "sending a replica what it lacks");
        channel.send(&LeaderMessage::Offer(offer)).await?;
        source.serve(&mut channel, &factory.snapshots.traffic).await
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
    let own = (error.get_ref()).filter(|inner| inner.is::<KvError>() || inner.is::<DamagedChunk>());
    let Some(own) = own else {
        return Err(error);
    };
    let cause = format!("the leader cannot read its state: {own}");
    if let Some(chunk) = own.downcast_ref::<DamagedChunk>() {
        // The group may lack a replica already, and would lose its quorum if this one stopped.
        state.report_damaged_chunk(chunk.clone());
    } else if matches!(own.downcast_ref::<KvError>(), Some(KvError::Damaged(_)))
        && !factory.replica_state.is_sole_voter()
    {
        // As after any damaged read: another replica may have it intact.
        tracing::error!(shard = %factory.shard, cause, "the group stops on this node");
        factory.replica_state.stop(&cause);
    }
    // For the replica's status. An error means that it has gone.
    let _ = channel.send(&LeaderMessage::Failed(cause.clone())).await;
    Err(io::Error::other(SnapshotRefused(cause)))
}

/// Creates and opens a checkpoint. Nothing of it is read yet.
fn prepare(
    state: &GroupStateStore,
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
        snapshot: build_offer(vote, &snapshot_meta(&applied), Vec::new())?,
        record: store
            .record()
            .map_err(io::Error::other)?
            .unwrap_or_default(),
        size: state_size(&*store, &checkpoint.folder)?,
        hasher,
    };
    Ok((checkpoint, Source { store, hasher }, offer))
}
