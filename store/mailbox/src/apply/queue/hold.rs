//! Holds with an owner and a reason, and expiry of undeliverable mail.

use mailrook_types::Timestamp;

use super::{check_job_count, open};
use crate::{
    DeliveryJobId, JobHold, QueueReply,
    queue::record::DeliveryJobRecord,
    transaction::{HandlerResult, ShardTransaction},
};

pub(super) fn apply(
    tx: &mut ShardTransaction<'_>,
    jobs: &[DeliveryJobId],
    hold: &JobHold,
) -> HandlerResult<QueueReply> {
    check_job_count(jobs.len())?;
    let hold = hold.clone().truncated();
    let mut queue = open(tx)?;
    let mut changed = 0;
    for id in jobs {
        let Some(old) = queue.job(*id)? else { continue };
        if old.held && !old.hold.as_ref().is_some_and(|old| hold.replaces(old)) {
            continue;
        }
        let new = DeliveryJobRecord { held: true, hold: Some(hold.clone()), ..old.clone() };
        queue.change_job(*id, &old, &new)?;
        changed += 1;
    }
    queue.commit()?;
    Ok(QueueReply::Changed(changed))
}

pub(super) fn expire(
    tx: &mut ShardTransaction<'_>,
    jobs: &[DeliveryJobId],
    held_before: Timestamp,
) -> HandlerResult<QueueReply> {
    check_job_count(jobs.len())?;
    let mut queue = open(tx)?;
    let mut expired = Vec::new();
    for id in jobs {
        if let Some(job) = queue.job(*id)?
            && (job.undeliverable_since()).is_some_and(|since| since < held_before)
        {
            queue.remove_job(*id, &job)?;
            expired.push(*id);
        }
    }
    queue.commit()?;
    Ok(QueueReply::Expired(expired))
}
