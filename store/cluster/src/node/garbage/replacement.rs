//! Replaces a replica that contains deleted mail when the disk is too full to reclaim the space.
//!
//! Both catch-up and garbage collection write new data before they free anything, whereas deleting
//! the entire replica needs no space. So the replica stops, and the controller removes it from its
//! group and adds a new one. Each replacement must free space, so this does not loop on a disk that
//! is simply too small.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_types::{NodeId, ShardId};

use crate::{
    ConsensusGroup, RaftRole, ScrubPeers,
    group::raft::{RaftGroup, catch_up::SpaceShortage},
    node::{NodeInner, scrub::peer_calls},
};

/// Stop cause that marks a replica for replacement.
///
/// It is compared as a whole: a replica keeps only its first stop cause, so a separate flag could
/// mark a replica that had stopped for damage.
const CAUSE: &str = "the disk is too full to reclaim the space of deleted mail, so the replica will be deleted and rebuilt";

/// Minimum space that replacing a replica must free, as a percentage of the replica's size and in
/// bytes.
const FREEABLE_PERCENT_MIN: u64 = 5;
const FREEABLE_BYTES_MIN: u64 = 1 << 20;

/// Minimum number of remaining voters, so that acknowledged mail never depends on a single disk.
const OTHER_VOTERS_MIN: usize = 2;

/// Maximum time since another replica was last verified by a scrub: twice the default scrub
/// interval.
const SCRUB_AGE_MAX: Duration = Duration::from_secs(28 * 86_400);

/// True if replacing the replica would free enough space to justify the transfer.
pub(super) fn is_worthwhile(shortage: &SpaceShortage) -> bool {
    shortage.freeable_bytes >= FREEABLE_BYTES_MIN.max(shortage.bytes / 100 * FREEABLE_PERCENT_MIN)
}

/// True if the replica stopped in order to be replaced. Its data is intact, so it is not
/// quarantined.
pub(in crate::node) fn is_given_up(group: &RaftGroup) -> bool {
    matches!(group.status().role, RaftRole::Stopped { cause } if cause == CAUSE)
}

/// Stops the first candidate replica that its group does not depend on. Replicas are replaced one
/// at a time, because the space freed by one may be enough for the rest.
pub(in crate::node) async fn give_up_replica(inner: Arc<NodeInner>, peers: &dyn ScrubPeers) {
    let candidates = std::mem::take(&mut *inner.garbage.to_replace.lock());
    if candidates.is_empty() || inner.groups().iter().any(|group| is_given_up(group)) {
        return;
    }
    let (own, node) = (inner.network.node_id(), Arc::downgrade(&inner));
    // The calls must not keep a closed node's data directory locked.
    drop(inner);
    for (shard, shortage) in candidates {
        if are_others_fit(own, shard, &shortage, peers).await
            && let Some(inner) = node.upgrade().filter(|inner| inner.reserve.is_full())
            && let Some(group) = inner.group(shard)
        {
            return group.stop(CAUSE);
        }
    }
}

/// True if every other voter is intact, is up to date, and has free disk space.
async fn are_others_fit(
    own: NodeId,
    shard: ShardId,
    shortage: &SpaceShortage,
    peers: &dyn ScrubPeers,
) -> bool {
    let call = peer_calls::confirm_intact(shard, SCRUB_AGE_MAX.as_secs() * 1_000, shortage.index);
    let mut others = shortage.voters.clone();
    others.retain(|voter| *voter != own.0);
    if others.len() < OTHER_VOTERS_MIN {
        return false;
    }
    let calls: Vec<_> = (others.into_iter())
        .map(|voter| peer_calls::send(peers, NodeId(voter), call.clone()))
        .collect();
    let responses = join_all(calls).await;
    (responses.iter()).all(|response| *response == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_is_replaced_only_for_a_gain() {
        for (mib, freeable_kib, expected) in [
            (100, 0, false),
            (100, 5_000, false),
            (100, 5_120, true),
            (1, 900, false),
        ] {
            let shortage = SpaceShortage {
                bytes: mib << 20,
                freeable_bytes: freeable_kib << 10,
                voters: Vec::new(),
                index: 0,
            };
            assert_eq!(is_worthwhile(&shortage), expected, "{shortage:?}");
        }
    }
}
