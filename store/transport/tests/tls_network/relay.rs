//! Tests of connections through a third node.

use bytes::Bytes;
use mailrook_test_wait::eventually;
use mailrook_transport::{ClusterCa, ClusterNetwork, LinkRoute, LinkState, TrafficClass};
use tokio::time::timeout;

use crate::{
    proxy::Proxy,
    rig::{CLUSTER, Node, PATIENCE, credentials, options},
};

/// Address at which nothing listens, as behind a firewall that rejects connections.
const REJECTING: &str = "127.0.0.1:0";

/// Nodes that do not know each other yet.
async fn start<const N: usize>() -> [Node; N] {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let mut nodes = Vec::new();
    for id in (1..).take(N) {
        nodes.push(Node::start(options(credentials(&ca, id, &[&ca]))).await);
    }
    nodes.try_into().ok().unwrap()
}

/// Connects each node with its neighbours in the list. The links to all others are broken.
fn chain(nodes: &[Node]) {
    for (i, node) in nodes.iter().enumerate() {
        for (j, other) in nodes.iter().enumerate() {
            match i.abs_diff(j) {
                1 => node.knows(other),
                _ => node.network.set_node_address(other.id, REJECTING),
            }
        }
    }
}

async fn until_route(from: &Node, to: &Node, route: LinkRoute) {
    let what = format!("{} to {}: {route:?}", from.id, to.id);
    eventually(PATIENCE, &what, async || from.network.route(to.id) == route).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_link_is_relayed_until_it_works_again() {
    let [one, two, three] = start().await;
    let proxy = Proxy::start(two.address).await;
    let proxied = proxy.address.to_string();
    one.network.set_node_address(two.id, &proxied);
    three.knows(&two);
    until_route(&one, &two, LinkRoute::Direct).await;
    one.knows(&three);
    until_route(&one, &three, LinkRoute::Direct).await;
    let reply = one.ask(&two, TrafficClass::Store, "echo x").await;
    assert_eq!(reply, Ok("x".into()));

    proxy.lose();
    until_route(&one, &two, LinkRoute::Relayed(three.id)).await;
    assert_eq!(one.network.link_state(two.id), LinkState::Up);
    for class in TrafficClass::ALL {
        // The target sees the origin's certificate, not the relay's.
        assert_eq!(one.ask(&two, class, "who").await, Ok(one.id.to_string()));
    }
    let echo = Bytes::from_static(b"echo");
    let stream = one.network.open_stream(two.id, TrafficClass::Bulk, echo);
    let mut stream = stream.unwrap();
    let item = Bytes::from(vec![7; 1 << 20]);
    stream.outgoing.send(item.clone()).await.unwrap();
    let echoed = timeout(PATIENCE, stream.incoming.recv()).await.unwrap();
    assert!(echoed == Some(item));

    proxy.open();
    until_route(&one, &two, LinkRoute::Direct).await;
    three.network.shutdown().await;
    let reply = one.ask(&two, TrafficClass::Store, "echo y").await;
    assert_eq!(reply, Ok("y".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_classes_leave_a_dead_route_with_the_consensus_connection() {
    let [one, two, three] = start().await;
    let proxy = Proxy::start(two.address).await;
    let proxied = proxy.address.to_string();
    one.network.set_node_address(two.id, &proxied);
    three.knows(&two);
    one.knows(&three);
    until_route(&one, &two, LinkRoute::Direct).await;
    for class in TrafficClass::ALL {
        assert_eq!(one.ask(&two, class, "echo x").await, Ok("x".into()));
    }

    // The consensus connection breaks before it can count as silent. The others notice nothing.
    proxy.lose();
    proxy.close_first_connection();
    until_route(&one, &two, LinkRoute::Relayed(three.id)).await;
    for class in TrafficClass::ALL {
        // A call at the moment of the change may break with the old connection.
        let reply = match one.ask(&two, class, "echo y").await {
            Err(_) => one.ask(&two, class, "echo y").await,
            reply => reply,
        };
        assert_eq!(reply, Ok("y".into()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn relaying_goes_one_hop_and_ends_with_the_target() {
    let nodes = start::<4>().await;
    chain(&nodes);
    let [one, two, three, four] = &nodes;
    until_route(one, three, LinkRoute::Relayed(two.id)).await;
    until_route(one, four, LinkRoute::OutOfRange(two.id)).await;
    assert!(one.ask(four, TrafficClass::Store, "who").await.is_err());
    assert_eq!(one.network.out_of_range_count(one.id), Some(1));
    assert_eq!(one.network.out_of_range_count(two.id), Some(0));
    eventually(PATIENCE, "the count is reported", async || {
        two.network.out_of_range_count(one.id) == Some(1)
    })
    .await;

    four.network.shutdown().await;
    until_route(two, four, LinkRoute::Unreached).await;
    until_route(one, four, LinkRoute::Unreached).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_connects_only_to_an_address_that_it_has_verified() {
    let [one, two, three] = start().await;
    two.knows(&three);
    until_route(&two, &three, LinkRoute::Direct).await;
    // The live connection stays when its peer advertises another address.
    two.network.set_node_address(three.id, REJECTING);
    one.knows(&two);
    one.network.set_node_address(three.id, REJECTING);
    until_route(&one, &three, LinkRoute::Relayed(two.id)).await;
    let reply = one.ask(&three, TrafficClass::Store, "who").await;
    assert_eq!(reply, Ok(one.id.to_string()));
}
