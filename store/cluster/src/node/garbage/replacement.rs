//! Replaces a replica that contains deleted mail when the disk is too full to reclaim the space.
//!
//! Both catch-up and garbage collection write new data before they free anything, whereas deleting
//! the entire replica needs no space. So the replica stops, and the controller removes it from its
//! group and adds a new one. Each replacement must free space, so this does not loop on a disk that
//! is simply too small.
//!
//! A log-only replica that cannot be rebuilt is replaced in the same way, because its log cannot be
//! purged, and would fill the disk.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::join_all;
use mailrook_types::{NodeId, ShardId};

use crate::{
    ConsensusGroup, RaftRole, RepairStage, ScrubPeers,
    group::raft::{RaftGroup, catch_up::SpaceShortage},
    node::{NodeInner, scrub::peer_calls},
};

/// Stop cause that marks a replica for replacement.
///
/// It is compared as a whole: a replica keeps only its first stop cause, so a separate flag could
/// mark a replica that had stopped for damage.
const CAUSE: &str = "the disk is too full to reclaim the space of deleted mail, so the replica will be deleted and rebuilt";

/// Like [`CAUSE`], for a log-only replica.
const LOG_CAUSE: &str = "the tables cannot be rebuilt and the Raft log has reached store.log_max, so the replica will be deleted and created again";

/// Stop cause of a log-only learner whose tables are kept, because they are the only second copy.
const LOG_CAUSE_OF_SECOND_COPY: &str = "the tables cannot be rebuilt and the Raft log has reached store.log_max, so the replica will be quarantined and created again";

/// Consecutive transfers without progress after which a rebuild counts as blocked.
const FAILED_REBUILDS_MAX: u32 = 3;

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

/// True if the replica stopped in order to be replaced. Other replicas have its data, so it is not
/// quarantined.
pub(in crate::node) fn is_given_up(group: &RaftGroup) -> bool {
    matches!(group.status().role, RaftRole::Stopped { cause } if cause == CAUSE || cause == LOG_CAUSE)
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
        let mut others = shortage.voters;
        others.retain(|voter| *voter != own.0);
        if others.len() >= OTHER_VOTERS_MIN
            && are_fit(others, shard, shortage.index, peers).await
            && let Some(inner) = node.upgrade().filter(|inner| inner.reserve.is_full())
            && let Some(group) = inner.group(shard)
        {
            return group.stop(CAUSE);
        }
    }
}

/// Stops a log-only replica that keeps the log above its limit, if its group does not depend on it.
pub(in crate::node) async fn give_up_log_only_replica(
    node: &Weak<NodeInner>,
    peers: &dyn ScrubPeers,
) {
    let Some(own) = node.upgrade().map(|inner| inner.network.node_id()) else {
        return;
    };
    let statuses = Vec::from_iter(blocked_rebuilds(node).iter().map(|group| group.status()));
    for status in statuses {
        let mut others = status.voters.clone();
        others.retain(|voter| *voter != own.0);
        let cause = match others.len() {
            _ if status.changing => continue,
            OTHER_VOTERS_MIN.. => LOG_CAUSE,
            1 if status.learners.contains(&own.0) => LOG_CAUSE_OF_SECOND_COPY,
            _ => continue,
        };
        if !are_fit(others, status.shard, status.committed_index, peers).await {
            continue;
        }
        let mut still_blocked = blocked_rebuilds(node).into_iter();
        if let Some(group) = still_blocked.find(|group| group.shard() == status.shard) {
            return group.stop_for_replacement(cause);
        }
    }
}

/// Returns the log-only replicas whose rebuild makes no progress, once the log is at its limit.
fn blocked_rebuilds(node: &Weak<NodeInner>) -> Vec<Arc<RaftGroup>> {
    let Some(inner) = node.upgrade() else {
        return Vec::new();
    };
    let log_bytes = || inner.log.store().map_or(0, |log| log.used_bytes());
    let mut groups = inner.groups();
    groups.retain(|group| {
        let replica = group.capabilities();
        let failures = group.catch_up_status().map_or(0, |status| status.failures);
        let is_blocked = failures >= FAILED_REBUILDS_MAX
            || inner.repair_stage(group.shard()) == RepairStage::NoSpace;
        is_blocked
            && replica.is_running
            && !replica.can_serve()
            && log_bytes() >= inner.log_bytes_max
    });
    groups
}

/// True if each of these voters is intact, has applied entry `index`, and has free disk space.
async fn are_fit(voters: Vec<u64>, shard: ShardId, index: u64, peers: &dyn ScrubPeers) -> bool {
    let call = peer_calls::confirm_intact(shard, SCRUB_AGE_MAX.as_secs() * 1_000, index);
    let calls: Vec<_> = (voters.into_iter())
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
