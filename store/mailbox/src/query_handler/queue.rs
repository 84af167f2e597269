//! Queries about the queue of outgoing mail.

use std::{cmp::Reverse, collections::BinaryHeap, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{Domain, Timestamp};

use crate::{
    DeliveryJobId, DeliveryJobInfo, DeliveryJobState, DestinationSummary, QueueAnswer, QueueQuery,
    QueueSummary, QueuedMessageId, QueuedMessageInfo, UndeliverableCursor, UndeliverableJob,
    UndeliverablePage,
    field_reader::Damage,
    limits::{JOBS_LISTED_MAX, SUMMARY_DESTINATIONS_MAX},
    queue::{
        edit, key,
        record::{DeliveryJobRecord, QueueDestinationRecord, QueuedMessageRecord},
    },
    scan::{first_keys, scan, scan_prefix},
};

/// Maximum jobs examined for one page of a list, which takes tens of milliseconds. The next page
/// continues from there.
const JOBS_SCANNED_MAX: u32 = 20_000;

/// Size of the jobs after which a page of undeliverable mail ends: as much as a claim's reply.
const UNDELIVERABLE_PAGE_BYTES: usize = 512 << 10;

pub(super) fn answer(view: &dyn ReadView, query: &QueueQuery) -> Result<QueueAnswer, KvError> {
    Ok(match query {
        QueueQuery::NextClaimTime => QueueAnswer::NextClaimTime(edit::next(view)?.map(Timestamp)),
        QueueQuery::Summary => QueueAnswer::Summary(summary(view)?),
        QueueQuery::List { after, destination, limit } => {
            let limit = (*limit).min(JOBS_LISTED_MAX) as usize;
            let (jobs, next) = list(view, *after, destination.as_ref(), limit)?;
            QueueAnswer::List(jobs, next)
        }
        QueueQuery::Message(message) => {
            QueueAnswer::Message(queued_message(view, *message)?.map(Box::new))
        }
        QueueQuery::LogIds(messages) => {
            let messages = messages.iter().take(JOBS_LISTED_MAX as usize);
            let log_id = |id: &QueuedMessageId| {
                let message = edit::message(view, *id)?;
                Ok::<_, KvError>(message.map(|message| message.envelope.log_id))
            };
            QueueAnswer::LogIds(messages.map(log_id).collect::<Result<_, _>>()?)
        }
        QueueQuery::MessagesByLogId { log_id, after } => {
            let (found, next) = messages_by_log_id(view, log_id, *after)?;
            QueueAnswer::MessagesByLogId(found, next)
        }
        QueueQuery::Undeliverable { after, limit } => {
            let limit = (*limit).min(JOBS_LISTED_MAX) as usize;
            QueueAnswer::Undeliverable(undeliverable(view, *after, limit)?)
        }
    })
}

fn undeliverable(
    view: &dyn ReadView,
    after: Option<UndeliverableCursor>,
    limit: usize,
) -> Result<UndeliverablePage, KvError> {
    let start = match after {
        Some((since, job)) => [key::undeliverable(since.0, job), vec![0]].concat(),
        None => vec![key::UNDELIVERABLE],
    };
    let keys = first_keys(view, &start, &prefix_end(&[key::UNDELIVERABLE]), limit + 1)?;
    let (mut jobs, mut bytes) = (Vec::new(), 0);
    for key in keys.iter().take(limit) {
        let id = key::parse_job(key)?;
        let record = edit::job(view, id)?.ok_or(Damage("an undeliverable job is missing"))?;
        bytes += record.encode().len();
        let message = require_message(view, id.message)?;
        jobs.push(UndeliverableJob {
            job: listed_job(view, id, record, &message)?,
            since: Timestamp(key::parse_time(key)?.0),
            sender_trust: message.envelope.custody.sender_trust,
            log_id: message.envelope.log_id,
        });
        if bytes >= UNDELIVERABLE_PAGE_BYTES {
            break;
        }
    }
    let last = jobs.last().filter(|_| jobs.len() < keys.len());
    Ok(UndeliverablePage {
        next: last.map(|last| (last.since, last.job.id)),
        jobs,
        totals: edit::undeliverable_totals(view)?,
    })
}

fn summary(view: &dyn ReadView) -> Result<QueueSummary, KvError> {
    let record = edit::summary(view)?;
    let oldest = first_keys(view, &[key::MESSAGE_AGE], &prefix_end(&[key::MESSAGE_AGE]), 1)?;
    let oldest = oldest.first().map(|key| key::parse_time(key)).transpose()?;
    Ok(QueueSummary {
        messages: record.messages,
        jobs: record.jobs,
        held: record.held,
        bytes: record.bytes,
        oldest: oldest.map(|(time_ms, _)| Timestamp(time_ms)),
        destinations: destinations(view)?,
    })
}

/// Returns the destinations with the most jobs.
fn destinations(view: &dyn ReadView) -> Result<Vec<DestinationSummary>, KvError> {
    let mut most = BinaryHeap::new();
    let tag = [key::DESTINATION];
    scan_prefix(view, KeySpace::Index, &tag, |key, value| {
        let record = QueueDestinationRecord::decode(value)?;
        most.push(Reverse((record.jobs, Reverse(key.to_vec()), UnorderedRecord(record))));
        if most.len() > SUMMARY_DESTINATIONS_MAX {
            most.pop();
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let told = most.into_sorted_vec().into_iter();
    told.map(|Reverse((jobs, Reverse(key), UnorderedRecord(record)))| {
        Ok(DestinationSummary {
            destination: key::parse_destination(&key)?,
            jobs,
            claimed: record.claimed,
            backoff_until: record.backoff_until_ms.map(Timestamp),
        })
    })
    .collect()
}

/// Wrapper for a record that is ignored when ordering.
struct UnorderedRecord(QueueDestinationRecord);

impl PartialEq for UnorderedRecord {
    fn eq(&self, _: &UnorderedRecord) -> bool {
        true
    }
}

impl Eq for UnorderedRecord {}

impl PartialOrd for UnorderedRecord {
    fn partial_cmp(&self, other: &UnorderedRecord) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for UnorderedRecord {
    fn cmp(&self, _: &UnorderedRecord) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }
}

fn list(
    view: &dyn ReadView,
    after: Option<DeliveryJobId>,
    destination: Option<&Domain>,
    limit: usize,
) -> Result<(Vec<DeliveryJobInfo>, Option<DeliveryJobId>), KvError> {
    let mut start = after.map_or(vec![key::JOB], key::job);
    if after.is_some() {
        start.push(0);
    }
    let mut found: Vec<(DeliveryJobId, DeliveryJobRecord)> = Vec::new();
    let (mut looked_at, mut last) = (0, None);
    scan(view, KeySpace::Index, &start, &prefix_end(&[key::JOB]), |key, value| {
        if found.len() >= limit || looked_at >= JOBS_SCANNED_MAX {
            return Ok(ControlFlow::Break(()));
        }
        looked_at += 1;
        let id = key::parse_job(key)?;
        last = Some(id);
        let record = DeliveryJobRecord::decode(value)?;
        if destination.is_none_or(|wanted| *wanted == record.destination) {
            found.push((id, record));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let more = found.len() >= limit || looked_at >= JOBS_SCANNED_MAX;
    let next = last.filter(|_| more);
    let mut listed = Vec::with_capacity(found.len());
    let mut of: Option<(QueuedMessageId, QueuedMessageRecord)> = None;
    for (id, record) in found {
        let message = match of.take() {
            Some((known, message)) if known == id.message => message,
            _ => require_message(view, id.message)?,
        };
        listed.push(listed_job(view, id, record, &message)?);
        of = Some((id.message, message));
    }
    Ok((listed, next))
}

fn messages_by_log_id(
    view: &dyn ReadView,
    log_id: &str,
    after: Option<QueuedMessageId>,
) -> Result<(Vec<QueuedMessageId>, Option<QueuedMessageId>), KvError> {
    let mut start = after.map_or(vec![key::MESSAGE], key::message);
    if after.is_some() {
        start.push(0);
    }
    let (mut found, mut looked_at, mut last) = (Vec::new(), 0, None);
    let end = prefix_end(&[key::MESSAGE]);
    scan(view, KeySpace::Index, &start, &end, |key, value| {
        if looked_at >= JOBS_SCANNED_MAX {
            return Ok(ControlFlow::Break(()));
        }
        looked_at += 1;
        let id = QueuedMessageId(key::parse_id(key)?);
        last = Some(id);
        if QueuedMessageRecord::decode(value)?.envelope.log_id == log_id {
            found.push(id);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((found, last.filter(|_| looked_at >= JOBS_SCANNED_MAX)))
}

fn require_message(
    view: &dyn ReadView,
    id: QueuedMessageId,
) -> Result<QueuedMessageRecord, KvError> {
    let message = edit::message(view, id)?;
    Ok(message.ok_or(Damage("a job's message is missing"))?)
}

fn listed_job(
    view: &dyn ReadView,
    id: DeliveryJobId,
    record: DeliveryJobRecord,
    message: &QueuedMessageRecord,
) -> Result<DeliveryJobInfo, KvError> {
    let standing = match record.claim {
        Some(claim) => {
            let claim = edit::claim(view, claim)?;
            DeliveryJobState::Claimed(claim.ok_or(Damage("a job's claim is missing"))?.runner)
        }
        None if record.held => DeliveryJobState::Held,
        None => DeliveryJobState::Waiting,
    };
    let expires = record.expires(&message.envelope);
    let left = record.recipients.into_iter().filter(|(_, is_done)| !is_done);
    Ok(DeliveryJobInfo {
        id,
        destination: record.destination,
        reverse_path: message.envelope.reverse_path.clone(),
        account: message.envelope.account,
        recipients: left.map(|(recipient, _)| recipient).collect(),
        size: message.size,
        received: message.envelope.received,
        expires,
        due: Timestamp(record.due_ms),
        attempts: record.attempts,
        state: standing,
        hold: record.hold,
    })
}

fn queued_message(
    view: &dyn ReadView,
    id: QueuedMessageId,
) -> Result<Option<QueuedMessageInfo>, KvError> {
    let Some(message) = edit::message(view, id)? else {
        return Ok(None);
    };
    let prefix = key::jobs_of(id);
    let mut records = Vec::new();
    scan_prefix(view, KeySpace::Index, &prefix, |key, value| {
        records.push((key::parse_job(key)?, DeliveryJobRecord::decode(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    let listed = records.into_iter();
    let jobs = listed.map(|(id, record)| listed_job(view, id, record, &message));
    Ok(Some(QueuedMessageInfo {
        jobs: jobs.collect::<Result<_, _>>()?,
        envelope: message.envelope,
        hash: message.hash,
        size: message.size,
    }))
}
