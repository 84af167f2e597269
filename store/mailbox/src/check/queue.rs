//! Check of the queue of outgoing mail.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::Domain;

use super::InvariantCheck;
use crate::{
    DeliveryJobId, JobClaimId, QueuedMessageId, UndeliverableTotals,
    queue::{
        edit,
        key::{
            self, CLAIM, CLAIM_EXPIRY, CLAIMED, DESTINATION, JOB, MESSAGE, MESSAGE_AGE, ORIGINAL,
            READY, UNDELIVERABLE, WAITING,
        },
        record::{
            DeliveryJobRecord, JobClaimRecord, OriginalRecord, QueueDestinationRecord,
            QueuedMessageRecord,
        },
    },
    scan::all_key_values,
};

/// Indexes and counters of the queue, recomputed from its jobs.
#[derive(Default)]
struct RecomputedQueue {
    jobs_of: BTreeMap<QueuedMessageId, u32>,
    jobs: u64,
    held: u64,
    waiting: BTreeSet<Vec<u8>>,
    claimed: BTreeSet<Vec<u8>>,
    undeliverable: BTreeSet<Vec<u8>>,
    claims: BTreeMap<JobClaimId, u32>,
    destinations: BTreeMap<Domain, RecomputedDestination>,
}

#[derive(Default)]
struct RecomputedDestination {
    jobs: u64,
    claimed: u64,
    first_due_ms: Option<i64>,
}

pub(super) fn check(check: &mut InvariantCheck<'_>) -> Result<(), KvError> {
    let found = read_jobs(check)?;
    check_messages(check, &found)?;
    check_undeliverable(check, &found)?;
    check_claims(check, &found)?;
    check_destinations(check, &found)?;
    for (tag, expected) in [(WAITING, &found.waiting), (CLAIMED, &found.claimed)] {
        expect_keys(check, tag, expected)?;
    }
    let summary = edit::summary(check.view)?;
    check.expect((summary.jobs, summary.held) == (found.jobs, found.held), || {
        format!(
            "{} queued jobs, {} of them held; the record says {} and {}",
            found.jobs, found.held, summary.jobs, summary.held
        )
    });
    Ok(())
}

fn read_jobs(check: &mut InvariantCheck<'_>) -> Result<RecomputedQueue, KvError> {
    let mut found = RecomputedQueue::default();
    for (stored, value) in all_key_values(check.view, KeySpace::Index, &[JOB])? {
        let id = key::parse_job(&stored)?;
        let record = DeliveryJobRecord::decode(&value)?;
        check.expect(!record.is_done(), || format!("{id:?} is done but was not removed"));
        check.expect(record.held || record.hold.is_none(), || {
            format!("{id:?} has a reason for a hold, but is not held")
        });
        found.job(id, &record);
    }
    Ok(found)
}

impl RecomputedQueue {
    fn job(&mut self, id: DeliveryJobId, record: &DeliveryJobRecord) {
        self.jobs += 1;
        self.held += u64::from(record.held);
        *self.jobs_of.entry(id.message).or_default() += 1;
        let destination = self.destinations.entry(record.destination.clone()).or_default();
        destination.jobs += 1;
        if record.is_waiting() {
            self.waiting.insert(key::waiting(&record.destination, record.due_ms, id));
            let first = destination.first_due_ms.unwrap_or(record.due_ms);
            destination.first_due_ms = Some(first.min(record.due_ms));
        }
        if let Some(since) = record.undeliverable_since() {
            self.undeliverable.insert(key::undeliverable(since.0, id));
        }
        if let Some(claim) = record.claim {
            destination.claimed += 1;
            self.claimed.insert(key::claimed(claim, id));
            *self.claims.entry(claim).or_default() += 1;
        }
    }
}

fn check_messages(check: &mut InvariantCheck<'_>, found: &RecomputedQueue) -> Result<(), KvError> {
    let summary = edit::summary(check.view)?;
    let (mut messages, mut bytes, mut ages) = (0, 0, BTreeSet::new());
    let mut originals = BTreeSet::new();
    for (stored, value) in all_key_values(check.view, KeySpace::Index, &[MESSAGE])? {
        let id = QueuedMessageId(key::parse_id(&stored)?);
        let record = QueuedMessageRecord::decode(&value)?;
        messages += 1;
        bytes += u64::from(record.size);
        ages.insert(key::message_age(record.envelope.received.0, id));
        *check.body_refs.entry(record.hash).or_default() += 1;
        if record.envelope.custody.keeps_original {
            originals.insert(key::original(id));
        }
        let jobs = found.jobs_of.get(&id).copied().unwrap_or(0);
        check.expect(jobs == record.jobs && jobs > 0, || {
            format!("{id:?} has {jobs} jobs, but its record says {}", record.jobs)
        });
        check.expect(id.0 < summary.next_message, || {
            format!("{id:?} has an ID that was not assigned yet")
        });
    }
    for id in found.jobs_of.keys() {
        let there = check.view.get(KeySpace::Index, &key::message(*id))?;
        check.expect(there.is_some(), || format!("there are jobs of {id:?}, which does not exist"));
    }
    check.expect((summary.messages, summary.bytes) == (messages, bytes), || {
        format!(
            "{messages} messages with {bytes} bytes are queued; the record says {} with {}",
            summary.messages, summary.bytes
        )
    });
    for (_, value) in all_key_values(check.view, KeySpace::Index, &[ORIGINAL])? {
        let original = OriginalRecord::decode(&value)?;
        *check.body_refs.entry(original.message.hash).or_default() += 1;
    }
    expect_keys(check, ORIGINAL, &originals)?;
    expect_keys(check, MESSAGE_AGE, &ages)
}

fn check_undeliverable(
    check: &mut InvariantCheck<'_>,
    found: &RecomputedQueue,
) -> Result<(), KvError> {
    let mut totals = UndeliverableTotals::default();
    for stored in &found.undeliverable {
        let message = edit::message(check.view, key::parse_job(stored)?.message)?;
        totals.jobs += 1;
        totals.bytes += message.map_or(0, |message| u64::from(message.size));
    }
    let recorded = edit::undeliverable_totals(check.view)?;
    check.expect(recorded == totals, || {
        format!("undeliverable mail has {totals:?}; the record says {recorded:?}")
    });
    expect_keys(check, UNDELIVERABLE, &found.undeliverable)
}

fn check_claims(check: &mut InvariantCheck<'_>, found: &RecomputedQueue) -> Result<(), KvError> {
    let next = edit::summary(check.view)?.next_claim;
    let (mut lapses, mut known) = (BTreeSet::new(), BTreeSet::new());
    for (stored, value) in all_key_values(check.view, KeySpace::Index, &[CLAIM])? {
        let id = JobClaimId(key::parse_id(&stored)?);
        let record = JobClaimRecord::decode(&value)?;
        lapses.insert(key::claim_expiry(record.next_check_ms, id));
        known.insert(id);
        let jobs = found.claims.get(&id).copied().unwrap_or(0);
        check.expect(jobs == record.jobs && jobs > 0, || {
            format!("{id:?} has {jobs} jobs, but its record says {}", record.jobs)
        });
        check.expect(id.0 < next, || format!("{id:?} was not assigned yet"));
    }
    for id in found.claims.keys() {
        check.expect(known.contains(id), || {
            format!("there are jobs under {id:?}, which does not exist")
        });
    }
    expect_keys(check, CLAIM_EXPIRY, &lapses)
}

fn check_destinations(
    check: &mut InvariantCheck<'_>,
    found: &RecomputedQueue,
) -> Result<(), KvError> {
    let (mut ready, mut known) = (BTreeSet::new(), BTreeSet::new());
    for (stored, value) in all_key_values(check.view, KeySpace::Index, &[DESTINATION])? {
        let name = key::parse_destination(&stored)?;
        let record = QueueDestinationRecord::decode(&value)?;
        let jobs = found.destinations.get(&name);
        let same = jobs.is_some_and(|of| {
            let due = of.first_due_ms.filter(|_| !record.is_full);
            let place = due.map(|due| due.max(record.backoff_until_ms.unwrap_or(due)));
            (of.jobs, of.claimed, place) == (record.jobs, record.claimed, record.ready_ms)
        });
        check
            .expect(same, || format!("{name} has a record that differs from its jobs: {record:?}"));
        check.expect(!record.is_full || record.claimed > 0, || {
            format!("{name} is full without claimed jobs")
        });
        ready.extend(record.ready_ms.map(|time_ms| key::ready(time_ms, &name)));
        known.insert(name);
    }
    for name in found.destinations.keys() {
        check.expect(known.contains(name), || {
            format!("there are jobs for {name}, which has no record")
        });
    }
    expect_keys(check, READY, &ready)
}

/// Checks that a table has exactly these keys.
fn expect_keys(
    check: &mut InvariantCheck<'_>,
    tag: u8,
    expected: &BTreeSet<Vec<u8>>,
) -> Result<(), KvError> {
    let there = all_key_values(check.view, KeySpace::Index, &[tag])?;
    let there: BTreeSet<Vec<u8>> = there.into_iter().map(|(key, _)| key).collect();
    check.expect(there == *expected, || {
        let differ = there.symmetric_difference(expected).count();
        format!("{differ} keys of queue table {tag:x} are missing or unexpected")
    });
    Ok(())
}
