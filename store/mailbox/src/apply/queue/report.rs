//! Reports of the results of delivery jobs.

use super::{enqueue, open};
use crate::{
    CommandRefusal, DeliveryJobReport, JobReportOutcome, NewQueuedMessage, QueueReply, body,
    limits::LAST_TEXT_MAX,
    queue::{edit::QueueEdit, record::DeliveryJobRecord},
    transaction::{HandlerResult, ShardTransaction, split_refusal},
};

pub(super) fn apply(
    tx: &mut ShardTransaction<'_>,
    reports: &[DeliveryJobReport],
) -> HandlerResult<QueueReply> {
    for report in reports {
        require_bounds(report)?;
    }
    let mut queue = open(tx)?;
    let mut outcomes = Vec::with_capacity(reports.len());
    for report in reports {
        outcomes.push(apply_report(&mut queue, report)?);
    }
    queue.commit()?;
    Ok(QueueReply::Reported(outcomes))
}

/// Applies the results of several delivery jobs of one message, with a single DSN for all of them.
pub(super) fn apply_jointly(
    tx: &mut ShardTransaction<'_>,
    reports: &[DeliveryJobReport],
    dsn: &NewQueuedMessage,
) -> HandlerResult<QueueReply> {
    for report in reports {
        require_bounds(report)?;
    }
    enqueue::require_bounds(dsn)?;
    let mut queue = open(tx)?;
    let mut counts = false;
    for report in reports {
        let job = queue.job(report.job)?;
        counts |= job.is_some_and(|job| job.claim == Some(report.claim));
    }
    if counts && !is_body_here(&queue, dsn)? {
        let missing = vec![JobReportOutcome::BodyMissing; reports.len()];
        return Ok(QueueReply::Reported(missing));
    }
    let mut outcomes = Vec::with_capacity(reports.len());
    for report in reports {
        outcomes.push(apply_report(&mut queue, report)?);
    }
    if counts {
        enqueue::write_message(&mut queue, dsn, dsn.jobs.clone())?;
    }
    queue.commit()?;
    Ok(QueueReply::Reported(outcomes))
}

fn apply_report(
    queue: &mut QueueEdit<'_>,
    report: &DeliveryJobReport,
) -> HandlerResult<JobReportOutcome> {
    let Some(old) = queue.job(report.job)? else {
        return Ok(JobReportOutcome::JobNotFound);
    };
    let is_claimed = old.claim == Some(report.claim);
    let dsn = report.dsn.as_ref().filter(|_| is_claimed);
    if let Some(dsn) = dsn
        && !is_body_here(queue, dsn)?
    {
        return Ok(JobReportOutcome::BodyMissing);
    }
    let mut new = old.clone();
    mark_done(&mut new, &report.delivered);
    if is_claimed {
        mark_done(&mut new, &report.failed);
        for (place, text) in &report.deferred {
            if let Some((recipient, _)) = new.recipients.get_mut(*place as usize) {
                recipient.last_diagnostic = Some(text.clone());
            }
        }
        new.attempts = new.attempts.saturating_add(1);
        new.due_ms = report.retry_at.0.max(queue.now);
        new.delay_dsn_sent |= report.delay_dsn_sent;
        new.claim = None;
    }
    if new.is_done() {
        queue.remove_job(report.job, &old)?;
    } else {
        queue.change_job(report.job, &old, &new)?;
    }
    if !is_claimed {
        return Ok(JobReportOutcome::ClaimLost);
    }
    if let Some(rest) = report.destination_backoff_until {
        queue.destination(&old.destination)?.backoff_until_ms = Some(rest.0);
    }
    if let Some(dsn) = dsn {
        enqueue::write_message(queue, dsn, dsn.jobs.clone())?;
    }
    Ok(JobReportOutcome::Applied)
}

fn is_body_here(queue: &QueueEdit<'_>, dsn: &NewQueuedMessage) -> HandlerResult<bool> {
    match split_refusal(body::require_body(queue.view, queue.now, &dsn.body))? {
        Ok(()) => Ok(true),
        Err(CommandRefusal::BodyMissing) => Ok(false),
        Err(other) => Err(other.into()),
    }
}

fn mark_done(job: &mut DeliveryJobRecord, places: &[u32]) {
    for place in places {
        if let Some((_, is_done)) = job.recipients.get_mut(*place as usize) {
            *is_done = true;
        }
    }
}

fn require_bounds(report: &DeliveryJobReport) -> HandlerResult<()> {
    if report
        .deferred
        .iter()
        .any(|(_, text)| text.len() > LAST_TEXT_MAX)
    {
        let text = format!("{LAST_TEXT_MAX} bytes of what a recipient was told");
        return Err(CommandRefusal::Limit(text).into());
    }
    match &report.dsn {
        Some(dsn) => enqueue::require_bounds(dsn),
        None => Ok(()),
    }
}
