//! Backups of a running cluster.
//!
//! One node has them in hand: the leader of the meta group, or the one that an administrator has asked. It has the others
//! read their replicas and write them into the repository, and is replaced by the next leader if it dies; what was written
//! by then is not written again. Between snapshots, the logs are archived.

mod access;
mod archive;
mod figures;
mod group_reader;
mod maintenance;
mod order;
mod peers;
mod probe;
mod progress;
mod records;
mod replicas;
mod schedule;
mod snapshot;
mod upkeep;
mod worker;

use std::{
    collections::HashSet,
    convert::Infallible,
    path::PathBuf,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures::future::{BoxFuture, FutureExt};
use mailrook_admin_api::{
    BackupDestination, BackupOutcome, BackupPruned, BackupRun, BackupSnapshot, BackupStatus,
};
use mailrook_admin_server::{AdminError, BackupHost};
use mailrook_cluster::RaftRole;
use mailrook_config::{BackupConfig, Config};
use mailrook_net::ShutdownSignal;
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::{Mutex, RwLock};
use tracing::{info, warn};

use self::{
    access::{BackupWorkers, unexpected},
    archive::ArchiveState,
    maintenance::MaintenanceState,
    order::BackupOrder,
    peers::{BackupAnswer, ask},
    records::{BackupRecords, RepositoryRecord, SharedRecords, SnapshotRecord},
    replicas::Replicas,
    snapshot::{RunState, SnapshotMaker},
    worker::BackupWorker,
};
use super::{health::Freshness, random, store::StoreServices};
use crate::metrics::MetricsPage;

pub use order::{configured_access, target};
pub use peers::BackupQuestion;

/// Interval at which it is looked whether something is due.
const TICK: Duration = Duration::from_secs(2);

/// Interval between rounds of the archive. With the round itself, the archive is less than a minute behind.
const ARCHIVE_EVERY: Duration = Duration::from_secs(15);

/// Interval at which nodes that have no backup in hand read the shared records, for their metrics.
const RECORDS_EVERY: Duration = Duration::from_secs(60);

/// Time that a stop waits for the archive.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// Snapshots that are remembered after their end.
const RUNS_MAX: usize = 16;

/// Backups as this node takes part in them.
pub struct BackupService {
    own: Weak<BackupService>,
    workers: BackupWorkers,
    replicas: Replicas,
    cluster: u128,
    /// Name of this node.
    name: String,
    config: RwLock<BackupConfig>,
    /// Snapshots that were begun here, the newest last.
    runs: Mutex<Vec<Arc<RunState>>>,
    /// State of the archive, while this node has it in hand.
    archive: Mutex<Option<ArchiveState>>,
    /// Start of the schedule's current attempt to reach the place and archive.
    archiving_since: Mutex<Option<Instant>>,
    /// Held during a round of the archive.
    archiving: tokio::sync::Mutex<()>,
    /// Held during a probe of the place.
    probing: Arc<tokio::sync::Mutex<()>>,
    /// Shared records, as they were read last.
    records: Mutex<BackupRecords>,
    /// Failure of the last scheduled snapshot, and how many there were in a row.
    failure: Mutex<Option<SnapshotFailure>>,
    maintenance: Mutex<MaintenanceState>,
    /// Held while a repository is created: two at once would get different ids.
    creating: tokio::sync::Mutex<()>,
    /// See [`SharedRecords::updating`].
    updating: tokio::sync::Mutex<()>,
}

#[derive(Clone, Debug)]
struct SnapshotFailure {
    cause: String,
    count: u32,
    at: Instant,
}

impl BackupService {
    /// Service for this node's replicas.
    pub fn new(store: &StoreServices, config: &Config) -> Arc<BackupService> {
        let cache = cache_dir(config);
        let (name, config) = (config.cluster.name.clone(), config.backup.clone());
        let node = Arc::clone(&store.node);
        let workers = BackupWorkers {
            own: BackupWorker::new(Arc::clone(&node), cache),
            own_id: node.node_id(),
            network: Arc::clone(&store.network),
        };
        if let Some(to) = &config.to {
            // Before the first flush purges what the archive lacks.
            workers.own.keep_logs(to);
        }
        Arc::new_cyclic(|own| BackupService {
            own: Weak::clone(own),
            workers,
            cluster: node.cluster_id(),
            replicas: Replicas {
                node,
                directory: store.looking.clone(),
                network: Arc::clone(&store.network),
                is_alone: store.others.is_none(),
            },
            name,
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
            updating: tokio::sync::Mutex::default(),
        })
    }

    /// Puts other settings into force.
    pub fn change_config(&self, config: BackupConfig) {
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

    fn shared(&self) -> SharedRecords<'_> {
        SharedRecords {
            directory: &self.replicas.directory,
            cluster: self.cluster,
            updating: &self.updating,
        }
    }

    /// Makes backups by the schedule until the server stops, and then stops what is being read.
    pub async fn run_schedule(self: Arc<Self>, mut shutdown: ShutdownSignal) {
        tokio::select! {
            _ = self.follow_schedule() => {}
            () = shutdown.wait_for_request() => self.workers.own.stop(),
        }
    }

    /// Archives the latest changes for a stop, if backups are configured and this node runs them.
    pub async fn flush_archive(&self) {
        let config = self.config.read().clone();
        if config.to.is_none() || !self.leads_meta_group() {
            return;
        }
        let flush = async {
            self.archive_logs(&self.prepare(&config).await?).await;
            let trouble =
                (self.archive.lock().as_ref()).and_then(|archive| archive.trouble.clone());
            trouble.map_or(Ok(()), Err)
        };
        let flushed: Result<(), String> = tokio::time::timeout(FLUSH_TIMEOUT, flush)
            .await
            .unwrap_or_else(|_| Err(format!("timeout after {}s", FLUSH_TIMEOUT.as_secs())));
        if let Err(cause) = flushed {
            warn!(
                cause,
                "the latest changes are not in the backup; they are archived when a server runs again"
            );
        }
    }

    async fn follow_schedule(&self) -> Infallible {
        let mut archived_at: Option<Instant> = None;
        let mut records_at: Option<Instant> = None;
        loop {
            *self.archiving_since.lock() = None;
            tokio::time::sleep(TICK).await;
            let config = self.config.read().clone();
            if config.to.is_none() {
                continue;
            }
            let has_in_hand = self.leads_meta_group();
            if has_in_hand || records_at.is_none_or(|at| at.elapsed() >= RECORDS_EVERY) {
                match self.shared().records().await {
                    Ok(records) => *self.records.lock() = records,
                    Err(cause) if has_in_hand => {
                        self.note_trouble(cause);
                        continue;
                    }
                    Err(_) => continue,
                }
                records_at = Some(Instant::now());
            }
            if !has_in_hand {
                // The leader finds out for itself, and nothing here would clear these.
                *self.archive.lock() = None;
                *self.failure.lock() = None;
                self.maintenance.lock().forget();
                archived_at = None;
                continue;
            }
            *self.archiving_since.lock() = Some(Instant::now());
            let order = match self.prepare(&config).await {
                Ok(order) => order,
                Err(cause) => {
                    self.note_trouble(cause);
                    continue;
                }
            };
            if archived_at.is_none_or(|at| at.elapsed() >= ARCHIVE_EVERY) {
                archived_at = Some(Instant::now());
                self.archive_logs(&order).await;
            }
            self.begin_maintenance(&config, &order);
            if self.is_snapshot_due(&config, &order) {
                self.maintenance.lock().note_snapshot_begun();
                self.begin(order, true);
            }
        }
    }

    fn leads_meta_group(&self) -> bool {
        let meta = self.replicas.node.group(ShardId::META);
        meta.is_some_and(|meta| meta.status().role == RaftRole::Leader)
    }

    /// Order for the configured place, whose repository exists.
    async fn prepare(&self, config: &BackupConfig) -> Result<BackupOrder, String> {
        let secrets = self.shared().secrets().await?;
        let order = BackupOrder::configured(config, &secrets)?;
        let order = order.ok_or("backup.to is not set")?;
        if !self.records.lock().repositories.contains_key(&order.to) {
            self.make_repository(&order, false).await?;
        }
        Ok(order)
    }

    /// Makes the repository, or opens the one that is there, and remembers it: from then on, an empty folder in its place is a
    /// disk that is not mounted, unless `init` says otherwise.
    async fn make_repository(&self, order: &BackupOrder, init: bool) -> Result<(), String> {
        let _creating = self.creating.lock().await;
        let is_known = self
            .shared()
            .records()
            .await?
            .repositories
            .contains_key(&order.to);
        let made = order.clone();
        let repository = tokio::task::spawn_blocking(move || {
            let writer = match is_known && !init {
                true => made.open()?,
                false => made.create()?,
            };
            Ok::<_, String>(writer.repository().to_string())
        });
        let repository = repository.await.map_err(|error| error.to_string())??;
        let record = RepositoryRecord {
            repository,
            recipients: order.recipients.clone(),
        };
        let update = |records: &mut BackupRecords| {
            records.repositories.insert(order.to.clone(), record);
        };
        self.shared().update(update).await
    }

    fn note_trouble(&self, cause: String) {
        let mut archive = self.archive.lock();
        let archive = archive.get_or_insert_default();
        if archive.trouble.as_ref() != Some(&cause) {
            warn!(cause, "backups do not go on, which is tried again");
        }
        archive.trouble = Some(cause);
    }

    async fn archive_logs(&self, order: &BackupOrder) {
        let _archiving = self.archiving.lock().await;
        let mut archive = self.archive.lock().clone().unwrap_or_default();
        let before = archive.trouble.take();
        archive.advance(&self.workers, &self.replicas, order).await;
        match (&archive.trouble, &before) {
            (Some(cause), before) if before.as_ref() != Some(cause) => {
                warn!(cause, "the log is not archived, which is tried again");
            }
            (None, Some(_)) => info!("the log is archived again"),
            _ => {}
        }
        // A reload may have named another place meanwhile.
        if self.config.read().to.as_ref() == Some(&order.to) {
            *self.archive.lock() = Some(archive);
        }
    }

    fn is_snapshot_due(&self, config: &BackupConfig, order: &BackupOrder) -> bool {
        let is_running = |run: &Arc<RunState>| run.to() == order.to && !run.has_ended();
        if self.runs.lock().iter().any(is_running) {
            return false;
        }
        if let Some(failure) = &*self.failure.lock() {
            return failure.at.elapsed() >= schedule::retry_pause(config, failure.count);
        }
        let records = self.records.lock().clone();
        let is_changed = records
            .unapplied_change(&order.to, &order.recipients)
            .is_some();
        let last_ms = records.last.map(|last| last.time_ms);
        let has_gap =
            (self.archive.lock().as_ref()).is_some_and(|archive| !archive.gaps.is_empty());
        is_changed
            || has_gap
            || self.maintenance.lock().is_repair_due()
            || schedule::is_due(config, last_ms, Timestamp::now().0)
    }

    /// Begins a snapshot, unless one is being made in that place.
    fn begin(&self, order: BackupOrder, is_configured: bool) -> Arc<RunState> {
        let mut runs = self.runs.lock();
        let same = |run: &&Arc<RunState>| run.to() == order.to && !run.has_ended();
        if let Some(run) = runs.iter().find(same) {
            return Arc::clone(run);
        }
        // Other nodes know the run by its name.
        let number = random::<8>().map_or(0, u64::from_be_bytes);
        let id = format!("{:x}-{number:x}", self.workers.own_id.0);
        let run = RunState::new(id, order.to.clone());
        if runs.len() >= RUNS_MAX {
            runs.remove(0);
        }
        runs.push(Arc::clone(&run));
        drop(runs);
        if let Some(service) = self.own.upgrade() {
            let run = Arc::clone(&run);
            tokio::spawn(async move { service.make_snapshot(&order, &run, is_configured).await });
        }
        run
    }

    async fn make_snapshot(&self, order: &BackupOrder, run: &RunState, is_configured: bool) {
        info!(to = order.to, "a backup begins");
        let maker = SnapshotMaker {
            workers: &self.workers,
            replicas: &self.replicas,
            order,
            run,
            has_archive: is_configured,
        };
        let made = match maker.make().await {
            Ok(made) if is_configured => self.record_snapshot(made).await,
            made => made,
        };
        if is_configured {
            // Also after a failure, which may be a full disk. Its own failure goes into the records.
            let _ = self.prune(None, false).await;
        } else {
            self.workers.own.release_logs(&order.to);
        }
        let mut failure = self.failure.lock();
        match made {
            Ok(made) => {
                info!(
                    to = order.to,
                    id = made.id,
                    bytes = made.bytes,
                    new_bytes = made.new_bytes,
                    "a backup is complete"
                );
                if is_configured {
                    *failure = None;
                }
                run.end(BackupOutcome::Done(snapshot_info(&made)));
            }
            Err(cause) => {
                warn!(
                    to = order.to,
                    cause, "a backup failed; what it has stored makes the next one shorter"
                );
                if is_configured {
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

    async fn record_snapshot(&self, made: SnapshotRecord) -> Result<SnapshotRecord, String> {
        if let Some(archive) = &mut *self.archive.lock() {
            archive.gaps.clear();
        }
        let last = made.clone();
        self.shared()
            .update(|records| records.set_last(last))
            .await?;
        self.records.lock().set_last(made.clone());
        self.maintenance.lock().note_snapshot_made();
        Ok(made)
    }

    /// Begins a snapshot for an administrator.
    async fn create(
        &self,
        destination: Option<BackupDestination>,
        init: bool,
    ) -> Result<BackupRun, String> {
        let config = self.config.read().clone();
        let destination = match destination {
            Some(destination) if Some(&destination.to) != config.to.as_ref() => destination,
            _ => return self.create_configured(&config, init).await,
        };
        let order = self.order_to(destination, &config).await?;
        self.make_repository(&order, init).await?;
        Ok(self.begin(order, false).to_info())
    }

    /// Order for a place that an administrator names.
    async fn order_to(
        &self,
        destination: BackupDestination,
        config: &BackupConfig,
    ) -> Result<BackupOrder, String> {
        let shared = self.shared();
        let secrets = shared.secrets().await?;
        let mut order = BackupOrder::to_destination(destination, config, &secrets)?;
        if order.recipients.is_empty() {
            let records = shared.records().await?;
            let known = records.repositories.get(&order.to);
            order.recipients = known.map(|known| known.recipients.clone()).ok_or(
                "for whom is the backup? Make a key with `mailrook backup key backup.key`, and say --recipient backup.key",
            )?;
        }
        Ok(order)
    }

    /// Removes old snapshots for an administrator, or says what that would free.
    async fn prune(
        &self,
        destination: Option<BackupDestination>,
        is_dry: bool,
    ) -> Result<BackupPruned, String> {
        let config = self.config.read().clone();
        let order = match destination {
            Some(destination) if Some(&destination.to) != config.to.as_ref() => {
                let mut records = self.shared().records().await?;
                // This node's times to keep would be the defaults, or those of another place.
                if records.last.is_some_and(|last| last.to == destination.to) {
                    return Err(format!(
                        "{} is the place in [backup] of other nodes, which also says how long to keep: say this on one of them",
                        destination.to
                    ));
                }
                let known = records.repositories.remove(&destination.to).ok_or_else(|| {
                    format!(
                        "this cluster keeps no backups in {}: name the place as it was named for them",
                        destination.to
                    )
                })?;
                let mut order = self.order_to(destination, &config).await?;
                // Others would be able to read what is there from now on.
                order.recipients = known.recipients;
                order
            }
            _ => {
                let secrets = self.shared().secrets().await?;
                BackupOrder::configured(&config, &secrets)?.ok_or(
                    "the configuration has no [backup] to: name a place, as in --from /mnt/backup",
                )?
            }
        };
        let is_recorded = !is_dry && config.to.as_ref() == Some(&order.to);
        let pruned = tokio::task::spawn_blocking(move || upkeep::prune(&order, &config, is_dry));
        let pruned = pruned.await.map_err(|error| error.to_string()).flatten();
        if is_recorded {
            self.record_prune(pruned.as_ref().err().cloned()).await;
        }
        pruned
    }

    /// Begins a snapshot in the configured place, on the node that has backups in hand.
    async fn create_configured(
        &self,
        config: &BackupConfig,
        init: bool,
    ) -> Result<BackupRun, String> {
        if self.leads_meta_group() {
            let secrets = self.shared().secrets().await?;
            let order = BackupOrder::configured(config, &secrets)?.ok_or(
                "the configuration has no [backup] to: name a place, as in --to /mnt/backup",
            )?;
            if let Err(cause) = self.make_repository(&order, init).await {
                let mut failure = self.failure.lock();
                *failure = Some(SnapshotFailure {
                    cause: cause.clone(),
                    count: failure.as_ref().map_or(1, |failure| failure.count),
                    at: Instant::now(),
                });
                return Err(cause);
            }
            return Ok(self.begin(order, true).to_info());
        }
        let leader = self.meta_leader().await?;
        match ask(
            &self.workers.network,
            leader,
            &BackupQuestion::Start { init },
        )
        .await?
        {
            BackupAnswer::Run(Some(run)) => Ok(*run),
            other => Err(unexpected(&other)),
        }
    }

    async fn meta_leader(&self) -> Result<NodeId, String> {
        let meta = self.replicas.node.group(ShardId::META);
        let own = meta.and_then(|meta| meta.status().leader);
        match own {
            Some(leader) => Ok(NodeId(leader)),
            None => self.replicas.leader(ShardId::META).await,
        }
    }

    /// State of a snapshot. Its name says which node makes it.
    async fn look_up_run(&self, id: &str) -> Result<BackupRun, AdminError> {
        let unknown = || {
            let text = "there is no such backup under way: `mailrook backup list` shows those that are complete";
            AdminError::Refused(text.to_owned())
        };
        let node = id
            .split_once('-')
            .map(|(node, _)| u64::from_str_radix(node, 16));
        let node = NodeId(node.and_then(Result::ok).ok_or_else(unknown)?);
        if node == self.workers.own_id {
            return self.own_run(id).ok_or_else(unknown);
        }
        let question = BackupQuestion::Run { id: id.to_owned() };
        // A node that is away may be back in a moment.
        let asked = ask(&self.workers.network, node, &question).await;
        match asked.map_err(AdminError::Unavailable)? {
            BackupAnswer::Run(Some(run)) => Ok(*run),
            BackupAnswer::Run(None) => Err(AdminError::Refused(
                "the node that made it was started again. Say it once more: what is stored is not stored again".to_owned(),
            )),
            other => Err(AdminError::Internal(unexpected(&other))),
        }
    }

    fn own_run(&self, id: &str) -> Option<BackupRun> {
        let runs = self.runs.lock();
        runs.iter()
            .find(|run| run.id == id)
            .map(|run| run.to_info())
    }

    /// Status of backups; `None` if none are configured.
    pub async fn status(&self, freshness: Freshness) -> Option<BackupStatus> {
        let cached = freshness == Freshness::Cached;
        let to = self.config.read().to.clone()?;
        if !self.leads_meta_group()
            && let Ok(leader) = self.meta_leader().await
            && leader != self.workers.own_id
        {
            let asked = ask(
                &self.workers.network,
                leader,
                &BackupQuestion::Status { cached },
            )
            .await;
            let trouble = match asked {
                Ok(BackupAnswer::Status(Some(status))) => return Some(*status),
                Ok(BackupAnswer::Status(None)) => {
                    "the node that leads the meta group has no [backup] in its configuration: write the same on all nodes".to_owned()
                }
                Ok(other) => unexpected(&other),
                Err(cause) => format!("the node that has backups in hand does not answer: {cause}"),
            };
            let mut status = self.own_status(to);
            status.node = None;
            status.troubles.push(trouble);
            return Some(status);
        }
        self.leader_status(cached).await
    }

    /// Status on the node that runs the backups, after a probe of the place unless it may be `cached`.
    async fn leader_status(&self, cached: bool) -> Option<BackupStatus> {
        let to = self.config.read().to.clone()?;
        let probed = !cached && self.probe().await;
        Some(BackupStatus {
            probed,
            ..self.own_status(to)
        })
    }

    /// Adds metrics, if backups are configured.
    pub fn add_figures(&self, page: &mut MetricsPage) {
        let Some(to) = self.config.read().to.clone() else {
            return;
        };
        let records = self.records.lock().clone();
        let last = records.last.filter(|last| last.to == to);
        let status = self.own_status(to);
        figures::add_figures(
            page,
            &status,
            last.map(|last| last.time_ms),
            records.verified_ms,
        );
    }

    /// Status from what this node knows.
    fn own_status(&self, to: String) -> BackupStatus {
        let records = self.records.lock().clone();
        // Keys that cannot be parsed are a trouble of the archive.
        let recipients = order::recipients(&self.config.read().recipients).ok();
        let change = recipients.and_then(|recipients| records.unapplied_change(&to, &recipients));
        let last = records.last.filter(|last| last.to == to);
        let archive = self.archive.lock().clone().unwrap_or_default();
        let now = Timestamp::now();
        let since = |time_ms: i64| u64::try_from((now.0 - time_ms) / 1_000).unwrap_or(0);
        let gap = |(shard, (first, last)): (ShardId, (u64, u64))| {
            format!(
                "entries {first} to {last} of the log of shard {shard} were purged before they were archived; the next snapshot closes the gap"
            )
        };
        let failure = self.failure.lock().clone();
        let archiving_since = *self.archiving_since.lock();
        let stall = archiving_since.and_then(|since| archive::stall(since.elapsed()));
        let failures = [
            ("the last snapshot failed: ", failure.map(|of| of.cause)),
            ("the log is not archived: ", archive.trouble.or(stall)),
            ("old backups cannot be removed: ", records.prune_failure),
        ];
        let failures = failures.into_iter();
        let failures = failures.filter_map(|(work, cause)| Some((work, cause?)));
        let findings = (self.maintenance.lock().troubles().into_iter())
            .chain(change)
            .chain(archive.gaps.into_iter().map(gap));
        // A place that is away fails everything in the same words.
        let mut causes = HashSet::new();
        let troubles = (failures.chain(findings.map(|finding| ("", finding))))
            .filter(|(_, cause)| causes.insert(cause.clone()))
            .map(|(work, cause)| format!("{work}{cause}"))
            .collect();
        let runs = self.runs.lock();
        let run = runs
            .iter()
            .rev()
            .find(|run| run.to() == to && !run.has_ended());
        BackupStatus {
            node: Some(self.name.clone()),
            last_age_seconds: last.as_ref().map(|last| since(last.time_ms)),
            last: last.as_ref().map(snapshot_info),
            archived_until: archive.until.map(|until| until.rfc3339()),
            lag_seconds: archive.until.map(|until| since(until.0)),
            verified: records.verified_ms.map(|ms| Timestamp(ms).rfc3339()),
            run: run.map(|run| run.to_info()),
            every_seconds: self.config.read().every.0.as_secs(),
            troubles,
            probed: false,
            to,
        }
    }

    /// Answers another node.
    pub async fn answer(&self, question: BackupQuestion) -> Result<BackupAnswer, String> {
        Ok(match question {
            BackupQuestion::Group { order, run, shard } => {
                BackupAnswer::Group(self.workers.own.back_up(&order, &run, ShardId(shard)))
            }
            BackupQuestion::Log {
                order,
                shard,
                after,
                until,
            } => {
                let archived = self.workers.archive_log(
                    self.workers.own_id,
                    &order,
                    ShardId(shard),
                    after,
                    until,
                );
                BackupAnswer::Log(archived.await?)
            }
            BackupQuestion::End { run } => {
                self.workers.own.end_run(&run);
                BackupAnswer::Done
            }
            BackupQuestion::Start { init } => {
                if !self.leads_meta_group() {
                    return Err(
                        "another node has just come to lead the cluster: say it again".to_owned(),
                    );
                }
                let config = self.config.read().clone();
                BackupAnswer::Run(Some(Box::new(self.create_configured(&config, init).await?)))
            }
            BackupQuestion::Run { id } => BackupAnswer::Run(self.own_run(&id).map(Box::new)),
            BackupQuestion::Status { cached } => {
                BackupAnswer::Status(self.leader_status(cached).await.map(Box::new))
            }
        })
    }
}

/// Folder for copies of what is known of the stored objects.
pub fn cache_dir(config: &Config) -> PathBuf {
    config.data_dir.join("backup-cache")
}

fn snapshot_info(made: &SnapshotRecord) -> BackupSnapshot {
    BackupSnapshot {
        id: made.id.clone(),
        time: Timestamp(made.time_ms).rfc3339(),
        bytes: made.bytes,
        new_bytes: made.new_bytes,
    }
}

impl BackupHost for BackupService {
    fn create(
        &self,
        destination: Option<BackupDestination>,
        init: bool,
    ) -> BoxFuture<'_, Result<BackupRun, AdminError>> {
        async move {
            let created = BackupService::create(self, destination, init).await;
            created.map_err(AdminError::Refused)
        }
        .boxed()
    }

    fn prune(
        &self,
        destination: Option<BackupDestination>,
        is_dry: bool,
    ) -> BoxFuture<'_, Result<BackupPruned, AdminError>> {
        async move {
            let pruned = BackupService::prune(self, destination, is_dry).await;
            pruned.map_err(AdminError::Refused)
        }
        .boxed()
    }

    fn run(&self, id: String) -> BoxFuture<'_, Result<BackupRun, AdminError>> {
        async move { self.look_up_run(&id).await }.boxed()
    }
}
