//! Adjustment of queued mail after the log time was rewound.

use std::time::Duration;

use mailrook_kv::{KvError, prefix_end};
use mailrook_types::Timestamp;

use crate::{
    DeliveryJobId, QueuedMessageId,
    field_reader::Damage,
    limits::{JOBS_PER_MESSAGE_MAX, millis},
    queue::{
        edit::{self, QueueEdit},
        key,
        record::{DeliveryJobRecord, JobClaimRecord},
    },
    scan::first_keys,
    transaction::ShardTransaction,
};

/// Number of jobs adjusted by one command, not counting the remaining jobs of the last message.
const JOBS_PER_COMMAND: usize = 256;

/// Longest hold that is treated as a relative delay, as for undo send. A longer hold is treated as
/// a date that the sender chose, and is not adjusted.
const RELATIVE_HOLD_MAX: Duration = Duration::from_secs(3600);

/// Duration of the new lease that a claim gets after a rewind. Live runners renew their claims
/// within seconds.
const RESTARTED_LEASE: Duration = Duration::from_secs(10);

/// Adjusts the times of a batch of the messages from `first` up to `end`, which were queued before
/// the log time was rewound from `from_ms`. Returns the next message to adjust, if any.
pub(in crate::apply) fn adjust_messages(
    tx: &mut ShardTransaction<'_>,
    from_ms: i64,
    first: QueuedMessageId,
    end: QueuedMessageId,
) -> Result<Option<QueuedMessageId>, KvError> {
    let mut queue = QueueEdit::open(&mut *tx.view, tx.now, tx.shard.skips)?;
    let (start, end) = (key::message(first), key::message(end));
    let (mut jobs, mut next) = (0, None);
    // Each message has at least one job, so the last of these keys is never reached.
    for key in first_keys(queue.view.as_read_view(), &start, &end, JOBS_PER_COMMAND + 1)? {
        let id = QueuedMessageId(key::parse_id(&key)?);
        if jobs >= JOBS_PER_COMMAND {
            next = Some(id);
            break;
        }
        jobs += adjust_message(&mut queue, from_ms, id)?;
    }
    queue.commit()?;
    Ok(next)
}

/// Adjusts the times of one queued message, and returns the number of its delivery jobs.
fn adjust_message(
    queue: &mut QueueEdit<'_>,
    from_ms: i64,
    id: QueuedMessageId,
) -> Result<usize, KvError> {
    let old = edit::message(queue.view.as_read_view(), id)?
        .ok_or(Damage("a queued message is missing"))?;
    let lead_ms = old.envelope.received.0.saturating_sub(queue.now);
    let prefix = key::jobs_of(id);
    let view = queue.view.as_read_view();
    let jobs = first_keys(view, &prefix, &prefix_end(&prefix), JOBS_PER_MESSAGE_MAX)?;
    let mut keeps_date = false;
    for key in &jobs {
        keeps_date |= adjust_job(queue, from_ms, key::parse_job(key)?, lead_ms > 0)?;
    }
    if lead_ms > 0 {
        // The message's arrival time came from the wrong clock, so it would bounce too late.
        let mut new = old.clone();
        new.envelope.received = Timestamp(queue.now);
        // The lifetime of scheduled mail counts from its date.
        if !keeps_date {
            new.envelope.expires = Timestamp(old.envelope.expires.0.saturating_sub(lead_ms));
        }
        queue.change_message(id, &old, &new);
    }
    Ok(jobs.len())
}

/// Adjusts the times of one delivery job. Returns true if the job was scheduled for a fixed date,
/// which is kept.
fn adjust_job(
    queue: &mut QueueEdit<'_>,
    from_ms: i64,
    id: DeliveryJobId,
    has_wrong_date: bool,
) -> Result<bool, KvError> {
    let now = queue.now;
    let old = queue.job(id)?.ok_or(Damage("a listed job is missing"))?;
    let left_ms = old.due_ms.saturating_sub(from_ms);
    let (due_ms, keeps_date) = if !old.was_never_due(from_ms) {
        (old.due_ms.min(now), false)
    } else if has_wrong_date && left_ms <= millis(RELATIVE_HOLD_MAX) {
        (now.saturating_add(left_ms), false)
    } else {
        (old.due_ms, true)
    };
    let mut new = DeliveryJobRecord { due_ms, ..old.clone() };
    if let Some(hold) = &mut new.hold {
        hold.since = hold.since.min(Timestamp(now));
    }
    queue.destination(&old.destination)?.backoff_until_ms = None;
    queue.change_job(id, &old, &new)?;
    if let Some(claim) = old.claim {
        let record = queue.claim(claim)?.ok_or(Damage("a job's claim is missing"))?;
        let restarted = JobClaimRecord {
            expires_ms: now.saturating_add(millis(RESTARTED_LEASE)),
            expiry_found_ms: None,
            ..record
        };
        queue.change_claim(claim, restarted);
    }
    Ok(keeps_date)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;

    use super::{super::testing::*, *};
    use crate::{ShardCommand, testing::World};

    const DAY_MS: i64 = 86_400_000;

    /// Queues a message with the dates of this moment.
    fn queue_now(
        world: &mut World,
        number: u8,
        address: &str,
        hold_ms: Option<i64>,
    ) -> DeliveryJobId {
        let mut enqueue = world.enqueuing(number, &[address]);
        enqueue.message.envelope.received = Timestamp(world.now);
        enqueue.message.envelope.expires = Timestamp(world.now + 5 * DAY_MS);
        enqueue.message.jobs[0].due = hold_ms.map(|ms| Timestamp(world.now + ms));
        world.enqueue_as(enqueue).unwrap();
        *listed(world).last().unwrap()
    }

    fn due_in_s(world: &World, id: DeliveryJobId) -> i64 {
        let job = edit::job(&world.store.snapshot(), id).unwrap().unwrap();
        (job.due_ms - world.now + 500).div_euclid(1000)
    }

    #[test]
    fn mail_that_keeps_its_date_keeps_its_lifetime() {
        let mut world = World::new();
        world.now += 30 * DAY_MS;
        let from = Timestamp(world.now);
        let id = queue_now(&mut world, 1, "a@chosen.test", Some(DAY_MS));
        world.now -= 30 * DAY_MS;
        world.apply(&ShardCommand::RewindTime { from });
        let message = edit::message(&world.store.snapshot(), id.message);
        let expires = message.unwrap().unwrap().envelope.expires;
        assert_eq!(expires, Timestamp(from.0 + 5 * DAY_MS));
    }

    #[test]
    fn rewind_keeps_chosen_dates_and_moves_spans() {
        let mut world = World::new();
        let chosen = queue_now(&mut world, 1, "a@chosen.test", Some(10 * DAY_MS));
        world.now += 2 * DAY_MS;
        let deferred = queue_now(&mut world, 2, "a@deferred.test", None);
        let (claim, job) = world.claim_one(A);
        let mut report = deferral(claim, &job, world.now + 600_000);
        report.destination_backoff_until = Some(Timestamp(world.now + 600_000));
        world.report(report);
        let abandoned = queue_now(&mut world, 3, "a@abandoned.test", None);
        world.claim_one(A);
        let undo = queue_now(&mut world, 4, "a@undo.test", Some(60_000));

        let from = Timestamp(world.now);
        world.now -= 2 * DAY_MS;
        world.apply(&ShardCommand::RewindTime { from });
        assert_eq!(due_in_s(&world, chosen), 10 * 86_400);
        assert_eq!(due_in_s(&world, undo), 60);
        let (_, retried) = world.claim_one(B);
        assert_eq!(retried.id, deferred);
        assert!(retried.envelope.expires.0 <= world.now + 5 * DAY_MS);

        // A repetition of the command leaves newer mail alone.
        let later = queue_now(&mut world, 5, "a@later.test", Some(DAY_MS));
        world.apply(&ShardCommand::RewindTime { from });
        assert_eq!(due_in_s(&world, later), 86_400);

        let mut claimed = Vec::new();
        for _ in 0..2 {
            world.now += 20_000;
            claimed.extend(world.claim(request(B)).jobs.into_iter().map(|job| job.id));
        }
        assert!(claimed.contains(&abandoned) && !claimed.contains(&undo), "{claimed:?}");
    }
}
