//! Metrics of backups.

use mailrook_admin_api::BackupStatus;
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};

use crate::pacer;

/// Adds the backup metrics. Only the coordinator knows the lag of the archive.
pub fn add_metrics(
    page: &mut MetricsPage,
    status: &BackupStatus,
    last_ms: Option<i64>,
    verified_ms: Option<i64>,
) {
    // The conversion is exact for any time in this millennium.
    let seconds = |ms: i64| (Vec::new(), ms as f64 / 1_000.0);
    page.add(
        MetricKind::Gauge,
        "backup_last_timestamp_seconds",
        "Unix time of the last backup; 0 if there is none.",
        [seconds(last_ms.unwrap_or(0))],
    );
    page.add(
        MetricKind::Gauge,
        "backup_verified_timestamp_seconds",
        "Unix time of the last successful verification of all backups.",
        verified_ms.map(seconds),
    );
    page.add(
        MetricKind::Gauge,
        "backup_archive_lag_seconds",
        "Seconds by which Raft log archiving lags behind; reported by the backup coordinator.",
        status.lag_seconds.map(|lag| (Vec::new(), lag)),
    );
    page.one(
        MetricKind::Gauge,
        "backup_errors",
        "Number of current backup errors.",
        status.troubles.len(),
    );
    page.one(
        MetricKind::Counter,
        "backup_throttled_seconds_total",
        "Seconds for which snapshot readers paused because the node was busy.",
        pacer::total_paused().as_secs_f64(),
    );
}
