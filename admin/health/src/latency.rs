//! Reports the store's latencies and its health verdict. All thresholds belong to the store.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_cluster::LocalNode;
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_cluster::{NodeHealth, SlowOperation};

/// Returns a finding if the node `name` is much slower than its peers, or its storage is slow or
/// has stalled.
pub fn latency_problem(name: &str, health: &NodeHealth) -> Option<Finding> {
    let (operation, found) = match (health.stalled(), health.degraded) {
        (Some((operation, ms)), _) => (
            operation,
            format!("The storage of {name} has stalled: {operation} latency is {} s.", ms / 1000),
        ),
        (None, Some(slow)) if slow.cause == SlowOperation::Connect => (
            slow.cause,
            format!("The node {name} is degraded: a running peer cannot connect to it."),
        ),
        (None, Some(slow)) => (
            slow.cause,
            format!(
                "The node {name} is degraded: {} latency reached {} ms, against {} ms on its peers.",
                slow.cause, slow.latency_ms, slow.peers_ms
            ),
        ),
        (None, None) => {
            let (operation, ms) = health.slow_disk?;
            (
                operation,
                format!("The disk of {name} is persistently slow: {operation} latency is {ms} ms."),
            )
        }
    };
    // A node is degraded only if it has faster peers, which then serve its shards.
    let severity = match (health.stalled(), health.degraded) {
        (Some(_), None) => Severity::Broken,
        _ => Severity::Warning,
    };
    let (subsystem, check) = match operation {
        SlowOperation::Fsync | SlowOperation::Read => {
            (Subsystem::Disk, "disk (dmesg, iostat -x, smartctl)")
        }
        SlowOperation::Connect => {
            (Subsystem::Replica, "firewall and the address in cluster.advertise")
        }
        SlowOperation::Apply => {
            (Subsystem::Disk, "disk, CPU load and swapping (iostat -x, vmstat)")
        }
        SlowOperation::RoundTrip | SlowOperation::ReadBarrier => {
            (Subsystem::Replica, "network links and CPU load (ping, mtr, vmstat)")
        }
    };
    let advice = format!(
        "On {name}, check the {check}. The node recovers without a restart once the cause is fixed."
    );
    let finding = Finding::new(severity, "node", &name, found).with_advice(advice);
    Some(finding.in_subsystem(subsystem))
}

/// Adds this node's latencies and verdict.
pub fn add_latency_metrics(page: &mut MetricsPage, store: &LocalNode) {
    let health = store.node.health();
    let seconds = |ms: u32| f64::from(ms) / 1000.0;
    let operations = [
        ("fsync", health.latencies.fsync_ms),
        ("apply", health.latencies.apply_ms),
        ("read", health.latencies.read_ms),
        ("read_barrier", health.latencies.read_barrier_ms),
    ];
    page.add(
        MetricKind::Gauge,
        "store_latency_seconds",
        "Recent latency of the slowest replica, or the age of its oldest unfinished operation.",
        operations.map(|(name, ms)| (vec![("operation", name.to_owned())], seconds(ms))),
    );
    page.one(
        MetricKind::Gauge,
        "store_stalled",
        "1 if an fsync, apply or disk read on this node makes no progress.",
        u8::from(health.stalled().is_some()),
    );
    page.one(
        MetricKind::Gauge,
        "degraded",
        "1 if this node's disk or network is much slower than that of its peers.",
        u8::from(health.degraded.is_some()),
    );
    if let Some(peers) = &store.peers {
        let round_trips = health.round_trips_ms.iter();
        page.add(
            MetricKind::Gauge,
            "peer_round_trip_seconds",
            "Round-trip time to a connected node that shares a shard with this one.",
            round_trips.map(|(node, ms)| (vec![("node", peers.name(node.0))], seconds(*ms))),
        );
    }
}

#[cfg(test)]
mod tests {
    use mailrook_cluster::Degradation;

    use super::*;

    #[test]
    fn slow_link_is_named_with_its_latency() {
        let degraded =
            Some(Degradation { cause: SlowOperation::RoundTrip, latency_ms: 700, peers_ms: 1 });
        let health = NodeHealth { degraded, ..NodeHealth::default() };
        let problem = latency_problem("n3", &health).unwrap();
        assert_eq!(
            problem.found,
            "The node n3 is degraded: network round trip latency reached 700 ms, against 1 ms on its peers."
        );
        assert!(problem.advice.unwrap().contains("network"));
    }

    #[test]
    fn stall_is_a_problem_even_without_faster_peers() {
        let mut health = NodeHealth::default();
        health.latencies.fsync_ms = 2_000;
        assert_eq!(latency_problem("n1", &health), None);
        health.latencies.fsync_ms = 45_000;
        let problem = latency_problem("n1", &health).unwrap();
        assert_eq!(problem.found, "The storage of n1 has stalled: fsync latency is 45 s.");
        assert_eq!(problem.severity, Severity::Broken);
    }

    #[test]
    fn slow_disk_is_a_warning_even_without_faster_peers() {
        let health =
            NodeHealth { slow_disk: Some((SlowOperation::Fsync, 400)), ..NodeHealth::default() };
        let problem = latency_problem("n1", &health).unwrap();
        assert_eq!(problem.found, "The disk of n1 is persistently slow: fsync latency is 400 ms.");
        assert_eq!(problem.severity, Severity::Warning);
        assert_eq!(problem.subsystem, Some(Subsystem::Disk));
    }
}
