//! A delivery job in flight, from its claim until its worker receives the result.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mailrook_store_api::{
    JobReportWithDsn, StoreError,
    shard::{DeliveryJobReport, JobClaimId, JobHold},
};
use mailrook_types::Timestamp;
use tokio::sync::mpsc;

use crate::{
    AttemptResults, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult,
    attempt_evaluation::{DsnAction, DsnRecipient, PendingDsn, evaluate_attempt},
    attempt_log,
    deferral_kind::DeferralKind,
    delay_report,
    failure_rule::{FailureAction, LastResort},
    fairness::SenderKey,
    last_resort::FailedJob,
    message_jobs::MessageJobs,
    metrics::add,
    runner::RunnerState,
    shaping::{MailTraits, Postponement, Turn, replies},
    shard_worker::FinishedJob,
};

/// Time for which an expired job may wait for the turn of its last attempt.
const LAST_TURN_WAIT_MAX: Duration = Duration::from_secs(86_400);

/// A delivery job in flight. Dropping it always notifies its worker.
pub(crate) struct ActiveJob {
    pub(crate) attempt: DeliveryAttempt,
    /// Permission to send despite a rate limit or pause.
    pub(crate) turn: Option<Turn>,
    pub(crate) traits: MailTraits,
    /// Number of times that a relay host has refused the connection at this job.
    pub(crate) refused_connections: u32,
    /// Latest time of the next attempt.
    pub(crate) retry_by: Option<Timestamp>,
    /// Time of the next attempt, in place of the retry schedule.
    postponed_until: Option<Timestamp>,
    claim: JobClaimId,
    /// Channel to the worker. `None` once the result has been merged into another job's.
    finished: Option<mpsc::UnboundedSender<FinishedJob>>,
    report: Option<JobReportWithDsn>,
    /// Group of jobs for the same message, while this job is still a member.
    message_jobs: Option<Arc<MessageJobs>>,
}

impl ActiveJob {
    pub(crate) fn new(
        attempt: DeliveryAttempt,
        claim: JobClaimId,
        finished: mpsc::UnboundedSender<FinishedJob>,
        message_jobs: Arc<MessageJobs>,
    ) -> ActiveJob {
        ActiveJob {
            traits: MailTraits::of(&attempt.job),
            attempt,
            turn: None,
            refused_connections: 0,
            retry_by: None,
            postponed_until: None,
            claim,
            finished: Some(finished),
            report: None,
            message_jobs: Some(message_jobs),
        }
    }

    pub(crate) fn sender(&self) -> SenderKey {
        SenderKey::of(&self.attempt.job.envelope)
    }

    /// Defers all recipients without an attempt.
    pub(crate) async fn defer(self, shared: &Arc<RunnerState>, status: DeliveryDiagnostic) {
        let recipients = self.attempt.job.recipients.len();
        let results = AttemptResults::all(recipients, &DeliveryResult::Deferred(status));
        self.finish(shared, &results, None).await;
    }

    /// Defers all recipients until their turn is near. A delay DSN depends only on the age.
    pub(crate) async fn postpone(mut self, shared: &Arc<RunnerState>, postponement: Postponement) {
        self.postponed_until = Some(postponement.until);
        self.defer(shared, postponement.status).await;
    }

    /// Adjusts the `scheduled` time of the next attempt. The store counts postponements as attempts,
    /// so the delay after one, or after throttling, follows from the message's age instead.
    fn retry_time(
        &self,
        shared: &RunnerState,
        results: &AttemptResults,
        scheduled: Timestamp,
    ) -> Timestamp {
        let (job, now) = (&self.attempt.job, Timestamp::now());
        if let Some(until) = self.postponed_until {
            return until.min(job.envelope.expires.max(scheduled));
        }
        let scheduled = scheduled.min(self.retry_by.unwrap_or(scheduled));
        let schedule = &shared.settings.retry_schedule;
        let age = shared.settings.time_waited(&job.envelope, now);
        let tries = schedule.tries_within(job.attempts.saturating_add(1), age);
        let scheduled = scheduled.min(now.saturating_add(schedule.retry_delay(job.id, tries)));
        let was_postponed = (job.recipients.iter())
            .any(|(_, to)| DeferralKind::of(to) == Some(DeferralKind::Postponed));
        if !was_postponed && !replies::has_limit(results) {
            return scheduled;
        }
        let first = schedule.retry_delay(job.id, 1);
        scheduled.min(now.saturating_add(first.max(age / 4)))
    }

    /// Evaluates the results, and generates a DSN if one is due.
    pub(crate) async fn finish(
        mut self,
        shared: &Arc<RunnerState>,
        results: &AttemptResults,
        rest: Option<Timestamp>,
    ) {
        self.turn = None;
        let results =
            &*crate::journal_retry::defer_failures(self.attempt.job.envelope.origin, results);
        if self.postponed_until.is_none() {
            shared.metrics.count_results(&results.results);
        }
        if let Some(policies) = &shared.settings.sender_policies {
            let is_bounce = |result: &&DeliveryResult| matches!(result, DeliveryResult::Refused(_));
            let bounces = results.results.iter().filter(is_bounce).count();
            policies.count_bounces(&self.attempt.job.envelope, bounces as u64);
        }
        // A bounce cannot be undone, so a suspect clock jump does not count towards the message's
        // age.
        let expires = &mut self.attempt.job.envelope.expires;
        *expires = expires.saturating_add(Timestamp::unconfirmed_jump());
        let now = Timestamp::now();
        if self.postponed_until.is_some() && now >= *expires {
            *expires = expires.saturating_add(LAST_TURN_WAIT_MAX);
        }
        let job = &self.attempt.job;
        let (settings, claim) = (&shared.settings, self.claim);
        let evaluate = |last_resort: &LastResort| {
            evaluate_attempt(settings, job, claim, results, now, rest, last_resort)
        };
        let Some(mut evaluation) = evaluate(&LastResort::Unknown) else {
            return;
        };
        if !evaluation.failures.is_empty() {
            // Boxed, because most attempts never need this large future.
            let last_resort = Box::pin(self.prepare_last_resort(shared, &evaluation.failures));
            match last_resort.await {
                Ok(last_resort) => evaluation = evaluate(&last_resort).unwrap_or(evaluation),
                Err(error) => {
                    let id = &job.envelope.log_id;
                    tracing::warn!(id, %error, "deferring failed recipients: cannot secure their copy");
                }
            }
        }
        evaluation.report.retry_at = self.retry_time(shared, results, evaluation.report.retry_at);
        attempt_log::log_attempt(&shared.settings.tracer, &self.attempt, results, &evaluation);
        // Record the result now, even if generating the DSN fails: mail that a remote host has
        // accepted must not be sent again.
        self.report = Some(JobReportWithDsn {
            report: evaluation.report,
            dsn: None,
            other_reports: Vec::new(),
        });
        let Some(dsn) = evaluation.dsn else { return };
        let is_delayed = |line: &DsnRecipient| line.action == DsnAction::Delayed;
        if dsn.recipients.iter().all(is_delayed) {
            self.report_delay(shared, dsn, now).await;
        } else if let Some(message_jobs) = self.message_jobs.take() {
            message_jobs.report_with_others(shared, self, dsn).await;
        }
    }

    /// Finds the place that keeps the copies of failed recipients. If it is the mailbox of a
    /// forward's owner, the message is queued for it when this returns.
    async fn prepare_last_resort(
        &self,
        shared: &RunnerState,
        failures: &[(DsnRecipient, FailureAction)],
    ) -> Result<LastResort, StoreError> {
        let attempt = &self.attempt;
        let generator = shared.settings.dsn_generator();
        let job = FailedJob {
            queue: &*shared.queue,
            generator: &generator,
            shard: attempt.shard,
            job: &attempt.job,
            body: &attempt.body,
        };
        let last_resort = job.last_resort().await?;
        if !matches!(last_resort, LastResort::Owner(_)) {
            return Ok(last_resort);
        }
        // Another runner may deliver the message after all.
        let lease = attempt.lease.ensure_valid().await;
        lease.map_err(|lost| StoreError::Unavailable(lost.to_string()))?;
        let failed: Vec<DsnRecipient> = failures.iter().map(|(line, _)| line.clone()).collect();
        job.hand_over(last_resort, &failed).await
    }

    /// Hands a held job back to the queue. This is done by storing a job result, because releasing
    /// the claim would wait for the claim's other jobs, and held mail must not occupy its
    /// destination's job slots. `hold` is `None` unless a sending hold stops the job.
    pub(crate) fn finish_held(mut self, shared: &RunnerState, hold: Option<&JobHold>) {
        let job = &self.attempt.job;
        if let Some(hold) = hold {
            let recipients = job.recipients.iter().map(|(_, recipient)| recipient);
            let (tracer, id) = (&shared.settings.tracer, &job.envelope.log_id);
            attempt_log::log_sending_hold(tracer, id, recipients, hold);
        }
        let report = DeliveryJobReport {
            job: job.id,
            claim: self.claim,
            delivered: Vec::new(),
            failed: Vec::new(),
            deferred: Vec::new(),
            retry_at: Timestamp::now(),
            delay_dsn_sent: job.delay_dsn_sent,
            dsn: None,
            destination_backoff_until: None,
            undeliverable: Vec::new(),
            returned: Vec::new(),
        };
        self.report = Some(JobReportWithDsn { report, dsn: None, other_reports: Vec::new() });
    }

    /// True if this attempt delivered to any recipient. Until the result is stored, that recipient
    /// may receive a duplicate.
    pub(crate) fn has_delivered(&self) -> bool {
        let report = self.report.as_ref();
        report.is_some_and(|report| !report.report.delivered.is_empty())
    }

    async fn report_delay(&mut self, shared: &Arc<RunnerState>, dsn: PendingDsn, now: Timestamp) {
        let told = delay_report::report_delay(shared, &self.attempt, dsn, now).await;
        if let (Err(error), Some(report)) = (told, &mut self.report) {
            let id = &self.attempt.job.envelope.log_id;
            tracing::debug!(%error, id, "cannot queue a delay DSN: will retry after the next delivery attempt");
            report.report.delay_dsn_sent = self.attempt.job.delay_dsn_sent;
        }
    }

    /// Generates the DSN that is stored together with this job's result.
    pub(crate) async fn generate_dsn(&mut self, shared: &RunnerState, dsn: &PendingDsn) {
        let attempt = &self.attempt;
        let reporter = shared.settings.dsn_generator();
        let generated = reporter.generate(dsn, &attempt.job, &attempt.body, Timestamp::now());
        let generated = generated.await;
        let faults = &shared.metrics.notice_faults;
        faults.fetch_add(generated.faults, Ordering::Relaxed);
        if generated.mail.is_some() {
            add(&shared.metrics.notices);
        } else if dsn.recipients.iter().any(|line| line.action == DsnAction::Failed) {
            let id = format!("{}-r", attempt.job.envelope.log_id);
            let text = "undeliverable: no bounce could be generated, so the message is held";
            shared.settings.tracer.note(&id, "held", text);
        }
        if let Some(report) = &mut self.report {
            report.dsn = generated.mail;
        }
    }

    /// Merges in the result of another delivery job that was claimed with this one, so that both
    /// share one DSN.
    pub(crate) fn absorb(&mut self, mut other: ActiveJob) {
        if let Some(own) = &mut self.report
            && let Some(report) = other.report.take()
        {
            other.finished = None;
            own.other_reports.push(report.report);
        }
    }
}

impl Drop for ActiveJob {
    fn drop(&mut self) {
        if let Some(message_jobs) = self.message_jobs.take() {
            message_jobs.job_finished();
        }
        if let Some(finished) = self.finished.take() {
            // The worker is gone only if the runner has stopped, or after a panic.
            let _ = finished.send(FinishedJob { claim: self.claim, report: self.report.take() });
        }
    }
}
