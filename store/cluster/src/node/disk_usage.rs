//! Measures how much of the disk is used, and by which replicas.
//!
//! Listing a large node's files takes seconds, so it has its own thread, and reports show its last
//! result.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::mpsc::Receiver,
    time::{Duration, Instant},
};

use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

use super::{
    NodeInner,
    disk_growth::{DiskGrowth, GrowthSample},
    maintenance::wait,
};
use crate::{ConsensusGroup as _, state::folder_bytes};

const TICK: Duration = Duration::from_millis(500);

/// Age at which a measurement is repeated although little has changed.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Time that a file system may take to free a dropped replica. A quarantined one is never freed.
const FREEING_MAX: Duration = Duration::from_secs(300);

/// One measurement of a node's disk. Nodes send it to each other, so its encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    /// Size of the file system, without the space that only root may use.
    pub total_bytes: u64,
    /// Space that is not available for mail, including other data and the reserve.
    pub used_bytes: u64,
    /// Size of each replica, complete or not.
    pub replica_bytes: BTreeMap<ShardId, u64>,
    /// True while `used_bytes` still includes a replica that was dropped.
    pub is_freeing: bool,
    /// Replicas that the node gave up to make space, and has not received again.
    pub given_up: BTreeSet<ShardId>,
    /// Days until the disk is full at the last week's growth; `None` without growth or history.
    pub days_left: Option<u64>,
}

/// Measures the disk until the node stops, and lets an automatic reserve follow its size.
pub(super) fn run(inner: &NodeInner, stop: &Receiver<()>) {
    let mut growth = DiskGrowth::open(inner.dir.root().join("disk-growth"));
    let (mut last, mut measured_at) = (DiskUsage::default(), Instant::now());
    let (mut dropped, mut reserved_for_bytes) = (DroppedReplicas::default(), 0);
    let mut given_up = BTreeSet::new();
    loop {
        let groups = inner.groups();
        for group in &groups {
            match group.is_given_up() {
                true => given_up.insert(group.shard()),
                false => given_up.remove(&group.shard()),
            };
        }
        let shards: Vec<ShardId> = groups.iter().map(|group| group.shard()).collect();
        let is_steady = groups.iter().all(|group| {
            let own = inner.network.node_id().0;
            group.status().voters.contains(&own) && group.catch_up_status().is_none()
        });
        drop(groups);
        let is_due = |now: &DiskUsage| {
            let change = now.used_bytes.abs_diff(last.used_bytes)
                + now.total_bytes.abs_diff(last.total_bytes);
            change > now.total_bytes / 1000
                || !last.replica_bytes.keys().eq(&shards)
                || measured_at.elapsed() >= AGE_MAX
        };
        if let Some(before) = file_system(inner).filter(is_due) {
            if let Some(min_bytes) = inner.automatic_reserve_min
                && before.total_bytes > reserved_for_bytes + reserved_for_bytes / 100
            {
                inner.reserve.resize(inner.dir.grow_reserve(min_bytes, &*inner.reserve.space));
                reserved_for_bytes = before.total_bytes;
            }
            let sized = |shard: &ShardId| (*shard, replica_bytes(&inner.dir.group_path(*shard)));
            let replica_bytes = shards.iter().map(sized).collect();
            let mut usage = DiskUsage { replica_bytes, ..file_system(inner).unwrap_or(before) };
            // The log and the reserve do not grow with the mail.
            let log_bytes = inner.log.store().map_or(0, |log| log.used_bytes());
            let bytes = usage.used_bytes.saturating_sub(log_bytes + inner.reserve.reserve_bytes());
            measured_at = Instant::now();
            usage.is_freeing = dropped.still_take_space(&last, &usage, bytes, measured_at);
            let replicas = (is_steady && !usage.is_freeing).then_some(shards);
            growth.record(GrowthSample { time_ms: inner.clock.now_ms(), bytes, replicas });
            let left_bytes = usage.total_bytes - usage.used_bytes;
            usage.given_up.clone_from(&given_up);
            usage.days_left = growth.bytes_per_day().map(|rate| left_bytes / rate);
            *inner.disk_usage.lock() = Some(usage.clone());
            last = usage;
        }
        if !wait(stop, TICK) {
            return;
        }
    }
}

fn file_system(inner: &NodeInner) -> Option<DiskUsage> {
    let space = &inner.reserve.space;
    let (used, free) = (space.used_bytes()?, space.free_bytes().ok()?);
    let total_bytes = used.saturating_add(free);
    let used_bytes = used.saturating_add(inner.reserve.reserve_bytes()).min(total_bytes);
    // Some network file systems report no size.
    (total_bytes > 0).then(|| DiskUsage { total_bytes, used_bytes, ..DiskUsage::default() })
}

/// Size of the largest store in a replica's directory. Checkpoints share their files with it.
fn replica_bytes(path: &Path) -> u64 {
    let stores = fs::read_dir(path).into_iter().flatten().flatten();
    stores.filter_map(|store| folder_bytes(&store.path()).ok()).max().unwrap_or(0)
}

/// Detects that dropped replicas still take space, by the growth of the data outside replicas.
#[derive(Default)]
struct DroppedReplicas {
    other_bytes: u64,
    /// Size of the other data below which the space counts as freed, and the end of the wait.
    awaited: Option<(u64, Instant)>,
}

impl DroppedReplicas {
    fn still_take_space(
        &mut self,
        last: &DiskUsage,
        usage: &DiskUsage,
        data_bytes: u64,
        now: Instant,
    ) -> bool {
        let gone =
            last.replica_bytes.iter().filter(|(it, _)| !usage.replica_bytes.contains_key(it));
        let gone_bytes: u64 = gone.map(|(_, bytes)| bytes).sum();
        if gone_bytes > usage.total_bytes / 1000 {
            self.awaited = Some((self.other_bytes + gone_bytes / 2, now + FREEING_MAX));
        }
        self.other_bytes = data_bytes.saturating_sub(usage.replica_bytes.values().sum());
        self.awaited.take_if(|(limit, end)| self.other_bytes <= *limit || now >= *end);
        self.awaited.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_replica_counts_until_its_space_is_free_or_the_wait_ends() {
        let without = DiskUsage { total_bytes: 1000, ..DiskUsage::default() };
        let with = DiskUsage { replica_bytes: [(ShardId(1), 300)].into(), ..without.clone() };
        for (bytes, waited) in [(520, Duration::ZERO), (800, FREEING_MAX)] {
            let (mut dropped, now) = (DroppedReplicas::default(), Instant::now());
            assert!(!dropped.still_take_space(&with, &with, 800, now));
            assert!(dropped.still_take_space(&with, &without, 800, now));
            assert!(dropped.still_take_space(&without, &without, 700, now));
            assert!(!dropped.still_take_space(&without, &without, bytes, now + waited));
        }
    }
}
