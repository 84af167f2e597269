//! Remotes that cannot accept mail until later, and shards without a leader when mail arrives for
//! them.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::dot_stuffed;
use mailrook_tests::cluster::is_excused;
use mailrook_tests::harness::{is_long, wait_until};
use mailrook_tests::outside::{Remote, Step};

use crate::outgoing::{FRONTS, LONG, Shared, World, letter};

/// Concurrent sessions that submit them.
const SESSIONS: usize = 8;
/// Time for their delivery after the remote's return, on a busy machine.
const DRAINED_WITHIN: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs --system"]
fn deferred_mail_is_retried_and_delivered_once() {
    let mut shared = Shared::get();
    let world = shared.world();
    let remote = world.outside.remote("greylisting.example").unwrap();
    for step in [Step::Connect, Step::Mail, Step::Rcpt, Step::Data, Step::Dot] {
        remote.answer(step, "451 4.7.1 not now", 1);
    }
    let to = "someone@greylisting.example";
    world.submit(0, 2, to, "patience").unwrap();
    let came = || remote.count() > 0;
    if let Err(error) = wait_until(LONG, "the message", came) {
        panic!("{error}: {}", world.queue());
    }
    world.queue_is_empty();
    assert_eq!(remote.count(), 1);
}

#[test]
#[ignore = "needs --system"]
fn dns_failure_defers_mail_instead_of_bouncing_it() {
    let mut shared = Shared::get();
    let world = shared.world();
    let remote = world.outside.remote("unsure.example").unwrap();
    world.outside.dns.fail("unsure.example", true);
    world.submit(1, 2, "someone@unsure.example", "unsure").unwrap();
    let tried = || world.queue()["queued"].to_string().contains("DNS");
    if let Err(error) = wait_until(LONG, "a try to fail", tried) {
        panic!("{error}: {}", world.queue());
    }
    world.outside.dns.fail("unsure.example", false);
    world.queue_is_empty();
    assert_eq!(remote.count(), 1);
}

/// Messages for two domains, one of which returns slowly: neither waits for the other.
#[test]
#[ignore = "needs --long"]
fn backlog_for_one_domain_drains_quickly_without_starving_others() {
    let queued: usize = if is_long() { 2_000 } else { 1_000 };
    let mut shared = Shared::get();
    let world = shared.world();
    let large = world.outside.remote("large.example").unwrap().go_away().unwrap();
    let small = world.outside.remote("small.example").unwrap();
    submit_many(world, "large.example", queued);
    // The total leaves out shards that do not answer in time.
    let has_all = || world.queue()["total"] == queued;
    if let Err(error) = wait_until(LONG, "all to be in the queue", has_all) {
        panic!("{error}: {}", world.queue()["total"]);
    }

    let space = std::sync::Arc::clone(&world.outside.space);
    let large = space.within(|| large.come_back()).unwrap().unwrap();
    let since = Instant::now();
    wait_until(DRAINED_WITHIN, "the first of them", || large.count() > 0).unwrap();
    // A later message to another domain does not wait for them.
    world.submit(0, 3, "someone@small.example", "in between").unwrap();
    wait_until(LONG, "the one in between", || small.count() > 0).unwrap();
    let before = large.count();
    let drained = wait_until(DRAINED_WITHIN, "all", || large.count() >= queued);
    println!(
        "{queued} messages after {:?}; {before} when one for elsewhere was through; connections {:?}; {drained:?}",
        since.elapsed(),
        large.connections()
    );
    world.queue_is_empty();
    assert_eq!(lost_and_doubled(&large, queued), (0, 0));
    assert!(before < queued, "the one for elsewhere came last");
}

fn submit_many(world: &World, domain: &str, count: usize) {
    thread::scope(|scope| {
        for session in 0..SESSIONS {
            scope.spawn(move || {
                let node = FRONTS[session % FRONTS.len()];
                let from = &world.cluster.accounts()[session].user;
                let mut smtp = world.submission(node, session).unwrap();
                for number in (session..count).step_by(SESSIONS) {
                    let to = format!("someone{number}@{domain}");
                    let message = letter(from, &to, &number.to_string(), 0);
                    smtp.send_stuffed(from, &[&to], &dot_stuffed(&message)).unwrap();
                }
                smtp.quit().unwrap();
            });
        }
    });
}

fn lost_and_doubled(remote: &Remote, count: usize) -> (usize, usize) {
    let mut times: BTreeMap<String, usize> = BTreeMap::new();
    for arrival in remote.arrivals() {
        *times.entry(arrival.field("Subject")).or_default() += 1;
    }
    let doubled = times.values().filter(|times| **times > 1).count();
    (count - times.len(), doubled)
}

/// A user submits mail while the leaders of half of the shards are killed, and repeats it without a
/// reply, as a mail program does. Everything acknowledged arrives once.
#[test]
#[ignore = "needs --long"]
fn mail_submitted_during_leader_elections_is_delivered_once() {
    const MESSAGES: usize = 200;
    let mut shared = Shared::get();
    let world = shared.world();
    let remote = world.outside.remote("steady.example").unwrap();
    let from = world.cluster.accounts()[4].user.clone();
    let killed = 2;
    let mut session = Some(world.submission(0, 4).unwrap());
    let mut again = 0;
    for number in 0..MESSAGES {
        if number == MESSAGES / 4 {
            // This node has no front end, so that its end closes no session.
            world.cluster.kill9(killed).unwrap();
        }
        let to = "someone@steady.example";
        let message = dot_stuffed(&letter(&from, to, &number.to_string(), 0));
        loop {
            let smtp = session.get_or_insert_with(|| world.submission(0, 4).unwrap());
            match smtp.send_stuffed(&from, &[to], &message) {
                Ok(_) => break,
                Err(error) => {
                    assert!(is_excused(&error), "denied: {error}");
                    (session, again) = (None, again + 1);
                }
            }
        }
    }
    println!("{again} of {MESSAGES} were given twice");
    world.cluster.heal().unwrap();
    world.cluster.wait_until_whole().unwrap();
    world.queue_is_empty();
    assert_eq!(lost_and_doubled(&remote, MESSAGES), (0, 0));
}
