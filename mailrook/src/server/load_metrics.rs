//! Metrics of the shards' admission control and background work.

use mailrook_cluster::{GroupLoad, Node};
use mailrook_mailbox::mailboxes_awaiting_purge;
use mailrook_metrics::{MetricKind, MetricsPage};
use mailrook_types::ShardId;

pub(super) fn add_load_metrics(page: &mut MetricsPage, loads: &[GroupLoad]) {
    let by_shard = |value: fn(&GroupLoad) -> f64| {
        loads.iter().map(move |load| (vec![("shard", load.shard.to_string())], value(load)))
    };
    page.add(
        MetricKind::Gauge,
        "shard_overloaded",
        "1 if a command was recently refused, or waited two seconds for its turn.",
        by_shard(|load| f64::from(load.is_overloaded)),
    );
    page.add(
        MetricKind::Gauge,
        "shard_commands_waiting",
        "Number of large commands that are waiting for their turn.",
        by_shard(|load| load.waiting as f64),
    );
    page.add(
        MetricKind::Counter,
        "shard_commands_refused_total",
        "Commands refused because the shard was overloaded, including retries.",
        by_shard(|load| load.refusals_total as f64),
    );
    page.add(
        MetricKind::Counter,
        "shard_wait_seconds_total",
        "Time that commands have waited for their turn.",
        by_shard(|load| load.wait_total.as_secs_f64()),
    );
    page.add(
        MetricKind::Counter,
        "shard_apply_seconds_total",
        "Time that this replica has spent applying commands.",
        by_shard(|load| load.apply_total.as_secs_f64()),
    );
}

/// Leaves out a replica whose counter is not in memory, because a scrape must not wait for the disk.
pub(super) fn add_purge_metrics(page: &mut MetricsPage, node: &Node) {
    let shards = node.groups().filter(|group| group.shard() != ShardId::META);
    let backlogs = shards.filter_map(|group| {
        let backlog = group.try_read(|view, _| mailboxes_awaiting_purge(view)).ok()??.ok()?;
        Some((vec![("shard", group.shard().to_string())], backlog))
    });
    page.add(
        MetricKind::Gauge,
        "shard_purge_backlog",
        "Number of mailboxes whose expunged messages are still to be purged.",
        backlogs,
    );
}
