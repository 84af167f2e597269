//! Changes to chosen recipients of delivery jobs.

use mailrook_kv::KvError;

use super::{check_job_count, enqueue::require_job_bounds, open};
use crate::{
    DeliveryJobId, HoldOwner, HoldReason, JobEdit, JobEditOutcome, JobHold, JobSelection,
    NewDeliveryJob, QueueReply, QueuedEnvelope, body,
    queue::{edit::QueueEdit, record::DeliveryJobRecord},
    transaction::{HandlerResult, ShardTransaction},
};

pub(super) fn apply(
    tx: &mut ShardTransaction<'_>,
    jobs: &[JobSelection],
    edit: &JobEdit,
) -> HandlerResult<QueueReply> {
    check_job_count(jobs.len())?;
    if let JobEdit::Redirect(redirection) = edit {
        require_job_bounds(&redirection.jobs)?;
    }
    let mut queue = open(tx)?;
    let mut outcomes = Vec::with_capacity(jobs.len());
    for selection in jobs {
        outcomes.push(edit_job(&mut queue, selection, edit)?);
    }
    queue.commit()?;
    Ok(QueueReply::Edited(outcomes))
}

fn edit_job(
    queue: &mut QueueEdit<'_>,
    selection: &JobSelection,
    edit: &JobEdit,
) -> Result<JobEditOutcome, KvError> {
    let id = selection.job;
    let Some(old) = queue.job(id)? else {
        return Ok(JobEditOutcome::Unchanged);
    };
    let (selected, rest) = split(&old, selection);
    let mut message = queue.message(id.message)?;
    if selected.is_done() {
        return Ok(JobEditOutcome::Unchanged);
    }
    let Some(new_jobs) = edited(selected, edit, &message.envelope, queue.now) else {
        return Ok(JobEditOutcome::Unchanged);
    };
    if *edit == JobEdit::Retry {
        queue.destination(&old.destination)?.backoff_until_ms = None;
    }
    if let JobEdit::Redirect(redirection) = edit {
        message.envelope.reverse_path = redirection.reverse_path.clone();
        message.envelope.origin = redirection.origin;
        // No report so far lists the new recipients.
        message.envelope.custody.is_journal_due = true;
    } else if let ([new], true) = (new_jobs.as_slice(), rest.is_done()) {
        queue.change_job(id, &old, new)?;
        return Ok(JobEditOutcome::Changed(id));
    }
    let mut moved_to = id;
    if !new_jobs.is_empty() {
        if old.claim.is_some() {
            return Ok(JobEditOutcome::InFlight);
        }
        // A new job of the same message could get the number of a finished one, to which a late
        // report may still refer.
        body::share_reference(queue.view, &message.hash)?;
        message.jobs = new_jobs.len() as u32;
        let copy = queue.add_message(&message);
        if let Some(original) = queue.take_original(id.message)? {
            queue.keep_original(copy, &original)?;
        }
        moved_to = DeliveryJobId { message: copy, number: 0 };
        for (number, mut job) in (0..).zip(new_jobs) {
            job.recipients.retain(|(_, is_done)| !is_done);
            queue.add_job(DeliveryJobId { number, ..moved_to }, &job)?;
        }
    }
    match rest.is_done() {
        true => queue.remove_job(id, &old)?,
        false => queue.change_job(id, &old, &rest)?,
    }
    Ok(JobEditOutcome::Changed(moved_to))
}

/// Returns the job with only the selected recipients pending, and with only the others.
fn split(
    job: &DeliveryJobRecord,
    selection: &JobSelection,
) -> (DeliveryJobRecord, DeliveryJobRecord) {
    let (mut selected, mut rest) = (job.clone(), job.clone());
    let named = selection.recipients.as_ref();
    for (place, (recipient, _)) in (0..).zip(&job.recipients) {
        match named.is_none_or(|named| named.contains(&recipient.address)) {
            true => rest.mark_done(&[place]),
            false => selected.mark_done(&[place]),
        }
    }
    (selected, rest)
}

/// Returns the jobs that take the place of `job`, or `None` if the edit does not apply to it.
fn edited(
    mut job: DeliveryJobRecord,
    edit: &JobEdit,
    envelope: &QueuedEnvelope,
    now: i64,
) -> Option<Vec<DeliveryJobRecord>> {
    match edit {
        JobEdit::Hold(hold) | JobEdit::Isolate(hold) if !job.held => {
            (job.held, job.hold) = (true, Some(hold.clone().truncated()));
        }
        JobEdit::Isolate(_) => {}
        JobEdit::Hold(hold) => {
            let mut earlier: JobHold = job.hold.clone()?;
            if hold.owner == HoldOwner::Site && earlier.is_expiring_quarantine() {
                earlier.keep();
                job.hold = Some(earlier);
            } else if hold.replaces(&earlier) {
                job.extension_ms = extension_after_hold(&job, envelope, now);
                job.hold = Some(hold.clone().truncated());
            } else {
                return None;
            }
        }
        JobEdit::Release if job.held => {
            job.extension_ms = extension_after_hold(&job, envelope, now);
            (job.held, job.hold) = (false, None);
        }
        JobEdit::Retry if job.is_waiting() && !job.was_never_due(now) => {
            job.due_ms = job.due_ms.min(now);
        }
        JobEdit::Release | JobEdit::Retry => return None,
        JobEdit::Delete => return Some(Vec::new()),
        JobEdit::ExpireQuarantine(latest) => {
            let hold = job.hold?;
            return (hold.is_expiring_quarantine() && hold.since <= *latest).then(Vec::new);
        }
        JobEdit::Redirect(redirection) => {
            let quarantine = job.hold.take_if(|hold| hold.reason == HoldReason::Rule);
            let redirected = |new: &NewDeliveryJob| DeliveryJobRecord {
                destination: new.destination.clone(),
                recipients: new.recipients.iter().map(|to| (to.clone(), false)).collect(),
                due_ms: if job.was_never_due(now) { job.due_ms } else { now },
                attempts: 0,
                held: quarantine.is_some(),
                hold: quarantine.clone(),
                extension_ms: elapsed_ms(envelope.received.0, now),
                ..job.clone()
            };
            return Some(redirection.jobs.iter().map(redirected).collect());
        }
    }
    Some(vec![job])
}

/// Returns the extension of a job whose hold ends now. Undeliverable mail may have used up its
/// lifetime before the hold, so it starts anew.
fn extension_after_hold(job: &DeliveryJobRecord, envelope: &QueuedEnvelope, now: i64) -> i64 {
    let stalled_since = match &job.hold {
        Some(hold) if hold.reason == HoldReason::Undeliverable => {
            return elapsed_ms(envelope.received.0, now);
        }
        Some(hold) => hold.since.0.max(job.due_ms),
        None => job.due_ms,
    };
    job.extension_ms.saturating_add(elapsed_ms(stalled_since, now))
}

fn elapsed_ms(since: i64, now: i64) -> i64 {
    now.saturating_sub(since).max(0)
}
