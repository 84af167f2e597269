//! Journals the messages that were created after acceptance, such as redirects, automatic replies
//! and bounces, before their first delivery attempt. A job whose reports cannot be queued is
//! deferred, so no such message is delivered without them.

use std::{collections::BTreeMap, fmt::Debug, sync::Arc, time::Duration};

use mailrook_store_api::{
    StoreFuture,
    shard::{ClaimedDeliveryJob, DeliveryJobInfo},
};
use mailrook_supervisor::catch_panic;
use mailrook_types::ReversePath;

use crate::{
    AttemptResults, DeliveryAttempt, DeliveryDiagnostic, DeliveryResult, active_job::ActiveJob,
    admission, deferral_kind::DeferralKind, dispatcher::Dispatcher, runner::RunnerState,
};

const JOB_NAME: &str = "queue-journal";

/// Queue lifetime of a report: a hundred years, so that it never expires.
pub const JOURNAL_REPORT_LIFETIME: Duration = Duration::from_secs(100 * 365 * 86_400);

/// True if a listed job is a journal report. Lists omit a message's origin, but nothing else is
/// queued for decades.
pub fn is_journal_report(job: &DeliveryJobInfo) -> bool {
    job.reverse_path == ReversePath::Null
        && job.expires.saturating_since(job.received) > JOURNAL_REPORT_LIFETIME / 2
}

/// Writer of the journal reports for queued messages.
pub trait QueueJournal: Debug + Send + Sync + 'static {
    /// Queues the reports for the job's message, which cover all its jobs. A further call for the
    /// same message must add none.
    fn record<'a>(&'a self, attempt: &'a DeliveryAttempt) -> StoreFuture<'a, ()>;
}

/// Passes one shard's newly claimed jobs on to admission, after journaling those that need it.
pub(crate) fn admit_claimed(
    shared: &Arc<RunnerState>,
    dispatcher: &Arc<Dispatcher>,
    mut jobs: Vec<ActiveJob>,
) {
    if let Some(journal) = &shared.settings.journal {
        let mut by_message: BTreeMap<_, Vec<ActiveJob>> = BTreeMap::new();
        for job in jobs.extract_if(.., |job| needs_reports(&job.attempt.job)) {
            let message = job.attempt.job.id.message;
            by_message.entry(message).or_default().push(job);
        }
        for due in by_message.into_values() {
            let (shared, dispatcher) = (Arc::clone(shared), Arc::clone(dispatcher));
            let task = record_and_admit(shared, dispatcher, Arc::clone(journal), due);
            tokio::spawn(catch_panic(JOB_NAME, task));
        }
    }
    if !jobs.is_empty() {
        admission::admit_claimed(shared, dispatcher, jobs);
    }
}

/// Any other result of an attempt proves that the reports were queued. Their deduplication key
/// cannot tell, because a held job outlives it.
fn needs_reports(job: &ClaimedDeliveryJob) -> bool {
    let mut kinds = job.recipients.iter().filter_map(|(_, to)| DeferralKind::of(to));
    job.envelope.custody.is_journal_due
        && (job.attempts == 0 || kinds.any(|kind| kind == DeferralKind::JournalPending))
}

/// Journals the message that `jobs` belong to, and admits or defers them.
async fn record_and_admit(
    shared: Arc<RunnerState>,
    dispatcher: Arc<Dispatcher>,
    journal: Arc<dyn QueueJournal>,
    jobs: Vec<ActiveJob>,
) {
    let Some(attempt) = jobs.first().map(|job| &job.attempt) else {
        return;
    };
    let (tracer, id) = (&shared.settings.tracer, &attempt.job.envelope.log_id);
    let Err(error) = tracer.record_notes(id, journal.record(attempt)).await else {
        return admission::admit_claimed(&shared, &dispatcher, jobs);
    };
    tracing::warn!(%error, id, "cannot queue a journal report: the message is deferred");
    tracer.note(id, "journal", format!("cannot queue a report: {error}"));
    let deferred = DeliveryResult::Deferred(DeliveryDiagnostic::journal_pending());
    for job in jobs {
        let results = AttemptResults::all(job.attempt.job.recipients.len(), &deferred);
        job.finish(&shared, &results, None).await;
    }
}
