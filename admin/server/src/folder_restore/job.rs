//! Supervision of a folder restore through a cluster-wide table.
//!
//! | key | value |
//! |---|---|
//! | `job/ID` | a [`StoredJob`] in JSON, so that every node can report progress |
//! | `restore`, `preview` | ID of the running job or command of that kind; a lease |
//!
//! Concurrent restores would both find a message missing and add it twice. A job therefore stops
//! writing well before its lease can pass to another.

use std::{sync::Arc, thread, time::Duration};

use mailrook_admin_api::{
    FolderRestoreJob, FolderRestoreReport, FolderRestoreState, RESTORE_WRITE_WINDOW,
};
use mailrook_admin_host::RestoreMonitor;
use mailrook_shared_state::{
    Codec, Expiry, Lease, LeaseHolder, LeaseRow, LeaseTerms, Table, Token,
    table_ids::FOLDER_RESTORES,
};
use mailrook_store_api::{SharedTables, shard::limits::TABLE_ENTRY_BYTES_MAX};
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, task::JoinHandle, time::timeout};
use tracing::{info, warn};

use super::internal;
use crate::AdminError;

/// Progress text shown until a job reports its first step.
pub(super) const FIRST_STEP: &str = "opening the backup";

/// Interval at which a job renews its lease and stores its progress.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// Lifetime of a lease.
const LEASE: Duration = Duration::from_secs(60);
/// Maximum length of the name of a command that holds the lease.
const HOLDER_BYTES_MAX: usize = 64;
/// Time for which a job's result is kept.
const RETENTION: Duration = Duration::from_secs(3600);
const LEASE_TERMS: LeaseTerms = LeaseTerms {
    duration: LEASE,
    renew_interval: HEARTBEAT,
    stop_after: Some(RESTORE_WRITE_WINDOW),
    expiry: Expiry::Stored,
};
/// Maximum size of each of a restore report's three lists, so that a job fits into a table entry.
const LIST_BYTES_MAX: usize = TABLE_ENTRY_BYTES_MAX / 4;
/// Maximum length of an error, which may list all folders of an account.
const ERROR_BYTES_MAX: usize = 4096;

const JOBS: Table<StoredJob> = Table::new(FOLDER_RESTORES, Codec::JSON);

type Outcome = Result<FolderRestoreReport, String>;

#[derive(Serialize, Deserialize)]
struct StoredJob {
    job: FolderRestoreJob,
    updated: Timestamp,
}

/// Takes the lease and runs `work` on a thread. Returns the supervisor's task.
pub(super) async fn start(
    tables: Arc<dyn SharedTables>,
    job: FolderRestoreJob,
    work: impl FnOnce(&RestoreMonitor) -> Outcome + Send + 'static,
) -> Result<JoinHandle<()>, AdminError> {
    let lease = acquire_lease(&tables, &job).await?;
    let monitor = Arc::new(RestoreMonitor::new(FIRST_STEP, lease.deadline()));
    let supervisor = Supervisor { tables, job, lease };
    supervisor.save().await?;
    let (sender, outcome) = oneshot::channel();
    let shared = Arc::clone(&monitor);
    // The runtime would wait for a blocking task at shutdown.
    let thread = thread::Builder::new().name("folder-restore".to_owned());
    (thread.spawn(move || drop(sender.send(work(&shared))))).map_err(internal)?;
    Ok(tokio::spawn(supervisor.run(monitor, outcome)))
}

/// Takes, renews or releases the lease of restores for a command. Returns its holder afterwards.
pub(crate) async fn update_lease(
    tables: &Arc<dyn SharedTables>,
    holder: String,
    release: bool,
) -> Result<Option<String>, AdminError> {
    if !(1..=HOLDER_BYTES_MAX).contains(&holder.len()) {
        return Err(AdminError::Invalid(format!("a holder has 1 to {HOLDER_BYTES_MAX} bytes")));
    }
    let mut lease = open_lease(tables, "restore", &holder);
    lease.refresh().await?;
    if release {
        lease.release().await?;
    } else if !lease.try_acquire().await? && lease.holder() != LeaseHolder::Other {
        return Err(AdminError::Unavailable("the lease has just changed".to_owned()));
    }
    Ok(lease.value().map(|value| String::from_utf8_lossy(value).into_owned()))
}

fn open_lease(tables: &Arc<dyn SharedTables>, kind: &str, holder: &str) -> Lease<LeaseRow, Token> {
    let row = LeaseRow::new(Arc::clone(tables), FOLDER_RESTORES, kind.as_bytes());
    Lease::new(row, Token(holder.as_bytes().to_vec()), LEASE_TERMS)
}

/// Takes the lease for the job's kind, or names the job that holds it.
async fn acquire_lease(
    tables: &Arc<dyn SharedTables>,
    job: &FolderRestoreJob,
) -> Result<Lease<LeaseRow, Token>, AdminError> {
    let kind = match job.dry_run {
        true => "preview",
        false => "restore",
    };
    let mut lease = open_lease(tables, kind, &job.id);
    if lease.try_acquire().await? {
        return Ok(lease);
    }
    Err(AdminError::Refused(format!(
        "another {kind} is running (job {}): try again when it has ended, or in {} s if its node \
         has stopped",
        String::from_utf8_lossy(lease.value().unwrap_or_default()),
        LEASE.as_secs()
    )))
}

/// Reads a restore job. A job whose lease has expired counts as failed.
pub(super) async fn find(
    tables: &dyn SharedTables,
    id: &str,
    now: Timestamp,
) -> Result<FolderRestoreJob, AdminError> {
    let stored = match u64::from_str_radix(id, 16) {
        Ok(_) => JOBS.get(tables, &job_key(id)).await?,
        Err(_) => None,
    };
    let unknown = "there is no such restore job; results are kept for an hour";
    let stored = stored.ok_or_else(|| AdminError::Refused(unknown.to_owned()))?;
    let StoredJob { mut job, updated } = stored;
    if matches!(job.state, FolderRestoreState::Running(_)) && now.distance(updated) > LEASE {
        job.state = FolderRestoreState::Failed(format!(
            "{} stopped or lost contact with the cluster during the job. Start it again: nothing \
             is restored twice",
            job.node
        ));
    }
    Ok(job)
}

struct Supervisor {
    tables: Arc<dyn SharedTables>,
    job: FolderRestoreJob,
    lease: Lease<LeaseRow, Token>,
}

impl Supervisor {
    async fn run(mut self, monitor: Arc<RestoreMonitor>, mut outcome: oneshot::Receiver<Outcome>) {
        let id = self.job.id.clone();
        let outcome = loop {
            if let Ok(outcome) = timeout(HEARTBEAT, &mut outcome).await {
                break outcome.unwrap_or(Err("internal error: see the node's log".to_owned()));
            }
            if let Ok(true) = self.lease.renew().await {
                monitor.set_deadline(self.lease.deadline());
                self.job.state = FolderRestoreState::Running(monitor.step());
                // The next heartbeat tries again.
                let _ = self.save().await;
            }
        };
        self.job.state = self.final_state(outcome);
        // Release first, so that a client that sees the result can start the next job. After an
        // error, the lease expires.
        let _ = self.lease.release().await;
        if let Err(error) = self.save().await {
            warn!(id, %error, "cannot store the result of a folder restore");
        }
    }

    fn final_state(&self, outcome: Outcome) -> FolderRestoreState {
        let (account, dry_run) = (&self.job.selection.account, self.job.dry_run);
        match outcome {
            Ok(mut report) => {
                let messages: u64 = report.folders.iter().map(|folder| folder.restored).sum();
                let losses = report.losses.len();
                info!(%account, dry_run, messages, losses, "folder restore finished");
                report.omitted = truncate(&mut report.folders)
                    + truncate(&mut report.warnings)
                    + truncate(&mut report.losses);
                FolderRestoreState::Finished(report)
            }
            Err(mut error) => {
                error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
                info!(%account, dry_run, error, "folder restore failed");
                FolderRestoreState::Failed(error)
            }
        }
    }

    async fn save(&self) -> Result<(), AdminError> {
        let stored = StoredJob { job: self.job.clone(), updated: Timestamp::now() };
        let put = JOBS.put(&job_key(&self.job.id), &stored, Some(from_now(RETENTION)));
        Ok(put.apply(&*self.tables).await?)
    }
}

fn job_key(id: &str) -> Vec<u8> {
    format!("job/{id}").into_bytes()
}

fn from_now(duration: Duration) -> Timestamp {
    Timestamp::now().saturating_add(duration)
}

/// Shortens a list to [`LIST_BYTES_MAX`], and returns the number of items removed.
fn truncate(list: &mut Vec<impl Serialize>) -> u64 {
    let (before, mut bytes) = (list.len(), 0);
    list.retain(|item| {
        bytes += serde_json::to_vec(item).map_or(0, |json| json.len() + 1);
        bytes <= LIST_BYTES_MAX
    });
    (before - list.len()) as u64
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use mailrook_store_memory::MemoryCluster;
    use serde_json::json;
    use tokio::{runtime::Handle, time::sleep};

    use super::*;

    fn job(id: &str) -> FolderRestoreJob {
        let job = json!({
            "id": id, "node": "node1", "dry_run": false, "state": {"running": ""},
            "selection": {"account": "ann@a.test", "at": 0},
        });
        serde_json::from_value(job).unwrap()
    }

    fn nothing(_: &RestoreMonitor) -> Outcome {
        Ok(FolderRestoreReport::default())
    }

    /// Starts job `a`. Once the sender is dropped, it fails unless it holds the lease.
    async fn blocked(store: &Arc<MemoryCluster>) -> (mpsc::Sender<()>, JoinHandle<()>) {
        let ((resume, resumed), runtime) = (mpsc::channel(), Handle::current());
        let work = move |monitor: &RestoreMonitor| {
            let _ = resumed.recv();
            let _paused_clock = runtime.enter();
            let report = monitor.holds_lease().then(FolderRestoreReport::default);
            report.ok_or("fenced".to_owned())
        };
        (resume, start(store.clone(), job("a"), work).await.unwrap())
    }

    async fn state(store: &MemoryCluster, after: Duration) -> FolderRestoreState {
        find(store, "a", from_now(after)).await.unwrap().state
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_restore_keeps_its_lease_and_excludes_others() {
        let store = Arc::new(MemoryCluster::new());
        let (resume, supervisor) = blocked(&store).await;
        sleep(LEASE).await;
        let refusal = start(store.clone(), job("b"), nothing).await.unwrap_err();
        assert!(refusal.to_string().contains("is running (job a)"));
        tokio::time::resume();
        drop(resume);
        supervisor.await.unwrap();
        let state = state(&store, LEASE * 2).await;
        assert!(matches!(state, FolderRestoreState::Finished(_)));
        start(store, job("b"), nothing).await.unwrap();
    }

    #[tokio::test]
    async fn commands_and_jobs_exclude_each_other() {
        let tables: Arc<dyn SharedTables> = Arc::new(MemoryCluster::new());
        let update = async |holder: &str, release| {
            update_lease(&tables, holder.to_owned(), release).await.unwrap()
        };
        for (holder, release) in [("one", false), ("two", false), ("two", true), ("one", false)] {
            assert_eq!(update(holder, release).await.as_deref(), Some("one"));
        }
        assert!(start(tables.clone(), job("a"), nothing).await.is_err());
        assert_eq!(update("one", true).await, None);
        start(tables.clone(), job("a"), nothing).await.unwrap();
    }

    #[tokio::test]
    async fn the_job_of_a_dead_node_fails_and_can_be_repeated() {
        let store = Arc::new(MemoryCluster::new());
        let (_resume, supervisor) = blocked(&store).await;
        supervisor.abort();
        let state = state(&store, LEASE * 2).await;
        assert!(matches!(state, FolderRestoreState::Failed(why) if why.contains("node1 stopped")));
        store.advance_log_time(LEASE * 2);
        start(store, job("b"), nothing).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_that_lost_its_lease_stops_writing() {
        let store = Arc::new(MemoryCluster::new());
        let (resume, supervisor) = blocked(&store).await;
        store.advance_log_time(LEASE * 2);
        sleep(RESTORE_WRITE_WINDOW).await;
        drop(resume);
        supervisor.await.unwrap();
        let fenced = FolderRestoreState::Failed("fenced".to_owned());
        assert_eq!(state(&store, Duration::ZERO).await, fenced);
    }

    #[tokio::test]
    async fn a_long_report_counts_what_it_omits() {
        let store = Arc::new(MemoryCluster::new());
        let report = FolderRestoreReport {
            losses: vec!["x".repeat(1000); 1000],
            ..FolderRestoreReport::default()
        };
        let supervisor = start(store.clone(), job("a"), |_| Ok(report)).await;
        supervisor.unwrap().await.unwrap();
        let FolderRestoreState::Finished(report) = state(&store, Duration::ZERO).await else {
            panic!("the result was not stored");
        };
        assert_eq!(report.losses.len() as u64 + report.omitted, 1000);
    }
}
