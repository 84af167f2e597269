//! The loop that runs this node's syncs, one after another.

use std::{sync::Arc, time::Duration};

use mailrook_admin_types::{
    AccountSyncOptions, AccountSyncOutcome, AccountSyncReport, AccountSyncRun,
};
use mailrook_store_api::StoreError;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::{debug, info, warn};

use super::{
    Job, SettingsOrigin, SyncService,
    lease::{SyncLease, new_lease, record_and_release},
    report::failed,
    schedule::OUTDATED,
    state::{State, has_synced_accounts},
};
use crate::{Progress, reconcile};

/// Maximum interval between reads of the replicated sync state.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Pause between attempts to get a lease that another node holds.
const CONTENDED_PAUSE: Duration = Duration::from_millis(500);

/// Interval at which a running sync checks that its settings are still the cluster's.
const SETTINGS_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Timeout for a requested sync to acquire the lease.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(3_600);

/// Sync scheduler of one node.
pub(super) struct Runner<'a> {
    service: &'a SyncService,
    lease: SyncLease<'a>,
    since: Instant,
    last_sync: Option<Instant>,
}

impl<'a> Runner<'a> {
    pub fn new(service: &'a SyncService) -> Runner<'a> {
        Runner { service, lease: new_lease(service), since: Instant::now(), last_sync: None }
    }

    /// Runs scheduled and requested syncs. Never returns.
    pub async fn run(mut self, jobs: &mut mpsc::Receiver<Job>) {
        loop {
            let pause = self.sync_if_due().await.unwrap_or_else(|error| {
                // Debug level is enough: `mailrook status` reports an unreachable store and a
                // stale sync.
                debug!(%error, "cannot get the lease on the LDAP sync");
                POLL_INTERVAL
            });
            tokio::select! {
                Some(job) = jobs.recv() => self.run_job(job).await,
                () = sleep(pause) => {}
            }
        }
    }

    /// Runs a scheduled sync if one is due, and returns the pause before the next check.
    async fn sync_if_due(&mut self) -> Result<Duration, StoreError> {
        let service = self.service;
        self.lease.refresh().await?;
        // An administrator previews and starts the first sync.
        if self.lease.value().is_none() && !has_synced_accounts(&*service.directory).await? {
            return Ok(POLL_INTERVAL);
        }
        let (now, uptime) = (service.now(), self.since.elapsed());
        let state = State::decode(self.lease.value());
        let (settings, origin) = (&service.settings, (service.origin)().await?);
        if settings.obstacle(origin, &state, &service.node).is_some() {
            return Ok(POLL_INTERVAL);
        }
        let due_in = settings.due_in(&state, &service.node, now, uptime);
        let idle = self.last_sync.map(|at| at.elapsed());
        if !due_in.is_zero() && !settings.is_urgent(origin, &state, &service.node, idle) {
            return Ok(due_in.min(POLL_INTERVAL));
        }
        if self.lease.try_acquire().await? {
            let options = AccountSyncOptions::default();
            self.sync(super::new_id(), &options, Arc::default()).await;
        }
        Ok(CONTENDED_PAUSE)
    }

    async fn run_job(&mut self, job: Job) {
        let waited = match job.options.dry_run {
            true => Ok(()),
            false => self.wait_for_lease().await,
        };
        let run = match waited {
            Ok(()) => self.sync(job.id, &job.options, job.progress).await,
            Err(why) => self.describe(job.id, self.service.now().rfc3339(), false, failed(&why)),
        };
        // The administrator may just have repaired a server.
        self.service.probe_now.notify_one();
        job.result.send_replace(Some(run));
    }

    async fn wait_for_lease(&mut self) -> Result<(), String> {
        let (service, since) = (self.service, Instant::now());
        while since.elapsed() < LEASE_WAIT_MAX {
            let describe = |error: StoreError| error.to_string();
            self.lease.refresh().await.map_err(describe)?;
            let origin = (service.origin)().await.map_err(describe)?;
            let state = State::decode(self.lease.value());
            if let Some(why) = service.settings.obstacle(origin, &state, &service.node) {
                return Err(why.to_owned());
            }
            if self.lease.try_acquire().await.map_err(describe)? {
                return Ok(());
            }
            sleep(CONTENDED_PAUSE).await;
        }
        Err("another node has been syncing for an hour".to_owned())
    }

    /// Performs a dry run, or runs a sync under the lease and then releases the lease.
    async fn sync(
        &mut self,
        id: String,
        options: &AccountSyncOptions,
        progress: Arc<Progress>,
    ) -> AccountSyncRun {
        let (service, dry_run) = (self.service, options.dry_run);
        let started = service.now().rfc3339();
        let (directory, tables) = (Arc::clone(&service.directory), Arc::clone(&service.tables));
        let (source, options) = (Arc::clone(&service.source), service.options(options));
        let renames = service.renames.clone();
        // In its own task, so that it neither delays renewals nor ends the schedule by a panic.
        let mut task = JoinSet::new();
        task.spawn(async move {
            let (directory, tables) = (&*directory, &*tables);
            reconcile(directory, tables, &renames, &*source, &options, &progress).await
        });
        let report = tokio::select! {
            Some(ended) = task.join_next() => match ended {
                Ok(report) => report.into(),
                Err(error) => failed(&format!("internal error: {error}")),
            },
            () = self.lease.hold(), if !dry_run => {
                failed("another node has taken over the lease and will repeat the sync")
            }
            () = until_outdated(service), if !dry_run => failed(OUTDATED),
        };
        drop(task);
        let run = self.describe(id, started, dry_run, report);
        if !dry_run {
            self.last_sync = Some(Instant::now());
            log(&run);
            if let Err(error) = record_and_release(service, &mut self.lease, &run).await {
                warn!(%error, "cannot record the result of the LDAP sync; it will be repeated");
            }
        }
        run
    }

    fn describe(
        &self,
        id: String,
        started: String,
        dry_run: bool,
        report: AccountSyncReport,
    ) -> AccountSyncRun {
        AccountSyncRun {
            id,
            node: self.service.node.clone(),
            started,
            finished: self.service.now().rfc3339(),
            dry_run,
            report,
        }
    }
}

/// Waits for a change of the site settings. Without the directory, a sync cannot write either.
async fn until_outdated(service: &SyncService) {
    while !matches!((service.origin)().await, Ok(SettingsOrigin::Outdated)) {
        sleep(SETTINGS_CHECK_INTERVAL).await;
    }
}

fn log(run: &AccountSyncRun) {
    let AccountSyncRun { id, report, .. } = run;
    let (summary, counts) = (report.summary(), &report.counts);
    match report.outcome {
        AccountSyncOutcome::Completed if counts.is_empty() => debug!(%id, "LDAP sync {summary}"),
        AccountSyncOutcome::Completed => info!(%id, ?counts, "LDAP sync {summary}"),
        _ => warn!(%id, error = report.error.as_deref(), "LDAP sync {summary}"),
    }
}
