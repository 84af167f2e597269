//! Enqueueing of messages, with deduplication of retransmissions.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_kv::KvError;
use mailrook_types::Timestamp;

use super::{claim, open};
use crate::{
    CommandRefusal, DeduplicationKey, DeliveryJobId, EnqueueCommand, EnqueueResult, JobHold,
    NewDeliveryJob, NewQueuedMessage, QueueReply, QueuedMessageId, ShardReply,
    apply::table,
    body,
    limits::{
        CONFIRMED_KEY_RETENTION, DEDUPLICATION_RETENTION, JOBS_PER_MESSAGE_MAX, LAST_TEXT_MAX,
        RECIPIENTS_PER_JOB_MAX, millis,
    },
    queue::{
        edit::QueueEdit,
        recipient_digest,
        record::{DeliveryJobRecord, QueuedMessageRecord},
    },
    record::CachedReply,
    reply_cache::{self, OperationLookup},
    slot_of_table_key, table_slots,
    transaction::{HandlerError, HandlerResult, ShardTransaction, split_refusal},
    transmission::{TransmissionTime, is_stale},
    transmissions::{AcceptedTransmission, TRANSMISSIONS_TABLE, Transmission, TransmissionsRecord},
};

pub(super) fn apply(
    tx: &mut ShardTransaction<'_>,
    command: &EnqueueCommand,
    begun: TransmissionTime,
) -> HandlerResult<QueueReply> {
    let cache = match reply_cache::look_up_for_tables(tx, &command.op)? {
        OperationLookup::New(cache) => cache,
        OperationLookup::Refused(refusal) => return Err(refusal.into()),
        OperationLookup::Repeated(kept) => return decode_cached_reply(kept),
    };
    let outcome = split_refusal(enqueue(tx, command, begun))?;
    // The proposer sends what is missing and retries the same operation, so these refusals are not
    // cached.
    if !matches!(outcome, Err(CommandRefusal::BodyMissing | CommandRefusal::TransmissionTimeNeeded))
    {
        // Jobs are handed out once. If the reply is lost, they are released when the lease expires.
        let kept = outcome
            .clone()
            .map(|enqueued| QueueReply::Enqueued(EnqueueResult { claimed: None, ..enqueued }));
        let reply = ShardReply::Queue(kept).encode();
        cache.store_table_reply(tx, &command.op, CachedReply::Reply(reply));
    }
    outcome.map(QueueReply::Enqueued).map_err(HandlerError::Refused)
}

/// Decodes the cached reply from an operation's first execution.
fn decode_cached_reply(kept: CachedReply) -> HandlerResult<QueueReply> {
    if let CachedReply::Reply(bytes) = kept
        && let ShardReply::Queue(outcome) = ShardReply::decode(&bytes)?
    {
        return outcome.map_err(HandlerError::Refused);
    }
    // The client has used one operation number for two different operations.
    Err(CommandRefusal::StaleOperation.into())
}

fn enqueue(
    tx: &mut ShardTransaction<'_>,
    command: &EnqueueCommand,
    begun: TransmissionTime,
) -> HandlerResult<EnqueueResult> {
    require_bounds(&command.message)?;
    let Some(key) = &command.key else {
        body::require_body(tx.view, tx.now, &command.message.body)?;
        let jobs = command.message.jobs.clone();
        return write_and_claim(tx, command, jobs, Vec::new());
    };
    let slot = slot_of_table_key(TRANSMISSIONS_TABLE, &key.0);
    if !table_slots::is_here(tx.view.as_read_view(), slot)? {
        return Err(CommandRefusal::SlotNotHere(slot).into());
    }
    let mut transmissions = read_transmissions(tx, key)?;
    let (jobs, transmission_ids, new) =
        recipients_without_message(&command.message.jobs, &transmissions, begun)?;
    if !jobs.is_empty() {
        body::require_body(tx.view, tx.now, &command.message.body)?;
    }
    let before = transmissions.clone();
    for known in &mut transmissions.0 {
        if transmission_ids.contains(&known.id) {
            known.accepted = begun.accept(known.accepted, tx.now);
        }
    }
    if jobs.is_empty() {
        if transmissions != before {
            write_transmissions(tx, key, &transmissions)?;
        }
        return Ok(EnqueueResult { message: None, transmission_ids, claimed: None });
    }
    transmissions.push(Transmission {
        id: command.transmission_id,
        recipients: new,
        accepted: begun.accept(None, tx.now),
    });
    write_transmissions(tx, key, &transmissions)?;
    let transmission_ids = [transmission_ids, vec![command.transmission_id]].concat();
    write_and_claim(tx, command, jobs, transmission_ids)
}

/// Returns the recorded transmissions for a deduplication key, excluding stale ones.
pub(super) fn read_transmissions(
    tx: &ShardTransaction<'_>,
    key: &DeduplicationKey,
) -> Result<TransmissionsRecord, KvError> {
    let mut current = TransmissionsRecord::default();
    if let Some(bytes) = table::current_value(tx, TRANSMISSIONS_TABLE, &key.0)? {
        for known in TransmissionsRecord::decode(&bytes)?.0 {
            if !is_stale(known.accepted, tx.view.as_read_view(), tx.now)? {
                current.0.push(known);
            }
        }
    }
    Ok(current)
}

/// Writes the recorded transmissions for a deduplication key, and restarts their retention period:
/// [`DEDUPLICATION_RETENTION`], or [`CONFIRMED_KEY_RETENTION`] if all are confirmed.
pub(super) fn write_transmissions(
    tx: &mut ShardTransaction<'_>,
    key: &DeduplicationKey,
    transmissions: &TransmissionsRecord,
) -> Result<(), KvError> {
    let retention = match transmissions.has_unconfirmed() {
        true => DEDUPLICATION_RETENTION,
        false => CONFIRMED_KEY_RETENTION,
    };
    let expires = Timestamp(tx.now.saturating_add(millis(retention)));
    let value = transmissions.encode();
    table::set(tx, TRANSMISSIONS_TABLE, &key.0, value, expires)
}

type RecipientDigests = Vec<[u8; 16]>;

/// Filters out the recipients of `jobs` that an earlier transmission has already queued. Returns
/// the jobs for the remaining recipients, the IDs of the earlier transmissions, and the digests of
/// the new recipients.
fn recipients_without_message(
    jobs: &[NewDeliveryJob],
    transmissions: &TransmissionsRecord,
    begun: TransmissionTime,
) -> Result<(Vec<NewDeliveryJob>, Vec<u128>, RecipientDigests), CommandRefusal> {
    let mut known: BTreeMap<[u8; 16], (u128, Option<AcceptedTransmission>)> = BTreeMap::new();
    for earlier in &transmissions.0 {
        let of_recipient = (earlier.id, earlier.accepted);
        known.extend(earlier.recipients.iter().map(|one| (*one, of_recipient)));
    }
    let (mut transmission_ids, mut digests) = (BTreeSet::new(), BTreeSet::new());
    let mut left = Vec::with_capacity(jobs.len());
    for job in jobs {
        let mut recipients = Vec::with_capacity(job.recipients.len());
        for recipient in &job.recipients {
            let digest = recipient_digest(&recipient.address);
            match known.get(&digest) {
                Some((id, accepted)) if begun.repeats(*accepted)? => {
                    transmission_ids.insert(*id);
                }
                _ => {
                    digests.insert(digest);
                    recipients.push(recipient.clone());
                }
            }
        }
        if !recipients.is_empty() {
            left.push(NewDeliveryJob { recipients, ..job.clone() });
        }
    }
    Ok((left, transmission_ids.into_iter().collect(), digests.into_iter().collect()))
}

/// Writes the queued message with these delivery jobs, and claims the jobs if the command requests
/// that.
fn write_and_claim(
    tx: &mut ShardTransaction<'_>,
    command: &EnqueueCommand,
    jobs: Vec<NewDeliveryJob>,
    transmission_ids: Vec<u128>,
) -> HandlerResult<EnqueueResult> {
    let mut queue = open(tx)?;
    let (message, ids) = write_message(&mut queue, &command.message, jobs)?;
    let claimed = match &command.claim {
        Some(request) => Some(claim::claim_new_jobs(&mut queue, request, &ids)?),
        None => None,
    };
    queue.commit()?;
    Ok(EnqueueResult {
        message: Some(message),
        transmission_ids,
        claimed: claimed.filter(|claimed| claimed.claim.is_some()),
    })
}

/// Writes a queued message whose body is already stored.
pub(super) fn write_message(
    queue: &mut QueueEdit<'_>,
    new: &NewQueuedMessage,
    jobs: Vec<NewDeliveryJob>,
) -> Result<(QueuedMessageId, Vec<DeliveryJobId>), KvError> {
    body::add_reference(queue.view, queue.now, &new.body, 1)?;
    let mut envelope = new.envelope.clone();
    envelope.custody.keeps_original = false;
    let message = queue.add_message(&QueuedMessageRecord {
        envelope,
        hash: new.body.hash,
        size: new.body.size,
        jobs: jobs.len() as u32,
    });
    let mut ids = Vec::with_capacity(jobs.len());
    for (number, job) in (0..).zip(jobs) {
        let id = DeliveryJobId { message, number };
        let due = job.due.filter(|due| *due != NewDeliveryJob::ON_HOLD);
        let held = due != job.due || job.hold.is_some();
        let record = DeliveryJobRecord {
            destination: job.destination,
            recipients: job.recipients.into_iter().map(|one| (one, false)).collect(),
            due_ms: due.map_or(queue.now, |due| due.0.max(queue.now)),
            attempts: 0,
            delay_dsn_sent: false,
            held,
            claim: None,
            hold: job.hold.map(JobHold::truncated),
            extension_ms: 0,
        };
        queue.add_job(id, &record)?;
        ids.push(id);
    }
    Ok((message, ids))
}

/// Refuses a message that exceeds the queue's limits.
pub(crate) fn require_bounds(message: &NewQueuedMessage) -> HandlerResult<()> {
    require_job_bounds(&message.jobs)
}

pub(super) fn require_job_bounds(jobs: &[NewDeliveryJob]) -> HandlerResult<()> {
    let refused = |text: String| Err(CommandRefusal::Limit(text).into());
    if jobs.is_empty() || jobs.len() > JOBS_PER_MESSAGE_MAX {
        return refused(format!("1 to {JOBS_PER_MESSAGE_MAX} destinations of a queued message"));
    }
    for job in jobs {
        if !(1..=RECIPIENTS_PER_JOB_MAX).contains(&job.recipients.len()) {
            return refused(format!("1 to {RECIPIENTS_PER_JOB_MAX} recipients at a destination"));
        }
        let texts = job.recipients.iter().filter_map(|one| one.last_diagnostic.as_ref());
        if texts.map(String::len).any(|len| len > LAST_TEXT_MAX) {
            return refused(format!("{LAST_TEXT_MAX} bytes of what a recipient was told"));
        }
    }
    Ok(())
}
