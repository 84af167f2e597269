//! Summary of the queue across all shards, by destination.

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use mailrook_admin_api::{DestinationBacklog, QueueOverview};
use mailrook_sender::{ShardQueueSummaries, is_scheduled, with_timeout};
use mailrook_store_api::{
    MailQueue,
    shard::{
        DeliveryJobInfo, DeliveryJobState, DestinationSummary, QueueSummary,
        limits::{JOBS_LISTED_MAX, SUMMARY_DESTINATIONS_MAX},
    },
};
use mailrook_types::{Domain, ShardId, Timestamp};

use super::queue_info::millis;

/// Number of destinations whose last delivery error is looked up: one screenful.
const LOOKED_INTO_MAX: usize = 25;
/// Number of shards queried concurrently for the destinations' last delivery errors.
const LOOKED_AT_ONCE: usize = 8;
/// Number of oldest jobs read per destination to find its last error. The oldest may not have been
/// attempted yet, but one of the first ten has.
const OLDEST_JOBS: u64 = 10;

/// Combines the shards' summaries.
pub(super) fn queue_overview(summaries: ShardQueueSummaries, now: Timestamp) -> QueueOverview {
    let ShardQueueSummaries { shards, unreached, scheduled } = summaries;
    let sum =
        |value: fn(&QueueSummary) -> u64| shards.iter().map(|(_, summary)| value(summary)).sum();
    let oldest = shards.iter().filter_map(|(_, summary)| summary.oldest).min();
    QueueOverview {
        queued_messages: sum(|summary| summary.messages),
        jobs: sum(|summary| summary.jobs),
        held: sum(|summary| summary.held),
        scheduled,
        bytes: sum(|summary| summary.bytes),
        oldest: oldest.map(Timestamp::rfc3339),
        oldest_age_ms: oldest.map(|oldest| millis(now.saturating_since(oldest))),
        destinations: destinations(&shards, now),
        unreached,
        late_after_ms: None,
        journal: Vec::new(),
        undeliverable: None,
        senders: None,
    }
}

/// Overview for `status`. Once the oldest message is older than `late_after`, it includes the last
/// delivery errors.
pub fn queue_status(queue: &dyn MailQueue, late_after: Duration) -> BoxFuture<'_, QueueOverview> {
    Box::pin(async move {
        let summaries = ShardQueueSummaries::of_all(queue).await;
        let summaries = summaries.separate_scheduled(queue, false).await;
        let now = Timestamp::now();
        let is_late = |since: Timestamp| now.saturating_since(since) >= late_after;
        let late_shards: Vec<ShardId> = (summaries.shards.iter())
            .filter(|(_, summary)| {
                summary.jobs > summary.held && summary.oldest.is_some_and(is_late)
            })
            .map(|(shard, _)| *shard)
            .collect();
        let mut overview = queue_overview(summaries, now);
        overview.late_after_ms = Some(millis(late_after));
        // `status` must respond even if a shard hangs; results read before the timeout are kept.
        let failures = add_oldest_failures(&mut overview, queue, &late_shards, now);
        let _ = with_timeout(failures.map(Ok)).await;
        overview
    })
}

/// Adds the last delivery error of the oldest mail to each of the largest destinations.
pub(super) async fn add_oldest_failures(
    overview: &mut QueueOverview,
    queue: &dyn MailQueue,
    shards: &[ShardId],
    now: Timestamp,
) {
    let limit = (overview.scheduled + OLDEST_JOBS).min(JOBS_LISTED_MAX.into()) as u32;
    for told in overview.destinations.iter_mut().take(LOOKED_INTO_MAX) {
        let destination = &told.destination;
        let first = |shard: &ShardId| {
            let list = queue.list_jobs(*shard, None, Some(destination.clone()), limit);
            async move { with_timeout(list).await.unwrap_or_default().0 }
        };
        let looks = stream::iter(shards.iter().map(first)).buffered(LOOKED_AT_ONCE);
        let mut jobs = looks.concat().await;
        jobs.retain(|job| !is_scheduled(job, now));
        jobs.sort_by_key(|job| job.received);
        told.oldest_age_ms = jobs.first().map(|job| millis(now.saturating_since(job.received)));
        if let Some(until) = paused_until(&jobs, now).filter(|_| told.rests_until.is_none()) {
            told.rests_until = Some(until.rfc3339());
            told.rests_ms = Some(millis(until.saturating_since(now)));
        }
        let recipients = jobs.into_iter().flat_map(|job| job.recipients);
        told.last = recipients.filter_map(|recipient| recipient.last_diagnostic).next();
    }
}

/// Returns the next attempt of a destination's oldest jobs, if they all wait for a pause or a rate.
fn paused_until(jobs: &[DeliveryJobInfo], now: Timestamp) -> Option<Timestamp> {
    let waiting = || jobs.iter().filter(|job| job.state == DeliveryJobState::Waiting);
    let is_paused = waiting().flat_map(|job| &job.recipients).all(mailrook_sender::is_throttled);
    waiting().map(|job| job.due).min().filter(|due| is_paused && *due > now)
}

/// Merges the destinations of all shards, largest first.
fn destinations(shards: &[(ShardId, QueueSummary)], now: Timestamp) -> Vec<DestinationBacklog> {
    let mut all: BTreeMap<&Domain, DestinationSummary> = BTreeMap::new();
    for told in shards.iter().flat_map(|(_, summary)| &summary.destinations) {
        let sum = all.entry(&told.destination).or_insert_with(|| DestinationSummary {
            destination: told.destination.clone(),
            jobs: 0,
            claimed: 0,
            backoff_until: None,
        });
        sum.jobs += told.jobs;
        sum.claimed += told.claimed;
        // Each shard tracks its own backoff for the destination.
        sum.backoff_until = sum.backoff_until.max(told.backoff_until.filter(|until| *until > now));
    }
    let mut all: Vec<_> = all.into_values().filter(|sum| sum.jobs > 0).collect();
    all.sort_by(|a, b| b.jobs.cmp(&a.jobs).then_with(|| a.destination.cmp(&b.destination)));
    all.truncate(SUMMARY_DESTINATIONS_MAX);
    let told = |sum: DestinationSummary| DestinationBacklog {
        destination: sum.destination,
        jobs: sum.jobs,
        sending: sum.claimed,
        rests_until: sum.backoff_until.map(Timestamp::rfc3339),
        rests_ms: sum.backoff_until.map(|until| millis(until.saturating_since(now))),
        oldest_age_ms: None,
        last: None,
    };
    all.into_iter().map(told).collect()
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::QueuedRecipient;
    use mailrook_types::{Address, DeliveryJobId, QueuedMessageId, ReversePath};

    use super::*;

    fn summary(jobs: u64, oldest: i64, rests: Option<i64>) -> QueueSummary {
        QueueSummary {
            messages: jobs,
            jobs,
            held: 1,
            bytes: 10,
            oldest: Some(Timestamp::from_secs(oldest)),
            destinations: vec![DestinationSummary {
                destination: Domain::parse("remote.test").expect("a domain"),
                jobs,
                claimed: 1,
                backoff_until: rests.map(Timestamp::from_secs),
            }],
        }
    }

    #[test]
    fn destination_is_in_backoff_while_its_jobs_wait_for_a_pause() {
        let job = |due, last: &str| DeliveryJobInfo {
            id: DeliveryJobId { message: QueuedMessageId(1), number: 0 },
            destination: Domain::parse("remote.test").unwrap(),
            reverse_path: ReversePath::Null,
            account: None,
            recipients: vec![QueuedRecipient {
                address: Address::parse("a@remote.test").unwrap(),
                original_recipient: None,
                notify: None,
                last_diagnostic: Some(last.to_owned()),
                target: None,
            }],
            size: 0,
            received: Timestamp(0),
            expires: Timestamp(0),
            due: Timestamp(due),
            attempts: 1,
            state: DeliveryJobState::Waiting,
            hold: None,
        };
        let probe = job(70, "mx.test said: 421 4.7.28 slow down");
        let paused = job(60, "mx.test is throttling delivery: 421 4.7.28 slow down (4.4.5)");
        let jobs = [probe, paused, job(80, "mx.test said: 452 4.2.2 over quota")];
        assert_eq!(paused_until(&jobs[..2], Timestamp(0)), Some(Timestamp(60)));
        assert_eq!(paused_until(&jobs[..2], Timestamp(60)), None);
        assert_eq!(paused_until(&jobs, Timestamp(0)), None);
    }

    #[test]
    fn shards_are_added_up() {
        let now = Timestamp::from_secs(1_000);
        let overview = queue_overview(
            ShardQueueSummaries {
                shards: vec![
                    (ShardId(1), summary(2, 900, Some(1_060))),
                    (ShardId(2), summary(3, 700, Some(999))),
                ],
                ..ShardQueueSummaries::default()
            },
            now,
        );
        assert_eq!((overview.jobs, overview.held, overview.bytes), (5, 2, 20));
        assert_eq!(overview.oldest_age_ms, Some(300_000));
        let [told] = &overview.destinations[..] else {
            panic!("{overview:?}");
        };
        // Whose time to rest is over rests no more.
        assert_eq!((told.jobs, told.sending, told.rests_ms), (5, 2, Some(60_000)));
    }
}
