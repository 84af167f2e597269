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
use tokio::time::Instant;

use crate::{
    ConsensusGroup, GroupStatus, RepairStage, ScrubPeers,
    group::raft::{RaftGroup, StopCause, catch_up::SpaceShortage},
    node::{NodeInner, scrub::peer_calls},
};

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

/// Stops the first candidate replica that its group does not depend on. Replicas are replaced one
/// at a time, because the space freed by one may be enough for the rest.
pub(in crate::node) async fn give_up_replica(inner: Arc<NodeInner>, peers: &dyn ScrubPeers) {
    let candidates = std::mem::take(&mut *inner.garbage.to_replace.lock());
    if candidates.is_empty() || inner.groups().iter().any(|group| group.is_given_up()) {
        return;
    }
    let (own, node) = (inner.network.node_id(), Arc::downgrade(&inner));
    // The calls must not keep a closed node's data directory locked.
    drop(inner);
    for (shard, shortage) in candidates {
        let mut others = shortage.voters;
        others.retain(|voter| *voter != own.0);
        if others.len() >= OTHER_VOTERS_MIN
            && are_fit(others, shard, shortage.index, SCRUB_AGE_MAX, peers).await
            && let Some(inner) = node.upgrade().filter(|inner| inner.reserve.is_full())
            && let Some(group) = inner.group(shard)
        {
            return group.stop_for_replacement(StopCause::DiskFull);
        }
    }
}

/// Stops a log-only replica that keeps the log above its limit, if its group does not depend on it.
/// `blocked_since` keeps the time at which the first one was seen.
pub(in crate::node) async fn give_up_log_only_replica(
    node: &Weak<NodeInner>,
    peers: &dyn ScrubPeers,
    blocked_since: &mut Option<Instant>,
) {
    let at_limit = || node.upgrade().filter(|inner| is_log_at_limit(inner));
    let Some(own) = at_limit().map(|inner| inner.network.node_id()) else {
        *blocked_since = None;
        return;
    };
    let blocked = at_limit().map_or_else(Vec::new, |inner| blocked_rebuilds(&inner));
    for (status, stage) in blocked {
        let blocked_for = blocked_since.get_or_insert_with(Instant::now).elapsed();
        let mut others = status.voters.clone();
        others.retain(|voter| *voter != own.0);
        let is_learner = status.learners.contains(&own.0);
        let terms = log_only_terms(others.len(), is_learner, stage, blocked_for);
        let (shard, index) = (status.shard, status.committed_index);
        if let Some((cause, scrub_age)) = terms
            && !status.changing
            && are_fit(others, shard, index, scrub_age, peers).await
            && let Some(inner) = at_limit()
            && let Some(group) = inner.group(shard)
            && is_rebuild_blocked(&inner, &group)
        {
            return group.stop_for_replacement(cause);
        }
    }
}

/// Returns the stop cause of a blocked log-only replica, and the maximum age of the other voters'
/// scrub passes; `None` if the group needs its vote.
///
/// The tables may have the last intact copy of a body. So they are deleted only if the new replica
/// needs their space, and the other voters have been read in full since.
fn log_only_terms(
    other_voters: usize,
    is_learner: bool,
    stage: RepairStage,
    blocked_for: Duration,
) -> Option<(StopCause, Duration)> {
    match other_voters {
        OTHER_VOTERS_MIN.. if stage == RepairStage::NoSpace => {
            Some((StopCause::LogFull, blocked_for.min(SCRUB_AGE_MAX)))
        }
        0 => None,
        1 if !is_learner => None,
        _ => Some((StopCause::LogFullWithQuarantine, SCRUB_AGE_MAX)),
    }
}

fn is_log_at_limit(inner: &NodeInner) -> bool {
    inner.log.store().map_or(0, |log| log.used_bytes()) >= inner.log_bytes_max
}

fn blocked_rebuilds(inner: &NodeInner) -> Vec<(GroupStatus, RepairStage)> {
    let groups = inner.groups().into_iter();
    groups
        .filter(|group| is_rebuild_blocked(inner, group))
        .map(|group| (group.status(), inner.repair_stage(group.shard())))
        .collect()
}

/// True for a log-only replica whose rebuild makes no progress.
fn is_rebuild_blocked(inner: &NodeInner, group: &RaftGroup) -> bool {
    let replica = group.capabilities();
    let failures = group.catch_up_status().map_or(0, |status| status.failures);
    let lacks_space = inner.repair_stage(group.shard()) == RepairStage::NoSpace;
    replica.is_running && !replica.can_serve() && (failures >= FAILED_REBUILDS_MAX || lacks_space)
}

/// True if each of these voters was found intact within `scrub_age`, has applied entry `index`, and
/// has free disk space.
async fn are_fit(
    voters: Vec<u64>,
    shard: ShardId,
    index: u64,
    scrub_age: Duration,
    peers: &dyn ScrubPeers,
) -> bool {
    let age_ms = u64::try_from(scrub_age.as_millis()).unwrap_or(u64::MAX);
    let call = peer_calls::confirm_intact(shard, age_ms, index);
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
    fn failed_tables_are_deleted_only_for_space_and_after_a_new_scrub() {
        let minute = Duration::from_secs(60);
        let kept = Some((StopCause::LogFullWithQuarantine, SCRUB_AGE_MAX));
        for (others, is_learner, stage, expected) in [
            (2, false, RepairStage::NoSpace, Some((StopCause::LogFull, minute))),
            (2, false, RepairStage::Rebuilding, kept.clone()),
            (1, true, RepairStage::NoSpace, kept),
            (1, false, RepairStage::NoSpace, None),
            (0, false, RepairStage::NoSpace, None),
        ] {
            assert_eq!(log_only_terms(others, is_learner, stage, minute), expected);
        }
    }

    #[test]
    fn replica_is_replaced_only_for_a_gain() {
        for (mib, freeable_kib, expected) in
            [(100, 0, false), (100, 5_000, false), (100, 5_120, true), (1, 900, false)]
        {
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
