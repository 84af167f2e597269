//! Runs the LDAP sync on a schedule and on request, on one node at a time.
//!
//! Everything here runs in the background, so startup, readiness and delivery never wait for LDAP.

mod explain;
mod health;
mod lease;
mod report;
mod runner;
mod schedule;
mod state;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_types::{AccountSyncOptions, AccountSyncReply, AccountSyncRun};
use mailrook_auth::LoginServices;
use mailrook_ldap::{SourceError, UserSource};
use mailrook_net::ShutdownSignal;
use mailrook_store_api::{AccountDirectory, SharedTables, StoreFuture};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use tokio::{
    sync::{
        Notify,
        mpsc::{self, error::TrySendError},
        watch,
    },
    time::timeout,
};

use self::runner::Runner;
pub use self::{
    health::add_status_metrics,
    schedule::{SettingsOrigin, SyncSettings},
    state::{fetch_last_result, fetch_status, has_synced_accounts},
};
use crate::{Progress, RenameServices, Selection, SyncOptions};

/// Maximum number of requested syncs queued per node.
const WAITING_MAX: usize = 4;

/// Number of requested syncs whose results can be polled.
const TICKETS_MAX: usize = 4 * WAITING_MAX;

/// Time for which a request waits for the result before it reports progress.
const REPLY_AFTER: Duration = Duration::from_secs(5);

/// Runs the LDAP syncs on a node that has `[ldap]` configured.
pub struct SyncService {
    node: String,
    settings: SyncSettings,
    source: Arc<dyn UserSource>,
    directory: Arc<dyn AccountDirectory>,
    tables: Arc<dyn SharedTables>,
    renames: RenameServices,
    /// Services with which an explanation tries a login.
    logins: Option<LoginServices>,
    origin: Box<dyn Fn() -> StoreFuture<'static, SettingsOrigin> + Send + Sync>,
    clock: Box<dyn Fn() -> Timestamp + Send + Sync>,
    jobs: mpsc::Sender<Job>,
    /// Receiving end of `jobs`, which outlives a panic of [`SyncService::run`].
    receiver: tokio::sync::Mutex<mpsc::Receiver<Job>>,
    /// The latest requested syncs, oldest first.
    tickets: Mutex<VecDeque<Ticket>>,
    /// Result of the last health probe of each LDAP server, by URL.
    probes: Mutex<Vec<(String, Result<(), SourceError>)>>,
    probe_now: Notify,
}

/// Temporary failure of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyncServiceError {
    /// The queue of requested syncs is full.
    #[error("several syncs are already waiting on this node: see `mailrook account sync --status`")]
    Busy,
    /// The server is stopping or has been restarted, or `[ldap]` has changed.
    #[error(
        "the server stopped or [ldap] changed during the sync: see `mailrook account sync --status`"
    )]
    Interrupted,
}

/// Requested sync, queued for the task that runs syncs.
struct Job {
    id: String,
    options: AccountSyncOptions,
    progress: Arc<Progress>,
    result: watch::Sender<Option<AccountSyncRun>>,
}

/// Handle through which a client polls a requested sync.
#[derive(Clone)]
struct Ticket {
    id: String,
    progress: Arc<Progress>,
    result: watch::Receiver<Option<AccountSyncRun>>,
}

impl SyncService {
    /// Creates the service of the node called `node`.
    pub fn new(
        node: String,
        settings: SyncSettings,
        source: Arc<dyn UserSource>,
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
        renames: RenameServices,
    ) -> SyncService {
        let (jobs, receiver) = mpsc::channel(WAITING_MAX);
        SyncService {
            node,
            settings,
            source,
            directory,
            tables,
            renames,
            logins: None,
            origin: Box::new(|| Box::pin(async { Ok(SettingsOrigin::Node) })),
            clock: Box::new(Timestamp::now),
            jobs,
            receiver: tokio::sync::Mutex::new(receiver),
            tickets: Mutex::default(),
            probes: Mutex::default(),
            probe_now: Notify::new(),
        }
    }

    /// Adds the node's login services, with which [`SyncService::explain`] tries logins.
    #[must_use]
    pub fn with_logins(self, logins: LoginServices) -> SyncService {
        SyncService { logins: Some(logins), ..self }
    }

    /// Adds the check against the cluster's site settings, which is made before and during a sync.
    #[must_use]
    pub fn with_origin(
        self,
        origin: impl Fn() -> StoreFuture<'static, SettingsOrigin> + Send + Sync + 'static,
    ) -> SyncService {
        SyncService { origin: Box::new(origin), ..self }
    }

    /// Runs scheduled and requested syncs until the server stops. A sync in progress is then
    /// cancelled, and repeated by the next node that gets the lease.
    pub fn run(self: Arc<Self>, mut shutdown: ShutdownSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut jobs = self.receiver.lock().await;
            tokio::select! {
                () = Runner::new(&self).run(&mut jobs) => {}
                () = shutdown.wait_for_request() => {}
            }
            // Waiting and later requests fail as interrupted.
            jobs.close();
            while jobs.try_recv().is_ok() {}
        })
    }

    /// Requests a sync, which continues even if the caller disconnects. Replies like
    /// [`SyncService::poll`].
    pub async fn start(
        &self,
        options: AccountSyncOptions,
    ) -> Result<AccountSyncReply, SyncServiceError> {
        let id = self.enqueue(options)?;
        self.poll(id).await
    }

    /// Returns the result of a requested sync, or its progress after a few seconds.
    pub async fn poll(&self, id: String) -> Result<AccountSyncReply, SyncServiceError> {
        let mut ticket = self.ticket(&id).ok_or(SyncServiceError::Interrupted)?;
        let ended = async {
            let run = ticket.result.wait_for(Option::is_some).await;
            run.ok().and_then(|run| (*run).clone())
        };
        match timeout(REPLY_AFTER, ended).await {
            Ok(Some(run)) => Ok(AccountSyncReply::Run(run)),
            Ok(None) => Err(SyncServiceError::Interrupted),
            Err(_) => {
                let (done, planned) = ticket.progress.get();
                Ok(AccountSyncReply::Pending { id, done, planned })
            }
        }
    }

    fn enqueue(&self, options: AccountSyncOptions) -> Result<String, SyncServiceError> {
        let (id, progress) = (new_id(), Arc::<Progress>::default());
        let (sender, result) = watch::channel(None);
        let job = Job { id: id.clone(), options, progress: Arc::clone(&progress), result: sender };
        self.jobs.try_send(job).map_err(|error| match error {
            TrySendError::Full(_) => SyncServiceError::Busy,
            TrySendError::Closed(_) => SyncServiceError::Interrupted,
        })?;
        let mut tickets = self.tickets.lock();
        if tickets.len() == TICKETS_MAX {
            tickets.pop_front();
        }
        tickets.push_back(Ticket { id: id.clone(), progress, result });
        Ok(id)
    }

    fn ticket(&self, id: &str) -> Option<Ticket> {
        let tickets = self.tickets.lock();
        tickets.iter().find(|ticket| ticket.id == id).cloned()
    }

    fn options(&self, requested: &AccountSyncOptions) -> SyncOptions {
        SyncOptions {
            dry_run: requested.dry_run,
            force: requested.force,
            adopt: (requested.adopt.clone()).map_or(Selection::None, Selection::from),
            disable_percent_max: self.settings.disable_percent_max,
            group_domain: self.settings.group_domain.clone(),
            report_missing_members: self.settings.report_missing_members,
            hang_after_first_write: self.settings.hang_after_first_write,
        }
    }

    fn now(&self) -> Timestamp {
        (self.clock)()
    }
}

fn new_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}
