//! A quick look at the configured place before an administrator gets a status. Scrapes take none.
//!
//! `backup verify` may run on any machine and records damage only in the place, which the background check reads as
//! seldom as once an hour.

use std::{sync::Arc, time::Duration};

use tokio::{task::spawn_blocking, time::timeout};

use super::{BackupService, records::BackupRecords, upkeep};

/// Time that a status waits for the probe. A later result shows in the next status.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl BackupService {
    /// Updates the troubles, if this node runs the backups. Returns true if that ended in time.
    pub(super) async fn probe(&self) -> bool {
        let Some(service) = self.own.upgrade().filter(|_| self.leads_meta_group()) else {
            return false;
        };
        let probe = async {
            // Held by the task, so that a place that hangs blocks one thread only.
            let probing = Arc::clone(&self.probing).lock_owned().await;
            let task = tokio::spawn(async move {
                let is_probed = service.probe_place().await.is_some();
                drop(probing);
                is_probed
            });
            task.await
        };
        matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(true)))
    }

    /// Returns `None` if the place was not read.
    async fn probe_place(&self) -> Option<()> {
        let config = self.config.read().clone();
        // An unreachable directory is reported by the schedule.
        let records = self.shared().records().await.ok()?;
        if *self.records.lock() == BackupRecords::default() {
            // Just after a start, the schedule has not read them yet.
            *self.records.lock() = records.clone();
        }
        let is_current = || self.config.read().to == config.to;
        let order = match self.prepare(&config).await {
            Ok(order) => order,
            Err(cause) => {
                if is_current() {
                    self.note_trouble(cause);
                }
                return None;
            }
        };
        let last = records.last.filter(|last| last.to == order.to)?;
        let (worker, time_ms) = (Arc::clone(&self.workers.own), last.time_ms);
        let found = spawn_blocking(move || match worker.damage_since(&order, time_ms) {
            Ok(damage) => upkeep::summary(&order, &damage),
            Err(cause) => Some(cause),
        });
        let found = found.await.ok()?;
        let is_last = self.records.lock().last.as_ref() == Some(&last);
        if let Some(trouble) = found.filter(|_| is_last && is_current()) {
            self.maintenance.lock().note_finding(trouble);
        }
        Some(())
    }
}
