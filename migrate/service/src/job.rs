//! A migration job: it claims the account, cleans up after an interrupted job, and then runs the
//! request or a routine pass.
//!
//! A job may be dropped at any `await`, and a dropped or deposed job's writes may still arrive
//! later. Claiming increments the account's home epoch (the version of its back end assignment),
//! which fences the directory at once. The epoch is then the fencing token for the record and for
//! the account's shard.

use std::{sync::Arc, time::Duration};

use mailrook_migrate_sync::{
    Exceptions, Progress, ProgressHandle, StoredNote, SyncError, SyncItem, SyncOptions, SyncReport,
};
use mailrook_store_api::{
    DirectoryCalls, StoreError,
    meta::{AccountHome, AccountRecord, meta_command},
};
use mailrook_types::{AccountId, Timestamp};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::{
    MigrationService,
    engine::{AccountEngine, Source, Step},
    record::{Counts, Findings, Migration, Phase, Request, not_copied},
    sharing::{GroupCheck, Sharing},
};

/// Interval at which a running pass stores its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Retry delay after a refusal. Frequent failed logins would lock the account or ban this node.
pub(crate) const REFUSED_DELAY: Duration = Duration::from_secs(3_600);

/// Timeout for logging out of the back end.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum length of a stored error, which may quote the back end.
const ERROR_BYTES_MAX: usize = 500;

/// Result of a job that ran to its end.
pub(crate) enum JobOutcome {
    /// The migration has ended, or its account is gone.
    Ended {
        /// Result of [`Migration::leftovers_problem`].
        leftovers: Option<String>,
    },
    Continues {
        record: Box<Migration>,
        /// Delay before the next pass, if an earlier one would be useless or harmful.
        retry_after: Option<Duration>,
    },
}

/// Interruption of a job. The outcome of its last write is unknown, so it must do nothing more.
#[derive(Debug, Error)]
pub(crate) enum JobError {
    #[error("another job or request has taken over")]
    Superseded,
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<SyncError> for JobError {
    fn from(error: SyncError) -> JobError {
        match error {
            SyncError::Fenced => JobError::Superseded,
            SyncError::Store(error) => error.into(),
            other => StoreError::Internal(other.to_string()).into(),
        }
    }
}

/// A migration that this node has claimed and is working on.
pub(crate) struct Job {
    pub service: Arc<MigrationService>,
    /// The account record, as of this job's last change to its back end assignment.
    pub account: AccountRecord,
    /// The migration record, as of this job's last write.
    pub record: Migration,
    engine: Option<(Box<dyn AccountEngine>, ProgressHandle)>,
    /// Delay before the next job, if it differs from the usual one.
    pub retry_after: Option<Duration>,
    /// Lost messages that were retained before a step that may remove any number.
    lost_before: u64,
}

/// Runs one job. `token` is the fencing token of this process's previous job for the account.
pub(crate) async fn run(
    service: Arc<MigrationService>,
    account: AccountId,
    token: Option<u64>,
    group: GroupCheck,
) -> Result<JobOutcome, JobError> {
    let Some(mut job) = Job::claim(Arc::clone(&service), account, token).await? else {
        // An earlier job may have ended the migration, and lost the reply to its last write.
        let record = service.table.get(account).await?;
        let leftovers = record.and_then(|record| record.leftovers_problem());
        return Ok(JobOutcome::Ended { leftovers });
    };
    job.settle_home().await?;
    job.work(&group).await?;
    job.disconnect().await;
    Ok(match job.record.has_ended() {
        true => JobOutcome::Ended { leftovers: job.record.leftovers_problem() },
        false => {
            JobOutcome::Continues { record: Box::new(job.record), retry_after: job.retry_after }
        }
    })
}

impl Job {
    async fn claim(
        service: Arc<MigrationService>,
        id: AccountId,
        own_token: Option<u64>,
    ) -> Result<Option<Job>, JobError> {
        let Some(account) = service.directory.account_by_id(id).await? else {
            service.erase(id).await?;
            return Ok(None);
        };
        let record = service.table.get(id).await?;
        let Some(record) = record.filter(|record| !record.has_ended()) else {
            return Ok(None);
        };
        let mut job = Job {
            service,
            account: *account,
            record,
            engine: None,
            retry_after: None,
            lost_before: 0,
        };
        // Routine passes keep their token: a new one would invalidate the directory's caches.
        let is_current = own_token == Some(job.account.home_epoch)
            && own_token == Some(job.record.token)
            && job.account.address == job.record.user;
        if is_current && job.record.request.is_none() {
            return Ok(Some(job));
        }
        job.set_home(job.account.home.clone()).await?;
        // The record is read again only now, when no earlier job can change the home any more.
        let account = &job.account;
        let take = |record: Option<Migration>| {
            let is_open = |it: &Migration| !it.has_ended() && it.token < account.home_epoch;
            let mut record = record.filter(is_open).ok_or(JobError::Superseded)?;
            record.token = account.home_epoch;
            record.user = account.address.clone();
            record.attempts += u32::from(record.request.is_some());
            if let Some(home) = account.home.external()
                && home.backend == record.home.backend
            {
                record.home = home.clone();
            }
            Ok::<_, JobError>(record)
        };
        job.record = job.service.table.update(id, take).await?;
        Ok(Some(job))
    }

    async fn work(&mut self, group: &GroupCheck) -> Result<(), JobError> {
        let (phase, request) = (self.record.phase, self.record.request);
        match request {
            _ if phase.is_final() => self.end(phase).await,
            Some(Request::Cancel) => self.end(Phase::Cancelled).await,
            // Committed by an earlier job.
            Some(Request::Cutover { .. }) if phase.lives_here() => self.complete(None).await,
            Some(Request::Cutover { period, force }) => self.cut_over(period, force, group).await,
            Some(Request::Rollback { force }) => self.roll_back(force).await,
            Some(Request::Finish { force }) => self.finish(force).await,
            Some(Request::Sync) | None => self.follow().await,
        }
    }

    /// Runs a routine pass, and ends the migration if its rollback period is over.
    async fn follow(&mut self) -> Result<(), JobError> {
        let step = match self.record.phase.lives_here() {
            true => Step::Stragglers,
            false => Step::Sync,
        };
        let now = self.service.now();
        let is_over = matches!(self.record.phase, Phase::CutOver { until, .. }
            if now >= until.saturating_add(Timestamp::unconfirmed_jump()));
        let outcome = self.pass(step).await?;
        if is_over && objection(&outcome, false).is_none() {
            self.save(|record| record.submit(Request::Finish { force: false })).await?;
            return self.end(Phase::Finished).await;
        }
        if self.record.request.is_some() {
            self.complete(None).await?;
        }
        Ok(())
    }

    async fn finish(&mut self, force: bool) -> Result<(), JobError> {
        let outcome = self.pass(Step::Stragglers).await?;
        match objection(&outcome, false).filter(|_| !force) {
            None => self.end(Phase::Finished).await,
            Some(why) => {
                let why = format!("not finished, because mail may be left at the back end: {why}");
                self.complete(Some(why)).await
            }
        }
    }

    /// Moves the migration to a final phase, and erases the checkpoint and the password.
    pub async fn end(&mut self, phase: Phase) -> Result<(), JobError> {
        if self.record.phase != phase {
            self.save(|record| record.phase = phase).await?;
        }
        if phase == Phase::Finished {
            self.purge().await?;
        }
        let (service, record) = (&self.service, &self.record);
        service.engine.forget(record.account).await?;
        service.table.clear_exceptions(record.account).await?;
        service.table.put_sharing(record.account, Sharing::default()).await?;
        if record.has_findings {
            let findings = service.table.findings(record).await?;
            service.table.put_findings(record, &findings).await?;
        }
        self.save(|record| {
            (record.request, record.password) = (None, None);
            if phase == Phase::Cancelled {
                record.error = None;
            }
            record.progress.seconds_left = None;
        })
        .await?;
        let state = self.record.state().name();
        info!(user = %self.record.user, state, "migration ended");
        Ok(())
    }

    /// Clears the pending request. The account must no longer be *switching*.
    pub async fn complete(&mut self, aborted: Option<String>) -> Result<(), JobError> {
        if let Some(why) = &aborted {
            warn!(user = %self.record.user, "{why}");
        }
        self.save(|record| {
            record.request = None;
            record.aborted.clone_from(&aborted);
        })
        .await
    }

    /// Runs a step while the account is in service, and stores its progress and its result.
    pub async fn pass(&mut self, step: Step) -> Result<StepOutcome, JobError> {
        let outcome = self.run_step(step).await?;
        // These precede the change of phase, so that a crash cannot skip them.
        if step.is_mirroring()
            && let Ok(report) = &outcome
        {
            self.service.record_sharing(self.account.id, report).await?;
        }
        if self.record.phase == Phase::Copying
            && matches!(&outcome, Ok(report) if !report.exceptions.skips_training)
        {
            self.train_filter().await;
        }
        self.store_outcome(step, &outcome).await?;
        Ok(outcome)
    }

    /// Trains the spam filter. A failure does not hold up the migration: `doctor` reports a filter
    /// that remains untrained.
    async fn train_filter(&self) {
        let user = &self.record.user;
        match self.service.engine.train_filter(self.record.account).await {
            Ok(0) => {}
            Ok(messages) => info!(%user, messages, "trained the spam filter on migrated mail"),
            Err(error) => warn!(%user, %error, "cannot train the spam filter on migrated mail"),
        }
    }

    /// Runs a step on the job's connection to the back end.
    pub async fn run_step(&mut self, step: Step) -> Result<StepOutcome, JobError> {
        let result = match self.connect().await {
            Ok((mut engine, progress)) => {
                let result = tokio::select! {
                    result = engine.run(step) => result,
                    error = self.report_progress(step, &progress) => return Err(error),
                };
                self.engine = Some((engine, progress));
                result
            }
            Err(error) => Err(error),
        };
        match result {
            Ok(report) => Ok(Ok(report)),
            Err(SyncError::Fenced) => Err(JobError::Superseded),
            Err(error) => {
                self.retry_after = match &error {
                    SyncError::Throttled { wait, .. } => Some((*wait).min(REFUSED_DELAY)),
                    other => (!other.is_temporary()).then_some(REFUSED_DELAY),
                };
                let mut text = error.to_string().replace(char::is_control, " ");
                text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
                Ok(Err(text))
            }
        }
    }

    /// Takes the job's sync engine, or creates one whose fencing token is the current home epoch
    /// (the version of the account's back end assignment).
    async fn connect(&mut self) -> Result<(Box<dyn AccountEngine>, ProgressHandle), SyncError> {
        if let Some(open) = self.engine.take() {
            return Ok(open);
        }
        let (service, record) = (&self.service, &self.record);
        let is_expected = match &self.account.home {
            AccountHome::Here => record.phase.lives_here(),
            AccountHome::Backend(home) => !record.phase.lives_here() && *home == record.home,
            AccountHome::Switching(_) => true,
        };
        if !is_expected {
            return Err(SyncError::Refused(
                "the account's back end assignment was changed outside the migration".to_owned(),
            ));
        }
        let password = record.password.clone();
        let source =
            Source::find(&*service.directory, &record.home, &record.user, password).await?;
        let exceptions = service.table.exceptions(record.account).await?;
        if exceptions.accepts_removal {
            self.lost_before = service.engine.count_retained(record.account).await?.lost;
        }
        let progress = ProgressHandle::default();
        let options = SyncOptions {
            fencing_token: self.account.home_epoch,
            login: source.login.clone(),
            rate_limit: Arc::clone(&service.rate_limit),
            progress: progress.clone(),
            exceptions,
        };
        let engine = service.engine.open(record.account, &source, options)?;
        Ok((engine, progress))
    }

    /// Logs out, without waiting long for a back end that hangs.
    async fn disconnect(&mut self) {
        if let Some((mut engine, _)) = self.engine.take() {
            let _ = timeout(LOGOUT_TIMEOUT, engine.disconnect()).await;
        }
    }

    /// Stores the progress regularly. Returns only if the job is superseded.
    async fn report_progress(&self, step: Step, progress: &ProgressHandle) -> JobError {
        let (began, first) = (Instant::now(), progress.get());
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let now = progress.get();
            let counts = Counts {
                bytes: self.record.progress.bytes + (now.copied_bytes - first.copied_bytes),
                seconds_left: estimate_seconds(&first, &now, began.elapsed()),
                ..self.counts(step, &now)
            };
            if let Err(JobError::Superseded) = self.write(|record| record.progress = counts).await {
                return JobError::Superseded;
            }
        }
    }

    /// Updates the message counts, if the step copies the whole account and has counted it.
    fn counts(&self, step: Step, progress: &Progress) -> Counts {
        let mut counts = self.record.progress;
        if step.is_mirroring() && progress.messages_total > 0 {
            counts.messages = progress.messages_done;
            counts.messages_total = progress.messages_total;
        }
        counts.seconds_left = None;
        counts
    }

    pub async fn store_outcome(
        &mut self,
        step: Step,
        outcome: &StepOutcome,
    ) -> Result<(), JobError> {
        let progress = self.engine.as_ref().map(|(_, progress)| progress.get());
        let mut counts = self.counts(step, &progress.unwrap_or_default());
        let report = match outcome {
            Ok(report) => report,
            Err(error) => {
                if self.record.error.as_ref() != Some(error) {
                    warn!(user = %self.record.user, error, "a migration pass failed");
                }
                let change = |record: &mut Migration| {
                    record.error = Some(error.clone());
                    record.progress = Counts { bytes: record.progress.bytes, ..counts };
                };
                return self.save(change).await;
            }
        };
        if report.exceptions.accepts_removal {
            // The consent covers one pass, so that the next loss is noticed too.
            let retained = self.service.engine.count_retained(self.record.account).await?;
            let before = std::mem::replace(&mut self.lost_before, retained.lost);
            let spend = move |mut exceptions: Exceptions| {
                exceptions.limit_removal(retained.lost.saturating_sub(before));
                Ok::<_, StoreError>(exceptions)
            };
            self.service.table.update_exceptions(self.record.account, spend).await?;
        }
        self.service.metrics.add_report(report);
        counts.bytes += report.copied_bytes;
        if step.is_mirroring() && report.folders > 0 {
            // The progress cannot tell an emptied account from one that has not been counted yet.
            counts.messages = counts.messages.min(report.messages);
        }
        if report.is_complete() && step.is_mirroring() {
            // The total includes messages that were expunged before they were copied.
            counts.messages_total = counts.messages;
        }
        if self.record.phase == Phase::RolledBack {
            (counts.messages, counts.messages_total) = (report.messages, report.messages);
        }
        let has_findings = self.store_findings(report).await?;
        let now = self.service.now();
        self.save(|record| {
            if record.phase == Phase::Copying {
                record.phase = Phase::Following;
            }
            (record.error, record.synced) = (None, Some(now));
            (record.failed, record.has_findings) = (report.failed, has_findings);
            record.progress = counts;
        })
        .await
    }

    /// Stores a pass's failures and notes. Returns true if the account has any stored afterwards.
    async fn store_findings(&self, report: &SyncReport) -> Result<bool, StoreError> {
        let has_findings = self.record.has_findings;
        let updates_shares =
            (report.shares.as_ref()).is_some_and(|shares| has_findings || !shares.is_empty());
        if report.failures.is_empty() && report.notes.is_empty() && !updates_shares {
            return Ok(has_findings);
        }
        let before = self.service.table.findings(&self.record).await?;
        // Shares are replaced by each pass that lists them, and take no room from other notes.
        let (mut shares, notes): (Vec<String>, Vec<String>) = (before.notes.iter().cloned())
            .partition(|note| StoredNote::decode(note) == StoredNote::Share);
        if let Some(current) = &report.shares {
            shares = current.iter().map(ToString::to_string).collect();
        }
        let mut findings =
            Findings { failures: report.failures.iter().map(ToString::to_string).collect(), notes };
        // The note on UIDLs has a count, which would add a note with every change.
        if report.notes.iter().any(|note| note.item == SyncItem::Uidls) {
            findings.notes.retain(|note| StoredNote::decode(note) != StoredNote::Uidls);
        }
        report.merge_notes_into(&mut findings.notes);
        findings.notes.extend(shares);
        if findings != before {
            let table = &self.service.table;
            table.put_findings(&self.record, &findings).await?;
        }
        Ok(true)
    }

    /// Changes the migration record, unless a later job or a new request has taken over.
    pub async fn save(&mut self, change: impl Fn(&mut Migration)) -> Result<(), JobError> {
        self.record = self.write(change).await?;
        Ok(())
    }

    async fn write(&self, change: impl Fn(&mut Migration)) -> Result<Migration, JobError> {
        let own = (self.record.token, self.record.request_number);
        let change = |record: Option<Migration>| {
            let record = record.filter(|it| (it.token, it.request_number) == own);
            let mut record = record.ok_or(JobError::Superseded)?;
            change(&mut record);
            Ok(record)
        };
        self.service.table.update(self.record.account, change).await
    }

    /// Sets the server that hosts the account, unless another job has claimed the account since.
    pub async fn set_home(&mut self, home: AccountHome) -> Result<(), JobError> {
        let call = meta_command::set_home(self.account.id, self.account.home_epoch, home);
        let changed = self.service.directory.write(call).await?;
        self.account = *changed.map_err(|_| JobError::Superseded)?;
        Ok(())
    }
}

/// Report of a step, or the error that ended it.
pub(crate) type StepOutcome = Result<SyncReport, String>;

/// Returns the reason to abort after a step, if any. `force` accepts failed items, but never an
/// error.
pub(crate) fn objection(outcome: &StepOutcome, force: bool) -> Option<String> {
    match outcome {
        Ok(report) if force || report.is_complete() => None,
        Ok(report) => Some(not_copied(report.failed)),
        Err(error) => Some(error.clone()),
    }
}

/// Estimates the remaining time from the number of messages copied in `elapsed`.
fn estimate_seconds(first: &Progress, now: &Progress, elapsed: Duration) -> Option<u64> {
    let left = now.messages_total.saturating_sub(now.messages_done);
    let copied = now.copied.saturating_sub(first.copied);
    let seconds = left.saturating_mul(elapsed.as_secs()).checked_div(copied);
    seconds.filter(|_| left > 0)
}
