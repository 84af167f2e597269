//! Tests of the queue as conversations.

use mailrook_types::Timestamp;

use super::testing::*;
use crate::{
    ClaimedDeliveryJob, CommandRefusal, DeduplicationKey, DeliveryJobAction, DeliveryJobReport,
    DeliveryJobState, EnqueueAckConfirmation, EnqueueCommand, EnqueueResult, JobClaimRequest,
    JobReportOutcome, NewDeliveryJob, QueueAnswer, QueueCommand, QueueQuery, QueueReply,
    QueuedMessageId, ShardAnswer, ShardCommand, ShardQuery, SlotMoveStep,
    limits::{
        CLAIM_TAKEOVER_DELAY, CONFIRMED_KEY_RETENTION, JOBS_PER_MESSAGE_MAX,
        RECIPIENTS_PER_JOB_MAX, SKIPPED_IDS, UNREFERENCED_BODY_RETENTION, millis,
    },
    slot_of_table_key,
    testing::World,
    transmissions::{TRANSMISSIONS_TABLE, has_unconfirmed_transmissions},
};

/// Asserts that nothing but the counters of the queue is left.
fn assert_empty(world: &World) {
    let summary = world.summary();
    assert_eq!((summary.messages, summary.jobs, summary.bytes), (0, 0, 0));
    assert_eq!((summary.oldest, summary.destinations.len()), (None, 0));
    assert_eq!(world.next_claim_at(), None);
}

#[test]
fn a_message_goes_its_way() {
    let mut world = World::empty();
    let at = world.enqueue(1, &["a@one.test", "b@one.test", "c@two.test"]);
    assert_eq!(world.summary().jobs, 2);
    let claimed = world.claim(request(A));
    let claim = claimed.claim.unwrap();
    let [one, two] = &claimed.jobs[..] else {
        panic!("two jobs: {claimed:?}");
    };
    assert_eq!((&one.destination, &two.destination), (&domain("one.test"), &domain("two.test")));
    assert_eq!((one.recipients.len(), one.id.message), (2, at.message.unwrap()));
    assert!(world.claim(request(B)).jobs.is_empty(), "they are under way");
    // One of two recipients gets the message; the other is tried again later.
    let due = world.now + 60_000;
    let some = DeliveryJobReport {
        delivered: vec![0],
        deferred: vec![(1, "4.2.2 full".to_owned())],
        ..deferral(claim, one, due)
    };
    assert_eq!(world.report(some), JobReportOutcome::Applied);
    assert_eq!(world.report(delivery(claim, two)), JobReportOutcome::Applied);
    assert_eq!((world.summary().jobs, world.summary().messages), (1, 1));
    assert_eq!(world.next_claim_at(), Some(due));
    assert!(world.claim(request(A)).jobs.is_empty(), "it is not due");
    world.now = due;
    let (claim, again) = world.claim_one(B);
    assert_eq!((again.attempts, again.recipients.len(), again.recipients[0].0), (1, 1, 1));
    assert_eq!(again.recipients[0].1.last_diagnostic.as_deref(), Some("4.2.2 full"));
    let report =
        DeliveryJobReport { failed: vec![1], deferred: Vec::new(), ..deferral(claim, &again, 0) };
    assert_eq!(world.report(report.clone()), JobReportOutcome::Applied);
    assert_eq!(world.report(report), JobReportOutcome::JobNotFound);
    assert_empty(&world);
    // The message is deleted, and its body a while later.
    world.now += millis(UNREFERENCED_BODY_RETENTION) + 1_000;
    world.apply(&ShardCommand::Tick);
    assert_eq!(
        world.pairs(),
        World::empty().pairs() + 4,
        "shard, counters, cached replies and their expiry"
    );
}

#[test]
fn it_is_queued_once() {
    let mut world = World::empty();
    let enqueue = world.enqueuing(1, &["a@one.test"]);
    let first = world.enqueue_as(enqueue.clone()).unwrap();
    assert_eq!(world.enqueue_as(enqueue.clone()).unwrap(), first, "the same operation");
    // The sender missed the reply and sends the message again: as a new operation, with one more
    // recipient.
    let again = EnqueueCommand { op: world.op(), transmission_id: 2, ..enqueue.clone() };
    let repeated = world.enqueue_as(again).unwrap();
    assert_eq!((repeated.message, &repeated.transmission_ids), (None, &first.transmission_ids));
    let more = world.enqueuing(1, &["b@one.test", "a@one.test"]);
    let more = EnqueueCommand { transmission_id: 3, ..more };
    let partly = world.enqueue_as(more).unwrap();
    assert_eq!(partly.transmission_ids, [first.transmission_ids[0], 3]);
    assert_eq!((world.summary().messages, world.claim(request(A)).jobs.len()), (2, 2));
    // After the confirmation, the same bytes are a new message.
    let confirm =
        |mark| EnqueueAckConfirmation { key: DeduplicationKey([1; 32]), transmission_id: mark };
    for mark in [first.transmission_ids[0], 99] {
        let done = world.queue(QueueCommand::Confirm(vec![confirm(mark)]));
        assert_eq!(done, Ok(QueueReply::Done));
    }
    let on_purpose = EnqueueCommand { op: world.op(), transmission_id: 4, ..enqueue };
    let on_purpose = world.enqueue_as(on_purpose).unwrap();
    assert!(on_purpose.message.is_some());
    let third = world.enqueuing(1, &["b@one.test"]);
    assert_eq!(world.enqueue_as(third).unwrap().transmission_ids, [3]);
}

/// A front end hangs while it queues a message. Its client gives it up, sends the message through
/// another one, and sees the acknowledgement.
#[test]
fn a_transmission_that_arrives_after_the_confirmation_queues_nothing() {
    let mut world = World::empty();
    let begun = Timestamp(world.now);
    let late = world.enqueuing(1, &["a@one.test", "b@one.test"]);
    let transmit = |world: &mut World, begun| -> Result<EnqueueResult, CommandRefusal> {
        world.now += 1_000;
        let enqueue = Box::new(EnqueueCommand {
            op: world.op(),
            transmission_id: u128::from(world.now.cast_unsigned()),
            ..late.clone()
        });
        match world.queue(QueueCommand::EnqueueTransmission { enqueue, begun })? {
            QueueReply::Enqueued(enqueued) => Ok(enqueued),
            other => panic!("not queued: {other:?}"),
        }
    };
    let first = transmit(&mut world, None).unwrap();
    let repeated = transmit(&mut world, None).unwrap();
    assert_eq!((repeated.message, &repeated.transmission_ids), (None, &first.transmission_ids));
    let confirm = QueueCommand::Confirm(vec![EnqueueAckConfirmation {
        key: DeduplicationKey([1; 32]),
        transmission_id: first.transmission_ids[0],
    }]);
    assert_eq!(world.queue(confirm), Ok(QueueReply::Done));
    let stored = |world: &World| {
        let (table, key) = (TRANSMISSIONS_TABLE, vec![1; 32]);
        match world.ask(&ShardQuery::TableGet { table, key }) {
            ShardAnswer::TableValue(value) => value,
            other => panic!("not a value: {other:?}"),
        }
    };
    let is_unconfirmed = |value: Vec<u8>| has_unconfirmed_transmissions(&value).unwrap();
    assert_eq!(stored(&world).map(is_unconfirmed), Some(false));

    assert_eq!(transmit(&mut world, None), Err(CommandRefusal::TransmissionTimeNeeded));
    assert_eq!(transmit(&mut world, Some(begun)).unwrap().message, None);
    // The same bytes on purpose.
    let begun = Timestamp(world.now);
    assert!(transmit(&mut world, Some(begun)).unwrap().message.is_some());
    assert_eq!(stored(&world).map(is_unconfirmed), Some(true));
    assert_eq!(world.summary().messages, 2);
}

#[test]
fn message_sent_again_after_a_rewind_is_queued() {
    let mut world = World::empty();
    let transmit = |world: &mut World| {
        let enqueue = Box::new(world.enqueuing(1, &["a@one.test"]));
        let begun = Some(Timestamp(world.now));
        let command = QueueCommand::EnqueueTransmission { enqueue, begun };
        world.queue(command).unwrap();
    };
    let right_ms = world.now;
    world.now += 86_400_000;
    transmit(&mut world);
    let from = Timestamp(std::mem::replace(&mut world.now, right_ms));
    world.apply(&ShardCommand::RewindTime { from });
    // The second of these is a retry of the first.
    transmit(&mut world);
    transmit(&mut world);
    assert_eq!(world.summary().messages, 2);
}

#[test]
fn a_confirmed_transmission_is_forgotten_after_a_while() {
    let mut world = World::empty();
    let enqueue = Box::new(world.enqueuing(1, &["a@one.test"]));
    let transmission_id = enqueue.transmission_id;
    let transmit = QueueCommand::EnqueueTransmission { enqueue, begun: None };
    world.queue(transmit).unwrap();
    let pairs = world.pairs();
    let key = DeduplicationKey([1; 32]);
    let confirmation = EnqueueAckConfirmation { key, transmission_id };
    world.queue(QueueCommand::Confirm(vec![confirmation])).unwrap();
    assert_eq!(world.pairs(), pairs);
    world.now += millis(CONFIRMED_KEY_RETENTION);
    world.apply(&ShardCommand::Tick);
    assert_eq!(world.pairs(), pairs - 2, "the transmission and its expiry");
}

#[test]
fn a_transmission_is_known_where_its_slot_went() {
    let (mut from, mut to) = (World::empty(), World::new());
    let slot = slot_of_table_key(TRANSMISSIONS_TABLE, &[1; 32]);
    let enqueue = from.enqueuing(1, &["a@one.test"]);
    from.enqueue_as(enqueue.clone()).unwrap();
    to.slots(1, &[slot], SlotMoveStep::Begin).unwrap();
    from.slots(1, &[slot], SlotMoveStep::Fence).unwrap();
    let query = ShardQuery::SlotEntries { fenced_by: Some(1), slots: vec![slot], after: None };
    let ShardAnswer::SlotEntries { entries, .. } = from.ask(&query) else {
        panic!("not the slot's entries");
    };
    to.slots(1, &[slot], SlotMoveStep::Install(entries)).unwrap();
    to.slots(1, &[slot], SlotMoveStep::Open).unwrap();
    from.slots(1, &[slot], SlotMoveStep::Drop).unwrap();
    let again = |op| EnqueueCommand { op, ..enqueue.clone() };
    let op = from.op();
    assert_eq!(from.enqueue_as(again(op)), Err(CommandRefusal::SlotNotHere(slot)));
    let op = to.op();
    assert_eq!(to.enqueue_as(again(op)).unwrap().message, None);
    let confirmation = EnqueueAckConfirmation {
        key: DeduplicationKey([1; 32]),
        transmission_id: enqueue.transmission_id,
    };
    let confirm = QueueCommand::Confirm(vec![confirmation]);
    assert_eq!(
        from.queue(confirm.clone()),
        Ok(QueueReply::ConfirmationsNotHere(vec![confirmation]))
    );
    assert_eq!(to.queue(confirm), Ok(QueueReply::Done));
    let op = to.op();
    assert!(to.enqueue_as(again(op)).unwrap().message.is_some());
    // The message itself is still sent by the shard that queued it.
    assert_eq!(from.claim(request(A)).jobs.len(), 1);
}

#[test]
fn who_queues_may_send_at_once() {
    let mut world = World::empty();
    let later = Timestamp(world.now + 60_000);
    let mut enqueue = world.enqueuing(1, &["a@one.test", "b@two.test"]);
    enqueue.message.jobs[1].due = Some(later);
    enqueue.claim = Some(request(A));
    let claimed = world.enqueue_as(enqueue.clone()).unwrap().claimed.unwrap();
    assert_eq!(claimed.jobs.len(), 1);
    assert_eq!(claimed.jobs[0].destination, domain("one.test"));
    // A repeated command means that the reply was lost: the jobs are released when the lease
    // expires.
    assert_eq!(world.enqueue_as(enqueue).unwrap().claimed, None);
    assert!(world.claim(request(B)).jobs.is_empty());
    // No more jobs are claimed while the destination has enough.
    let full = world.enqueuing(2, &["c@one.test"]);
    let few = JobClaimRequest { per_destination_max: 1, ..request(A) };
    let full = EnqueueCommand { claim: Some(few), ..full };
    assert_eq!(world.enqueue_as(full).unwrap().claimed, None);
    let due = claimed.jobs[0].clone();
    assert_eq!(world.report(delivery(claimed.claim.unwrap(), &due)), JobReportOutcome::Applied);
    assert_eq!(world.claim(request(B)).jobs.len(), 1);
}

#[test]
fn a_dead_runner_s_jobs_go_on_with_another() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test"]);
    let (claim, job) = world.claim_one(A);
    let claimed_at = world.now;
    assert_eq!(world.next_claim_at(), Some(claimed_at + i64::from(LEASE_MS)));
    world.now += i64::from(LEASE_MS);
    // The first claim after the end of the lease only marks it; a runner that is alive renews.
    assert!(world.claim(request(B)).jobs.is_empty());
    assert_eq!(world.renew(A, &[claim]), []);
    assert_eq!(world.renew(B, &[claim]), [claim]);
    world.now += i64::from(LEASE_MS);
    assert!(world.claim(request(B)).jobs.is_empty());
    let noticed_at = world.now;
    assert_eq!(world.next_claim_at(), Some(noticed_at + millis(CLAIM_TAKEOVER_DELAY)));
    world.now = noticed_at + millis(CLAIM_TAKEOVER_DELAY) - 2;
    assert!(world.claim(request(B)).jobs.is_empty());
    let (second, again) = world.claim_one(B);
    assert_eq!(again, job);
    assert_eq!(world.renew(A, &[claim]), [claim], "it is lost");
    // A late report of the first runner only counts for delivered recipients.
    let late = DeliveryJobReport {
        failed: vec![0],
        deferred: Vec::new(),
        dsn: Some(Box::new(queued(2, &["sender@example.test"]))),
        ..deferral(claim, &job, 0)
    };
    assert_eq!(world.report(late), JobReportOutcome::ClaimLost);
    assert_eq!(world.summary().messages, 1, "and no report is sent");
    assert_eq!(world.report(delivery(claim, &job)), JobReportOutcome::ClaimLost);
    assert_eq!(world.report(delivery(second, &again)), JobReportOutcome::JobNotFound);
    assert_eq!(world.renew(B, &[second]), [second]);
    assert_empty(&world);
}

#[test]
fn destinations_have_their_turns() {
    let mut world = World::empty();
    for n in 0..30 {
        world.enqueue(n, &["a@many.test"]);
    }
    world.enqueue(40, &["a@few.test"]);
    let some = JobClaimRequest { limit: 4, ..request(A) };
    let claimed = world.claim(some);
    let names: Vec<_> = claimed.jobs.iter().map(|job| job.destination.as_str()).collect();
    assert_eq!(names, ["few.test", "many.test", "many.test", "many.test"]);
    // As many as the one destination may have.
    assert_eq!(world.claim(request(A)).jobs.len(), 7);
    assert!(world.claim(request(B)).jobs.is_empty());
    let many = &claimed.jobs[1];
    assert_eq!(world.report(delivery(claimed.claim.unwrap(), many)), JobReportOutcome::Applied);
    assert_eq!(world.claim(request(B)).jobs.len(), 1);
}

#[test]
fn a_destination_out_of_reach_is_left_alone() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test"]);
    world.enqueue(2, &["b@one.test", "c@two.test"]);
    let few = JobClaimRequest { limit: 1, ..request(A) };
    let claimed = world.claim(few);
    let (soon, rest) = (world.now + 1_000, world.now + 60_000);
    let unreachable = DeliveryJobReport {
        destination_backoff_until: Some(Timestamp(rest)),
        ..deferral(claimed.claim.unwrap(), &claimed.jobs[0], soon)
    };
    assert_eq!(world.report(unreachable), JobReportOutcome::Applied);
    let others = world.claim(request(B));
    assert_eq!(others.jobs.len(), 1);
    assert_eq!(others.jobs[0].destination, domain("two.test"));
    world.report(delivery(others.claim.unwrap(), &others.jobs[0]));
    assert_eq!(world.next_claim_at(), Some(rest));
    // Jobs that arrive meanwhile wait too.
    let enqueue = EnqueueCommand { claim: Some(request(A)), ..world.enqueuing(3, &["d@one.test"]) };
    assert_eq!(world.enqueue_as(enqueue).unwrap().claimed, None);
    // An administrator can end the backoff.
    let jobs = listed(&world).into_iter().take(1).collect();
    let retry = world.queue(QueueCommand::Change { jobs, change: DeliveryJobAction::Retry });
    assert_eq!(retry, Ok(QueueReply::Changed(1)));
    assert_eq!(world.claim(request(B)).jobs.len(), 3);
}

#[test]
fn messages_are_found_by_their_names_in_the_log() {
    let mut world = World::empty();
    for number in 1..4 {
        world.enqueue(number, &["a@one.test", "b@two.test"]);
    }
    let jobs = listed(&world);
    let messages: Vec<QueuedMessageId> = jobs.iter().step_by(2).map(|job| job.message).collect();
    let gone = QueuedMessageId(99);
    let asked = QueueQuery::LogIds([&messages[..2], &[gone]].concat());
    let QueueAnswer::LogIds(names) = world.ask_queue(asked) else {
        panic!("no names");
    };
    let [Some(first), Some(_), None] = &names[..] else {
        panic!("{names:?}");
    };
    let logged =
        |log_id: &str, after| QueueQuery::MessagesByLogId { log_id: log_id.to_owned(), after };
    let QueueAnswer::MessagesByLogId(found, None) = world.ask_queue(logged(first, None)) else {
        panic!("nothing is found");
    };
    assert!(found.contains(&messages[0]) && !found.contains(&gone));
    let after = world.ask_queue(logged(first, Some(messages[2])));
    assert_eq!(after, QueueAnswer::MessagesByLogId(Vec::new(), None));
    assert_eq!(
        world.ask_queue(logged("nothing", None)),
        QueueAnswer::MessagesByLogId(Vec::new(), None)
    );
}

#[test]
fn held_jobs_wait_for_the_administrator() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test", "b@two.test"]);
    let jobs = listed(&world);
    let hold = |change| QueueCommand::Change { jobs: jobs.clone(), change };
    let (claim, job) = world.claim_one(A);
    assert_eq!(world.queue(hold(DeliveryJobAction::Hold)), Ok(QueueReply::Changed(2)));
    assert_eq!(world.queue(hold(DeliveryJobAction::Hold)), Ok(QueueReply::Changed(0)));
    let due = world.now;
    assert_eq!(world.report(deferral(claim, &job, due)), JobReportOutcome::Applied);
    world.queue(QueueCommand::Release(vec![claim])).unwrap();
    assert!(world.claim(request(B)).jobs.is_empty());
    let QueueAnswer::Message(Some(shown)) = world.ask_queue(QueueQuery::Message(jobs[0].message))
    else {
        panic!("it is there");
    };
    assert!(shown.jobs.iter().all(|job| job.state == DeliveryJobState::Held));
    assert_eq!(world.summary().held, 2);
    // Held jobs are not tried, and their attempts are not counted.
    assert_eq!(world.queue(hold(DeliveryJobAction::Retry)), Ok(QueueReply::Changed(0)));
    assert_eq!(world.queue(hold(DeliveryJobAction::Unhold)), Ok(QueueReply::Changed(2)));
    assert_eq!(world.claim(request(B)).jobs.len(), 2);
    // Deleted jobs are gone, even for a runner that has claimed them.
    assert_eq!(world.queue(hold(DeliveryJobAction::Delete)), Ok(QueueReply::Changed(2)));
    assert_eq!(world.report(deferral(claim, &job, 0)), JobReportOutcome::JobNotFound);
    assert_empty(&world);
}

#[test]
fn a_report_to_the_sender_is_queued_with_what_it_reports() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test"]);
    let (claim, job) = world.claim_one(A);
    let mut dsn = queued(2, &["sender@example.test"]);
    dsn.body.source =
        crate::BodySource::Uploaded { upload: mailrook_types::UploadId(1), digests: vec![[0; 32]] };
    let mut failure = DeliveryJobReport {
        failed: vec![0],
        deferred: Vec::new(),
        dsn: Some(Box::new(dsn)),
        ..deferral(claim, &job, 0)
    };
    assert_eq!(world.report(failure.clone()), JobReportOutcome::BodyMissing);
    assert_eq!(world.summary().destinations[0].claimed, 1, "nothing of it was done");
    failure.dsn = Some(Box::new(queued(2, &["sender@example.test"])));
    assert_eq!(world.report(failure.clone()), JobReportOutcome::Applied);
    assert_eq!(world.report(failure), JobReportOutcome::JobNotFound);
    let (_, dsn) = world.claim_one(B);
    assert_eq!(dsn.destination, domain("example.test"));
    assert_eq!(world.summary().messages, 1);
}

#[test]
fn one_notice_tells_of_several_jobs_once() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test", "b@two.test", "c@three.test"]);
    let claimed = world.claim(request(A));
    let failure = |job: &ClaimedDeliveryJob| DeliveryJobReport {
        failed: vec![0],
        deferred: Vec::new(),
        ..deferral(claimed.claim.unwrap(), job, 0)
    };
    let reports: Vec<DeliveryJobReport> = claimed.jobs.iter().map(failure).collect();
    // The job whose report has the notification is deleted, but the failure of the others must
    // still be reported.
    let deleted =
        QueueCommand::Change { jobs: vec![reports[0].job], change: DeliveryJobAction::Delete };
    world.queue(deleted).unwrap();
    let together =
        QueueCommand::ReportJointly { reports, dsn: Box::new(queued(2, &["sender@example.test"])) };
    let (gone, counted) = (JobReportOutcome::JobNotFound, JobReportOutcome::Applied);
    for outcomes in [vec![gone, counted, counted], vec![gone; 3]] {
        let reply = world.queue(together.clone());
        assert_eq!(reply, Ok(QueueReply::Reported(outcomes)));
        assert_eq!(world.summary().messages, 1, "the notice");
    }
}

#[test]
fn jobs_are_listed_page_by_page() {
    let mut world = World::empty();
    for n in 0..5 {
        world.enqueue(n, &["a@one.test", "b@two.test"]);
    }
    let (mut after, mut seen) = (None, Vec::new());
    loop {
        let query = QueueQuery::List { after, destination: Some(domain("two.test")), limit: 2 };
        let QueueAnswer::List(jobs, next) = world.ask_queue(query) else {
            panic!("not a list");
        };
        seen.extend(jobs.iter().map(|job| job.recipients[0].address.to_string()));
        after = next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(seen, ["b@two.test"; 5]);
}

#[test]
fn bounds_are_refused_by_name() {
    let mut world = World::empty();
    let job = |recipients| NewDeliveryJob {
        destination: domain("one.test"),
        recipients: vec![recipient("a@one.test"); recipients],
        due: None,
        hold: None,
    };
    for jobs in [
        vec![],
        vec![job(0)],
        vec![job(RECIPIENTS_PER_JOB_MAX + 1)],
        vec![job(1); JOBS_PER_MESSAGE_MAX + 1],
    ] {
        let mut enqueue = world.enqueuing(1, &[]);
        enqueue.message.jobs = jobs;
        assert!(matches!(world.enqueue_as(enqueue), Err(CommandRefusal::Limit(_))));
    }
    assert_empty(&world);
}

#[test]
fn a_missing_body_is_sent_again_under_the_same_operation() {
    let mut world = World::empty();
    let whole = world.enqueuing(1, &["a@one.test"]);
    let mut empty = whole.clone();
    empty.message.body.source = crate::BodySource::Inline(Vec::new());
    assert_eq!(world.enqueue_as(empty), Err(CommandRefusal::BodyMissing));
    assert!(world.enqueue_as(whole).unwrap().message.is_some());
}

#[test]
fn a_shard_brought_back_leaves_numbers_out() {
    let mut world = World::empty();
    let first = world.enqueue(1, &["a@one.test"]).message.unwrap();
    let (claim, _) = world.claim_one(A);
    world.apply(&ShardCommand::SkipNumbers);
    let second = world.enqueue(2, &["a@one.test"]).message.unwrap();
    let (next, _) = world.claim_one(A);
    assert!(second.0 > first.0 + SKIPPED_IDS && next.0 > claim.0 + SKIPPED_IDS);
}
