//! Compares a group's replicas. They apply the same commands, so they must be identical at the same
//! log index.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_cluster::Node;
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId};

use crate::{
    cluster_state::{ClusterState, fetch_cluster_state},
    digest::{
        ChunkForm, DigestError, PendingDigest, ReplicaDigest, digest_local_replica,
        digest_remote_replica,
    },
};

/// For each attempt, the number of entries past the last log index at which the replicas are
/// compared. Idle replicas are all at the last entry. Busy replicas must receive the target index
/// before they reach it, whether they apply ten or ten thousand commands per second.
const AHEAD: [u64; 6] = [0, 8, 64, 512, 4096, 16_384];

/// Timeout for a replica to report its position. It exceeds the replica's own timeout for reaching
/// an entry.
const BEGIN_MAX: Duration = Duration::from_secs(10);

/// Applied index and digest of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaCheck {
    /// Applied index of the state that was read.
    pub applied_index: u64,
    /// Digest of the replica; `None` if the replicas were not read because they were at different
    /// indexes.
    pub digest: Option<ReplicaDigest>,
}

/// Result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaComparison {
    /// All replicas could be read, and are equal.
    Equal,
    /// At least two replicas differ at the same entry.
    Differ,
    /// At least one replica could not be read; the others are equal.
    Unreadable,
    /// The replicas were at different indexes in every attempt, because they are under write load
    /// or catching up.
    NotComparable,
}

/// Result for each replica of a group, by node.
pub type ReplicaChecks = BTreeMap<NodeId, Result<ReplicaCheck, DigestError>>;

/// Reads and compares all replicas of a group, which takes time proportional to the stored data.
/// Cancelling the call cancels the reads on all nodes.
///
/// # Errors
/// Fails if the meta group is unreachable.
pub async fn compare_replicas(
    directory: &dyn AccountDirectory,
    shard: ShardId,
    node: &Arc<Node>,
    network: &Arc<dyn ClusterNetwork>,
) -> Result<(ReplicaComparison, ReplicaChecks), StoreError> {
    let stored = compare_in_form(directory, shard, ChunkForm::Stored, node, network).await?;
    if stored.0 != ReplicaComparison::Differ {
        return Ok(stored);
    }
    let decoded = compare_in_form(directory, shard, ChunkForm::Decoded, node, network).await?;
    Ok(match decoded.0 {
        ReplicaComparison::Equal | ReplicaComparison::Differ => decoded,
        // The difference stands unless it is explained.
        ReplicaComparison::Unreadable | ReplicaComparison::NotComparable => stored,
    })
}

async fn compare_in_form(
    directory: &dyn AccountDirectory,
    shard: ShardId,
    form: ChunkForm,
    node: &Arc<Node>,
    network: &Arc<dyn ClusterNetwork>,
) -> Result<(ReplicaComparison, ReplicaChecks), StoreError> {
    let mut copies = ReplicaChecks::new();
    for ahead in AHEAD {
        // Refetch the state, because reading the previous groups may have taken hours.
        let view = fetch_cluster_state(directory, node, network).await?;
        let readings = begin_digests(&view, shard, ahead, form, node, network).await;
        if are_at_same_index(&readings) {
            copies = finish(readings).await;
            break;
        }
        copies = (readings.into_iter())
            .map(|(member, reading)| (member, reading.map(|reading| without_digest(&reading))))
            .collect();
    }
    Ok((compare_digests(&copies), copies))
}

type PendingDigests = Vec<(NodeId, Result<PendingDigest, DigestError>)>;

async fn begin_digests(
    view: &ClusterState,
    shard: ShardId,
    ahead: u64,
    form: ChunkForm,
    node: &Arc<Node>,
    network: &Arc<dyn ClusterNetwork>,
) -> PendingDigests {
    let group = view.groups.iter().find(|group| group.shard == shard);
    let Some(status) = group.and_then(|group| group.status.as_ref()) else {
        return PendingDigests::new();
    };
    let index = status.last_index + ahead;
    let members = status.voters.iter().chain(&status.learners);
    let begun = members.map(|member| async move {
        let member = NodeId(*member);
        let reading = async {
            match member == node.node_id() {
                true => digest_local_replica(Arc::clone(node), shard, index, form).await,
                false => digest_remote_replica(member, shard, index, form, network).await,
            }
        };
        let begun = tokio::time::timeout(BEGIN_MAX, reading).await;
        (member, begun.unwrap_or(Err(DigestError::Timeout)))
    });
    join_all(begun).await
}

fn are_at_same_index(readings: &PendingDigests) -> bool {
    let mut indexes =
        (readings.iter()).filter_map(|(_, reading)| Some(reading.as_ref().ok()?.applied_index));
    let first = indexes.next();
    indexes.all(|index| Some(index) == first)
}

async fn finish(readings: PendingDigests) -> ReplicaChecks {
    let finished = readings.into_iter().map(|(member, reading)| async move {
        let copy = async {
            let reading = reading?;
            Ok(ReplicaCheck {
                digest: Some(reading.digest.await?),
                applied_index: reading.applied_index,
            })
        };
        (member, copy.await)
    });
    join_all(finished).await.into_iter().collect()
}

fn without_digest(reading: &PendingDigest) -> ReplicaCheck {
    ReplicaCheck { applied_index: reading.applied_index, digest: None }
}

fn compare_digests(copies: &ReplicaChecks) -> ReplicaComparison {
    let mut digests = copies.values().flatten().map(|copy| copy.digest);
    let first = digests.next().flatten();
    match first {
        _ if digests.any(|digest| digest != first) => ReplicaComparison::Differ,
        _ if copies.is_empty() || copies.values().any(Result::is_err) => {
            ReplicaComparison::Unreadable
        }
        None => ReplicaComparison::NotComparable,
        Some(_) => ReplicaComparison::Equal,
    }
}
