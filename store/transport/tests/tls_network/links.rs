//! Tests of link states, and how fast they change.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_transport::{ClusterCa, ClusterNetwork, LinkState, NodeCallError, TrafficClass};
use mailrook_types::NodeId;
use tokio::time::{Instant, timeout};

use crate::{
    proxy::Proxy,
    rig::{CLUSTER, Node, PATIENCE, credentials, options, pair, reserve_port, soon},
    slow_clock::SlowClock,
};

#[tokio::test]
async fn dead_process_is_detected_within_milliseconds() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let one = Node::start(options(credentials(&ca, 1, &[&ca]))).await;
    // A dropped runtime closes its sockets, as the kernel does for a process that ends.
    let process = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let theirs = options(credentials(&ca, 2, &[&ca]));
    let two = process.spawn(Node::start(theirs)).await.unwrap();
    one.knows(&two);
    one.until(two.id, LinkState::Up).await;
    let stream =
        one.network.open_stream(two.id, TrafficClass::Store, Bytes::from_static(b"keep")).unwrap();
    two.handler.kept_one.notified().await;
    let mut links = one.network.subscribe_links();

    let _clock = SlowClock::start();
    let died = Instant::now();
    process.shutdown_background();
    one.until(two.id, LinkState::Refused).await;
    let noticed = died.elapsed();
    assert!(noticed < Duration::from_millis(500), "{noticed:?}");
    timeout(PATIENCE, stream.outgoing.closed()).await.unwrap();

    // Callers do not have to wait.
    let error = one.ask(&two, TrafficClass::Control, "echo x").await.unwrap_err();
    assert!(matches!(&error, NodeCallError::Unreachable { .. }), "{error}");
    assert!(one.network.open_stream(two.id, TrafficClass::Store, Bytes::new()).is_err());
    let mut told = vec![];
    while let Ok((node, link)) = links.try_recv() {
        assert_eq!(node, two.id);
        told.push(link);
    }
    assert_eq!(told.last(), Some(&LinkState::Refused), "{told:?}");
    assert!(told.windows(2).all(|two| two[0] != two[1]), "only changes: {told:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_peer_is_up_again() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let one = Node::start(options(credentials(&ca, 1, &[&ca]))).await;
    let theirs = options(credentials(&ca, 2, &[&ca]));
    let two = Node::start(theirs.clone()).await;
    one.knows(&two);
    one.until(two.id, LinkState::Up).await;
    assert_eq!(one.ask(&two, TrafficClass::Store, "echo x").await, Ok("x".into()));
    let before = one.network.peers()[0].incarnation;
    two.network.shutdown().await;
    one.until(two.id, LinkState::Refused).await;
    let again = Node::start_at(theirs, two.address).await;
    // It connects to us, and is therefore dialled at once.
    again.knows(&one);
    again.until(one.id, LinkState::Up).await;
    one.until(two.id, LinkState::Up).await;
    let ask = || one.ask(&again, TrafficClass::Store, "echo x");
    let answer = match ask().await {
        // The link state does not wait for the end of this class's old connection.
        Err(NodeCallError::OutcomeUnknown { .. }) => ask().await,
        answer => answer,
    };
    assert_eq!(answer, Ok("x".into()));
    let after = one.network.peers()[0].incarnation;
    assert_ne!(before, after);
    assert_eq!(after, Some(again.network.incarnation()));
}

#[tokio::test]
async fn call_waits_for_the_first_connection() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let one = Node::start(options(credentials(&ca, 1, &[&ca]))).await;
    let two = Node::start(options(credentials(&ca, 2, &[&ca]))).await;
    assert_eq!(one.network.link_state(two.id), LinkState::Down);
    // A call waits only a quarter of a second for the dial.
    let _clock = SlowClock::start();
    one.knows(&two);
    assert_eq!(one.ask(&two, TrafficClass::Bulk, "echo x").await, Ok("x".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_address_is_dialled_at_once() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let one = Node::start(options(credentials(&ca, 1, &[&ca]))).await;
    let two = Node::start(options(credentials(&ca, 2, &[&ca]))).await;
    let (_reserved, nobody) = reserve_port();
    one.network.set_node_address(two.id, &nobody.to_string());
    one.until(two.id, LinkState::Refused).await;
    one.network.set_node_address(two.id, &format!("localhost:{}", two.address.port()));
    one.until(two.id, LinkState::Up).await;
    one.network.remove_node(two.id);
    assert_eq!(one.network.link_state(two.id), LinkState::Down);
    assert!(one.network.peers().is_empty());
}

async fn through_a_proxy() -> (Node, Node, Proxy) {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let one = Node::start(options(credentials(&ca, 1, &[&ca]))).await;
    let two = Node::start(options(credentials(&ca, 2, &[&ca]))).await;
    let proxy = Proxy::start(two.address).await;
    one.network.set_node_address(two.id, &proxy.address.to_string());
    one.until(two.id, LinkState::Up).await;
    assert_eq!(one.ask(&two, TrafficClass::Store, "echo x").await, Ok("x".into()));
    (one, two, proxy)
}

async fn until_silent(one: &Node, two: &Node) {
    let cut = Instant::now();
    one.until(two.id, LinkState::Silent).await;
    let noticed = cut.elapsed();
    assert!(noticed > Duration::from_millis(900), "{noticed:?}");
    assert!(noticed < Duration::from_millis(2500), "{noticed:?}");
}

#[tokio::test]
async fn paused_peer_is_silent_and_keeps_its_connections() {
    let (one, two, proxy) = through_a_proxy().await;
    let stream =
        one.network.open_stream(two.id, TrafficClass::Store, Bytes::from_static(b"keep")).unwrap();
    let mut kept = two.handler.kept().await;
    let _clock = SlowClock::start();
    proxy.hold();
    until_silent(&one, &two).await;
    stream.outgoing.send(Bytes::from_static(b"late")).await.unwrap();
    proxy.open();
    let healed = Instant::now();
    one.until(two.id, LinkState::Up).await;
    assert!(healed.elapsed() < Duration::from_millis(1500), "{:?}", healed.elapsed());
    assert_eq!(kept.incoming.recv().await.unwrap(), "late");
    assert_eq!(one.ask(&two, TrafficClass::Store, "echo x").await, Ok("x".into()));
}

#[tokio::test]
async fn silence_shows_among_many_peers_to_those_who_ask() {
    let (one, two, proxy) = through_a_proxy().await;
    let (_reserved, nobody) = reserve_port();
    // With so many peers, an unwatched one gets a ping every five seconds.
    for peer in 1_000..1_320 {
        one.network.set_node_address(NodeId(peer), &nobody.to_string());
    }
    tokio::time::sleep(Duration::from_millis(2500)).await;
    let _clock = SlowClock::start();
    proxy.lose();
    let silent = async {
        while one.network.link_state(two.id) != LinkState::Silent {
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    };
    timeout(Duration::from_secs(8), silent).await.unwrap();
}

#[tokio::test]
async fn isolated_peer_gets_new_connections() {
    let (one, two, proxy) = through_a_proxy().await;
    let _clock = SlowClock::start();
    proxy.lose();
    until_silent(&one, &two).await;
    let request = Bytes::from_static(b"echo x");
    let deadline = Instant::now() + Duration::from_millis(200);
    let answer = one.network.call(two.id, TrafficClass::Store, request, deadline).await;
    assert!(matches!(answer, Err(NodeCallError::OutcomeUnknown { .. })), "{answer:?}");
    proxy.open();
    let healed = Instant::now();
    one.until(two.id, LinkState::Up).await;
    assert!(healed.elapsed() < Duration::from_millis(2500), "{:?}", healed.elapsed());
    assert_eq!(one.ask(&two, TrafficClass::Store, "echo x").await, Ok("x".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_network_releases_everything() {
    let (one, two) = pair().await;
    let network = Arc::new(one.network);
    let mut stream =
        network.open_stream(two.id, TrafficClass::Store, Bytes::from_static(b"keep")).unwrap();
    let mut kept = two.handler.kept().await;
    let calling = network.call(two.id, TrafficClass::Store, Bytes::from_static(b"wait"), soon());
    let calling = tokio::spawn(calling);
    two.handler.began.notified().await;
    drop(network);
    assert!(matches!(calling.await.unwrap(), Err(NodeCallError::OutcomeUnknown { .. })));
    assert_eq!(stream.incoming.recv().await, None);
    assert_eq!(kept.incoming.recv().await, None);
    two.until(NodeId(1), LinkState::Refused).await;
}
