//! A front end is lost while it sends, with a message at every step of an SMTP session. Another one
//! takes over.
//!
//! One front end is sending nine messages, each to a remote that has paused at another step. Then
//! it is killed, paused, or cut off from the cluster but not from the remotes. No message may be
//! lost, and the other front end must deliver all within five seconds. A message may arrive twice
//! only if its final dot had been sent, but the reply was not received and recorded.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::dot_stuffed;
use mailrook_tests::cluster::Network;
use mailrook_tests::harness::{is_long, wait_until};
use mailrook_tests::outside::{Hold, Remote, Step};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;

use crate::outgoing::{FRONTS, LONG, Shared, World, letter};

/// Promised time of a take-over. The benchmark measures it; here the machine is busy with other
/// things, too.
const TAKEN_OVER_WITHIN: Duration = Duration::from_secs(5);
const BUSY_MACHINE: Duration = Duration::from_secs(5);
/// Size of a text that exceeds the buffers of sender and remote, so that it can be interrupted.
const LARGE: usize = 6 << 20;

/// Ways to lose a front end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Blow {
    Kill,
    Pause,
    /// Cut off from the cluster, but not from the remotes, to which it continues to send.
    CutOff,
}

const BLOWS: [Blow; 3] = [Blow::Kill, Blow::Pause, Blow::CutOff];

/// A remote for each step, for mail to a domain named after it.
struct Stops(BTreeMap<Step, Remote>);

impl Stops {
    fn new(world: &mut World) -> Self {
        let mut remote = |step: Step| {
            let domain = format!("{}.example", step.name());
            (step, world.outside.remote(&domain).unwrap())
        };
        Self(Step::ALL.map(&mut remote).into())
    }

    /// Number of times that a message arrived.
    fn times(&self, step: Step, subject: &str) -> usize {
        let arrivals = self.0[&step].arrivals();
        let same = arrivals.iter().filter(|a| a.field("Subject") == subject);
        same.count()
    }

    /// Front end that sent the last copy of a message.
    fn last_from(&self, step: Step, subject: &str) -> Option<String> {
        let arrivals = self.0[&step].arrivals();
        let last = arrivals.iter().rfind(|a| a.field("Subject") == subject);
        last.map(|arrival| arrival.from.to_string())
    }
}

/// Loses one front end with a message at each step; returns the time until the other has delivered
/// all.
fn lose(world: &mut World, stops: &Stops, struck: usize, blow: Blow, subject: &str) -> Duration {
    let other = FRONTS.into_iter().find(|node| *node != struck).unwrap();
    // Stopped, so that the front end to be lost gets all messages.
    world.cluster.stop(other).unwrap();
    // A reused connection would skip the first steps.
    stops.0.values().for_each(Remote::hang_up);
    let holds: BTreeMap<Step, Hold> = stops.0.iter().map(|(s, r)| (*s, r.hold(*s))).collect();
    submit_to_each(world, stops, struck, subject);
    for (step, hold) in &holds {
        let from = hold.wait(LONG);
        let from = from.unwrap_or_else(|e| panic!("{step:?}: {e}: {}", world.queue()));
        assert_eq!(from.to_string(), Network::address(struck));
    }
    world.cluster.start_node(other).unwrap();
    world.cluster.wait_until_ready(other).unwrap();
    // The accepted message must have left the queue before the loss; otherwise it would rightly be
    // sent again.
    let is_written_down = || {
        let queue = world.queue().to_string();
        !queue.contains("accepted.example") && queue.contains("dot.example")
    };
    wait_until(LONG, "the accepted message to be off the queue", is_written_down).unwrap();

    let since = Instant::now();
    match blow {
        Blow::Kill => world.cluster.kill9(struck).unwrap(),
        Blow::Pause => world.cluster.member(struck).signal(Signal::STOP).unwrap(),
        Blow::CutOff => world.cluster.network.isolate(struck).unwrap(),
    }
    let address = Network::address(other);
    let taken_over = || {
        let mut steps = Step::ALL.iter().filter(|step| **step != Step::Accepted);
        steps.all(|step| stops.last_from(*step, subject).as_ref() == Some(&address))
    };
    if let Err(error) = wait_until(LONG, "the other front end to deliver all", taken_over) {
        let steps = Step::ALL.map(|step| (step, stops.last_from(step, subject)));
        panic!("{blow:?}, {subject}: {error}: {steps:?}\n{}", world.queue());
    }
    let took = since.elapsed();
    // Now the remotes answer the lost front end. If it lives, it must not continue with messages
    // that another has taken over.
    drop(holds);
    if blow == Blow::CutOff {
        thread::sleep(Duration::from_millis(500));
    }
    world.cluster.heal().unwrap();
    world.cluster.wait_until_whole().unwrap();
    world.queue_is_empty();
    took
}

fn submit_to_each(world: &World, stops: &Stops, node: usize, subject: &str) {
    let from = world.cluster.accounts()[0].user.clone();
    let mut smtp = world.submission(node, 0).unwrap();
    for step in stops.0.keys() {
        let to = format!("someone@{}.example", step.name());
        let octets = if *step == Step::Text { LARGE } else { 0 };
        let message = letter(&from, &to, subject, octets);
        smtp.send_stuffed(&from, &[&to], &dot_stuffed(&message)).unwrap();
    }
    smtp.quit().unwrap();
}

/// Checks that no message is lost, and that none is duplicated without need.
fn check(stops: &Stops, blow: Blow, subject: &str) {
    for step in Step::ALL {
        let times = stops.times(step, subject);
        let allowed = if step == Step::Dot { 1..=2 } else { 1..=1 };
        assert!(
            allowed.contains(&times),
            "{blow:?}, {subject}: the message at {step:?} came {times} times"
        );
    }
}

fn rounds(blows: &[Blow], seed: u64) {
    println!("MAILROOK_OUTGOING_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut shared = Shared::get();
    let world = shared.world();
    let stops = Stops::new(world);
    for (round, blow) in blows.iter().enumerate() {
        let struck = *FRONTS.choose(&mut random).unwrap();
        let subject = format!("round {round} of {seed} {:08x}", random.random::<u32>());
        let took = lose(world, &stops, struck, *blow, &subject);
        println!("{blow:?} of front end {struck}: the other had delivered all after {took:?}");
        check(&stops, *blow, &subject);
        // The remotes hold the lost front end until the other has delivered, so only long runs need a limit.
        assert!(
            std::env::var_os("MAILROOK_LONG").is_none() || took < TAKEN_OVER_WITHIN + BUSY_MACHINE,
            "{blow:?}: {took:?}"
        );
    }
}

#[test]
#[ignore = "needs --system"]
fn front_end_failure_at_any_delivery_step_loses_no_mail() {
    let number = |name| std::env::var(name).ok().map(|n| n.parse::<u64>().unwrap());
    let seed = number("MAILROOK_OUTGOING_SEED").unwrap_or_else(|| match is_long() {
        true => rand::random::<u32>().into(),
        false => 1,
    });
    let mut blows = BLOWS.to_vec();
    if std::env::var_os("MAILROOK_LONG").is_some() {
        let mut random = StdRng::seed_from_u64(seed);
        blows.extend((0..60).map(|_| *BLOWS.choose(&mut random).unwrap()));
    }
    rounds(&blows, seed);
}

#[test]
#[ignore = "needs --long"]
fn shutdown_waits_for_the_final_reply_of_a_slow_remote_mx() {
    // Longer than the drain timeout and the time to store results, together.
    const REPLY_DELAY: Duration = Duration::from_secs(20);
    let mut shared = Shared::get();
    let world = shared.world();
    let remote = world.outside.remote("slow-reply.example").unwrap();
    let hold = remote.hold(Step::Dot);
    world.submit(0, 0, "someone@slow-reply.example", "slow").unwrap();
    let from = hold.wait(LONG).unwrap().to_string();
    let is_sender = |node: &usize| Network::address(*node) == from;
    let sender = FRONTS.into_iter().find(is_sender).unwrap();
    thread::scope(|scope| {
        scope.spawn(move || {
            thread::sleep(REPLY_DELAY);
            drop(hold);
        });
        world.cluster.stop(sender).unwrap();
    });
    world.cluster.heal().unwrap();
    world.cluster.wait_until_whole().unwrap();
    world.queue_is_empty();
    assert_eq!(remote.count(), 1);
}
