//! Metrics and problems of the trace and the audit log.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_trace::{AuditLog, Tracer};
use mailrook_types::Domain;

/// Adds the counters of trace events, and the backlog of the audit log.
pub fn add_trace_metrics(page: &mut MetricsPage, tracer: &Tracer, audit: &AuditLog) {
    let counts = tracer.counts();
    let by_kind = |[mail, refusals]: [u64; 2]| {
        let series = [("mail", mail), ("refusal", refusals)];
        series.map(|(kind, count)| (vec![("kind", kind.to_owned())], count))
    };
    page.add(
        MetricKind::Counter,
        "trace_events_total",
        "Trace events that were recorded.",
        by_kind(counts.recorded),
    );
    page.add(
        MetricKind::Counter,
        "trace_events_dropped_total",
        "Trace events that were dropped, because of a flood or because the store was unavailable.",
        by_kind(counts.dropped),
    );
    page.one(
        MetricKind::Gauge,
        "audit_entries_unwritten",
        "Audit entries that wait in memory for the store.",
        audit.unwritten(),
    );
}

/// Reports audit entries that the store has not accepted for some time.
pub fn unwritten_audit_entries(host: &Domain, audit: &AuditLog) -> Option<Finding> {
    audit.is_overdue().then(|| {
        let count = audit.unwritten();
        let found = format!("The audit log cannot be written; entries waiting: {count}.");
        let advice = "They are stored as soon as all shards accept writes. If this node stops \
                      before that, the commands are only in its log.";
        let finding = Finding::new(Severity::Warning, "node", host, found);
        finding.with_advice(advice).in_subsystem(Subsystem::Log)
    })
}
