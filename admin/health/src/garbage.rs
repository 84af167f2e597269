//! Problems and metrics of garbage collection.

use std::collections::BTreeMap;

use mailrook_admin_api::{Finding, Severity, Subsystem, list_shards};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_cluster::{GarbageStatus, ReplicaGarbage};
use mailrook_types::{Domain, ShardId, Timestamp};

/// Reports failing garbage collection and overdue erasure, grouped by reason.
pub fn garbage_problems(host: &Domain, garbage: &GarbageStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut add = |found: String, advice: &str| {
        let finding = Finding::new(Severity::Warning, "node", host, found);
        findings.push(finding.with_advice(advice).in_subsystem(Subsystem::Disk));
    };
    let mut errors: BTreeMap<&str, Vec<ShardId>> = BTreeMap::new();
    for replica in &garbage.replicas {
        if let Some(error) = &replica.error {
            errors.entry(error).or_default().push(replica.shard);
        }
    }
    for (error, shards) in errors {
        add(
            format!("Garbage collection fails for {}: {error}.", list_shards(&shards)),
            "Deleted mail stays on the disk until the cause is fixed. Garbage collection is \
             retried automatically.",
        );
    }
    let overdue = || garbage.replicas.iter().filter(|replica| replica.is_overdue);
    if let Some(oldest) = overdue().min_by_key(|replica| replica.erased_until_ms) {
        let shards: Vec<ShardId> = overdue().map(|replica| replica.shard).collect();
        let reason = oldest.waits_because.as_ref();
        add(
            format!(
                "Erasure is overdue for {}: mail deleted since {} may still be on the disk{}.",
                list_shards(&shards),
                Timestamp(oldest.erased_until_ms).rfc3339(),
                reason.map_or_else(String::new, |reason| format!(" ({reason})")),
            ),
            "Erasure continues automatically. If it cannot keep up, raise store.gc_rate_max or store.erase_within.",
        );
    }
    findings
}

/// Adds the metrics of garbage collection.
pub fn add_garbage_metrics(page: &mut MetricsPage, garbage: &GarbageStatus) {
    page.one(
        MetricKind::Counter,
        "gc_written_bytes_total",
        "Bytes that garbage collection has written.",
        garbage.written_bytes,
    );
    let mut gauge = |name: &str, help: &str, value: fn(&ReplicaGarbage) -> u64| {
        let replicas = garbage.replicas.iter();
        let values =
            replicas.map(|replica| (vec![("shard", replica.shard.to_string())], value(replica)));
        page.add(MetricKind::Gauge, name, help, values);
    };
    gauge("shard_blob_files", "Number of blob files, which hold message bodies.", |replica| {
        replica.blob_files
    });
    gauge("shard_blob_bytes", "Size of the blob files, which hold message bodies.", |replica| {
        replica.blob_bytes
    });
    gauge("shard_garbage_bytes", "Bytes in blob files that are known to be deleted.", |replica| {
        replica.garbage_bytes
    });
    gauge(
        "shard_erased_timestamp_seconds",
        "Mail deleted before this time has been erased from all files of this replica.",
        |replica| u64::try_from(replica.erased_until_ms / 1_000).unwrap_or(0),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_and_overdue_erasure_are_problems() {
        let replica = |shard, is_overdue, error: Option<&str>| ReplicaGarbage {
            shard: ShardId(shard),
            blob_files: 1,
            blob_bytes: 1,
            garbage_bytes: 0,
            erased_until_ms: 0,
            is_overdue,
            waits_because: Some("a reader".to_owned()),
            error: error.map(str::to_owned),
        };
        let found = |replicas: Vec<ReplicaGarbage>| -> Vec<String> {
            let garbage = GarbageStatus { written_bytes: 0, replicas };
            let findings = garbage_problems(&Domain::parse("m.test").unwrap(), &garbage);
            findings.into_iter().map(|finding| finding.found).collect()
        };
        assert!(found(vec![replica(1, false, None)]).is_empty());
        let found = found(vec![replica(1, false, Some("no space")), replica(2, true, None)]);
        assert_eq!(found.len(), 2, "{found:?}");
        assert_eq!(found[0], "Garbage collection fails for shard 1: no space.");
        assert!(found[1].starts_with("Erasure is overdue for shard 2: mail deleted since 1970"));
        assert!(found[1].ends_with("(a reader)."));
    }
}
