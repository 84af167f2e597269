//! APPENDs that compete for the memory pool.

use std::time::Duration;

use futures::FutureExt;
use mailrook_store_api::{Mailstore, budget::ResourceOwner};
use tokio::time::{Instant, pause, sleep};

use super::rig::{Rig, Wire};

const SECOND: Duration = Duration::from_secs(1);

/// Announces a message of `len` bytes, and sends all but the last one.
async fn begin_append(client: &mut Wire, len: usize) {
    client.play(&format!("C: a1 APPEND INBOX {{{len}}}\nS: + ...")).await;
    client.send(&vec![b'x'; len - 1]).await;
}

#[tokio::test]
async fn stalled_appends_do_not_hold_up_another_user() {
    let rig = Rig::new().await;
    let pool = rig.twin.memory_pool();
    pool.set_total(200_000);
    let mut other = rig.logged_in_as("user2@example.test").await;
    let mut stalled = Vec::new();
    for _ in 0..16 {
        stalled.push(rig.logged_in().await);
    }
    pause();
    for client in &mut stalled {
        begin_append(client, 45_000).await;
        sleep(SECOND / 100).await;
    }
    let usage = pool.usage();
    assert_eq!(usage.waiting, 15);
    assert_eq!(usage.top_owners, [(ResourceOwner::Account(rig.account.0), 45_000)]);
    for (len, wait_max) in [(200, SECOND), (45_000, 7 * SECOND)] {
        let start = Instant::now();
        begin_append(&mut other, len).await;
        other.play("C: x\nS: a1 OK ...").await;
        assert!(start.elapsed() < wait_max, "{len}");
    }
    let evicted = "C: x\nS: a1 NO [UNAVAILABLE] ...\nC: a2 NOOP\nS: a2 OK ...";
    stalled[0].play(evicted).await;
}

#[tokio::test]
async fn multiappend_larger_than_the_pool_finishes() {
    let rig = Rig::new().await;
    rig.twin.memory_pool().set_total(100_000);
    let mut client = rig.logged_in().await;
    let messages = format!(" {{45000+}}\r\n{}", "x".repeat(45_000)).repeat(3);
    client.send(format!("a1 APPEND INBOX{messages}\r\n").as_bytes()).await;
    client.play("S: a1 OK [APPENDUID ... 1:3] ...").await;
    assert_eq!(rig.twin.memory_pool().usage().used, 0);
}

#[tokio::test]
async fn append_has_its_own_place_in_the_blocking_pool() {
    let rig = Rig::new().await;
    let mut client = rig.logged_in().await;
    // Another owner takes all threads, and as much of the queue as it can.
    let mut others = Vec::new();
    loop {
        let (release, wait) = std::sync::mpsc::channel::<()>();
        let mut task = Box::pin(rig.context.blocking_pool.run(move || wait.recv()));
        if task.as_mut().now_or_never().is_some() {
            break;
        }
        others.push((task, release));
    }
    begin_append(&mut client, 70_000).await;
    client.send(b"x\r\n").await;
    let early = tokio::time::timeout(Duration::from_millis(300), client.line()).await;
    assert!(early.is_err(), "{early:?}");
    drop(others);
    client.play("S: a1 OK ...").await;
}
