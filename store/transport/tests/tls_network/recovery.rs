//! Recovery requests need a certificate of the cluster, but no hello.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_transport::{ClusterCa, RecoveryCallError, RecoveryHandler, TlsNetworkOptions};
use mailrook_types::NodeId;

use crate::rig::{CLUSTER, Guard, Node, credentials, options, reserve_port};

/// Replies with the sender's ID and the request.
struct Echo;

impl RecoveryHandler for Echo {
    fn handle_recovery(&self, from: NodeId, request: Bytes) -> BoxFuture<'_, Bytes> {
        async move { [from.0.to_string().as_bytes(), &request].concat().into() }.boxed()
    }
}

/// Starts a node that refuses all hellos.
async fn start(ca: &ClusterCa, id: u64) -> Node {
    let guard = Arc::new(Guard::default());
    guard.strict.store(true, Ordering::SeqCst);
    let options =
        TlsNetworkOptions { handshake_policy: guard, ..options(credentials(ca, id, &[ca])) };
    let node = Node::start(options).await;
    node.network.set_recovery_handler(Arc::new(Echo));
    node
}

#[tokio::test]
async fn recovery_request_reaches_a_node_that_refuses_the_hello() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (one, two) = (start(&ca, 1).await, start(&ca, 2).await);
    let address = two.address.to_string();
    let refusal = one.network.probe(&address).await.unwrap_err();
    assert!(refusal.to_string().contains("old copy"), "{refusal}");
    let reply = one.network.call_recovery(two.id, &address, " asks".into()).await;
    assert_eq!(reply.unwrap(), "1 asks");
}

#[tokio::test]
async fn node_is_silent_if_another_or_nothing_has_its_address() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (one, three) = (start(&ca, 1).await, start(&ca, 3).await);
    let foreign = start(&ClusterCa::generate(CLUSTER + 1).unwrap(), 2).await;
    let (_reserved, empty) = reserve_port();
    for address in [foreign.address, three.address, empty] {
        let reply = one.network.call_recovery(NodeId(2), &address.to_string(), Bytes::new()).await;
        assert!(matches!(reply, Err(RecoveryCallError::Silent(_))), "{reply:?}");
    }
}
