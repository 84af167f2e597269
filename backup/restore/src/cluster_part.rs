//! Division of a backup's shards among the machines that restore it.
//!
//! Each machine computes the division by itself, so it depends only on the backup.

use std::{cmp::Reverse, collections::BTreeMap, str::FromStr};

use mailrook_types::{SHARDS_MAX, ShardId};

use super::error::{RestoreError, failed};

/// Size in bytes of each Raft group in a backup.
pub(super) type GroupSizes = BTreeMap<ShardId, u64>;

/// One machine's part of a restore, such as `2/4`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterPart {
    /// From 1 to `count`. The first part includes the meta group.
    pub(super) number: usize,
    pub(super) count: usize,
}

impl FromStr for ClusterPart {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ClusterPart, &'static str> {
        let numbers = text.split_once('/');
        match numbers.map(|(number, count)| (number.parse::<usize>(), count.parse::<usize>())) {
            Some((Ok(number), Ok(count))) if count > 1 && (1..=count).contains(&number) => {
                Ok(ClusterPart { number, count })
            }
            _ => Err(
                "expected one of at least two parts, such as 2/4 on the second of four machines",
            ),
        }
    }
}

impl ClusterPart {
    /// Returns the groups to import, ascending. Every part needs the meta group during the import.
    pub(super) fn groups(self, sizes: &GroupSizes) -> Result<Vec<ShardId>, RestoreError> {
        let (min, max) = count_limits(sizes);
        if max < min {
            return Err(failed("the backup has only one shard: omit --part"));
        }
        if !(min..=max).contains(&self.count) {
            let counts = match min == max {
                true => max.to_string(),
                false => format!("{min} to {max}"),
            };
            return Err(failed(format!(
                "the backup has {max} shards, which can only be restored in {counts} parts"
            )));
        }
        let (_, mut groups) = divide(sizes, self.count).swap_remove(self.number - 1);
        groups.push(ShardId::META);
        groups.sort_unstable();
        groups.dedup();
        Ok(groups)
    }
}

/// Returns the lowest number of parts that each fit on a disk, which they leave a fifth empty for
/// the archived log and new mail.
pub(super) fn parts_needed(sizes: &GroupSizes, free_bytes: u64) -> Option<usize> {
    let directory = sizes.get(&ShardId::META).copied().unwrap_or(0);
    let room = (free_bytes - free_bytes / 5).checked_sub(directory)?;
    if sizes.values().any(|bytes| *bytes > room) {
        return None;
    }
    let (min, max) = count_limits(sizes);
    (min..=max).find(|count| divide(sizes, *count).iter().all(|(bytes, _)| *bytes <= room))
}

/// Lowest and highest number of parts.
fn count_limits(sizes: &GroupSizes) -> (usize, usize) {
    let min = sizes.len().div_ceil(SHARDS_MAX as usize).max(2);
    (min, sizes.len().saturating_sub(1))
}

/// Returns the size and the groups of each part. Their numbers of groups differ by at most one,
/// because the planner would otherwise move replicas, regardless of their size.
fn divide(sizes: &GroupSizes, count: usize) -> Vec<(u64, Vec<ShardId>)> {
    let mut parts: Vec<(u64, Vec<ShardId>)> = vec![(0, Vec::new()); count];
    parts[0].1.push(ShardId::META);
    let mut shards: Vec<ShardId> = sizes.keys().copied().collect();
    shards.retain(|shard| *shard != ShardId::META);
    shards.sort_by_key(|shard| Reverse(sizes[shard]));
    for shard in shards {
        let smallest = parts.iter_mut().min_by_key(|part| (part.1.len(), part.0));
        if let Some((bytes, groups)) = smallest {
            *bytes += sizes[&shard];
            groups.push(shard);
        }
    }
    parts
}
