//! This site's place in `backup.to`, which may hold other sites.
//!
//! A restored site moves to a new repository below it. A new cluster that finds a site there is
//! probably its replacement, and defers mail until the operator decides. Only the coordinator reads
//! the repository; all nodes follow the [`SiteState`] that it records.

use std::{convert::Infallible, time::Duration};

use mailrook_backup::{BackupError, BackupTarget, sites, take_site};
use mailrook_recovery_state::{RepositoryCheck, SiteOrigin, SiteState, holds_mail};
use mailrook_types::Timestamp;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use tracing::{info, warn};

use super::{BackupService, TICK};
use crate::{
    error::{ServiceError, TaskError},
    job::{self, BackupJob},
    peers,
    rollback_record::{RollbackRecord, RollbackStage},
};

/// Time for which requests to a bucket are retried. Sessions may be waiting for the result.
const RETRY_FOR: Duration = Duration::from_secs(2);

/// Longest delay of a start by the first archiving round.
const FIRST_ROUND_WAIT: Duration = Duration::from_secs(2);

/// Age at which a cluster is in use even without stored mail: it may only relay or proxy.
const NEW_FOR: Duration = Duration::from_secs(7 * 86_400);

/// This node's view of the site.
#[derive(Clone, Default)]
pub(super) struct KnownSite {
    /// Value of `backup.to`.
    pub(super) to: Option<String>,
    pub(super) state: SiteState,
}

impl KnownSite {
    /// Repository to which this site backs up.
    pub(super) fn repository(&self) -> Option<String> {
        self.to.as_deref().map(|to| self.state.repository(to).to_owned())
    }

    /// Result of the search in `backup.to`.
    pub(super) fn check(&self) -> Option<RepositoryCheck> {
        self.state.check_of(self.to.as_deref()?)
    }
}

impl BackupService {
    /// Makes a new cluster's sessions wait for the search in `backup.to`. Call this as soon as that
    /// setting is known. It does not access the repository.
    pub async fn begin_site_check(&self) {
        // After a failure, the coordinator's next round begins the search.
        let _ = self.mark_pending().await;
        self.site_changed.notify_one();
    }

    /// Has unknown recipients deferred until the next archiving round, which notices a revert. Call
    /// this at the start, before mail is accepted. A slow repository delays it by two seconds.
    pub async fn begin_revert_check(&self) {
        let begin = async {
            let Some(repository) = self.read_site().await?.repository() else {
                return Ok(());
            };
            if !self.shared().records().await?.repositories.contains_key(&repository) {
                return Ok(());
            }
            let now = Some(Timestamp::now());
            self.change_site(|state| state.unchecked_since = now).await?;
            // A node that leads already may be all of a reverted site, whose first round skips the UIDs.
            let deadline = Instant::now() + FIRST_ROUND_WAIT;
            while self.leads_meta_group()
                && self.archive.lock().is_none()
                && Instant::now() < deadline
            {
                sleep(Duration::from_millis(10)).await;
            }
            Ok::<_, ServiceError>(())
        };
        if let Err(error) = begin.await {
            warn!(%error, "cannot defer unknown recipients until the backup has been checked");
        }
    }

    /// Ends the check that was outstanding when a successful round began. A later start has its own.
    pub(super) async fn end_revert_check(&self, begun: Timestamp) -> Result<(), ServiceError> {
        let end = |state: &mut SiteState| {
            state.unchecked_since.take_if(|since| *since == begun);
        };
        self.change_site(end).await
    }

    /// Repository with this cluster's last scheduled snapshot.
    pub fn own_repository(&self) -> Option<String> {
        self.records.lock().last.as_ref().map(|last| last.to.clone())
    }

    pub(super) async fn follow_site(&self) -> Infallible {
        loop {
            // The schedule meets the same errors, and reports them.
            let _ = self.settle_site().await;
            let _ = timeout(TICK, self.site_changed.notified()).await;
        }
    }

    /// Directs a job for `backup.to` to this site's repository, which is chosen if need be.
    pub(super) async fn locate(&self, job: &mut BackupJob) -> Result<(), ServiceError> {
        self.settle_site().await?;
        job.to = self.site.lock().state.repository(&job.to).to_owned();
        Ok(())
    }

    /// Gives up the other sites in `backup.to`, and returns this site's new repository; `None` if
    /// nothing was in the way.
    pub(super) async fn start_afresh(&self) -> Result<Option<String>, ServiceError> {
        self.settle_site().await?;
        let _creating = self.creating.lock().await;
        let site = self.read_site().await?;
        let is_blocked = site.state.is_clone || has_found_site(&site);
        match site.to.filter(|_| is_blocked) {
            Some(to) => self.move_to_new_repository(&to).await.map(Some),
            None => Ok(None),
        }
    }

    /// Has the coordinator [start afresh](Self::start_afresh).
    pub(super) async fn request_fresh_start(&self) -> Result<Option<String>, ServiceError> {
        if self.leads_meta_group() {
            return self.start_afresh().await;
        }
        peers::send(&self.workers.network, self.meta_leader().await?, peers::start_afresh()).await
    }

    /// Reads the state of the site, and follows a change of its repository.
    pub(super) async fn read_site(&self) -> Result<KnownSite, ServiceError> {
        let state = SiteState::read(&self.replicas.directory.cached_directory()).await?;
        Ok(self.adopt_site(state))
    }

    fn adopt_site(&self, state: SiteState) -> KnownSite {
        let mut site = self.site.lock();
        site.state = state;
        let mut config = self.config.read().clone();
        if let Some(to) = site.repository().filter(|to| config.to.as_ref() != Some(to)) {
            self.workers.own.keep_logs(&to);
            config.to = Some(to);
            self.replace_config(config);
        }
        site.clone()
    }

    async fn change_site(&self, change: impl Fn(&mut SiteState)) -> Result<(), ServiceError> {
        let known = self.site.lock().state.clone();
        let mut changed = known.clone();
        change(&mut changed);
        if changed != known {
            self.adopt_site(SiteState::update(&self.replicas.directory, change).await?);
        }
        Ok(())
    }

    /// On the coordinator, brings the state into line with `backup.to` and with what that holds.
    async fn settle_site(&self) -> Result<(), ServiceError> {
        self.read_site().await?;
        if !self.leads_meta_group() {
            return Ok(());
        }
        // A repository that this cluster is just creating would pass for another site.
        let _creating = self.creating.lock().await;
        let site = self.site.lock().clone();
        let Some(to) = site.to else {
            let forget = |state: &mut SiteState| {
                state.is_clone = false;
                // Another node may have applied the setting first.
                state.check.take_if(|(_, check)| !matches!(check, RepositoryCheck::Pending(_)));
            };
            return self.change_site(forget).await;
        };
        let mut records = self.shared().records().await?;
        let Some(own) = records.repositories.remove(site.state.repository(&to)) else {
            self.change_site(|state| state.is_clone = false).await?;
            return self.search_repository(&to).await;
        };
        let rollback = RollbackRecord::read(&self.replicas.directory, &own.repository).await?;
        let is_clone = rollback.stage == RollbackStage::Cloned;
        let settle = |state: &mut SiteState| {
            (state.origin, state.check, state.is_clone) = (None, None, is_clone);
        };
        self.change_site(settle).await
    }

    async fn mark_pending(&self) -> Result<KnownSite, ServiceError> {
        let site = self.read_site().await?;
        if let (Some(to), Some(SiteOrigin::Founded(founded)), None) =
            (&site.to, site.state.origin, site.check())
        {
            let check = match self.is_in_use(founded).await? {
                true => RepositoryCheck::Vacant,
                false => RepositoryCheck::Pending(Timestamp::now()),
            };
            let begin = |state: &mut SiteState| {
                if state.origin.is_some() && state.check_of(to).is_none() {
                    state.check = Some((to.clone(), check));
                }
            };
            self.change_site(begin).await?;
        }
        Ok(self.site.lock().clone())
    }

    /// Looks for other sites in `to`, if this one has never had a repository.
    async fn search_repository(&self, to: &str) -> Result<(), ServiceError> {
        let site = self.mark_pending().await?;
        let Some(origin) = site.state.origin.filter(|_| !has_found_site(&site)) else {
            return Ok(());
        };
        let sites = match (self.in_repository(to, sites).await, site.check()) {
            (Err(error), Some(RepositoryCheck::Pending(_)))
                if !matches!(error, TaskError::Repository(BackupError::Unreachable { .. })) =>
            {
                warn!(%error, "cannot look for an earlier site, and waiting would not help");
                self.record_check(to, RepositoryCheck::Vacant).await?;
                return Err(error.into());
            }
            (sites, _) => sites?,
        };
        let has_backups = sites.iter().any(|site| site.last_ms.is_some());
        let check = match origin {
            SiteOrigin::Founded(founded) if has_backups => {
                warn!(to, "backup.to holds an earlier site: see `mailrook status`");
                match self.is_in_use(founded).await? {
                    true => RepositoryCheck::Occupied,
                    false => RepositoryCheck::AwaitsRecovery,
                }
            }
            _ if sites.is_empty() => RepositoryCheck::Vacant,
            _ => return self.move_to_new_repository(to).await.map(drop),
        };
        self.record_check(to, check).await
    }

    async fn record_check(&self, to: &str, check: RepositoryCheck) -> Result<(), ServiceError> {
        self.change_site(|state| state.check = Some((to.to_owned(), check))).await
    }

    async fn is_in_use(&self, founded: Timestamp) -> Result<bool, ServiceError> {
        let store = &self.replicas.directory;
        Ok(Timestamp::now().distance(founded) > NEW_FOR || holds_mail(store, store).await?)
    }

    async fn move_to_new_repository(&self, to: &str) -> Result<String, ServiceError> {
        let repository = self.in_repository(to, take_site).await?.to_string();
        let settle = |state: &mut SiteState| {
            (state.origin, state.check, state.is_clone) = (None, None, false);
            state.repositories.insert(to.trim_end_matches('/').to_owned(), repository.clone());
        };
        self.change_site(settle).await?;
        info!(repository, "this site backs up beside the earlier ones");
        Ok(repository)
    }

    async fn in_repository<T: Send + 'static>(
        &self,
        to: &str,
        call: fn(&BackupTarget) -> Result<T, BackupError>,
    ) -> Result<T, TaskError> {
        let access = job::configured_access(&self.config.read())?;
        let mut target = job::target(to, &access)?;
        if let BackupTarget::Bucket(bucket) = &mut target {
            bucket.retry_for = RETRY_FOR;
        }
        Ok(spawn_blocking(move || call(&target)).await??)
    }
}

fn has_found_site(site: &KnownSite) -> bool {
    matches!(site.check(), Some(RepositoryCheck::AwaitsRecovery | RepositoryCheck::Occupied))
}
