//! Commands for the outbound mail queue, with one module per command.

mod change;
mod claim;
mod confirm;
mod custody;
#[cfg(test)]
mod custody_tests;
mod enqueue;
mod hold;
mod job_edit;
#[cfg(test)]
mod job_edit_tests;
#[cfg(test)]
mod model;
mod recall;
mod report;
pub(super) mod rewind_time;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use mailrook_kv::KvError;

pub(super) use self::enqueue::require_bounds;
use crate::{
    CommandRefusal, NewQueuedMessage, QueueCommand, QueueReply,
    limits::{CLAIMS_MAX, JOBS_CHANGED_MAX},
    queue::edit::QueueEdit,
    transaction::{HandlerResult, ShardTransaction},
    transmission::TransmissionTime,
};

/// Executes one command.
pub(super) fn apply(
    tx: &mut ShardTransaction<'_>,
    command: &QueueCommand,
) -> HandlerResult<QueueReply> {
    match command {
        QueueCommand::Enqueue(enqueue) => enqueue::apply(tx, enqueue, TransmissionTime::Unknown),
        QueueCommand::EnqueueTransmission { enqueue, begun } => {
            enqueue::apply(tx, enqueue, TransmissionTime::new(*begun))
        }
        QueueCommand::Confirm(confirmations) => confirm::apply(tx, confirmations),
        QueueCommand::Claim(request) => {
            let mut queue = open(tx)?;
            claim::release_expired_claims(&mut queue)?;
            // This makes released jobs available to the claim below.
            queue.commit()?;
            let mut queue = open(tx)?;
            let mut claimed = claim::claim_due_jobs(&mut queue, request)?;
            queue.commit()?;
            claimed.next = claim::next(tx)?;
            Ok(QueueReply::Claimed(claimed))
        }
        QueueCommand::Renew { runner, claims, lease_ms } => {
            check_claim_count(claims.len())?;
            let mut queue = open(tx)?;
            let lost = claim::renew(&mut queue, *runner, claims, *lease_ms)?;
            queue.commit()?;
            Ok(QueueReply::Renewed { lost })
        }
        QueueCommand::Report(reports) => report::apply(tx, reports),
        QueueCommand::Release(claims) => {
            check_claim_count(claims.len())?;
            let mut queue = open(tx)?;
            for claim in claims {
                queue.release_claim(*claim)?;
            }
            queue.commit()?;
            Ok(QueueReply::Done)
        }
        QueueCommand::Change { jobs, change } => change::apply(tx, jobs, *change),
        QueueCommand::ReportJointly { reports, dsn } => report::apply_jointly(tx, reports, dsn),
        QueueCommand::Recall(jobs) => recall::apply(tx, jobs),
        QueueCommand::Hold { jobs, hold } => hold::apply(tx, jobs, hold),
        QueueCommand::Expire { jobs, held_before } => hold::expire(tx, jobs, *held_before),
        QueueCommand::Edit { jobs, edit } => job_edit::apply(tx, jobs, edit),
    }
}

/// Queues messages that have passed [`require_bounds`] and whose bodies are available.
pub(super) fn add_messages(
    tx: &mut ShardTransaction<'_>,
    messages: &[NewQueuedMessage],
) -> Result<(), KvError> {
    if messages.is_empty() {
        return Ok(());
    }
    let mut queue = QueueEdit::open(&mut *tx.view, tx.now, tx.shard.skips)?;
    for message in messages {
        enqueue::write_message(&mut queue, message, message.jobs.clone())?;
    }
    queue.commit()
}

/// Upper bound of the expiry queue entries that a command adds: for bodies, transmissions and the
/// cached reply.
pub(super) fn expiring_entries_max(command: &QueueCommand) -> u32 {
    let many = match command {
        QueueCommand::Enqueue(_) | QueueCommand::EnqueueTransmission { .. } => 3,
        QueueCommand::Confirm(confirmations) => confirmations.len(),
        QueueCommand::Report(reports) => reports.len(),
        QueueCommand::ReportJointly { reports, .. } => reports.len() + 1,
        QueueCommand::Change { jobs, .. } | QueueCommand::Expire { jobs, .. } => jobs.len(),
        QueueCommand::Edit { jobs, .. } => jobs.len(),
        QueueCommand::Claim(_)
        | QueueCommand::Renew { .. }
        | QueueCommand::Release(_)
        | QueueCommand::Recall(_)
        | QueueCommand::Hold { .. } => 0,
    };
    u32::try_from(many).unwrap_or(u32::MAX / 4).min(u32::MAX / 4)
}

fn open<'a>(tx: &'a mut ShardTransaction<'_>) -> HandlerResult<QueueEdit<'a>> {
    Ok(QueueEdit::open(&mut *tx.view, tx.now, tx.shard.skips)?)
}

fn check_claim_count(claims: usize) -> HandlerResult<()> {
    if claims > CLAIMS_MAX {
        return Err(CommandRefusal::Limit(format!("{CLAIMS_MAX} claims in one command")).into());
    }
    Ok(())
}

fn check_job_count(jobs: usize) -> HandlerResult<()> {
    if jobs > JOBS_CHANGED_MAX {
        return Err(CommandRefusal::Limit(format!("{JOBS_CHANGED_MAX} jobs in one command")).into());
    }
    Ok(())
}
