//! Cancellation of mail that its sender scheduled for later delivery (undo send).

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
    let mut records = BTreeMap::new();
    for id in jobs {
        match queue.job(*id)?.filter(|job| job.was_never_due(now)) {
            Some(record) => records.insert(*id, record),
            None => return Ok(QueueReply::Recalled(false)),
        };
    }
    let postponed_ms = now.saturating_add(millis(RECALL_POSTPONEMENT));
    for (id, old) in records {
        let new = DeliveryJobRecord { held: true, due_ms: postponed_ms, ..old.clone() };
        queue.change_job(id, &old, &new)?;
    }
    queue.commit()?;
    Ok(QueueReply::Recalled(true))
}

#[cfg(test)]
mod tests {
    use mailrook_types::Timestamp;

    use super::{super::testing::*, *};
    use crate::{DeliveryJobAction, QueueCommand, testing::World};

    const HOLD_MS: i64 = 15_000;

    /// Queues a message for two domains that is due later.
    fn held_back(world: &mut World) -> Vec<DeliveryJobId> {
        let mut enqueue = world.enqueuing(1, &["a@one.test", "b@two.test"]);
        for job in &mut enqueue.message.jobs {
            job.due = Some(Timestamp(world.now + HOLD_MS));
        }
        world.enqueue_as(enqueue).unwrap();
        listed(world)
    }

    fn recall(world: &mut World, jobs: &[DeliveryJobId]) -> bool {
        match world.queue(QueueCommand::Recall(jobs.to_vec())) {
            Ok(QueueReply::Recalled(is_recalled)) => is_recalled,
            other => panic!("not a recall's reply: {other:?}"),
        }
    }

    fn change(world: &mut World, jobs: &[DeliveryJobId], change: DeliveryJobAction) -> u32 {
        let jobs = jobs.to_vec();
        match world.queue(QueueCommand::Change { jobs, change }) {
            Ok(QueueReply::Changed(changed)) => changed,
            other => panic!("not a change's reply: {other:?}"),
        }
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
    fn no_job_is_recalled_if_one_is_gone() {
        let mut world = World::empty();
        let jobs = held_back(&mut world);
        change(&mut world, &jobs[1..], DeliveryJobAction::Delete);
        assert!(!recall(&mut world, &jobs));
        assert_eq!(world.summary().held, 0);
    }

    #[test]
    fn an_administrator_sends_nothing_before_its_time_and_nothing_that_is_recalled() {
        let mut world = World::empty();
        let jobs = held_back(&mut world);
        assert_eq!(change(&mut world, &jobs, DeliveryJobAction::Retry), 0);
        assert!(world.claim(request(A)).jobs.is_empty());
        assert!(recall(&mut world, &jobs));
        world.now += 365 * 86_400_000;
        assert_eq!(change(&mut world, &jobs, DeliveryJobAction::Unhold), 2);
        assert_eq!(change(&mut world, &jobs, DeliveryJobAction::Retry), 0);
        assert!(world.claim(request(A)).jobs.is_empty());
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
