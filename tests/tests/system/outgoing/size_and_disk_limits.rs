//! Messages of the largest permitted size, and nodes without disk space.

use std::sync::Arc;
use std::time::Duration;

use mailrook_tests::client::dot_stuffed;
use mailrook_tests::cluster::{DISK_RESERVE_MEBIBYTES, Fault};
use mailrook_tests::harness::wait_until;

use crate::outgoing::{LONG, Shared, letter};

/// Octets of the largest message: the default of `smtp.message_size_max`, less a line.
const LARGEST: usize = 50_000_000 - 80;
/// Timeout for a message of this size, through three nodes and out, on a busy machine.
const ITS_TIME: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs --long"]
fn maximum_size_message_is_relayed_intact() {
    let mut shared = Shared::get();
    let world = shared.world();
    let remote = world.outside.remote("roomy.example").unwrap();
    let from = world.cluster.accounts()[5].user.clone();
    let to = ["one@roomy.example", "two@roomy.example"];
    let message = letter(&from, to[0], "all of it", LARGEST);
    let mut smtp = world.submission(0, 5).unwrap();
    smtp.send_stuffed(&from, &to, &dot_stuffed(&message)).unwrap();
    smtp.quit().unwrap();
    let came = wait_until(ITS_TIME, "it", || remote.count() > 0);
    came.unwrap_or_else(|error| panic!("{error}: {}", world.queue()));
    world.queue_is_empty();
    let arrivals = remote.arrivals();
    assert_eq!(arrivals.len(), 1);
    assert_eq!(arrivals[0].recipients, to);
    // Without the header fields that were added.
    assert!(arrivals[0].text.ends_with(&message), "it changed");
}

/// Queued mail is sent, which frees space; new mail is refused temporarily, and leaves no data
/// behind.
#[test]
#[ignore = "needs --system"]
fn queued_mail_is_delivered_while_all_disks_are_full() {
    const QUEUED: usize = 20;
    let mut shared = Shared::get();
    let world = shared.world();
    let to = "someone@waiting.example";
    let remote = world.outside.remote("waiting.example").unwrap();
    let remote = remote.go_away().unwrap();
    for number in 0..QUEUED {
        world.submit(0, 6, to, &number.to_string()).unwrap();
    }
    let nodes = world.cluster.numbers();
    for node in nodes {
        // More than half of the reserve is left for that.
        let fault = Fault::FullDisk(node, DISK_RESERVE_MEBIBYTES * 3 / 4);
        fault.begin(&mut world.cluster).unwrap();
    }
    wait_until(LONG, "all disks to be full", || {
        let view = world.cluster.view();
        view.is_ok_and(|view| view.nodes.iter().all(|node| node.disk_full))
    })
    .unwrap();
    let refused = world.submit(1, 6, to, "too much").unwrap_err().to_string();
    assert!(refused.contains("452 4.3.1"), "{refused}");

    let space = Arc::clone(&world.outside.space);
    let remote = space.within(|| remote.come_back()).unwrap().unwrap();
    if let Err(error) = wait_until(LONG, "them to leave", || remote.count() >= QUEUED) {
        panic!("{error}: {}", world.queue());
    }
    world.queue_is_empty();
    world.cluster.heal().unwrap();
    world.cluster.wait_until_whole().unwrap();
    let taken = || world.submit(1, 6, to, "room again").is_ok();
    wait_until(LONG, "mail to be taken again", taken).unwrap();
    wait_until(LONG, "it", || remote.count() > QUEUED).unwrap();
    assert_eq!(remote.count(), QUEUED + 1);
}
