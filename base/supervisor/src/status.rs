//! The process's table of job failures. Job names are static, which bounds its size.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use mailrook_types::ProcessLocal;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, warn};

/// Log target of job failures, all of which [`job_statuses`] reports too.
pub const LOG_TARGET: &str = "mailrook_supervisor";

/// Time for which a crash stays a problem: long enough for an alert to fire.
pub(crate) const CRASH_REPORTED_FOR: Duration = Duration::from_secs(3_600);

/// Time after which consecutive errors are a problem. Elections and restarts take far less.
pub(crate) const FAILING_MAX: Duration = Duration::from_secs(15 * 60);

static JOBS: ProcessLocal<Mutex<BTreeMap<&str, JobRecord>>> = ProcessLocal::new(Mutex::default);

/// Health of the jobs with one name. It omits error and panic messages, which may hold users' data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobStatus {
    /// Name of the job.
    pub name: &'static str,
    /// Panics and unexpected exits since the process started.
    pub crashes: u64,
    /// Runs that returned an error since the process started.
    pub errors: u64,
    /// Current problem, if any.
    pub problem: Option<JobProblem>,
}

/// Reason why a job needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobProblem {
    /// The job crashed within the last hour, or is periodic and has not succeeded since its crash.
    Crashed,
    /// Every run has returned an error for at least 15 minutes.
    Failing,
}

#[derive(Default)]
pub(crate) struct JobRecord {
    crashes: u64,
    errors: u64,
    crashed_at: Option<Instant>,
    failing_since: Option<Instant>,
    /// Problem that lasts until the next successful run.
    pub(crate) unresolved: Option<JobProblem>,
}

/// Lists every job that this process has started, by name.
pub fn job_statuses() -> Vec<JobStatus> {
    let status = |(&name, job): (&&'static str, &JobRecord)| {
        let recent_crash = job.crashed_at.filter(|at| at.elapsed() < CRASH_REPORTED_FOR);
        JobStatus {
            name,
            crashes: job.crashes,
            errors: job.errors,
            problem: job.unresolved.or(recent_crash.map(|_| JobProblem::Crashed)),
        }
    };
    JOBS.lock().iter().map(status).collect()
}

/// Records the result of work that the job will retry, and logs an error. Errors that last for 15
/// minutes are a problem until the next success.
pub fn record_result<T>(name: &'static str, result: Result<T, impl Display>) -> Option<T> {
    match &result {
        Ok(_) => resolve(name),
        Err(why) => record_error(name, why),
    }
    result.ok()
}

fn record_error(name: &'static str, why: &dyn Display) {
    let became_problem = update(name, |job| {
        job.errors += 1;
        let since = job.failing_since.get_or_insert_with(Instant::now);
        since.elapsed() >= FAILING_MAX && job.unresolved.replace(JobProblem::Failing).is_none()
    });
    if became_problem {
        error!(target: LOG_TARGET, job = name, %why, "a background job keeps failing");
    } else {
        warn!(target: LOG_TARGET, job = name, %why, "a background job failed, and will be retried");
    }
}

pub(crate) fn record_crash(name: &'static str, why: &str) {
    update(name, |job| {
        job.crashes += 1;
        job.crashed_at = Some(Instant::now());
    });
    error!(target: LOG_TARGET, job = name, why, "a background job crashed");
}

/// Ends a series of failures. A recent crash stays a problem.
pub(crate) fn resolve(name: &'static str) {
    update(name, |job| (job.failing_since, job.unresolved) = (None, None));
}

/// Adds the job to the table, so that its counters exist before its first failure.
pub(crate) fn register(name: &'static str) {
    update(name, |_| ());
}

pub(crate) fn update<T>(name: &'static str, change: impl FnOnce(&mut JobRecord) -> T) -> T {
    change(JOBS.lock().entry(name).or_default())
}
