//! Orders at Pebble, the test server of Let's Encrypt: Debian's package `pebble`.

mod dns;
mod mock_ca;
mod node;
mod renewals;
mod shared_entries;

use std::time::Duration;

use mailrook_test_authority::TestAuthority;
use mailrook_test_wait::eventually;
use node::Node;
use shared_entries::SharedEntries;

use crate::{AcmeTiming, ChallengeKind};

/// Time for anything that takes a second or two here.
const PATIENCE: Duration = Duration::from_secs(60);

fn timing() -> AcmeTiming {
    AcmeTiming {
        poll: Duration::from_millis(100),
        lease: Duration::from_secs(1),
        retry: Duration::from_secs(600),
        retry_max: Duration::from_secs(600),
        ..AcmeTiming::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn one_node_orders_all_serve_and_the_certificate_is_renewed() {
    let authority = TestAuthority::start(Duration::from_secs(8));
    let entries = SharedEntries::default();
    let nodes = [
        Node::new(&authority, &entries, ChallengeKind::Http),
        Node::new(&authority, &entries, ChallengeKind::Http),
    ];
    // The authority asks only the second node, whichever orders.
    let _answers = nodes[1].answer_http(authority.http, |_| true);
    let _running = nodes.each_ref().map(Node::run);
    let served = |node: &Node| node.tls.chain(Some("mail.example.org"));
    let all_serve = || {
        let is_covered = |node: &Node| node.tls.covers("mail.example.org");
        nodes.iter().all(is_covered) && served(&nodes[0]) == served(&nodes[1])
    };
    eventually(PATIENCE, "both nodes serve a certificate", async || all_serve()).await;
    assert_eq!(entries.orders("mail.example.org"), 1);

    let first = served(&nodes[0]);
    eventually(PATIENCE, "both nodes serve a new one", async || {
        served(&nodes[0]) != first && all_serve()
    })
    .await;
    assert_eq!(entries.orders("mail.example.org"), 2);
    let accounts = entries.written("account/");
    assert_eq!(accounts, 1, "one account for all orders");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn another_node_goes_on_with_the_order_of_one_that_died() {
    let authority = TestAuthority::start(Duration::from_secs(3_600));
    let entries = SharedEntries::default();
    let dying = entries.stuck_at("http-01/");
    let first = Node::new(&authority, &dying, ChallengeKind::Http);
    let running = first.run();
    eventually(PATIENCE, "the first node is about to answer a challenge", async || {
        dying.is_stuck()
    })
    .await;
    drop(running);

    let second = Node::new(&authority, &entries, ChallengeKind::Http);
    let _answers = second.answer_http(authority.http, |_| true);
    let _running = second.run();
    eventually(PATIENCE, "the second node serves a certificate", async || {
        second.tls.covers("mail.example.org")
    })
    .await;
    assert_eq!(entries.orders("mail.example.org"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs --system"]
async fn a_handshake_answers_and_a_failure_is_told() {
    let authority = TestAuthority::start(Duration::from_secs(3_600));
    let entries = SharedEntries::default();
    let by_handshake = Node::new(&authority, &entries, ChallengeKind::TlsAlpn);
    let _port = by_handshake.serve_tls(authority.tls);
    let running = by_handshake.run();
    eventually(PATIENCE, "a handshake is enough", async || {
        by_handshake.tls.covers("mail.example.org")
    })
    .await;
    drop(running);

    let node = Node::wanting(
        &authority,
        &entries,
        ChallengeKind::Http,
        &["mail.example.org", "imap.example.org"],
    );
    let is_open = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let opened = std::sync::Arc::clone(&is_open);
    let _answers =
        node.answer_http(authority.http, move |_| opened.load(std::sync::atomic::Ordering::SeqCst));
    let _running = node.run();
    let failure = || {
        let states = node.manager.states();
        let mut states = states.into_iter().filter(|state| state.id == "imap.example.org");
        states.next()?.failure
    };
    eventually(PATIENCE, "the failure is told", async || failure().is_some()).await;
    let told = failure().unwrap();
    assert!(told.reason.starts_with("imap.example.org: "), "{told:?}");
    assert_eq!(told.attempts, 1);
    assert!(node.tls.covers("mail.example.org"));

    is_open.store(true, std::sync::atomic::Ordering::SeqCst);
    node.manager.retry_now().await.unwrap();
    eventually(PATIENCE, "a new attempt succeeds", async || node.tls.covers("imap.example.org"))
        .await;
    eventually(PATIENCE, "nothing fails any more", async || failure().is_none()).await;
}
