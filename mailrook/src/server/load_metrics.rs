//! Metrics of the shards' admission control and background work.

use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_cluster::{ConsensusGroup, GroupLoad, Node};
use mailrook_mailbox::mailboxes_awaiting_purge;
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

/// Counts a shard's mailboxes with messages to purge; `None` if that would have to wait for the disk.
pub(super) fn purge_backlog(group: &dyn ConsensusGroup) -> Option<u64> {
    let shard = Some(group).filter(|group| group.shard() != ShardId::META)?;
    shard.try_read(|view, _| mailboxes_awaiting_purge(view)).ok()??.ok()
}

pub(super) fn add_purge_metrics(page: &mut MetricsPage, node: &Node) {
    let backlogs = node.groups().filter_map(|group| {
        Some((vec![("shard", group.shard().to_string())], purge_backlog(&*group)?))
    });
    page.add(
        MetricKind::Gauge,
        "shard_purge_backlog",
        "Number of mailboxes whose expunged messages are still to be purged.",
        backlogs,
    );
}
