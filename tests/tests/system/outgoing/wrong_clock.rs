//! A front end whose clock is days off uses the others' time: no message is given up because of it,
//! and greylisted senders are accepted at their next attempt.

use std::thread;
use std::time::Duration;

use mailrook_tests::harness::wait_until;
use mailrook_tests::outside::Step;

use crate::outgoing::shared_state::{GREYLISTED_FOR, from_outside};
use crate::outgoing::{FRONTS, LONG, Shared};

/// Errors of the clock, longer than the five days for which delivery is attempted.
const OFF_BY_DAYS: [i64; 2] = [-6, 6];
const DAY_SECONDS: i64 = 86_400;
/// Tolerance for greylisting, as each front end estimates the majority's clock.
const CLOCKS_DIFFER_BY: Duration = Duration::from_millis(500);

#[test]
#[ignore = "needs --system"]
fn clock_skew_of_days_loses_no_mail() {
    let mut shared = Shared::get();
    let world = shared.world();
    let [wrong, right] = FRONTS;
    for days in OFF_BY_DAYS {
        let member = world.cluster.member(wrong);
        member.control.clock_off_by(days * DAY_SECONDS).unwrap();

        // Every node reports which clock is wrong.
        for node in FRONTS {
            let shows = || {
                let asked = world.cluster.member(node);
                let nodes = asked.ask(&["node", "list"], "").unwrap();
                nodes.as_array().unwrap().iter().all(|node| {
                    let is_wrong = node["name"] == world.cluster.member(wrong).name();
                    let off = if is_wrong { days * DAY_SECONDS } else { 0 };
                    let ahead_ms = node["clock_ahead_ms"].as_i64();
                    ahead_ms.is_some_and(|ms| (ms / 1_000 - off).abs() < 60)
                })
            };
            wait_until(LONG, "the clock to be seen", shows).unwrap();
        }

        // They accept each other's certificates on new connections, too.
        world.cluster.kill9(right).unwrap();
        world.cluster.start_node(right).unwrap();
        world.cluster.wait_until_whole().unwrap();

        // Each front end queues mail that is deferred a few times, and either may try it again.
        let mut remotes = Vec::new();
        for node in FRONTS {
            let domain = format!("clock{}of{node}.example", days + 6);
            let remote = world.outside.remote(&domain).unwrap();
            for step in [Step::Connect, Step::Mail, Step::Rcpt, Step::Data, Step::Dot] {
                remote.answer(step, "451 4.7.1 not now", 1);
            }
            let to = format!("someone@{domain}");
            world.submit(node, 2, &to, "in time").unwrap();
            remotes.push(remote);
        }
        for remote in remotes {
            if let Err(error) = wait_until(LONG, "the message", || remote.count() > 0) {
                panic!("{error}, {days} days off: {}", world.queue());
            }
        }

        // One front end defers the sender, and the other accepts the next attempt.
        let to = world.cluster.accounts()[6].user.clone();
        for (told_by, let_in_by) in [(wrong, right), (right, wrong)] {
            let stranger = format!("stranger{}@clock{told_by}.example", days + 6);
            from_outside(world, told_by, &stranger, &to).unwrap_err();
            thread::sleep(GREYLISTED_FOR + CLOCKS_DIFFER_BY);
            from_outside(world, let_in_by, &stranger, &to).unwrap();
        }
    }
    world.cluster.heal().unwrap();
    world.queue_is_empty();
}
