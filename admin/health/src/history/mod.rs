//! Cluster-wide metrics of the last day and month, kept in a cluster-wide table.
//!
//! Every node adds its own samples to the same entries. A query therefore reads a fixed number of
//! entries, however many nodes there are or have been.

mod block;
mod health;
mod sample;
mod sampler;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeSet;

use futures::future::join_all;
use mailrook_admin_api::{HistoryRange, MetricHistory};
use mailrook_shared_state::table_ids::METRIC_HISTORY;
use mailrook_store_api::SharedTables;
use mailrook_types::Timestamp;

use block::{Block, Resolution, block_number};
pub use health::HistoryHealth;
pub use sample::{MailCounters, SpamOutcomes};
pub use sampler::record_history;

/// Reads the history up to `now`. Entries that cannot be read are reported, and left as gaps.
pub async fn read_history(
    tables: &dyn SharedTables,
    range: HistoryRange,
    now: Timestamp,
) -> MetricHistory {
    let resolution = Resolution::of(range);
    let current = resolution.step_at(now);
    let steps: Vec<i64> = (current - resolution.steps..=current).collect();
    let blocks: Vec<&[i64]> = steps.chunk_by(|a, b| block_number(*a) == block_number(*b)).collect();
    let reads =
        join_all(blocks.iter().map(|steps| tables.get(METRIC_HISTORY, resolution.key(steps[0]))));
    let (mut points, mut errors) = (Vec::new(), BTreeSet::new());
    for (stored, steps) in reads.await.into_iter().zip(blocks) {
        let block = stored.and_then(|stored| Block::decode(stored.as_deref()));
        errors.extend(block.as_ref().err().map(ToString::to_string));
        let block = block.unwrap_or_default();
        points.extend(steps.iter().map(|step| block.point(resolution, *step)));
    }
    // A step that has not been sampled yet is not a gap.
    points.pop_if(|current| current.nodes == 0);
    MetricHistory {
        step_seconds: resolution.step_seconds,
        points,
        incomplete: errors.into_iter().collect(),
    }
}
