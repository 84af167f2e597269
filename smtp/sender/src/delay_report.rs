//! Delay DSNs: one per message, generated when the first of its destinations reaches the delay
//! threshold.

use std::{sync::atomic::Ordering, time::Duration};

use mailrook_store_api::{
    StoreError,
    shard::{DeduplicationKey, DeliveryJobInfo, DeliveryJobState},
};
use mailrook_types::Timestamp;

use crate::{
    DeliveryAttempt, DeliveryDiagnostic, QueueRunnerSettings,
    attempt_evaluation::{DsnAction, DsnRecipient, PendingDsn, delay_report_after},
    metrics::add,
    runner::RunnerState,
};

/// Queues the delay DSN, extended with all other destinations for which the message is still
/// pending. Later delay DSNs for the same message are ignored.
pub(crate) async fn report_delay(
    shared: &RunnerState,
    attempt: &DeliveryAttempt,
    mut dsn: PendingDsn,
    now: Timestamp,
) -> Result<(), StoreError> {
    let job = &attempt.job;
    if let Some(shown) = shared.queue.queued_message(attempt.shard, job.id.message).await? {
        let others = shown.jobs.iter().filter(|other| other.id != job.id);
        let waited = shared.settings.time_waited(&job.envelope, now);
        dsn.recipients.extend(
            others.flat_map(|other| other_delayed_recipients(&shared.settings, other, waited)),
        );
    }
    let reporter = shared.settings.dsn_generator();
    let generated = reporter.generate(&dsn, job, &attempt.body, now).await;
    let faults = &shared.metrics.notice_faults;
    faults.fetch_add(generated.faults, Ordering::Relaxed);
    if let Some(mail) = generated.mail {
        let queued = shared.queue.enqueue(mail, Some(delay_report_key(attempt)), None).await?;
        if queued.message.is_some() {
            add(&shared.metrics.notices);
        }
    }
    Ok(())
}

/// Delayed recipients at another destination, if their delay is to be reported.
fn other_delayed_recipients(
    settings: &QueueRunnerSettings,
    job: &DeliveryJobInfo,
    waited: Duration,
) -> impl Iterator<Item = DsnRecipient> {
    let is_held = job.state == DeliveryJobState::Held;
    job.recipients.iter().filter_map(move |recipient| {
        let after = delay_report_after(settings, recipient.notify)?;
        let status = match &recipient.last_diagnostic {
            Some(last) => DeliveryDiagnostic::parse(last).as_temporary(),
            None => DeliveryDiagnostic::local("4.0.0", "No delivery attempt has been made yet."),
        };
        (!is_held && waited >= after).then(|| DsnRecipient {
            recipient: recipient.clone(),
            action: DsnAction::Delayed,
            status,
            tried_for: None,
        })
    })
}

/// Deduplication key for a message's delay DSN. It covers the message's content, because a
/// recovered shard may reuse a message number.
fn delay_report_key(attempt: &DeliveryAttempt) -> DeduplicationKey {
    let job = &attempt.job;
    let mut hasher = blake3::Hasher::new_derive_key("mailrook delay report 1");
    hasher.update(&attempt.shard.0.to_le_bytes());
    hasher.update(&job.id.message.0.to_le_bytes());
    hasher.update(&job.envelope.received.0.to_le_bytes());
    hasher.update(&job.hash.0);
    DeduplicationKey(*hasher.finalize().as_bytes())
}
