//! Background maintenance of the configured repository: frequent checks of the newest backup, full
//! verification, and retries of a failed prune. A failure appears in the status until the same task
//! succeeds.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use mailrook_config::BackupConfig;
use mailrook_supervisor::{catch_panic, meter_blocking};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::{ARCHIVE_EVERY, BackupService};
use crate::{
    error::TaskError,
    job::BackupJob,
    records::{BackupRecords, SnapshotRecord},
    repository_tasks,
};

/// Minimum interval between health checks of an S3 repository, where each listing is billed.
const BUCKET_CHECK_EVERY: Duration = Duration::from_secs(10 * 60);

/// Ratio of the pause after a check to the check's duration, so that a large repository is not
/// listed constantly.
const CHECK_PAUSE_FACTOR: u32 = 100;

/// Maximum pause between health checks of the repository.
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(3_600);

/// Minimum interval between repair snapshots, in case the repository keeps losing files.
const REPAIR_EVERY: Duration = Duration::from_secs(10 * 60);

/// Retry delay after a failed prune.
const PRUNE_RETRY: Duration = Duration::from_secs(10 * 60);

/// Retry delay after a verification has found damage, unless a snapshot is taken first.
const VERIFY_RETRY: Duration = Duration::from_secs(24 * 3_600);

/// Shortest retry delay after a verification that could not be completed.
const VERIFY_RETRY_MIN: Duration = Duration::from_secs(60);

/// Ratio of that delay to the time spent, so that a failing repository is not read constantly.
const VERIFY_PAUSE_FACTOR: u32 = 10;

/// Retry delay after a task has panicked.
const PANIC_RETRY: Duration = Duration::from_secs(10 * 60);

/// State of background maintenance on the coordinator.
#[derive(Debug, Default)]
pub struct MaintenanceState {
    check: Task,
    verify: Task,
    prune: Task,
    /// True if the last check found damage in the repository; false if the check merely failed to
    /// run.
    needs_repair: bool,
    /// Report of another site in the same location.
    rival: Option<String>,
    repaired_at: Option<Instant>,
    /// Duration of the last health check of the repository.
    check_took: Duration,
}

#[derive(Debug, Default)]
struct Task {
    is_running: bool,
    not_before: Option<Instant>,
    problem: Option<String>,
}

impl Task {
    /// Marks the task as running, if it may run now.
    fn try_begin(&mut self) -> bool {
        let may = !self.is_running && self.not_before.is_none_or(|at| at <= Instant::now());
        self.is_running |= may;
        may
    }

    /// Like [`Task::try_begin`], if the task is due, or has a problem that only a new run can clear.
    fn try_begin_if(&mut self, is_due: bool) -> bool {
        (is_due || self.problem.is_some()) && self.try_begin()
    }

    fn end(&mut self, problem: Option<String>, pause: Duration) {
        *self = Task { is_running: false, not_before: Some(Instant::now() + pause), problem };
    }
}

impl MaintenanceState {
    /// Problems to show in the status. Prune failures are in the shared records instead.
    pub fn problems(&self) -> Vec<String> {
        let problems = [&self.check.problem, &self.verify.problem, &self.rival];
        problems.into_iter().flatten().cloned().collect()
    }

    /// Records a problem found between two checks, and schedules an immediate check to confirm it.
    pub fn note_finding(&mut self, problem: String) {
        if self.check.problem.is_none() {
            self.check.problem = Some(problem);
            self.check.not_before = None;
        }
    }

    /// True if a snapshot should be taken now to repair damage.
    pub fn is_repair_due(&self) -> bool {
        self.needs_repair && self.repaired_at.is_none_or(|at| at.elapsed() >= REPAIR_EVERY)
    }

    /// Counts a scheduled snapshot that has started as the repair snapshot, if one is needed.
    pub fn note_snapshot_begun(&mut self) {
        if self.needs_repair {
            self.repaired_at = Some(Instant::now());
        }
    }

    /// Reschedules the check and any failed verification, to confirm that the new snapshot repaired
    /// the damage.
    pub fn note_snapshot_made(&mut self) {
        self.needs_repair = false;
        self.check.not_before = None;
        self.verify.not_before = None;
    }

    /// Discards all results, after the repository or the coordinator has changed.
    pub fn forget(&mut self) {
        self.note_snapshot_made();
        self.check.problem = None;
        self.verify.problem = None;
    }
}

impl BackupService {
    /// Starts the maintenance tasks that are due.
    pub(super) fn begin_maintenance(&self, config: &BackupConfig, job: &BackupJob) {
        let records = self.records.lock().clone();
        let last = records.last.filter(|last| last.to == job.to);
        let (Some(service), Some(last)) = (self.own.upgrade(), last) else {
            return;
        };
        let mut state = self.maintenance.lock();
        if state.check.try_begin() {
            let (service, job) = (Arc::clone(&service), job.clone());
            tokio::spawn(async move {
                let (state, work) = (&service.maintenance, service.check(job, last));
                run_task("backup-check", state, |state| &mut state.check, work).await;
            });
        }
        let every = config.verify_every.0;
        // A time far in the future comes from a wrong clock.
        let is_old = |ms| Timestamp::now().distance(Timestamp(ms)) >= every;
        if every.is_zero() {
            state.verify.problem = None;
        } else if state.verify.try_begin_if(records.verified_ms.is_none_or(is_old)) {
            let (service, job) = (Arc::clone(&service), job.clone());
            tokio::spawn(async move {
                let (state, work) = (&service.maintenance, service.verify(job));
                run_task("backup-verify", state, |state| &mut state.verify, work).await;
            });
        }
        if records.prune_failure.is_some() && state.prune.try_begin() {
            tokio::spawn(async move {
                // The result is stored in the shared records.
                let _ = catch_panic("backup-prune", service.prune(None, false)).await;
                service.maintenance.lock().prune.end(None, PRUNE_RETRY);
            });
        }
    }

    /// Records the result of a prune for all nodes.
    pub(super) async fn record_prune(&self, failure: Option<String>) {
        if let Some(cause) = &failure {
            warn!(cause, "old backups cannot be removed; will retry");
        }
        self.maintenance.lock().prune.not_before = Some(Instant::now() + PRUNE_RETRY);
        let update = |records: &mut BackupRecords| records.prune_failure.clone_from(&failure);
        if let Err(error) = self.shared().update(update).await {
            warn!(%error, "the result of the prune cannot be recorded");
        }
        self.records.lock().prune_failure = failure;
    }

    /// Publishes the time of a `backup verify` to all nodes, if `snapshot` is still the latest
    /// snapshot. A newer snapshot may be in another repository.
    async fn record_manual_verification(&self, snapshot: &str, time_ms: i64) {
        if self.records.lock().manually_verified_ms == Some(time_ms) {
            return;
        }
        let update = |records: &mut BackupRecords| {
            if records.last.as_ref().is_some_and(|last| last.id == snapshot) {
                records.manually_verified_ms = Some(time_ms);
            }
        };
        match self.shared().update(update).await {
            Ok(()) => update(&mut self.records.lock()),
            Err(error) => warn!(%error, "the time of the last verification cannot be recorded"),
        }
    }

    async fn check(&self, job: BackupJob, last: SnapshotRecord) {
        let (begun, id) = (Instant::now(), last.id.clone());
        let least = match job.to.starts_with("s3://") {
            true => BUCKET_CHECK_EVERY,
            false => ARCHIVE_EVERY,
        };
        let checked = tokio::task::spawn_blocking(move || repository_tasks::check(&job, &last));
        let checked = checked.await.map_err(TaskError::from).flatten();
        if let Some(time_ms) = checked.as_ref().ok().and_then(|check| check.verified_ms) {
            self.record_manual_verification(&id, time_ms).await;
        }
        let checked = checked.map(|check| {
            self.maintenance.lock().rival = check.rival;
            check.damage
        });
        let is_outdated = (self.records.lock().last.as_ref()).is_none_or(|last| last.id != id);
        let mut state = self.maintenance.lock();
        if is_outdated {
            state.check.is_running = false;
            return;
        }
        state.needs_repair = matches!(checked, Ok(Some(_)));
        match checked {
            Ok(damage) => {
                if let Some(problems) = &damage
                    && state.check.problem != damage
                {
                    warn!(
                        problems,
                        "the backup is damaged; the server will take a new snapshot to repair it"
                    );
                }
                // The faster of two checks counts, so that one stall does not suspend them.
                let before = std::mem::replace(&mut state.check_took, begun.elapsed());
                let took = before.min(state.check_took);
                let pause = (took * CHECK_PAUSE_FACTOR).clamp(least, CHECK_PAUSE_MAX);
                state.check.end(damage, pause);
            }
            Err(cause) => state.check.end(Some(cause.to_string()), ARCHIVE_EVERY),
        }
    }

    async fn verify(&self, job: BackupJob) {
        let last_id = || self.records.lock().last.as_ref().map(|last| last.id.clone());
        let (before, begun) = (last_id(), Instant::now());
        let (ended, end) = oneshot::channel();
        // Use a dedicated thread, because its priority cannot be raised again.
        let thread = std::thread::Builder::new().name("backup-verify".to_owned());
        // A closed channel means that the server has stopped.
        let verify = move || meter_blocking("backup-verify", || repository_tasks::verify(&job));
        let spawned = thread.spawn(move || drop(ended.send(verify())));
        let mut verified = match spawned {
            Ok(_) => end.await.unwrap_or(Err(TaskError::Panicked)),
            Err(error) => Err(TaskError::Internal(error.to_string())),
        };
        if verified.is_ok() {
            info!("all backups were verified");
            let now = Some(Timestamp::now().0);
            let update = |records: &mut BackupRecords| records.verified_ms = now;
            verified = self.shared().update(update).await.map_err(TaskError::from);
        }
        let has_new_snapshot = last_id() != before;
        let mut state = self.maintenance.lock();
        match verified {
            // The pause lets the schedule read the records again.
            Ok(()) => state.verify.end(None, ARCHIVE_EVERY),
            Err(error) => {
                let problems = error.to_string();
                warn!(problems, "the backups are damaged or could not be read");
                let pause = match error {
                    _ if has_new_snapshot => ARCHIVE_EVERY,
                    TaskError::Damaged(_) => VERIFY_RETRY,
                    _ => (begun.elapsed() * VERIFY_PAUSE_FACTOR)
                        .clamp(VERIFY_RETRY_MIN, VERIFY_RETRY),
                };
                state.verify.end(Some(problems), pause);
                // The check will find the recorded damage and trigger a repair.
                state.check.not_before = None;
            }
        }
    }
}

/// Runs `work`, which ends its `task` itself unless it panics.
async fn run_task(
    name: &'static str,
    state: &Mutex<MaintenanceState>,
    task: fn(&mut MaintenanceState) -> &mut Task,
    work: impl Future<Output = ()> + Send,
) {
    if catch_panic(name, work).await.is_none() {
        let problem = format!("{name}: {}", TaskError::Panicked);
        task(&mut state.lock()).end(Some(problem), PANIC_RETRY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panicked_task_is_reported_and_can_run_again() {
        let state = Mutex::new(MaintenanceState::default());
        assert!(state.lock().check.try_begin());
        let work = async { panic!("bug") };
        run_task("backup-check", &state, |state| &mut state.check, work).await;
        let mut state = state.into_inner();
        assert_eq!(state.problems(), ["backup-check: the task ended without a result"]);
        assert!(!state.check.try_begin());
        state.note_snapshot_made();
        assert!(state.check.try_begin());
    }

    #[test]
    fn verification_is_repeated_if_its_record_was_written_without_a_reply() {
        let mut verify = Task::default();
        assert!(!verify.try_begin_if(false));
        verify.end(Some("the mail store is unavailable".to_owned()), Duration::ZERO);
        assert!(verify.try_begin_if(false));
    }

    #[test]
    fn a_repair_is_verified_at_once_and_not_repeated_at_once() {
        let mut state = MaintenanceState::default();
        assert!(state.verify.try_begin() && !state.verify.try_begin());
        state.verify.end(Some("damaged".to_owned()), VERIFY_RETRY);
        state.needs_repair = true;
        assert!(state.is_repair_due() && !state.verify.try_begin());
        state.note_snapshot_begun();
        state.note_snapshot_made();
        assert_eq!(state.problems(), ["damaged"]);
        assert!(state.verify.try_begin());
        state.needs_repair = true;
        assert!(!state.is_repair_due());
    }
}
