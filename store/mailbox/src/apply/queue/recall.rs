//! Recall of mail whose sender had it held back until later.

use std::collections::BTreeMap;

use super::{check_job_count, open};
use crate::{
    DeliveryJobId, QueueReply,
    limits::{RECALL_POSTPONEMENT, millis},
    queue::record::DeliveryJobRecord,
    transaction::{HandlerResult, ShardTransaction},
};

pub(super) fn apply(
    tx: &mut ShardTransaction<'_>,
    jobs: &[DeliveryJobId],
) -> HandlerResult<QueueReply> {
    check_job_count(jobs.len())?;
    let mut queue = open(tx)?;
    let now = queue.now;
    // The attempt of a runner that died is not counted, so the time decides as well.
    let was_never_due =
        |job: &DeliveryJobRecord| job.due_ms > now && job.attempts == 0 && job.claim.is_none();
    let mut records = BTreeMap::new();
    for id in jobs {
        match queue.job(*id)?.filter(was_never_due) {
            Some(record) => records.insert(*id, record),
            None => return Ok(QueueReply::Recalled(false)),
        };
    }
    let postponed_ms = now.saturating_add(millis(RECALL_POSTPONEMENT));
    for (id, old) in records {
        let new = DeliveryJobRecord {
            held: true,
            due_ms: old.due_ms.max(postponed_ms),
            ..old.clone()
        };
        queue.change_job(id, &old, &new)?;
    }
    queue.commit()?;
    Ok(QueueReply::Recalled(true))
}

#[cfg(test)]
mod tests {
    use mailrook_types::Timestamp;

    use super::{super::testing::*, *};
    use crate::{DeliveryJobAction, QueueAnswer, QueueCommand, QueueQuery, testing::World};

    const HOLD_MS: i64 = 15_000;

    /// Queues a message for two domains that is due later.
    fn held_back(world: &mut World) -> Vec<DeliveryJobId> {
        let mut enqueue = world.enqueuing(1, &["a@one.test", "b@two.test"]);
        for job in &mut enqueue.message.jobs {
            job.due = Some(Timestamp(world.now + HOLD_MS));
        }
        let message = world.enqueue_as(enqueue).unwrap().message.unwrap();
        match world.ask_queue(QueueQuery::Message(message)) {
            QueueAnswer::Message(Some(shown)) => shown.jobs.iter().map(|job| job.id).collect(),
            other => panic!("not the message: {other:?}"),
        }
    }

    fn recall(world: &mut World, jobs: &[DeliveryJobId]) -> bool {
        match world.queue(QueueCommand::Recall(jobs.to_vec())) {
            Ok(QueueReply::Recalled(is_recalled)) => is_recalled,
            other => panic!("not a recall's reply: {other:?}"),
        }
    }

    fn change(world: &mut World, jobs: &[DeliveryJobId], change: DeliveryJobAction) {
        let jobs = jobs.to_vec();
        world.queue(QueueCommand::Change { jobs, change }).unwrap();
    }

    #[test]
    fn recalled_jobs_are_never_tried_and_can_be_recalled_again() {
        let mut world = World::empty();
        let jobs = held_back(&mut world);
        assert!(recall(&mut world, &jobs));
        world.now += 100 * HOLD_MS;
        assert!(world.claim(request(A)).jobs.is_empty());
        assert!(recall(&mut world, &jobs));
        assert_eq!(world.summary().held, 2);
    }

    #[test]
    fn no_job_is_recalled_if_one_is_gone_or_due() {
        for action in [DeliveryJobAction::Delete, DeliveryJobAction::Retry] {
            let mut world = World::empty();
            let jobs = held_back(&mut world);
            change(&mut world, &jobs[1..], action);
            assert!(!recall(&mut world, &jobs), "{action:?}");
            assert_eq!(world.summary().held, 0);
        }
    }

    #[test]
    fn jobs_that_a_runner_has_had_are_not_recalled() {
        let mut world = World::empty();
        let jobs = held_back(&mut world);
        world.now += HOLD_MS;
        let (claim, job) = world.claim_one(A);
        world.report(deferral(claim, &job, world.now + HOLD_MS));
        // Nobody knows what became of the other one.
        world.queue(QueueCommand::Release(vec![claim])).unwrap();
        change(&mut world, &jobs, DeliveryJobAction::Hold);
        for job in jobs {
            assert!(!recall(&mut world, &[job]));
        }
    }
}
