//! Early retries for destinations that have recovered. After an outage of several hours, deferred
//! mail would wait up to three hours for its next attempt while new mail is delivered immediately.
//! So when a host or destination accepts mail again, the jobs that were deferred by its outage
//! are retried.
//!
//! These jobs are identified by the result of their last attempt, which the store records for all
//! front ends.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt};
use mailrook_store_api::{
    StoreError,
    shard::{
        DeliveryJobAction, DeliveryJobId, DeliveryJobInfo, DeliveryJobState,
        limits::JOBS_CHANGED_MAX,
    },
};
use mailrook_types::{Domain, ShardId, Timestamp, millis};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::{
    AttemptResults, DeliveryResult, RetrySchedule, deferral_kind::DeferralKind, job_pages,
    runner::RunnerState,
};

/// Minimum time without a successful delivery for the next success to count as a recovery.
const OUTAGE_MIN: Duration = Duration::from_secs(300);

/// Delay for batching recovered hosts before the queue is scanned.
const CHECK_DELAY: Duration = Duration::from_secs(2);

/// Limits scans of a long queue for early retries to one twentieth of the elapsed time.
const CHECK_TIME_DIVISOR: u32 = 20;

/// Maximum number of hosts and destinations tracked: a few megabytes. If more are seen within five
/// minutes, the table is cleared and refilled.
const REMEMBERED_HOSTS_MAX: usize = 20_000;

/// Maximum number of pages scanned per shard: 100,000 jobs.
const PAGES_MAX: usize = 200;

/// Tracks which hosts and destinations accept mail again after an outage.
#[derive(Default)]
pub(crate) struct DestinationRecovery {
    reachable: Mutex<HashMap<String, ReachableSince>>,
    recovered: Notify,
}

/// Period during which a host or destination has been accepting mail.
#[derive(Clone, Copy)]
struct ReachableSince {
    since: Timestamp,
    last: Timestamp,
}

impl DestinationRecovery {
    /// Records the hosts and destinations that an attempt reached.
    pub(crate) fn record_attempt(&self, destination: &Domain, results: &AttemptResults) {
        let taken = results.results.iter().find_map(|outcome| match outcome {
            DeliveryResult::Delivered { status, .. } => Some(status),
            _ => None,
        });
        if let Some(status) = taken {
            self.record_reachable(destination, status.remote.as_deref(), Timestamp::now());
        }
    }

    fn record_reachable(&self, destination: &Domain, host: Option<&str>, now: Timestamp) {
        let mut all = self.reachable.lock();
        if all.len() >= REMEMBERED_HOSTS_MAX {
            all.clear();
        }
        let mut is_news = false;
        for place in [Some(destination.as_str()), host].into_iter().flatten() {
            match all.get_mut(place) {
                Some(known) if now.saturating_since(known.last) < OUTAGE_MIN => known.last = now,
                _ => {
                    let reached = ReachableSince { since: now, last: now };
                    all.insert(place.to_owned(), reached);
                    is_news = true;
                }
            }
        }
        if is_news {
            self.recovered.notify_one();
        }
    }

    /// True if a job waits only for a host or destination that has recovered since its last attempt.
    fn is_retry_due(
        &self,
        job: &DeliveryJobInfo,
        schedule: &RetrySchedule,
        now: Timestamp,
    ) -> bool {
        if job.state != DeliveryJobState::Waiting || job.due <= now || job.attempts == 0 {
            return false;
        }
        let age_when_due = job.due.saturating_since(job.received);
        let next_try = schedule.tries_within(job.attempts.saturating_add(1), age_when_due);
        let wait = schedule.retry_delay(job.id, (next_try - 1).max(1));
        let tried = job.due.0.saturating_sub(millis(wait));
        let all = self.reachable.lock();
        let is_back = |place: &str| all.get(place).is_some_and(|reached| reached.since.0 > tried);
        job.recipients.iter().any(|recipient| match DeferralKind::of(recipient) {
            Some(DeferralKind::Unreachable(host)) => {
                is_back(&host) || is_back(job.destination.as_str())
            }
            _ => false,
        })
    }
}

/// Searches the queue whenever a host has recovered, until the task is cancelled.
pub(crate) async fn run(shared: Arc<RunnerState>) {
    loop {
        shared.recovery.recovered.notified().await;
        sleep(CHECK_DELAY).await;
        let begun = Instant::now();
        match shared.queue.shards().await {
            Ok(shards) => {
                for shard in shards {
                    if let Err(error) = retry_waiting_jobs(&shared, shard).await {
                        tracing::debug!(%shard, %error, "cannot retry the jobs for a recovered host early");
                    }
                }
            }
            Err(error) => tracing::debug!(%error, "cannot list the shards of the queue"),
        }
        sleep(begun.elapsed() * CHECK_TIME_DIVISOR).await;
    }
}

/// Retries the jobs of a shard that waited for a recovered host.
async fn retry_waiting_jobs(shared: &RunnerState, shard: ShardId) -> Result<(), StoreError> {
    let mut pages = job_pages(&*shared.queue, shard, None).take(PAGES_MAX);
    let mut freed: Vec<DeliveryJobId> = Vec::new();
    while let Some(jobs) = pages.try_next().await? {
        let now = Timestamp::now();
        let frees = |job: &&DeliveryJobInfo| {
            shared.recovery.is_retry_due(job, &shared.settings.retry_schedule, now)
        };
        freed.extend(jobs.iter().filter(frees).map(|job| job.id));
    }
    for some in freed.chunks(JOBS_CHANGED_MAX) {
        let jobs = shared.queue.change_jobs(shard, some.to_vec(), DeliveryJobAction::Retry).await?;
        tracing::info!(%shard, jobs, "destination has recovered: retrying deferred mail");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::QueuedMessageId;
    use mailrook_types::ReversePath;

    use super::*;
    use crate::testing::{domain, recipient};

    const HOUR: i64 = 3_600_000;

    /// Job after its fifth attempt a quarter of an hour ago, due in three quarters.
    fn waiting(last: &str, schedule: &RetrySchedule, now: Timestamp) -> DeliveryJobInfo {
        let id = DeliveryJobId { message: QueuedMessageId(1), number: 0 };
        let tried = Timestamp(now.0 - HOUR / 4);
        let mut to = recipient("a@remote.test");
        to.last_diagnostic = Some(last.to_owned());
        DeliveryJobInfo {
            id,
            destination: domain("remote.test"),
            reverse_path: ReversePath::Null,
            account: None,
            recipients: vec![to],
            size: 1,
            received: Timestamp(0),
            expires: Timestamp(now.0 + 100 * HOUR),
            due: tried.saturating_add(schedule.retry_delay(id, 5)),
            attempts: 5,
            state: DeliveryJobState::Waiting,
            hold: None,
        }
    }

    #[test]
    fn what_waits_for_a_host_that_is_back_is_freed() {
        let (schedule, now) = (RetrySchedule::default(), Timestamp(1_000 * HOUR));
        let frees = |recovery: &DestinationRecovery, last| {
            recovery.is_retry_due(&waiting(last, &schedule, now), &schedule, now)
        };
        let dead = "mx.relay.test: no connection: Connection refused (os error 111) (4.4.1)";
        let recovery = DestinationRecovery::default();
        assert!(!frees(&recovery, dead));
        // Another destination with the same relay.
        recovery.record_reachable(&domain("else.test"), Some("mx.relay.test"), now);
        assert!(frees(&recovery, dead));
        assert!(frees(&recovery, "mx.relay.test said: 421 4.3.2 shutting down"));
        assert!(!frees(&recovery, "mx.other.test: no connection: timed out (4.4.1)"));
        // A full mailbox does not depend on the host.
        assert!(!frees(&recovery, "mx.relay.test said: 452 4.2.2 mailbox full"));
        recovery.record_reachable(&domain("remote.test"), None, now);
        assert!(frees(&recovery, "remote.test: the DNS does not answer (4.4.3)"));
    }

    /// A message at which the host closes the connection is not tried at each success with others.
    #[test]
    fn what_failed_while_a_host_was_there_waits_for_its_time() {
        let (schedule, now) = (RetrySchedule::default(), Timestamp(1_000 * HOUR));
        let recovery = DestinationRecovery::default();
        for minutes in (0..60).rev() {
            let then = Timestamp(now.0 - minutes * 60_000);
            recovery.record_reachable(&domain("remote.test"), Some("mx.remote.test"), then);
        }
        let hung_up = waiting("mx.remote.test: the connection was lost (4.4.2)", &schedule, now);
        assert!(!recovery.is_retry_due(&hung_up, &schedule, now));
    }
}
