//! A quick look at the configured place before a status is given.
//!
//! `backup verify` may run on any machine and records damage only in the place, which the background check reads as
//! seldom as once an hour.

use std::{sync::Arc, time::Duration};

use tokio::{task::spawn_blocking, time::timeout};

use super::{BackupService, records::BackupRecords, upkeep};

/// Time that a status waits for the probe. A later result shows in the next status.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl BackupService {
    /// Updates the troubles, if this node runs the backups.
    pub(super) async fn probe(&self) {
        let Some(service) = self.own.upgrade().filter(|_| self.leads_meta_group()) else {
            return;
        };
        let probe = async {
            // Held by the task, so that a place that hangs blocks one thread only.
            let probing = Arc::clone(&self.probing).lock_owned().await;
            let task = tokio::spawn(async move {
                service.probe_place().await;
                drop(probing);
            });
            task.await
        };
        let _ = timeout(PROBE_TIMEOUT, probe).await;
    }

    async fn probe_place(&self) {
        let config = self.config.read().clone();
        // An unreachable directory is reported by the schedule.
        let Ok(records) = self.shared().records().await else {
            return;
        };
        if *self.records.lock() == BackupRecords::default() {
            // Just after a start, the schedule has not read them yet.
            *self.records.lock() = records.clone();
        }
        let is_current = || self.config.read().to == config.to;
        let order = match self.prepare(&config).await {
            Ok(order) => order,
            Err(cause) if is_current() => return self.note_trouble(cause),
            Err(_) => return,
        };
        let Some(last) = records.last.filter(|last| last.to == order.to) else {
            return;
        };
        let (worker, time_ms) = (Arc::clone(&self.workers.own), last.time_ms);
        let found = spawn_blocking(move || match worker.damage_since(&order, time_ms) {
            Ok(damage) => upkeep::summary(&order, &damage),
            Err(cause) => Some(cause),
        });
        let Ok(Some(trouble)) = found.await else {
            return;
        };
        let is_last = self.records.lock().last.as_ref() == Some(&last);
        if is_last && is_current() {
            self.maintenance.lock().note_finding(trouble);
        }
    }
}
