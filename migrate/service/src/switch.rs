//! Cutover and rollback.
//!
//! Both take the same steps:
//!
//! 1. Catch up while the account is in service.
//! 2. Set the home to *switching*, and wait until the account's sessions have ended.
//! 3. Copy the last changes, within a time limit.
//! 4. **Commit** by changing the phase in the record.
//! 5. Settle the home: set it to the one that the phase implies.
//! 6. Clear the request.
//!
//! A failure before the commit skips to step 5, which restores the old home. Every job also starts
//! with step 5, so the job after a crash completes a committed switch and undoes any other.

use std::time::Duration;

use mailrook_migrate_sync::{Finding, SyncReport};
use mailrook_store_api::meta::AccountHome;
use tokio::time::{Instant, timeout};
use tracing::info;

use crate::{
    engine::Step,
    job::{Job, JobError, StepOutcome, objection},
    record::{Phase, Request},
    sharing::GroupCheck,
};

/// Timeout for copying the last changes of a cutover: less than the 30 seconds that a login waits.
pub(crate) const CUTOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout for copying changes back in a rollback. They cannot be copied in advance, because the
/// back end must not change while the account may still stay in this cluster. After a timeout, the
/// next rollback resumes the copy.
pub(crate) const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(600);

/// Number of interruptions after which a switch is aborted. Each attempt disconnects the user.
pub(crate) const ATTEMPTS_MAX: u32 = 5;

/// Number of attempts at a cutover that fails temporarily. They are few, so that no account moves
/// long after the administrator asked for it.
const CUTOVER_ATTEMPTS: u32 = 3;

/// Delay between those attempts.
const CUTOVER_RETRY_DELAY: Duration = Duration::from_secs(5);

impl Job {
    pub async fn cut_over(
        &mut self,
        period: Duration,
        force: bool,
        group: &GroupCheck,
    ) -> Result<(), JobError> {
        if !force && let GroupCheck::Failed(why) = group {
            return self.abort("cutover", why).await;
        }
        let account = self.account.id;
        let checked = self.service.table.sharing(account).await?;
        if let Some(why) = self.prepare(Step::Verify, force).await? {
            // A group that waits for this verification would take a pending request for its success.
            let may_pass = self.record.error.is_some() && (force || *group == GroupCheck::Passed);
            return self.retry_or_abort(&why, may_pass).await;
        }
        if !force && let Some(why) = self.service.new_separation(account, &checked).await? {
            return self.abort("cutover", &why).await;
        }
        if !force && *group == GroupCheck::Due {
            // The request stays. Waiting in the job would deadlock a group larger than the job limit.
            return self.save(|record| record.attempts = record.attempts.saturating_sub(1)).await;
        }
        if !force && let Some(node) = self.service.sessions.unreachable_node(&self.account).await {
            let why = format!(
                "node {node} is unreachable, and may still proxy changes to the back end; if it is \
                 switched off, pass --force"
            );
            return self.retry_or_abort(&why, true).await;
        }
        let at = self.service.now();
        let until = at.saturating_add(period);
        let phase = Phase::CutOver { at, until };
        match self.switch(phase, force).await? {
            Some(why) => self.retry_or_abort(&why, force || self.record.failed == 0).await,
            None => self.complete(None).await,
        }
    }

    pub async fn roll_back(&mut self, force: bool) -> Result<(), JobError> {
        // This pass shows that the back end works. Items that it cannot fetch are already on the
        // back end.
        if let Some(why) = self.prepare(Step::Stragglers, true).await? {
            return self.abort("rollback", &why).await;
        }
        match self.switch(Phase::RolledBack, force).await? {
            Some(why) => self.abort("rollback", &why).await,
            None => self.end(Phase::RolledBack).await,
        }
    }

    /// Ends the *switching* state, and assigns the account to the server that the record's phase
    /// implies.
    pub async fn settle_home(&mut self) -> Result<(), JobError> {
        let AccountHome::Switching(home) = self.account.home.clone() else {
            return Ok(());
        };
        if !self.record.phase.lives_here() {
            return self.set_home(AccountHome::Backend(home)).await;
        }
        let (account, token) = (self.account.id, self.account.home_epoch);
        self.service.engine.release(account, token).await?;
        self.set_home(AccountHome::Here).await
    }

    /// Catches up while the account is in service (step 1). Returns the reason to abort, if there
    /// is one.
    async fn prepare(&mut self, step: Step, force: bool) -> Result<Option<String>, JobError> {
        if self.record.attempts > ATTEMPTS_MAX {
            return Ok(Some(format!("it was interrupted {ATTEMPTS_MAX} times")));
        }
        Ok(objection(&self.pass(step).await?, force))
    }

    /// Switches the account to the other server (steps 2 to 5). Returns the reason if the switch
    /// was not committed.
    async fn switch(&mut self, phase: Phase, force: bool) -> Result<Option<String>, JobError> {
        let (step, limit) = match phase.lives_here() {
            true => (Step::FinalDelta, CUTOVER_TIMEOUT),
            false => (Step::SyncBack, ROLLBACK_TIMEOUT),
        };
        let began = Instant::now();
        let home = AccountHome::Switching(self.record.home.clone());
        self.set_home(home).await?;
        let mut outcome = match timeout(limit, self.copy_last_changes(step)).await {
            Ok(outcome) => outcome?,
            Err(_) => {
                Err(format!("the last changes were not copied within {} seconds", limit.as_secs()))
            }
        };
        let objection = objection(&outcome, force);
        if objection.is_none() {
            // Commit the failure count too: it keeps up the warning about mail that a forced
            // rollback did not copy back.
            let failed = outcome.as_ref().map_or(0, |report| report.failed);
            self.save(|record| (record.phase, record.failed) = (phase, failed)).await?;
        }
        self.settle_home().await?;

        let pause = began.elapsed();
        let pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        self.service.metrics.add_pause(pause);
        self.save(|record| record.pause_ms = Some(pause_ms)).await?;
        if objection.is_none()
            && let Ok(report) = &mut outcome
        {
            self.note_separation(report).await?;
            if phase == Phase::RolledBack {
                // The notes on shares describe the cutover.
                report.shares = Some(Vec::new());
            }
        }
        if outcome.is_ok() {
            self.store_outcome(step, &outcome).await?;
        }
        if objection.is_none() {
            let (user, here) = (&self.record.user, phase.lives_here());
            info!(%user, here, pause_ms, "cutover or rollback completed");
        }
        Ok(objection)
    }

    /// Notes the colleagues who stay at a back end, and have no cutover pending.
    async fn note_separation(&self, report: &mut SyncReport) -> Result<(), JobError> {
        let mut left = Vec::new();
        for colleague in &report.colleagues {
            let account = self.service.directory.account_by_address(colleague).await?;
            let Some(account) = account.filter(|account| !account.home.is_here()) else {
                continue;
            };
            let record = self.service.table.get(account.id).await?;
            let follows = record.is_some_and(|it| {
                it.phase.lives_here() || matches!(it.request, Some(Request::Cutover { .. }))
            });
            if !follows {
                left.push(colleague.to_string());
            }
        }
        if !left.is_empty() {
            report.add_note(Finding::separation(&left));
        }
        Ok(())
    }

    async fn copy_last_changes(&mut self, step: Step) -> Result<StepOutcome, JobError> {
        if let Err(why) = self.service.sessions.close(&self.account).await {
            return Ok(Err(why));
        }
        self.run_step(step).await
    }

    /// Leaves a cutover pending for another attempt if its failure may pass, or else aborts it.
    async fn retry_or_abort(&mut self, why: &str, may_pass: bool) -> Result<(), JobError> {
        // A refusal or a throttle has asked for a longer delay.
        if !may_pass || self.retry_after.is_some() || self.record.attempts >= CUTOVER_ATTEMPTS {
            return self.abort("cutover", why).await;
        }
        info!(user = %self.record.user, why, "retrying a cutover");
        self.retry_after = Some(CUTOVER_RETRY_DELAY);
        Ok(())
    }

    async fn abort(&mut self, what: &str, why: &str) -> Result<(), JobError> {
        self.complete(Some(format!("the {what} was aborted: {why}"))).await
    }
}
