//! Metrics of migrations.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mailrook_admin_api::{MigrationState, MigrationSummary};
use mailrook_admin_types::metrics::{Histogram, MetricKind, MetricsPage};
use mailrook_migrate_sync::SyncReport;
use parking_lot::Mutex;

use crate::MigrationService;

/// Histogram buckets for the login pause of a cutover or rollback, in seconds.
const PAUSE_BUCKETS: [f64; 7] = [0.1, 0.25, 0.5, 1.0, 5.0, 30.0, 600.0];

/// Counters of the jobs that ran on this node.
pub(crate) struct Metrics {
    messages: AtomicU64,
    bytes: AtomicU64,
    pauses: Mutex<Histogram>,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            messages: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            pauses: Mutex::new(Histogram::new(&PAUSE_BUCKETS)),
        }
    }
}

impl Metrics {
    pub fn add_report(&self, report: &SyncReport) {
        self.messages.fetch_add(report.copied, Ordering::Relaxed);
        self.bytes.fetch_add(report.copied_bytes, Ordering::Relaxed);
    }

    pub fn add_pause(&self, pause: Duration) {
        self.pauses.lock().add(pause.as_secs_f64());
    }
}

impl MigrationService {
    /// Adds the counters of this node.
    pub fn add_metrics(&self, page: &mut MetricsPage) {
        page.one(
            MetricKind::Counter,
            "migration_messages_total",
            "Messages copied by the migration passes that this node has completed.",
            self.metrics.messages.load(Ordering::Relaxed),
        );
        page.one(
            MetricKind::Counter,
            "migration_bytes_total",
            "Bytes copied by the migration passes that this node has completed.",
            self.metrics.bytes.load(Ordering::Relaxed),
        );
        page.histogram(
            "migration_pause_seconds",
            "Time for which cutovers and rollbacks held an account's logins.",
            &self.metrics.pauses.lock(),
        );
    }
}

/// Adds the cluster's migrations by state.
pub fn add_summary_metrics(page: &mut MetricsPage, summary: Option<&MigrationSummary>) {
    let count = |state| summary.and_then(|summary| summary.states.get(&state).copied());
    let series = |state: MigrationState| {
        let labels = vec![("state", state.name().to_owned())];
        (labels, count(state).unwrap_or(0))
    };
    page.add(
        MetricKind::Gauge,
        "migrations",
        "Migrations of the cluster that have not ended.",
        MigrationState::ACTIVE.map(series),
    );
    page.one(
        MetricKind::Gauge,
        "migrations_failing",
        "Migrations of the cluster with an error, failed items or an aborted command.",
        summary.map_or(0, |summary| summary.failing),
    );
}
