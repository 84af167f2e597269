//! Custody of failed recipients: they are held as undeliverable, or kept with their bounce until
//! that is delivered.

use mailrook_kv::KvError;
use mailrook_types::Timestamp;

use crate::{
    DeliveryJobId, DeliveryJobReport, HoldOwner, HoldReason, JobHold, QueuedMessageId, body,
    limits::LAST_TEXT_MAX,
    queue::{
        edit::QueueEdit,
        record::{DeliveryJobRecord, OriginalRecord},
    },
};

/// Original for the bounce that is about to be queued, collected from the reports that it covers.
/// It has a reference on its body.
#[derive(Default)]
pub(super) struct BouncedOriginal(Option<(QueuedMessageId, OriginalRecord)>);

impl BouncedOriginal {
    /// Stores the original, if there is one, with the queued bounce.
    pub(super) fn keep_with(
        self,
        queue: &mut QueueEdit<'_>,
        bounce: QueuedMessageId,
    ) -> Result<(), KvError> {
        match self.0 {
            Some((_, original)) => queue.keep_original(bounce, &original),
            None => Ok(()),
        }
    }

    fn accepts(&self, message: QueuedMessageId) -> bool {
        self.0.as_ref().is_none_or(|(id, _)| *id == message)
    }

    fn add(
        &mut self,
        queue: &mut QueueEdit<'_>,
        id: QueuedMessageId,
        mut job: DeliveryJobRecord,
    ) -> Result<(), KvError> {
        job.recipients.retain(|(_, is_done)| !is_done);
        // Otherwise a bulk release of undeliverable mail would send what a rule or limit stopped.
        let hold = (job.hold.take())
            .filter(|hold| matches!(hold.reason, HoldReason::Rule | HoldReason::SendingLimit));
        let (_, original) = match &mut self.0 {
            Some(known) => known,
            None => self.0.insert((id, copy_message(queue, id)?)),
        };
        original.jobs.push((job, hold));
        Ok(())
    }
}

/// Takes custody of the failed recipients of an applied report. `job` is the job after the attempt,
/// without the failures, and still has its stored record. `bounced` is `None` if the report comes
/// without a DSN. Returns the job's next record.
pub(super) fn settle_failures(
    queue: &mut QueueEdit<'_>,
    report: &DeliveryJobReport,
    job: DeliveryJobRecord,
    bounced: Option<&mut BouncedOriginal>,
) -> Result<DeliveryJobRecord, KvError> {
    let id = report.job.message;
    let mut rest = job.clone();
    rest.mark_done(&report.failed);
    if rest == job {
        return Ok(rest);
    }
    if let Some(original) = queue.take_original(id)? {
        queue_held(queue, original)?;
        return Ok(rest);
    }
    let (mut undeliverable, mut returned) = (report.undeliverable.clone(), report.returned.clone());
    returned.retain(|(place, _)| undeliverable.iter().all(|(held, _)| held != place));
    match bounced.filter(|bounced| bounced.accepts(id)) {
        Some(bounced) => {
            if let Some(part) = failed_part(&job, report, &returned) {
                bounced.add(queue, id, part)?;
            }
        }
        None => undeliverable.append(&mut returned),
    }
    let Some(mut held) = failed_part(&job, report, &undeliverable) else {
        return Ok(rest);
    };
    held.due_ms = queue.now;
    // A hold that was placed during the attempt stays, and does not expire.
    if !held.held {
        held.hold = Some(undeliverable_hold(&held, queue.now));
        held.held = true;
    }
    if rest.is_done() {
        return Ok(held);
    }
    // A new job of the same message could get the number of a finished one, to which a late report
    // may still refer. So these recipients become a new message.
    let mut copy = copy_message(queue, id)?;
    held.recipients.retain(|(_, is_done)| !is_done);
    copy.message.jobs = 1;
    let message = queue.add_message(&copy.message);
    queue.add_job(DeliveryJobId { message, number: 0 }, &held)?;
    Ok(rest)
}

/// Returns the job in which only the `listed` failures are pending, with their diagnostics; `None`
/// if there are none.
fn failed_part(
    job: &DeliveryJobRecord,
    report: &DeliveryJobReport,
    listed: &[(u32, String)],
) -> Option<DeliveryJobRecord> {
    let mut part = job.clone();
    for (place, (recipient, is_done)) in (0..).zip(&mut part.recipients) {
        match listed.iter().find(|(listed, _)| *listed == place) {
            Some((_, text)) if report.failed.contains(&place) => {
                if !text.is_empty() {
                    let text = &text[..text.floor_char_boundary(LAST_TEXT_MAX)];
                    recipient.last_diagnostic = Some(text.to_owned());
                }
            }
            _ => *is_done = true,
        }
    }
    (!part.is_done()).then_some(part)
}

/// Copies a queued message without its jobs, and takes a reference on its body for the copy.
fn copy_message(queue: &mut QueueEdit<'_>, id: QueuedMessageId) -> Result<OriginalRecord, KvError> {
    let message = queue.message(id)?;
    body::share_reference(queue.view, &message.hash)?;
    Ok(OriginalRecord { message, jobs: Vec::new() })
}

/// Queues the original of a failed bounce, on hold. The new message takes over the body reference.
fn queue_held(queue: &mut QueueEdit<'_>, mut original: OriginalRecord) -> Result<(), KvError> {
    original.message.jobs = original.jobs.len() as u32;
    let message = queue.add_message(&original.message);
    for (number, (job, hold)) in (0..).zip(original.jobs) {
        let held = DeliveryJobRecord {
            due_ms: queue.now,
            held: true,
            hold: hold.or_else(|| Some(undeliverable_hold(&job, queue.now))),
            ..job
        };
        queue.add_job(DeliveryJobId { message, number }, &held)?;
    }
    Ok(())
}

fn undeliverable_hold(job: &DeliveryJobRecord, now: i64) -> JobHold {
    let mut pending = job.recipients.iter().filter(|(_, is_done)| !is_done);
    let diagnostic = pending.find_map(|(recipient, _)| recipient.last_diagnostic.clone());
    JobHold {
        reason: HoldReason::Undeliverable,
        owner: HoldOwner::Site,
        detail: diagnostic.unwrap_or_default(),
        since: Timestamp(now),
    }
}
