//! Reports of the results of delivery jobs.

use std::borrow::Cow;

use super::{
    custody::{BouncedOriginal, settle_failures},
    enqueue, open,
};
use crate::{
    CommandRefusal, DeliveryJobReport, JobClaimId, JobReportOutcome, NewQueuedMessage, QueueReply,
    body,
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
        outcomes.push(apply_report(&mut queue, report, None)?);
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
        counts |= job.is_some_and(|job| is_under_claim(&job, report.claim));
    }
    if counts && !is_body_here(&queue, dsn)? {
        let missing = vec![JobReportOutcome::BodyMissing; reports.len()];
        return Ok(QueueReply::Reported(missing));
    }
    let mut outcomes = Vec::with_capacity(reports.len());
    let mut bounced = BouncedOriginal::default();
    for report in reports {
        outcomes.push(apply_report(&mut queue, report, Some(&mut bounced))?);
    }
    if counts {
        write_dsn(&mut queue, dsn, bounced)?;
    }
    queue.commit()?;
    Ok(QueueReply::Reported(outcomes))
}

/// Applies one report. `joint` collects the original for the DSN of a joint report.
fn apply_report(
    queue: &mut QueueEdit<'_>,
    report: &DeliveryJobReport,
    joint: Option<&mut BouncedOriginal>,
) -> HandlerResult<JobReportOutcome> {
    let Some(old) = queue.job(report.job)? else {
        return Ok(JobReportOutcome::JobNotFound);
    };
    let is_claimed = is_under_claim(&old, report.claim);
    let report = &*expand_administrator_report(report, &old);
    let dsn = report.dsn.as_ref().filter(|_| is_claimed);
    if let Some(dsn) = dsn
        && !is_body_here(queue, dsn)?
    {
        return Ok(JobReportOutcome::BodyMissing);
    }
    let mut new = old.clone();
    new.mark_done(&report.delivered);
    let mut own = BouncedOriginal::default();
    if is_claimed {
        for (place, text) in &report.deferred {
            if let Some((recipient, _)) = new.recipients.get_mut(*place as usize) {
                recipient.last_diagnostic = Some(text.clone());
            }
        }
        let is_attempt = report.claim != JobClaimId::ADMINISTRATOR;
        new.attempts = new.attempts.saturating_add(is_attempt.into());
        new.due_ms = report.retry_at.0.max(queue.now);
        new.delay_dsn_sent |= report.delay_dsn_sent;
        new.claim = None;
        if !report.failed.is_empty() {
            let bounced = dsn.map(|_| &mut own).or(joint);
            new = settle_failures(queue, report, new, bounced)?;
        }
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
        write_dsn(queue, dsn, own)?;
    }
    Ok(JobReportOutcome::Applied)
}

fn is_under_claim(job: &DeliveryJobRecord, claim: JobClaimId) -> bool {
    match job.claim {
        Some(current) => current == claim,
        None => job.held && claim == JobClaimId::ADMINISTRATOR,
    }
}

/// Makes an administrator's report return all recipients of the job.
fn expand_administrator_report<'a>(
    report: &'a DeliveryJobReport,
    job: &DeliveryJobRecord,
) -> Cow<'a, DeliveryJobReport> {
    if report.claim != JobClaimId::ADMINISTRATOR {
        return Cow::Borrowed(report);
    }
    let all = 0..job.recipients.len() as u32;
    Cow::Owned(DeliveryJobReport {
        failed: all.clone().collect(),
        returned: all.map(|place| (place, String::new())).collect(),
        ..report.clone()
    })
}

fn write_dsn(
    queue: &mut QueueEdit<'_>,
    dsn: &NewQueuedMessage,
    bounced: BouncedOriginal,
) -> HandlerResult<()> {
    let (id, _) = enqueue::write_message(queue, dsn, dsn.jobs.clone())?;
    Ok(bounced.keep_with(queue, id)?)
}

fn is_body_here(queue: &QueueEdit<'_>, dsn: &NewQueuedMessage) -> HandlerResult<bool> {
    match split_refusal(body::require_body(queue.view, queue.now, &dsn.body))? {
        Ok(()) => Ok(true),
        Err(CommandRefusal::BodyMissing) => Ok(false),
        Err(other) => Err(other.into()),
    }
}

fn require_bounds(report: &DeliveryJobReport) -> HandlerResult<()> {
    if report.deferred.iter().any(|(_, text)| text.len() > LAST_TEXT_MAX) {
        let text = format!("{LAST_TEXT_MAX} bytes of what a recipient was told");
        return Err(CommandRefusal::Limit(text).into());
    }
    match &report.dsn {
        Some(dsn) => enqueue::require_bounds(dsn),
        None => Ok(()),
    }
}
