//! Failures to store the metric history, for `status`.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_store_api::StoreError;
use mailrook_types::Domain;
use parking_lot::Mutex;

/// Consecutive failed flushes before a problem is reported. A single one may be due to a failover.
const FAILURES_REPORTED_FROM: u32 = 2;

/// Number of consecutive failed flushes on this node, with the last error.
#[derive(Default)]
pub struct HistoryHealth(Mutex<Option<(u32, StoreError)>>);

impl HistoryHealth {
    /// Reports repeated failures, until a flush succeeds.
    pub fn problem(&self, host: &Domain) -> Option<Finding> {
        let last = self.0.lock();
        let (failures, error) = last.as_ref()?;
        (*failures >= FAILURES_REPORTED_FROM).then(|| {
            let found = format!("The metric history cannot be written: {error}.");
            let advice = "Check that all shards accept writes. The node retries every five minutes, \
                          and keeps up to a day of samples in memory.";
            let finding = Finding::new(Severity::Warning, "node", host, found);
            finding.with_advice(advice).in_subsystem(Subsystem::Log)
        })
    }

    pub(super) fn record(&self, flushed: Result<(), StoreError>) {
        let mut last = self.0.lock();
        let failures = last.as_ref().map_or(0, |(failures, _)| *failures);
        *last = flushed.err().map(|error| (failures + 1, error));
    }
}
