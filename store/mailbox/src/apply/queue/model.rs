//! Comparison of the queue with a simple model. Whatever commands arrive in any order, no job is
//! lost, none is claimed by two runners at a time, and no delivered recipient is handed out again.
//! Every invariant is checked after every step.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::{StoreClientId, Timestamp};
use proptest::prelude::*;

use super::testing::*;
use crate::{
    ClaimedDeliveryJob, DeliveryJobAction, DeliveryJobId, DeliveryJobReport, JobClaimId,
    JobClaimRequest, JobReportOutcome, QueueCommand, QueueReply, QueuedMessageId,
    limits::{CLAIM_TAKEOVER_DELAY, millis},
    testing::World,
};

#[derive(Clone, Debug)]
enum Step {
    Enqueue { to: Vec<(u8, u8)>, claim: Option<u8> },
    Claim { runner: u8, limit: u32, per_destination: u32 },
    Renew { runner: u8, of: usize },
    Report { of: usize, place: u32, kind: u8, rest: bool },
    Release { of: usize },
    Change { of: usize, kind: u8 },
    Wait { ms: i64 },
    Expire,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let runner = 0u8..3;
    let enqueue = (prop::collection::vec((0u8..4, 0u8..3), 1..4), prop::option::of(0u8..3))
        .prop_map(|(to, claim)| Step::Enqueue { to, claim });
    let claim = (runner.clone(), 1u32..6, 1u32..4).prop_map(|(runner, limit, per_destination)| {
        Step::Claim { runner, limit, per_destination }
    });
    let renew = (runner, any::<usize>()).prop_map(|(runner, of)| Step::Renew { runner, of });
    let report = (any::<usize>(), 0u32..3, 0u8..5, any::<bool>())
        .prop_map(|(of, place, kind, rest)| Step::Report { of, place, kind, rest });
    let step = prop_oneof![
        4 => enqueue,
        5 => claim,
        2 => renew,
        6 => report,
        1 => any::<usize>().prop_map(|of| Step::Release { of }),
        2 => (any::<usize>(), 0u8..4).prop_map(|(of, kind)| Step::Change { of, kind }),
        3 => (1i64..4_000).prop_map(|ms| Step::Wait { ms }),
        1 => Just(Step::Expire),
    ];
    prop::collection::vec(step, 1..60)
}

/// Model of a job.
#[derive(Debug, Default)]
struct Job {
    /// Indexes of the recipients that have not received the message.
    left: BTreeSet<u32>,
    due_ms: i64,
    held: bool,
    is_undeliverable: bool,
    /// True for a bounce, which keeps one recipient of its original.
    keeps_original: bool,
    /// Claim, runner, and the time until which the claim is guaranteed to be valid.
    claim: Option<(JobClaimId, StoreClientId, i64)>,
}

#[derive(Default)]
struct Model {
    jobs: BTreeMap<DeliveryJobId, Job>,
    /// All jobs ever handed out.
    given: Vec<(StoreClientId, JobClaimId, ClaimedDeliveryJob)>,
    next_message: u64,
}

fn runner(n: u8) -> StoreClientId {
    StoreClientId(100 + u64::from(n))
}

impl Model {
    fn take(
        &mut self,
        world: &World,
        runner: StoreClientId,
        claim: Option<JobClaimId>,
        jobs: Vec<ClaimedDeliveryJob>,
    ) {
        for job in jobs {
            let claim = claim.expect("jobs are under a claim");
            let known = self.jobs.get_mut(&job.id).expect("only what is queued is given");
            let places: BTreeSet<u32> = job.recipients.iter().map(|(place, _)| *place).collect();
            assert_eq!(places, known.left, "all that are left, and no others");
            assert!(known.due_ms <= world.now && !known.held);
            if let Some((_, of, until)) = known.claim {
                assert!(world.now >= until, "{of:?} has it until {until}, now is {}", world.now);
            }
            let until = world.now + i64::from(LEASE_MS) + millis(CLAIM_TAKEOVER_DELAY);
            known.claim = Some((claim, runner, until));
            self.given.push((runner, claim, job));
        }
    }

    fn step(&mut self, world: &mut World, step: Step, number: u8) {
        match step {
            Step::Enqueue { to, claim } => self.enqueue(world, &to, claim, number),
            Step::Claim { runner: n, limit, per_destination } => {
                let claimed = world.claim(JobClaimRequest {
                    limit,
                    per_destination_max: per_destination,
                    ..request(runner(n))
                });
                assert!(claimed.jobs.len() <= limit as usize);
                self.take(world, runner(n), claimed.claim, claimed.jobs);
            }
            Step::Renew { runner: n, of } => {
                let Some((_, claim, _)) = self.pick(of) else {
                    return;
                };
                let lost = world.renew(runner(n), &[claim]);
                if lost.is_empty() {
                    let until = world.now + i64::from(LEASE_MS) + millis(CLAIM_TAKEOVER_DELAY);
                    for job in self.jobs.values_mut() {
                        if let Some((held, of, end)) = &mut job.claim
                            && *held == claim
                        {
                            assert_eq!(*of, runner(n));
                            *end = until;
                        }
                    }
                }
            }
            Step::Report { of, place, kind, rest } => self.report(world, of, place, kind, rest),
            Step::Release { of } => {
                let Some((_, claim, _)) = self.pick(of) else {
                    return;
                };
                world.queue(QueueCommand::Release(vec![claim])).unwrap();
                for job in self.jobs.values_mut() {
                    job.claim = job.claim.filter(|(held, ..)| *held != claim);
                }
            }
            Step::Change { of, kind } => self.change(world, of, kind),
            Step::Wait { ms } => world.now += ms,
            Step::Expire => self.expire(world),
        }
        let summary = world.summary();
        let held = self.jobs.values().filter(|job| job.held).count();
        assert_eq!((summary.jobs, summary.held), (self.jobs.len() as u64, held as u64));
    }

    fn expire(&mut self, world: &mut World) {
        let reply = world.queue(QueueCommand::Expire {
            jobs: self.jobs.keys().copied().collect(),
            held_before: Timestamp(world.now + 1),
        });
        let expired = self.jobs.extract_if(.., |_, job| job.is_undeliverable);
        let expired = expired.map(|(id, _)| id).collect();
        assert_eq!(reply, Ok(QueueReply::Expired(expired)));
    }

    /// Adds a message with one recipient that a report has queued.
    fn add_message(&mut self, world: &World, job: Job) {
        let id = DeliveryJobId { message: QueuedMessageId(self.next_message), number: 0 };
        self.next_message += 1;
        let (left, due_ms) = (BTreeSet::from([0]), world.now);
        self.jobs.insert(id, Job { left, due_ms, ..job });
    }

    fn pick(&self, of: usize) -> Option<(StoreClientId, JobClaimId, ClaimedDeliveryJob)> {
        let at = of.checked_rem(self.given.len())?;
        self.given.get(at).cloned()
    }

    fn enqueue(&mut self, world: &mut World, to: &[(u8, u8)], claim: Option<u8>, number: u8) {
        let texts: Vec<String> =
            to.iter().map(|(user, at)| format!("u{user}@d{at}.test")).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
        let mut enqueue = world.enqueuing(number, &texts);
        enqueue.key = None;
        enqueue.claim = claim.map(|n| request(runner(n)));
        let jobs = enqueue.message.jobs.clone();
        let enqueued = world.enqueue_as(enqueue).unwrap();
        self.next_message = enqueued.message.unwrap().0 + 1;
        for (number, job) in (0..).zip(jobs) {
            let id = DeliveryJobId { message: enqueued.message.unwrap(), number };
            let known = Job {
                left: (0..job.recipients.len() as u32).collect(),
                due_ms: world.now,
                ..Job::default()
            };
            self.jobs.insert(id, known);
        }
        if let Some(claimed) = enqueued.claimed {
            self.take(world, runner(claim.unwrap()), claimed.claim, claimed.jobs);
        }
    }

    fn report(&mut self, world: &mut World, of: usize, place: u32, kind: u8, rest: bool) {
        let Some((_, claim, job)) = self.pick(of) else {
            return;
        };
        let place = place % (job.recipients.len() as u32 + 1);
        let due = world.now + 500;
        let mut report = DeliveryJobReport {
            destination_backoff_until: rest.then_some(Timestamp(due + 500)),
            deferred: Vec::new(),
            ..deferral(claim, &job, due)
        };
        match kind {
            0 => report.delivered.push(place),
            2 => report.deferred.push((place, "later".to_owned())),
            _ => report.failed.push(place),
        }
        match kind {
            3 => report.undeliverable.push((place, "no".to_owned())),
            4 => {
                report.returned.push((place, "no".to_owned()));
                report.dsn = Some(Box::new(queued(200, &["sender@d0.test"])));
            }
            _ => {}
        }
        let outcome = world.report(report);
        let Some(known) = self.jobs.get_mut(&job.id) else {
            assert_eq!(outcome, JobReportOutcome::JobNotFound);
            return;
        };
        let is_claimed = known.claim.is_some_and(|(held, ..)| held == claim)
            && outcome == JobReportOutcome::Applied;
        assert!(is_claimed || outcome == JobReportOutcome::ClaimLost, "{outcome:?}");
        if kind == 0 {
            known.left.remove(&place);
        }
        let has_failed = is_claimed && !matches!(kind, 0 | 2) && known.left.remove(&place);
        if is_claimed {
            known.claim = None;
            known.due_ms = due;
        }
        let held = |is_undeliverable| Job { held: true, is_undeliverable, ..Job::default() };
        let is_failed_bounce = has_failed && known.keeps_original;
        let mut added = is_failed_bounce.then(|| held(true));
        if has_failed && !is_failed_bounce && kind == 3 {
            if known.left.is_empty() {
                known.left.insert(place);
                (known.is_undeliverable, known.held) = (!known.held, true);
                known.due_ms = world.now;
            } else {
                added = Some(held(!known.held));
            }
        }
        if known.left.is_empty() {
            self.jobs.remove(&job.id);
        }
        let bounce = (is_claimed && kind == 4)
            .then(|| Job { keeps_original: has_failed && !is_failed_bounce, ..Job::default() });
        for job in added.into_iter().chain(bounce) {
            self.add_message(world, job);
        }
    }

    fn change(&mut self, world: &mut World, of: usize, kind: u8) {
        let ids: Vec<DeliveryJobId> = self.jobs.keys().copied().collect();
        let Some(at) = of.checked_rem(ids.len()) else {
            return;
        };
        let change = [
            DeliveryJobAction::Hold,
            DeliveryJobAction::Unhold,
            DeliveryJobAction::Retry,
            DeliveryJobAction::Delete,
        ][usize::from(kind)];
        world.queue(QueueCommand::Change { jobs: vec![ids[at]], change }).unwrap();
        match change {
            DeliveryJobAction::Delete => {
                self.jobs.remove(&ids[at]);
            }
            _ => {
                let job = self.jobs.get_mut(&ids[at]).expect("it is known");
                match change {
                    DeliveryJobAction::Hold => job.held = true,
                    DeliveryJobAction::Unhold => (job.held, job.is_undeliverable) = (false, false),
                    _ => job.due_ms = job.due_ms.min(world.now),
                }
            }
        }
    }

    /// Delivers all remaining jobs at the end.
    fn finish(mut self, world: &mut World) {
        let jobs: Vec<DeliveryJobId> = self.jobs.keys().copied().collect();
        for change in [DeliveryJobAction::Unhold, DeliveryJobAction::Retry] {
            world.queue(QueueCommand::Change { jobs: jobs.clone(), change }).unwrap();
        }
        for job in self.jobs.values_mut() {
            (job.held, job.due_ms) = (false, job.due_ms.min(world.now));
        }
        let mut rounds = 0;
        while !self.jobs.is_empty() {
            rounds += 1;
            assert!(rounds < 200, "{:?} are not given", self.jobs);
            world.now += i64::from(LEASE_MS) + millis(CLAIM_TAKEOVER_DELAY);
            let claimed = world.claim(request(runner(9)));
            let (claim, from) = (claimed.claim, self.given.len());
            self.take(world, runner(9), claim, claimed.jobs);
            for (_, claim, job) in self.given.split_off(from) {
                assert_eq!(world.report(delivery(claim, &job)), JobReportOutcome::Applied);
                self.jobs.remove(&job.id);
            }
        }
        let summary = world.summary();
        assert_eq!((summary.messages, summary.jobs, summary.held, summary.bytes), (0, 0, 0, 0));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]
    #[test]
    fn the_queue_is_as_its_model(steps in steps()) {
        let mut world = World::empty();
        let mut model = Model::default();
        for (number, step) in (0..).zip(steps) {
            model.step(&mut world, step, number);
        }
        model.finish(&mut world);
    }
}
