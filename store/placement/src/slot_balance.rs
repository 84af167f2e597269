//! Distribution of the cluster-wide tables' slots over the shards.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::ShardId;

/// Move of slots from one shard to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedSlotMove {
    /// Shard with too many slots.
    pub from: ShardId,
    /// Shard with too few slots.
    pub to: ShardId,
    /// Slots to move, ascending.
    pub slots: Vec<u16>,
}

/// Plans the next move of at most `max` slots between two of the `able` shards.
///
/// `owners` maps each slot to its shard, and `shards` are all the shards that should own slots.
/// Returns `None` if no two of the `able` shards can be rebalanced.
pub fn plan_slot_move(
    owners: &BTreeMap<u16, ShardId>,
    shards: &BTreeSet<ShardId>,
    able: &BTreeSet<ShardId>,
    max: usize,
) -> Option<PlannedSlotMove> {
    let counts = slots_per_shard(owners, shards);
    let shares = target_slots_per_shard(&counts);
    let is_able = |(shard, _): &(ShardId, usize)| able.contains(shard);
    // Break ties by lowest shard, so that two controllers make the same choice.
    let largest = |gaps: Vec<(ShardId, usize)>| {
        let gaps = gaps.into_iter().filter(is_able).rev();
        gaps.max_by_key(|(_, gap)| *gap)
    };
    let gap = |more: &BTreeMap<ShardId, usize>, less: &BTreeMap<ShardId, usize>| {
        let gaps = more.iter().map(|(shard, count)| {
            let other = less.get(shard).copied().unwrap_or(0);
            (*shard, count.saturating_sub(other))
        });
        gaps.filter(|(_, gap)| *gap > 0).collect::<Vec<_>>()
    };
    let (from, surplus) = largest(gap(&counts, &shares))?;
    let (to, lack) = largest(gap(&shares, &counts))?;
    let slots = owners.iter().filter(|(_, shard)| **shard == from);
    let slots: Vec<u16> = slots.map(|(slot, _)| *slot).take(surplus.min(lack).min(max)).collect();
    (!slots.is_empty()).then_some(PlannedSlotMove { from, to, slots })
}

/// Number of slots that are not on their target shard yet.
pub fn count_misplaced_slots(owners: &BTreeMap<u16, ShardId>, shards: &BTreeSet<ShardId>) -> usize {
    let counts = slots_per_shard(owners, shards);
    let shares = target_slots_per_shard(&counts);
    let surplus = counts.iter().map(|(shard, count)| {
        let share = shares.get(shard).copied().unwrap_or(0);
        count.saturating_sub(share)
    });
    surplus.sum()
}

/// Number of slots on each of `shards`. Slots of other shards are ignored.
fn slots_per_shard(
    owners: &BTreeMap<u16, ShardId>,
    shards: &BTreeSet<ShardId>,
) -> BTreeMap<ShardId, usize> {
    let mut counts: BTreeMap<_, _> = shards.iter().map(|shard| (*shard, 0)).collect();
    for shard in owners.values() {
        if let Some(count) = counts.get_mut(shard) {
            *count += 1;
        }
    }
    counts
}

/// Returns each shard's target slot count: an equal share, with the remainder going to the shards
/// that currently have the most, to minimize moves.
fn target_slots_per_shard(counts: &BTreeMap<ShardId, usize>) -> BTreeMap<ShardId, usize> {
    let total: usize = counts.values().sum();
    let (share, more) = match counts.len() {
        0 => return BTreeMap::new(),
        shards => (total / shards, total % shards),
    };
    let mut by_count: Vec<_> = counts.iter().map(|(shard, count)| (*shard, *count)).collect();
    by_count.sort_by_key(|(shard, count)| (std::cmp::Reverse(*count), *shard));
    let with_one_more = by_count.into_iter().enumerate();
    with_one_more.map(|(at, (shard, _))| (shard, share + usize::from(at < more))).collect()
}
