//! The backup coordinator: runs the schedule, and serves requests from administrators and other
//! nodes.

mod flush;
mod maintenance;
mod probe;
mod site;
mod status;

use std::{
    convert::Infallible,
    path::PathBuf,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use mailrook_admin_api::{
    BackupDestination, BackupOutcome, BackupPruned, BackupRun, BackupSnapshot,
};
use mailrook_admin_host::{AdminError, BackupHost};
use mailrook_cluster::RaftRole;
use mailrook_config::{BackupConfig, Config};
use mailrook_control::{PeerCallError, PeerService, PeerServices};
use mailrook_net::ShutdownSignal;
use mailrook_supervisor::{catch_panic, meter_blocking};
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::{Mutex, RwLock};
use tracing::{info, warn};

use self::{maintenance::MaintenanceState, site::KnownSite};
use crate::{
    access::BackupWorkers,
    archive::ArchiveState,
    archive_timer::ArchiveTimer,
    error::{ServiceError, SettingsError, TaskError},
    job::BackupJob,
    log_comparison::compare_on_leader,
    peers::{self, BackupRequest, BackupResponse},
    records::{BackupRecords, RepositoryRecord, SharedRecords, SnapshotRecord},
    replicas::Replicas,
    repository_tasks,
    rollback_guard::RollbackGuard,
    schedule,
    snapshot::{RunState, SNAPSHOT_JOB, SnapshotMaker},
    worker::BackupWorker,
};

/// Scheduler tick.
const TICK: Duration = Duration::from_secs(2);

/// Maximum interval between archiving rounds. Including the round itself, the archive lags by less
/// than a minute.
pub(crate) const ARCHIVE_EVERY: Duration = Duration::from_secs(15);

/// Interval at which nodes other than the coordinator read the shared records, for their metrics.
const RECORDS_EVERY: Duration = Duration::from_secs(60);

/// Number of finished snapshot runs whose state is kept.
const RUNS_MAX: usize = 16;

/// This node's backup service.
pub struct BackupService {
    own: Weak<BackupService>,
    pub(crate) workers: BackupWorkers,
    pub(crate) replicas: Replicas,
    pub(crate) cluster: u128,
    /// Name of this node.
    pub(crate) name: String,
    /// Start time of this process.
    started: Timestamp,
    /// Settings, with this site's repository in place of `backup.to`.
    pub(crate) config: RwLock<BackupConfig>,
    /// Locked before `config`.
    site: Mutex<KnownSite>,
    /// Notified when `backup.to` may have changed.
    site_changed: tokio::sync::Notify,
    /// Snapshot runs started on this node, oldest first.
    runs: Mutex<Vec<Arc<RunState>>>,
    /// State of Raft log archiving, while this node is the backup coordinator.
    archive: Mutex<Option<ArchiveState>>,
    /// Start time of the scheduler's current attempt to open the repository and archive the logs.
    archiving_since: Mutex<Option<Instant>>,
    /// Lock held during a round of Raft log archiving.
    archiving: tokio::sync::Mutex<()>,
    /// Lock held while the repository is probed.
    probing: Arc<tokio::sync::Mutex<()>>,
    /// Cached copy of the shared records.
    records: Mutex<BackupRecords>,
    /// Failure of the last scheduled snapshot, with the number of consecutive failures.
    failure: Mutex<Option<SnapshotFailure>>,
    maintenance: Mutex<MaintenanceState>,
    /// Held while a repository is created, because concurrent creations would assign different ids.
    creating: tokio::sync::Mutex<()>,
}

#[derive(Clone, Debug)]
struct SnapshotFailure {
    cause: String,
    count: u32,
    at: Instant,
}

impl BackupService {
    /// Creates the backup service for this node's replicas.
    pub fn new(replicas: Replicas, config: &Config) -> Arc<BackupService> {
        let cache = cache_dir(config);
        let (name, config) = (config.cluster.name.clone(), config.backup.clone());
        let node = Arc::clone(&replicas.node);
        let workers = BackupWorkers {
            own: BackupWorker::new(Arc::clone(&node), replicas.directory.cold().clone(), cache),
            own_id: node.node_id(),
            network: Arc::clone(&replicas.network),
        };
        if let Some(to) = &config.to {
            // Retain the logs now, before the first flush purges entries that are not archived.
            workers.own.keep_logs(to);
        }
        Arc::new_cyclic(|own| BackupService {
            own: Weak::clone(own),
            workers,
            cluster: node.cluster_id(),
            replicas,
            name,
            started: Timestamp::now(),
            site: Mutex::new(KnownSite { to: config.to.clone(), ..KnownSite::default() }),
            site_changed: tokio::sync::Notify::new(),
            config: RwLock::new(config),
            runs: Mutex::default(),
            archive: Mutex::default(),
            archiving_since: Mutex::default(),
            archiving: tokio::sync::Mutex::default(),
            probing: Arc::default(),
            records: Mutex::default(),
            failure: Mutex::default(),
            maintenance: Mutex::default(),
            creating: tokio::sync::Mutex::default(),
        })
    }

    /// Applies a new configuration.
    pub fn change_config(&self, mut config: BackupConfig) {
        let mut site = self.site.lock();
        site.to = config.to;
        config.to = site.repository();
        self.replace_config(config);
        self.site_changed.notify_one();
    }

    fn replace_config(&self, config: BackupConfig) {
        let before = std::mem::replace(&mut *self.config.write(), config);
        let to = self.config.read().to.clone();
        if before.to != to {
            if let Some(to) = before.to {
                self.workers.own.release_logs(&to);
            }
            *self.archive.lock() = None;
            self.maintenance.lock().forget();
        }
        *self.failure.lock() = None;
    }

    pub(crate) fn shared(&self) -> SharedRecords<'_> {
        SharedRecords { directory: &self.replicas.directory, cluster: self.cluster }
    }

    /// Runs scheduled backups until shutdown, and then cancels the reads in progress.
    pub fn run_schedule(self: Arc<Self>, mut shutdown: ShutdownSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                _ = self.follow_schedule() => {}
                _ = self.follow_site() => {}
                () = shutdown.wait_for_request() => self.workers.own.stop(),
            }
        })
    }

    async fn follow_schedule(&self) -> Infallible {
        let mut timer = ArchiveTimer::new(|| self.replicas.node.log_written_percent());
        let mut records_at: Option<Instant> = None;
        loop {
            *self.archiving_since.lock() = None;
            timer.sleep(TICK).await;
            let config = self.config.read().clone();
            if config.to.is_none() {
                timer.reset();
                continue;
            }
            let is_coordinator = self.leads_meta_group();
            if is_coordinator || records_at.is_none_or(|at| at.elapsed() >= RECORDS_EVERY) {
                match self.shared().records().await {
                    Ok(records) => *self.records.lock() = records,
                    Err(cause) if is_coordinator => {
                        self.note_problem(&cause);
                        continue;
                    }
                    Err(_) => continue,
                }
                records_at = Some(Instant::now());
            }
            if !is_coordinator {
                // The new leader tracks its own state, and nothing else would clear this node's.
                *self.archive.lock() = None;
                *self.failure.lock() = None;
                self.maintenance.lock().forget();
                timer.reset();
                continue;
            }
            let is_known = |to: &String| self.records.lock().repositories.contains_key(to);
            if timer.is_first_tick() && !config.to.as_ref().is_some_and(is_known) {
                continue;
            }
            *self.archiving_since.lock() = Some(Instant::now());
            let job = match self.prepare(&config).await {
                Ok(job) => job,
                Err(cause) => {
                    self.note_problem(&cause);
                    continue;
                }
            };
            if timer.try_begin() {
                self.archive_logs(&job).await;
            }
            if (self.archive.lock().as_ref()).is_some_and(|archive| archive.is_diverged) {
                *self.failure.lock() = None;
                continue;
            }
            if timer.is_first_tick() {
                continue;
            }
            self.begin_maintenance(&config, &job);
            if self.is_snapshot_due(&config, &job) {
                self.maintenance.lock().note_snapshot_begun();
                self.begin(job, true);
            }
        }
    }

    pub(crate) fn leads_meta_group(&self) -> bool {
        let meta = self.replicas.node.group(ShardId::META);
        meta.is_some_and(|meta| meta.status().role == RaftRole::Leader)
    }

    /// Builds the job for the configured repository, and ensures that the repository exists.
    async fn prepare(&self, config: &BackupConfig) -> Result<BackupJob, ServiceError> {
        let secrets = self.shared().secrets().await?;
        let job = BackupJob::configured(config, &secrets)?;
        let mut job = job.ok_or(SettingsError::NoRepository)?;
        if !self.records.lock().repositories.contains_key(&job.to) {
            self.locate(&mut job).await?;
            self.make_repository(&job, false).await?;
        }
        Ok(job)
    }

    /// Creates or opens the repository, and records it. From then on, an empty directory at that
    /// location is treated as an unmounted disk, unless `init` is set.
    async fn make_repository(&self, job: &BackupJob, init: bool) -> Result<(), ServiceError> {
        let _creating = self.creating.lock().await;
        let is_known = self.shared().records().await?.repositories.contains_key(&job.to);
        let made = job.clone();
        let repository = tokio::task::spawn_blocking(move || {
            let writer = match is_known && !init {
                true => made.open()?,
                false => made.create()?,
            };
            Ok::<_, TaskError>(writer.repository().to_string())
        });
        let repository = repository.await.map_err(TaskError::from)??;
        let record = RepositoryRecord { repository, recipients: job.recipients.clone() };
        let update = |records: &mut BackupRecords| {
            records.repositories.insert(job.to.clone(), record.clone());
        };
        self.shared().update(update).await
    }

    fn note_problem(&self, error: &ServiceError) {
        let cause = error.to_string();
        let mut archive = self.archive.lock();
        let archive = archive.get_or_insert_default();
        if archive.problem.as_ref() != Some(&cause) {
            warn!(cause, "backups are stalled; will retry");
        }
        archive.problem = Some(cause);
    }

    async fn archive_logs(&self, job: &BackupJob) {
        let _archiving = self.archiving.lock().await;
        let mut archive = self.archive.lock().clone().unwrap_or_default();
        let before = archive.problem.take();
        let unchecked_since = self.site.lock().state.unchecked_since;

        archive.advance(&self.workers, &self.replicas, job, self.started).await;
        match (&archive.problem, &before) {
            (Some(cause), before) if before.as_ref() != Some(cause) => {
                warn!(cause, "cannot archive the Raft log; will retry");
            }
            (None, Some(_)) => info!("Raft log archiving resumed"),
            _ => {}
        }
        if let (Some(since), None) = (unchecked_since, &archive.problem) {
            // After a failure, the next round ends the check.
            let _ = self.end_revert_check(since).await;
        }
        // A reload may have changed the repository in the meantime.
        if self.config.read().to.as_ref() == Some(&job.to) {
            *self.archive.lock() = Some(archive);
        }
    }

    fn is_snapshot_due(&self, config: &BackupConfig, job: &BackupJob) -> bool {
        let is_running = |run: &Arc<RunState>| run.to() == job.to && !run.has_ended();
        if self.runs.lock().iter().any(is_running) {
            return false;
        }
        if let Some(failure) = &*self.failure.lock() {
            return failure.at.elapsed() >= schedule::retry_pause(config, failure.count);
        }
        let records = self.records.lock().clone();
        let is_changed = records.unapplied_change(&job.to, &job.recipients).is_some();
        let last_ms = records.last.map(|last| last.time_ms);
        let has_gap =
            (self.archive.lock().as_ref()).is_some_and(|archive| archive.needs_snapshot(last_ms));
        is_changed
            || has_gap
            || self.maintenance.lock().is_repair_due()
            || schedule::is_due(config, last_ms, Timestamp::now().0)
    }

    /// Starts a snapshot, unless one is already running for that repository.
    fn begin(&self, job: BackupJob, is_configured: bool) -> Arc<RunState> {
        let mut runs = self.runs.lock();
        let same = |run: &&Arc<RunState>| run.to() == job.to && !run.has_ended();
        if let Some(run) = runs.iter().find(same) {
            return Arc::clone(run);
        }
        // Other nodes identify the run by its name.
        let number = getrandom::u64().unwrap_or(0);
        let id = format!("{:x}-{number:x}", self.workers.own_id.0);
        let run = RunState::new(id, job.to.clone());
        if runs.len() >= RUNS_MAX {
            runs.remove(0);
        }
        runs.push(Arc::clone(&run));
        drop(runs);
        if let Some(service) = self.own.upgrade() {
            let run = Arc::clone(&run);
            tokio::spawn(async move {
                let made =
                    catch_panic(SNAPSHOT_JOB, service.make_snapshot(&job, &run, is_configured));
                let made = made.await.unwrap_or(Err(TaskError::Panicked));
                service.end_snapshot(&job, &run, is_configured, made);
            });
        }
        run
    }

    async fn make_snapshot(
        &self,
        job: &BackupJob,
        run: &RunState,
        is_configured: bool,
    ) -> Result<SnapshotRecord, TaskError> {
        info!(to = job.to, "backup started");
        let maker = SnapshotMaker {
            workers: &self.workers,
            replicas: &self.replicas,
            job,
            run,
            has_archive: is_configured,
        };
        let made = match maker.make().await {
            Ok(made) if is_configured => self.record_snapshot(made).await,
            made => made,
        };
        if is_configured {
            // Prune after a failure too, because the disk may be full. A prune failure is stored in
            // the shared records.
            let _ = self.prune(None, false).await;
        }
        made
    }

    /// Publishes the outcome of a snapshot run.
    fn end_snapshot(
        &self,
        job: &BackupJob,
        run: &RunState,
        is_configured: bool,
        made: Result<SnapshotRecord, TaskError>,
    ) {
        if !is_configured {
            self.workers.own.release_logs(&job.to);
        }
        let mut failure = self.failure.lock();
        match made {
            Ok(made) => {
                info!(
                    to = job.to,
                    id = made.id,
                    bytes = made.bytes,
                    new_bytes = made.new_bytes,
                    "backup completed"
                );
                if let Some(cause) = &made.omission {
                    warn!(id = made.id, cause, "the backup is incomplete");
                }
                if is_configured {
                    *failure = None;
                }
                run.end(BackupOutcome::Done(snapshot_info(&made)));
            }
            Err(error) => {
                let cause = error.to_string();
                warn!(
                    to = job.to,
                    cause, "backup failed; the next attempt reuses the data already stored"
                );
                // The archive reports a rollback. No backoff may delay the new timeline's snapshot.
                if is_configured && !error.is_rollback() {
                    *failure = Some(SnapshotFailure {
                        cause: cause.clone(),
                        count: failure.as_ref().map_or(0, |failure| failure.count) + 1,
                        at: Instant::now(),
                    });
                }
                run.end(BackupOutcome::Failed(cause));
            }
        }
    }

    async fn record_snapshot(&self, made: SnapshotRecord) -> Result<SnapshotRecord, TaskError> {
        if let Some(archive) = &mut *self.archive.lock() {
            archive.gaps.clear();
        }
        self.shared().update(|records| records.set_last(made.clone())).await?;
        self.records.lock().set_last(made.clone());
        self.maintenance.lock().note_snapshot_made();
        Ok(made)
    }

    /// Starts a snapshot at an administrator's request.
    async fn create(
        &self,
        destination: Option<BackupDestination>,
        init: bool,
    ) -> Result<BackupRun, ServiceError> {
        let config = self.config.read().clone();
        let destination = match destination {
            Some(destination) if !self.is_configured(&destination.to) => destination,
            _ => return self.create_configured(&config, init).await,
        };
        let job = self.job_for(destination, &config).await?;
        self.make_repository(&job, init).await?;
        Ok(self.begin(job, false).to_info())
    }

    /// True for `backup.to`, and for this site's repository in it.
    fn is_configured(&self, to: &str) -> bool {
        let site = self.site.lock();
        site.to.as_deref() == Some(to) || site.repository().as_deref() == Some(to)
    }

    /// Builds the job for a repository given by an administrator.
    async fn job_for(
        &self,
        destination: BackupDestination,
        config: &BackupConfig,
    ) -> Result<BackupJob, ServiceError> {
        let shared = self.shared();
        let secrets = shared.secrets().await?;
        let mut job = BackupJob::to_destination(destination, config, &secrets)?;
        if job.recipients.is_empty() {
            let records = shared.records().await?;
            let known = records.repositories.get(&job.to);
            job.recipients = known.map(|known| known.recipients.clone()).ok_or_else(|| {
                let text = "no encryption key for the backup: create one with `mailrook backup key \
                            backup.key`, and pass --recipient backup.key";
                ServiceError::Refused(text.to_owned())
            })?;
        }
        Ok(job)
    }

    /// Prunes old snapshots at an administrator's request, or reports what that would free.
    async fn prune(
        &self,
        destination: Option<BackupDestination>,
        is_dry: bool,
    ) -> Result<BackupPruned, ServiceError> {
        let config = self.config.read().clone();
        let job = match destination {
            Some(destination) if !self.is_configured(&destination.to) => {
                let mut records = self.shared().records().await?;
                // This node's retention settings would be the defaults, or those for another
                // repository.
                if records.last.is_some_and(|last| last.to == destination.to) {
                    return Err(ServiceError::Refused(format!(
                        "{} is configured in [backup] on other nodes, together with its \
                         retention: run this command on one of those nodes",
                        destination.to
                    )));
                }
                let known = records.repositories.remove(&destination.to).ok_or_else(|| {
                    ServiceError::Refused(format!(
                        "this cluster keeps no backups in {}: specify the repository exactly as \
                         when the backups were created",
                        destination.to
                    ))
                })?;
                let mut job = self.job_for(destination, &config).await?;
                // Keep the known recipients: other keys would gain access to the repository's
                // contents.
                job.recipients = known.recipients;
                job
            }
            _ => {
                let secrets = self.shared().secrets().await?;
                BackupJob::configured(&config, &secrets)?.ok_or_else(|| no_repository("--from"))?
            }
        };
        let is_recorded = !is_dry && config.to.as_ref() == Some(&job.to);
        let prune = async {
            let guard = RollbackGuard::open(&self.workers, &self.replicas, &job).await?;
            if !is_dry {
                // A leaderless shard must not keep a full repository from being pruned.
                let groups = self.replicas.each_group().await?;
                let groups = Vec::from_iter(groups.into_iter().flatten());
                guard.check_all(&groups).await?;
            }
            let job = job.clone();
            let prune = move || repository_tasks::prune(&job, &config, is_dry);
            tokio::task::spawn_blocking(|| meter_blocking("backup-prune", prune)).await?
        };
        let pruned: Result<BackupPruned, TaskError> = prune.await;
        // The archive reports a rollback. A record of it would outlast the change of repository.
        if is_recorded && !pruned.as_ref().is_err_and(TaskError::is_rollback) {
            self.record_prune(pruned.as_ref().err().map(ToString::to_string)).await;
        }
        Ok(pruned?)
    }

    /// Starts a snapshot in the configured repository, on the coordinator.
    async fn create_configured(
        &self,
        config: &BackupConfig,
        init: bool,
    ) -> Result<BackupRun, ServiceError> {
        if self.leads_meta_group() {
            let secrets = self.shared().secrets().await?;
            let mut job =
                BackupJob::configured(config, &secrets)?.ok_or_else(|| no_repository("--to"))?;
            let prepare = async {
                self.locate(&mut job).await?;
                self.make_repository(&job, init).await
            };
            if let Err(cause) = prepare.await {
                let mut failure = self.failure.lock();
                *failure = Some(SnapshotFailure {
                    cause: cause.to_string(),
                    count: failure.as_ref().map_or(1, |failure| failure.count),
                    at: Instant::now(),
                });
                return Err(cause);
            }
            return Ok(self.begin(job, true).to_info());
        }
        let leader = self.meta_leader().await?;
        peers::send(&self.workers.network, leader, peers::start_snapshot(init)).await
    }

    pub(crate) async fn meta_leader(&self) -> Result<NodeId, ServiceError> {
        let meta = self.replicas.node.group(ShardId::META);
        let own = meta.and_then(|meta| meta.status().leader);
        match own {
            Some(leader) => Ok(NodeId(leader)),
            None => self.replicas.leader(ShardId::META).await,
        }
    }

    /// Looks up the state of a snapshot run. Its id identifies the node that runs it.
    async fn look_up_run(&self, id: &str) -> Result<BackupRun, AdminError> {
        let unknown = || {
            let text = "no such backup is running: `mailrook backup list` shows completed backups";
            AdminError::Refused(text.to_owned())
        };
        let node = id.split_once('-').map(|(node, _)| u64::from_str_radix(node, 16));
        let node = NodeId(node.and_then(Result::ok).ok_or_else(unknown)?);
        if node == self.workers.own_id {
            return self.own_run(id).ok_or_else(unknown);
        }
        // An unreachable node may be back shortly.
        let response = peers::send(&self.workers.network, node, peers::look_up_run(id)).await;
        match response.map_err(|error| AdminError::Unavailable(error.to_string()))? {
            Some(run) => Ok(*run),
            None => Err(AdminError::Refused(
                "the node that ran the backup was restarted. Run the command again: data already \
                 stored is reused"
                    .to_owned(),
            )),
        }
    }

    fn own_run(&self, id: &str) -> Option<BackupRun> {
        let runs = self.runs.lock();
        runs.iter().find(|run| run.id == id).map(|run| run.to_info())
    }

    /// Registers the handler for requests from other nodes. It does not keep the service alive.
    pub fn register(&self, services: &mut PeerServices) {
        let own = Weak::clone(&self.own);
        services.register(PeerService::Backup, move |request| {
            let service = own.upgrade();
            async move {
                let stopping =
                    || PeerCallError::Unreachable(mailrook_transport::NODE_STOPPING.to_owned());
                let service = service.ok_or_else(stopping)?;
                service.handle_request(request).await.map_err(PeerCallError::from)
            }
        });
    }

    async fn handle_request(&self, request: BackupRequest) -> Result<BackupResponse, ServiceError> {
        Ok(match request {
            BackupRequest::Group { job, run, shard } => {
                BackupResponse::Group(self.workers.own.back_up(&job, &run, ShardId(shard)))
            }
            BackupRequest::Log { job, shard, after, until } => {
                let archived = self.workers.archive_log(
                    self.workers.own_id,
                    &job,
                    ShardId(shard),
                    after,
                    until,
                );
                BackupResponse::Log(archived.await?)
            }
            BackupRequest::Archived { to, marks } => {
                self.workers.own.move_marks(&to, &marks);
                BackupResponse::Done
            }
            BackupRequest::Compare { shard, end } => {
                let compared = compare_on_leader(&self.replicas.node, ShardId(shard), end);
                BackupResponse::Compared(compared.await?)
            }
            BackupRequest::Rollback { shard, step } => {
                BackupResponse::Rollback(step.run(&self.replicas.node, ShardId(shard)).await?)
            }
            BackupRequest::End { run } => {
                let own = [self.workers.own_id];
                self.workers.end_run(own.into_iter(), &run).await;
                BackupResponse::Done
            }
            BackupRequest::Start { init } => {
                if !self.leads_meta_group() {
                    return Err(ServiceError::Unavailable(
                        "the cluster leader has just changed: run the command again".to_owned(),
                    ));
                }
                let config = self.config.read().clone();
                BackupResponse::Run(Some(Box::new(self.create_configured(&config, init).await?)))
            }
            BackupRequest::Flush => {
                self.flush_as_coordinator().await?;
                BackupResponse::Done
            }
            BackupRequest::StartAfresh => BackupResponse::Repository(self.start_afresh().await?),
            BackupRequest::Run { id } => BackupResponse::Run(self.own_run(&id).map(Box::new)),
            BackupRequest::Status { cached } => {
                BackupResponse::Status(self.leader_status(cached).await.map(Box::new))
            }
        })
    }
}

/// Directory of the pack index cache.
pub fn cache_dir(config: &Config) -> PathBuf {
    config.data_dir.join("backup-cache")
}

/// Refusal of a request that names no repository with `flag`, while none is configured.
fn no_repository(flag: &str) -> ServiceError {
    ServiceError::Refused(format!(
        "backup.to is not set: specify a repository, for example {flag} /mnt/backup"
    ))
}

fn snapshot_info(made: &SnapshotRecord) -> BackupSnapshot {
    BackupSnapshot {
        id: made.id.clone(),
        time: Timestamp(made.time_ms).rfc3339(),
        bytes: made.bytes,
        new_bytes: made.new_bytes,
        omission: made.omission.clone(),
    }
}

impl BackupHost for BackupService {
    fn create(
        &self,
        destination: Option<BackupDestination>,
        init: bool,
    ) -> BoxFuture<'_, Result<BackupRun, AdminError>> {
        BackupService::create(self, destination, init).err_into().boxed()
    }

    fn prune(
        &self,
        destination: Option<BackupDestination>,
        is_dry: bool,
    ) -> BoxFuture<'_, Result<BackupPruned, AdminError>> {
        BackupService::prune(self, destination, is_dry).err_into().boxed()
    }

    fn start_afresh(&self) -> BoxFuture<'_, Result<Option<String>, AdminError>> {
        self.request_fresh_start().err_into().boxed()
    }

    fn run(&self, id: String) -> BoxFuture<'_, Result<BackupRun, AdminError>> {
        async move { self.look_up_run(&id).await }.boxed()
    }
}
