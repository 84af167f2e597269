//! Search in a leader's own log for the position to which its group was rolled back.
//!
//! After a restart from a copy, that is the last position that is not later than the end of the
//! abandoned history. The clock of a VM that is reverted with its memory is behind, so earlier
//! positions are candidates too. Only the holder of the backup's key can confirm one.

use std::{cmp::Reverse, iter::successors};

use mailrook_cluster::{CommittedEntries, Node};
use mailrook_recovery_state::ForkCandidate;
use mailrook_types::ShardId;

use crate::error::TaskError;

/// Lists the candidates up to index `applied`, latest first. Blocks.
pub fn fork_candidates(
    node: &Node,
    shard: ShardId,
    applied: u64,
    end_ms: i64,
) -> Result<Vec<ForkCandidate>, TaskError> {
    let time_at = |index: u64| -> Result<Option<i64>, TaskError> {
        Ok(match node.export_log(shard, index - 1, 1)? {
            CommittedEntries::Read(entries) => entries.first().map(|entry| entry.time_ms),
            CommittedEntries::Purged { .. } => None,
        })
    };
    let mut candidates = search(&time_at, applied, end_ms)?;
    // A clean shutdown purges the log.
    let start = node.position_at_start(shard).filter(|start| start.time_ms <= end_ms);
    candidates.extend(start.map(|at| ForkCandidate { index: at.index, time_ms: at.time_ms }));
    candidates.sort_by_key(|candidate| Reverse(candidate.index));
    candidates.dedup();
    Ok(candidates)
}

/// Finds the last entry up to `end_ms`, and earlier ones at doubling distances. `time_at` returns
/// `None` for a purged entry.
fn search(
    time_at: &dyn Fn(u64) -> Result<Option<i64>, TaskError>,
    applied: u64,
    end_ms: i64,
) -> Result<Vec<ForkCandidate>, TaskError> {
    let (mut last, mut later) = (0, applied + 1);
    while later - last > 1 {
        let middle = last.midpoint(later);
        match time_at(middle)?.is_some_and(|time_ms| time_ms > end_ms) {
            true => later = middle,
            false => last = middle,
        }
    }
    let mut candidates = Vec::new();
    let distances = successors(Some(0_u64), |distance| Some((2 * distance).max(1)));
    for index in distances.take_while(|distance| *distance < last).map(|back| last - back) {
        let Some(time_ms) = time_at(index)? else {
            break;
        };
        candidates.push(ForkCandidate { index, time_ms });
    }
    Ok(candidates)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_begin_at_the_end_of_the_history_and_stop_at_the_purged_log() {
        let indexes = |purged: u64, end_ms| {
            let time_at = |index: u64| Ok((index > purged).then_some(10 * index.cast_signed()));
            let found = search(&time_at, 100, end_ms).unwrap();
            Vec::from_iter(found.iter().map(|candidate| candidate.index))
        };
        assert_eq!(indexes(70, 905), [90, 89, 88, 86, 82, 74]);
        assert_eq!(indexes(97, i64::MAX), [100, 99, 98]);
        assert_eq!(indexes(0, 30), [3, 2, 1]);
        assert!(indexes(70, 700).is_empty());
    }
}
