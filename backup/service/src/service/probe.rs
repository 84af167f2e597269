//! Quick probe of the configured repository before a status request is answered. Metric scrapes do
//! not probe.
//!
//! The probe is needed because `backup verify` may run on any machine and records damage only in
//! the repository, which the background check may read as rarely as once an hour.

use std::{sync::Arc, time::Duration};

use tokio::{task::spawn_blocking, time::timeout};

use super::BackupService;
use crate::{records::BackupRecords, repository_tasks};

/// Time that a status request waits for the probe. A later result appears in the next status.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl BackupService {
    /// Refreshes the list of problems, if this node is the coordinator. Returns true if the probe
    /// finished in time.
    pub(super) async fn probe(&self) -> bool {
        let Some(service) = self.own.upgrade().filter(|_| self.leads_meta_group()) else {
            return false;
        };
        let probe = async {
            // The task holds the lock, so that a hung repository blocks only one thread.
            let probing = Arc::clone(&self.probing).lock_owned().await;
            let task = tokio::spawn(async move {
                let is_probed = service.probe_repository().await.is_some();
                drop(probing);
                is_probed
            });
            task.await
        };
        matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(true)))
    }

    /// Probes the repository. Returns `None` if it was not read.
    async fn probe_repository(&self) -> Option<()> {
        let config = self.config.read().clone();
        // An unreachable directory is reported by the schedule.
        let records = self.shared().records().await.ok()?;
        if *self.records.lock() == BackupRecords::default() {
            // Right after startup, the scheduler has not read the records yet.
            *self.records.lock() = records.clone();
        }
        let is_current = || self.config.read().to == config.to;
        let job = match self.prepare(&config).await {
            Ok(job) => job,
            Err(cause) => {
                if is_current() {
                    self.note_problem(&cause);
                }
                return None;
            }
        };
        let last = records.last.filter(|last| last.to == job.to)?;
        let (worker, time_ms) = (Arc::clone(&self.workers.own), last.time_ms);
        let found = spawn_blocking(move || match worker.damage_since(&job, time_ms) {
            Ok(damage) => repository_tasks::summary(&job, &damage),
            Err(cause) => Some(cause.to_string()),
        });
        let found = found.await.ok()?;
        let is_last = self.records.lock().last.as_ref() == Some(&last);
        if let Some(problem) = found.filter(|_| is_last && is_current()) {
            self.maintenance.lock().note_finding(problem);
        }
        Some(())
    }
}
