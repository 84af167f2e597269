//! Messages that compete for the memory pool.

use std::time::Duration;

use futures::future::join_all;
use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{
    Mailstore,
    budget::{MemoryUse, ResourceOwner},
    meta::PolicySubject,
};
use mailrook_types::message_memory::message_peak;
use tokio::time::{Instant, sleep};

use super::{
    journal::add_journal,
    rig::{CLIENT, Client, Rig},
};

const SIZE_MAX: u64 = 64_000;
const POOL: u64 = 2 * message_peak(SIZE_MAX);
const SECOND: Duration = Duration::from_secs(1);

async fn small_node() -> Rig {
    let rig = Rig::with(|settings| {
        settings.smtp.message_size_max.0 = SIZE_MAX;
        settings.timeouts.message = 20 * SECOND;
    })
    .await;
    rig.twin.memory_pool().set_total(POOL);
    rig
}

async fn begin_data(rig: &Rig, from: &str, parameters: &str) -> Client {
    let mut client = rig.connect_to(rig.endpoint(SmtpServiceKind::Mx), from);
    client.hello().await;
    let mail = format!("C: MAIL FROM:<a@client.test>{parameters}\nS: 250");
    client.talk(&mail).await;
    client.talk("C: RCPT TO:<user1@example.test>\nS: 250\nC: DATA\nS: 354").await;
    client
}

fn text(len: usize) -> Vec<u8> {
    b"0123456789abcdefgh\r\n".repeat(len / 20)
}

#[tokio::test(start_paused = true)]
async fn concurrent_large_messages_from_one_host_are_all_accepted() {
    for parameters in [" SIZE=60000", ""] {
        let rig = &small_node().await;
        let senders = (0..20).map(|_| async move {
            let mut client = begin_data(rig, CLIENT, parameters).await;
            for _ in 0..30 {
                client.send(&text(2_000)).await;
                sleep(SECOND / 100).await;
            }
            let usage = rig.twin.memory_pool().usage();
            assert!(usage.used <= POOL);
            client.talk("C: .\nS: 250").await;
            usage.waiting
        });
        assert!(join_all(senders).await.iter().any(|waiting| *waiting > 0));
        assert_eq!(rig.count("user1@example.test").await, 20);
    }
}

#[tokio::test(start_paused = true)]
async fn one_network_does_not_hold_all_the_memory() {
    let rig = small_node().await;
    let mut stalled = Vec::new();
    for n in 1..=30 {
        let mut client = begin_data(&rig, &format!("[2001:db8::{n}]:1234"), "").await;
        client.send(&text(60_000)).await;
        stalled.push(client);
    }
    assert_eq!(rig.twin.memory_pool().usage().top_owners.len(), 1);
    for (len, wait_max) in [(2_000, SECOND), (60_000, 7 * SECOND)] {
        for from in ["[2001:db8:0:1::1]:1234", "127.0.0.1:1234"] {
            let start = Instant::now();
            let mut other = begin_data(&rig, from, "").await;
            other.send(&text(len)).await;
            other.talk("C: .\nS: 250").await;
            assert!(start.elapsed() < wait_max, "{len} from {from}");
        }
    }
    sleep(SECOND).await;
    stalled[0].talk("C: .\nS: 452 4.3.1").await;
}

#[tokio::test(start_paused = true)]
async fn waiting_for_memory_does_not_time_out_the_client() {
    let rig = small_node().await;
    let pool = rig.twin.memory_pool();
    let all = pool.try_reserve(MemoryUse::Queue, ResourceOwner::Server, POOL).unwrap();
    let mut client = begin_data(&rig, CLIENT, " SIZE=60000").await;
    client.send(&text(60_000)).await;
    sleep(25 * SECOND).await;
    drop(all);
    sleep(SECOND).await;
    client.talk("C: .\nS: 250").await;
}

#[tokio::test(start_paused = true)]
async fn journaled_message_waits_for_the_memory_of_its_report() {
    for is_journaled in [false, true] {
        let rig = Rig::open().await;
        if is_journaled {
            add_journal(&rig, PolicySubject::Site, "in@archive.test").await;
        }
        let pool = rig.twin.memory_pool();
        pool.set_total(POOL);
        // Leaves room for four times the message.
        let bytes = POOL / 4 * 3 - 4 * 30_000;
        let held = pool.try_reserve(MemoryUse::Queue, ResourceOwner::Server, bytes).unwrap();
        let mut client = begin_data(&rig, CLIENT, " SIZE=30000").await;
        client.send(&text(30_000)).await;
        sleep(SECOND).await;
        assert_eq!(pool.usage().waiting, u64::from(is_journaled));
        drop(held);
        client.talk("C: .\nS: 250").await;
    }
}
