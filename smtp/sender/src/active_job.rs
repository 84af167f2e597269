//! Job that is being processed, from its claim until its worker has the result.

use std::sync::{Arc, atomic::Ordering};

use mailrook_store_api::{JobReportWithDsn, shard::JobClaimId};
use mailrook_types::Timestamp;
use tokio::sync::mpsc;

use crate::{
    AttemptResults, DeliveryAttempt,
    attempt_evaluation::{DsnAction, DsnRecipient, PendingDsn, evaluate_attempt},
    attempt_log, delay_report,
    message_jobs::MessageJobs,
    metrics::add,
    runner::RunnerState,
    shard_worker::FinishedJob,
};

/// Job that is being processed. Its worker is notified whenever it is dropped.
pub(crate) struct ActiveJob {
    pub(crate) attempt: DeliveryAttempt,
    claim: JobClaimId,
    /// `None` after its result was combined with that of another job.
    finished: Option<mpsc::UnboundedSender<FinishedJob>>,
    report: Option<JobReportWithDsn>,
    /// Other jobs of the same message, as long as this one counts among them.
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
            attempt,
            claim,
            finished: Some(finished),
            report: None,
            message_jobs: Some(message_jobs),
        }
    }

    /// Evaluates the results, and writes a report to the sender if one is due.
    pub(crate) async fn finish(
        mut self,
        shared: &Arc<RunnerState>,
        results: &AttemptResults,
        rest: Option<Timestamp>,
    ) {
        shared.metrics.count_results(&results.results);
        // A bounce cannot be undone, so a jump of the clock that may be a mistake does not age the message.
        let expires = &mut self.attempt.job.envelope.expires;
        *expires = expires.saturating_add(Timestamp::unconfirmed_jump());
        let (job, now) = (&self.attempt.job, Timestamp::now());
        let Some(evaluation) =
            evaluate_attempt(&shared.settings, job, self.claim, results, now, rest)
        else {
            return;
        };
        attempt_log::log_attempt(job, results, &evaluation);
        // From here on the result counts, even if the report fails: what a remote has accepted must not be sent again.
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

    /// True if a recipient got the message in this attempt. Until the store knows that, the recipient may get it again.
    pub(crate) fn has_delivered(&self) -> bool {
        let report = self.report.as_ref();
        report.is_some_and(|report| !report.report.delivered.is_empty())
    }

    async fn report_delay(&mut self, shared: &Arc<RunnerState>, dsn: PendingDsn, now: Timestamp) {
        let told = delay_report::report_delay(shared, &self.attempt, dsn, now).await;
        if let (Err(error), Some(report)) = (told, &mut self.report) {
            let id = &self.attempt.job.envelope.log_id;
            tracing::debug!(%error, id, "cannot queue the report of a delay: trying again after the next attempt");
            report.report.delay_dsn_sent = self.attempt.job.delay_dsn_sent;
        }
    }

    /// Writes the report to the sender that is stored with this job's result.
    pub(crate) async fn generate_dsn(&mut self, shared: &RunnerState, dsn: &PendingDsn) {
        let attempt = &self.attempt;
        let reporter = shared.settings.dsn_generator();
        let generated = reporter.generate(dsn, &attempt.job, &attempt.body, Timestamp::now());
        let generated = generated.await;
        let faults = &shared.metrics.notice_faults;
        faults.fetch_add(generated.faults, Ordering::Relaxed);
        if generated.mail.is_some() {
            add(&shared.metrics.notices);
        }
        if let Some(report) = &mut self.report {
            report.dsn = generated.mail;
        }
    }

    /// Adds the result of another job of the same claim, whose report to the sender is combined with this one's.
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
            // A missing worker belongs to a runner that has ended.
            let _ = finished.send(FinishedJob {
                claim: self.claim,
                report: self.report.take(),
            });
        }
    }
}
