//! Hellos tell addresses, and a probe finds the node at an address.

use std::sync::{Arc, atomic::Ordering};

use mailrook_transport::{ClusterCa, TlsNetworkOptions};
use mailrook_types::NodeId;

use crate::rig::{CLUSTER, Guard, Node, credentials, options};

async fn start(ca: &ClusterCa, id: u64) -> (Node, Arc<Guard>) {
    let guard = Arc::new(Guard::default());
    let options = TlsNetworkOptions {
        advertise: format!("node{id}.example.test:7424"),
        handshake_policy: Arc::clone(&guard) as _,
        ..options(credentials(ca, id, &[ca]))
    };
    (Node::start(options).await, guard)
}

#[tokio::test]
async fn a_probe_tells_both_nodes_the_address_of_the_other() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let ((one, at_one), (two, at_two)) = (start(&ca, 1).await, start(&ca, 2).await);
    // A node does not greet itself.
    one.network.probe(&one.address.to_string()).await.unwrap();
    one.network.probe(&two.address.to_string()).await.unwrap();
    let heard = |id| [(NodeId(id), format!("node{id}.example.test:7424"))];
    assert_eq!(*at_one.addresses.lock(), heard(2));
    assert_eq!(*at_two.addresses.lock(), heard(1));
}

#[tokio::test]
async fn rejected_and_untrusted_nodes_tell_no_address() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let ((one, at_one), (two, _)) = (start(&ca, 1).await, start(&ca, 2).await);
    let (stranger, _) = start(&ClusterCa::generate(CLUSTER).unwrap(), 3).await;
    let address = stranger.address.to_string();
    let error = one.network.probe(&address).await.unwrap_err();
    assert!(error.to_string().starts_with("TLS"), "{error}");
    at_one.strict.store(true, Ordering::SeqCst);
    for (from, to) in [(&one, &two), (&two, &one)] {
        let address = to.address.to_string();
        let error = from.network.probe(&address).await.unwrap_err();
        assert!(error.to_string().contains("old copy"), "{error}");
    }
    assert!(at_one.addresses.lock().is_empty());
}
