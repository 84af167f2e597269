//! Tests of holds, undeliverable mail, and bounces that keep their originals. [`World`] checks the
//! indexes, totals and body references after every command.

use mailrook_types::Timestamp;

use super::testing::*;
use crate::{
    ClaimedDeliveryJob, DeliveryJobAction, DeliveryJobId, DeliveryJobInfo, DeliveryJobReport,
    HoldOwner, HoldReason, JobClaimId, JobHold, JobReportOutcome, QueueAnswer, QueueCommand,
    QueueQuery, QueueReply, ShardCommand, UndeliverableCursor, UndeliverablePage,
    limits::LAST_TEXT_MAX,
    testing::{World, body},
};

fn page(world: &World, after: Option<UndeliverableCursor>, limit: u32) -> UndeliverablePage {
    match world.ask_queue(QueueQuery::Undeliverable { after, limit }) {
        QueueAnswer::Undeliverable(page) => page,
        other => panic!("not a page: {other:?}"),
    }
}

/// Addresses of the recipients that are held as undeliverable.
fn undeliverable(world: &World) -> Vec<String> {
    let jobs = page(world, None, 100).jobs.into_iter();
    let recipients = jobs.flat_map(|held| held.job.recipients);
    recipients.map(|to| to.address.to_string()).collect()
}

fn info(world: &World, id: DeliveryJobId) -> DeliveryJobInfo {
    let QueueAnswer::Message(Some(message)) = world.ask_queue(QueueQuery::Message(id.message))
    else {
        panic!("{id:?} is not queued");
    };
    message.jobs.into_iter().find(|job| job.id == id).unwrap()
}

fn refused(places: &[u32]) -> Vec<(u32, String)> {
    places.iter().map(|at| (*at, "550 no".to_owned())).collect()
}

fn failure(claim: JobClaimId, job: &ClaimedDeliveryJob, places: &[u32]) -> DeliveryJobReport {
    DeliveryJobReport { failed: places.to_vec(), deferred: Vec::new(), ..deferral(claim, job, 0) }
}

fn hold_of(reason: HoldReason, owner: HoldOwner) -> JobHold {
    JobHold { reason, owner, detail: "detail".to_owned(), since: Timestamp(1) }
}

fn hold(world: &mut World, job: DeliveryJobId, hold: JobHold) {
    let jobs = vec![job];
    world.queue(QueueCommand::Hold { jobs, hold }).unwrap();
}

fn change(world: &mut World, job: DeliveryJobId, change: DeliveryJobAction) {
    let jobs = vec![job];
    world.queue(QueueCommand::Change { jobs, change }).unwrap();
}

/// Queues a message, and reports its only recipient as undeliverable.
fn add_undeliverable(world: &mut World, number: u8) -> DeliveryJobId {
    world.enqueue(number, &["a@one.test"]);
    let (claim, job) = world.claim_one(A);
    world.report(DeliveryJobReport { undeliverable: refused(&[0]), ..failure(claim, &job, &[0]) });
    job.id
}

/// Queues a message, and bounces its only recipient.
fn add_bounce(world: &mut World) {
    world.enqueue(1, &["a@one.test"]);
    let (claim, job) = world.claim_one(A);
    world.report(DeliveryJobReport {
        returned: refused(&[0]),
        dsn: Some(Box::new(queued(2, &["sender@example.test"]))),
        ..failure(claim, &job, &[0])
    });
}

#[test]
fn undeliverable_job_is_held_and_gets_one_attempt_per_release() {
    let mut world = World::empty();
    let id = add_undeliverable(&mut world, 1);
    let hold = info(&world, id).hold.unwrap();
    assert_eq!((hold.owner, &*hold.detail), (HoldOwner::Site, "550 no"));
    let totals = page(&world, None, 0).totals;
    assert_eq!((totals.jobs, totals.bytes), (1, body(1).size.into()));
    assert!(world.claim(request(A)).jobs.is_empty());

    change(&mut world, id, DeliveryJobAction::Unhold);
    assert_eq!(page(&world, None, 10), UndeliverablePage::default());
    let (claim, job) = world.claim_one(A);
    world.report(DeliveryJobReport {
        undeliverable: vec![(0, "é".repeat(LAST_TEXT_MAX))],
        ..failure(claim, &job, &[0])
    });
    assert_eq!(info(&world, id).hold.unwrap().detail.len(), LAST_TEXT_MAX);
}

#[test]
fn deferred_recipients_go_on_while_undeliverable_ones_are_held() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test", "b@one.test", "c@one.test", "d@one.test"]);
    let (claim, job) = world.claim_one(A);
    let report = DeliveryJobReport {
        delivered: vec![0],
        undeliverable: refused(&[0, 1, 3]),
        ..failure(claim, &job, &[0, 1, 2])
    };
    assert_eq!(world.report(report.clone()), JobReportOutcome::Applied);
    assert_eq!(world.report(report), JobReportOutcome::ClaimLost);
    assert_eq!(undeliverable(&world), ["b@one.test"]);
    let (claim, rest) = world.claim_one(A);
    assert_eq!((rest.id, rest.recipients.len()), (job.id, 1));
    world.report(delivery(claim, &rest));
    assert_eq!(undeliverable(&world), ["b@one.test"]);
}

#[test]
fn failed_bounce_is_replaced_by_its_original() {
    let mut world = World::empty();
    add_bounce(&mut world);
    assert_eq!(world.summary().messages, 1, "the original is invisible");
    let (claim, bounce) = world.claim_one(A);
    assert!(bounce.envelope.custody.keeps_original);
    world.report(DeliveryJobReport {
        undeliverable: refused(&[0]),
        ..failure(claim, &bounce, &[0])
    });
    assert_eq!(undeliverable(&world), ["a@one.test"]);
    let [id] = listed(&world)[..] else {
        panic!("the bounce is still queued");
    };
    change(&mut world, id, DeliveryJobAction::Unhold);
    let (_, original) = world.claim_one(A);
    assert_eq!((original.hash, original.attempts), (body(1).hash, 1));
    assert_eq!(original.envelope, queued(1, &["a@one.test"]).envelope);
}

#[test]
fn delivered_or_deleted_bounce_releases_its_original() {
    for is_deleted in [false, true] {
        let mut world = World::empty();
        add_bounce(&mut world);
        let (claim, bounce) = world.claim_one(A);
        if is_deleted {
            change(&mut world, bounce.id, DeliveryJobAction::Delete);
        } else {
            world.report(delivery(claim, &bounce));
        }
        assert_eq!(listed(&world), []);
    }
}

#[test]
fn returned_recipients_without_a_dsn_are_held() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test"]);
    let (claim, job) = world.claim_one(A);
    world.report(DeliveryJobReport { returned: refused(&[0]), ..failure(claim, &job, &[0]) });
    assert_eq!(undeliverable(&world), ["a@one.test"]);
}

#[test]
fn joint_bounce_keeps_the_recipients_of_all_jobs() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test", "b@two.test"]);
    let claimed = world.claim(request(A));
    let reports = claimed.jobs.iter().map(|job| DeliveryJobReport {
        returned: refused(&[0]),
        ..failure(claimed.claim.unwrap(), job, &[0])
    });
    let command = QueueCommand::ReportJointly {
        reports: reports.collect(),
        dsn: Box::new(queued(2, &["sender@example.test"])),
    };
    world.queue(command.clone()).unwrap();
    world.queue(command).unwrap();
    let (claim, bounce) = world.claim_one(A);
    world.report(failure(claim, &bounce, &[0]));
    assert_eq!(undeliverable(&world), ["a@one.test", "b@two.test"]);
    assert_eq!(world.summary().messages, 1);
}

#[test]
fn administrator_bounces_only_held_jobs_and_a_rule_hold_returns() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test"]);
    let (claim, job) = world.claim_one(A);
    let report = DeliveryJobReport {
        dsn: Some(Box::new(queued(2, &["sender@example.test"]))),
        ..failure(JobClaimId::ADMINISTRATOR, &job, &[])
    };
    let by_rule = hold_of(HoldReason::Rule, HoldOwner::Site);
    hold(&mut world, job.id, by_rule.clone());
    assert_eq!(world.report(report.clone()), JobReportOutcome::ClaimLost);
    world.queue(QueueCommand::Release(vec![claim])).unwrap();
    assert_eq!(world.report(report.clone()), JobReportOutcome::Applied);
    assert_eq!(world.report(report), JobReportOutcome::JobNotFound);
    let (claim, bounce) = world.claim_one(A);
    world.report(failure(claim, &bounce, &[0]));
    assert_eq!(info(&world, listed(&world)[0]).hold, Some(by_rule));
}

#[test]
fn second_hold_replaces_the_first_only_with_more_authority() {
    use HoldReason::{Administrator, Restore, Rule, Undeliverable};
    let site = |reason| hold_of(reason, HoldOwner::Site);
    let of_domain = |reason| hold_of(reason, HoldOwner::Domain(domain("one.test")));
    for (first, second, replaces) in [
        (of_domain(Rule), site(Administrator), true),
        (of_domain(Rule), site(Restore), false),
        (site(Rule), site(Administrator), false),
        (site(Rule), of_domain(Administrator), false),
        (site(Undeliverable), site(Administrator), true),
        (site(Undeliverable), site(Restore), false),
        (site(Undeliverable), of_domain(Administrator), false),
    ] {
        let mut world = World::empty();
        let mut enqueue = world.enqueuing(1, &["a@one.test"]);
        enqueue.message.jobs[0].hold = Some(first.clone());
        world.enqueue_as(enqueue).unwrap();
        let id = listed(&world)[0];
        hold(&mut world, id, second.clone());
        change(&mut world, id, DeliveryJobAction::Hold);
        let expected = if replaces { second } else { first };
        assert_eq!(info(&world, id).hold, Some(expected));
        change(&mut world, id, DeliveryJobAction::Unhold);
        assert_eq!(info(&world, id).hold, None);
    }
}

#[test]
fn hold_placed_during_the_attempt_does_not_become_undeliverable() {
    let mut world = World::empty();
    world.enqueue(1, &["a@one.test"]);
    let (claim, job) = world.claim_one(A);
    let placed = hold_of(HoldReason::Administrator, HoldOwner::Site);
    hold(&mut world, job.id, placed.clone());
    world.report(DeliveryJobReport { undeliverable: refused(&[0]), ..failure(claim, &job, &[0]) });
    assert_eq!(info(&world, job.id).hold, Some(placed));
}

#[test]
fn expiry_deletes_only_jobs_that_are_still_undeliverable_and_old() {
    let mut world = World::empty();
    let jobs: Vec<_> = (0..3).map(|n| add_undeliverable(&mut world, n)).collect();
    let first = page(&world, None, 2);
    let last = page(&world, first.next, 2);
    let paged = first.jobs.iter().chain(&last.jobs).map(|held| held.job.id);
    assert_eq!((paged.collect::<Vec<_>>(), last.next), (jobs.clone(), None));

    let kept = hold_of(HoldReason::Administrator, HoldOwner::Site);
    hold(&mut world, jobs[1], kept);
    let reply =
        world.queue(QueueCommand::Expire { jobs: jobs.clone(), held_before: last.jobs[0].since });
    assert_eq!(reply, Ok(QueueReply::Expired(vec![jobs[0]])));
    assert_eq!(listed(&world), jobs[1..]);
}

#[test]
fn rewind_of_the_log_time_moves_holds_out_of_the_future() {
    let mut world = World::empty();
    let right = world.now;
    world.now += 400 * 86_400_000;
    add_undeliverable(&mut world, 1);
    let from = Timestamp(world.now);
    world.now = right;
    world.apply(&ShardCommand::RewindTime { from });
    assert!(page(&world, None, 1).jobs[0].since.0 <= world.now);
}
