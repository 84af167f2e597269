//! Tests of the peers' authentication.

use std::sync::{Arc, atomic::Ordering};

use mailrook_test_wait::eventually;
use mailrook_transport::{
    ClusterCa, ClusterCertificateError, ClusterNetwork, LinkState, NODE_VALIDITY, NodePrivateKey,
    PeerRejectionCode, TlsCredentials, TlsNetwork, TrafficClass, WireVersionRange,
};
use mailrook_types::{NodeId, Timestamp, link_errors};

use crate::{
    raw::{HELLO, JOIN, PING, PONG, REPLY, REQUEST, Raw, Said},
    rig::{CLUSTER, Guard, Node, PATIENCE, certificate, credentials, options},
    slow_clock::SlowClock,
};

async fn node(ca: &ClusterCa, id: u64) -> Node {
    Node::start(options(credentials(ca, id, &[ca]))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_must_match() {
    let (ca, other) = (ClusterCa::generate(CLUSTER).unwrap(), ClusterCa::generate(2).unwrap());
    let (certificate, key) = certificate(&ca, 1, NODE_VALIDITY);
    let (_, wrong_key) = crate::rig::certificate(&ca, 1, NODE_VALIDITY);
    let trusted = ca.certificate().clone();
    let error = |certificate, key, trusted: &[_]| {
        TlsCredentials::new(certificate, key, trusted).unwrap_err()
    };
    let own = || certificate.clone();
    assert_eq!(error(own(), &key, &[]), ClusterCertificateError::NoTrustedCa);
    assert_eq!(
        error(own(), &wrong_key, std::slice::from_ref(&trusted)),
        ClusterCertificateError::KeyMismatch
    );
    assert_eq!(
        error(trusted.clone(), &key, std::slice::from_ref(&trusted)),
        ClusterCertificateError::NotANode
    );
    assert_eq!(error(own(), &key, &[own()]), ClusterCertificateError::NotACa);
    let foreign = error(own(), &key, &[other.certificate().clone()]);
    assert!(matches!(foreign, ClusterCertificateError::WrongNode { .. }), "{foreign}");
    let mut wrong = options(credentials(&ca, 1, &[&ca]));
    wrong.node = NodeId(2);
    let error = TlsNetwork::new(wrong).unwrap_err();
    assert!(matches!(error, ClusterCertificateError::WrongNode { .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_of_another_ca_is_refused() {
    let (ca, other) =
        (ClusterCa::generate(CLUSTER).unwrap(), ClusterCa::generate(CLUSTER).unwrap());
    let (one, two) = (node(&ca, 1).await, node(&other, 2).await);
    one.knows(&two);
    two.knows(&one);
    one.trouble(two.id, link_errors::UNKNOWN_ISSUER).await;
    two.trouble(one.id, link_errors::UNKNOWN_ISSUER).await;
    assert_eq!(one.network.link_state(two.id), LinkState::Down);
    // Not even if the other side trusts us: each side decides for itself.
    let (certificate, key) = certificate(&other, 2, NODE_VALIDITY);
    let raw = Raw::connect(&ca, one.address, 1, Some((certificate, key))).await;
    // With TLS 1.3 a client learns only after the handshake that it is rejected.
    let error = match raw {
        Ok(mut raw) => raw.receive().await.unwrap_err(),
        Err(error) => error,
    };
    assert!(error.to_string().contains("UnknownCA"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_node_at_the_address_is_refused() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (one, three) = (node(&ca, 1).await, node(&ca, 3).await);
    one.network.set_node_address(NodeId(2), &three.address.to_string());
    one.trouble(NodeId(2), "not valid for name").await;
    assert_eq!(one.network.link_state(NodeId(2)), LinkState::Down);
    let error = one.ask(&three, TrafficClass::Store, "echo x").await.unwrap_err();
    assert!(error.to_string().contains("the node's address is unknown"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dates_of_certificates_and_ca_do_not_matter() {
    const DAY_MS: i64 = 86_400_000;
    let days_from_now = |days: i64| Timestamp(Timestamp::now().0 + days * DAY_MS);
    let dated = |signer: &ClusterCa, trusted: &ClusterCa, id, days| {
        let key = NodePrivateKey::generate().unwrap();
        let (public, at) = (key.public_key_der(), days_from_now(days));
        let signed = signer.sign_at(NodeId(id), &public, NODE_VALIDITY, at);
        let trusted = [signer, trusted].map(|ca| ca.certificate().clone());
        options(TlsCredentials::new(signed.unwrap(), &key, &trusted).unwrap())
    };
    for ca_days in [-30 * 365, 300] {
        let ca = ClusterCa::generate_at(CLUSTER, days_from_now(ca_days)).unwrap();
        let expired = Node::start(dated(&ca, &ca, 1, -500)).await;
        let future = Node::start(dated(&ca, &ca, 2, 300)).await;
        expired.knows(&future);
        future.knows(&expired);
        expired.until(future.id, LinkState::Up).await;
        future.until(expired.id, LinkState::Up).await;

        // A CA that is no longer trusted proves nothing, at any date.
        let retired = ClusterCa::generate_at(CLUSTER, days_from_now(-600)).unwrap();
        let stranger = Node::start(dated(&retired, &ca, 3, -500)).await;
        expired.knows(&stranger);
        stranger.knows(&expired);
        expired.trouble(stranger.id, "invalid peer certificate").await;
        assert_ne!(stranger.network.link_state(expired.id), LinkState::Up);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_without_a_certificate_may_only_join() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let one = node(&ca, 1).await;
    let mut raw = Raw::connect(&ca, one.address, 1, None).await.unwrap();
    raw.send(HELLO, 0, &Said::by(CLUSTER, 2).encode()).await;
    raw.rejected("no client certificate").await;
    let mut raw = Raw::connect(&ca, one.address, 1, None).await.unwrap();
    raw.send(REQUEST, 1, b"echo x").await;
    raw.rejected("expected a hello").await;
    let member = certificate(&ca, 2, NODE_VALIDITY);
    let mut raw = Raw::connect(&ca, one.address, 1, Some(member)).await.unwrap();
    raw.send(JOIN, 0, b"please").await;
    raw.rejected("is already a member").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hello_must_match_the_certificate() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let one = node(&ca, 1).await;
    let good = Said::by(CLUSTER, 2);
    let wrong = [
        (Said { magic: b"HTTP", ..good.clone() }, "does not speak the Mailrook cluster protocol"),
        (
            Said { cluster: 7, ..good.clone() },
            "the peer is in cluster 00000000000000000000000000000007",
        ),
        (
            Said { node: 3, ..good.clone() },
            "the peer claims to be n3, but its certificate is for n2",
        ),
        (
            Said { wire: (2, 3), ..good.clone() },
            "no common wire version: the peer supports 2 to 3, this node 1 to 1",
        ),
        (Said { class: 9, ..good.clone() }, "unknown traffic class 9"),
    ];
    for (said, words) in wrong {
        let member = certificate(&ca, 2, NODE_VALIDITY);
        let mut raw = Raw::connect(&ca, one.address, 1, Some(member)).await.unwrap();
        raw.send(HELLO, 0, &said.encode()).await;
        raw.rejected(words).await;
    }
    let copy = certificate(&ca, 1, NODE_VALIDITY);
    let mut raw = Raw::connect(&ca, one.address, 1, Some(copy)).await.unwrap();
    raw.send(HELLO, 0, &Said::by(CLUSTER, 1).encode()).await;
    raw.rejected("was the node cloned?").await;

    let mut raw = Raw::member(&ca, one.address, 1, certificate(&ca, 2, NODE_VALIDITY)).await;
    raw.send(REQUEST, 1, b"who").await;
    assert_eq!(raw.receive().await.unwrap(), (REPLY, 1, "n2".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn version_mismatch_is_reported() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let one = node(&ca, 1).await;
    let version = |lowest, highest| {
        let mut options = options(credentials(&ca, 2, &[&ca]));
        options.wire_versions = WireVersionRange { lowest, highest };
        options.feature_level = 5;
        options
    };
    let newer = Node::start(version(2, 3)).await;
    newer.knows(&one);
    newer
        .trouble(one.id, "no common wire version: the peer supports 2 to 3, this node 1 to 1")
        .await;
    newer.network.shutdown().await;
    let both = Node::start(version(1, 2)).await;
    both.knows(&one);
    one.knows(&both);
    both.until(one.id, LinkState::Up).await;
    one.until(both.id, LinkState::Up).await;
    assert_eq!(one.network.peers()[0].feature_level, Some(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_node_gets_the_reason() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (guard, mut ours) = (Arc::new(Guard::default()), options(credentials(&ca, 1, &[&ca])));
    ours.handshake_policy = guard.clone();
    let one = Node::start(ours).await;
    let (theirs, mut second) = (Arc::new(Guard::default()), options(credentials(&ca, 2, &[&ca])));
    second.handshake_policy = theirs.clone();
    let two = Node::start(second).await;
    two.knows(&one);
    two.until(one.id, LinkState::Up).await;
    assert_eq!(guard.admitted.lock()[0], (two.id, "hello from here".into()));
    // At the next ping, and at each hello after that.
    guard.strict.store(true, Ordering::SeqCst);
    two.trouble(one.id, "rejected by the peer: your disk is an old copy").await;
    // The dialling node gets a code.
    let told = || std::mem::take(&mut *theirs.rejected.lock());
    until_told(told).await;
    two.network.remove_node(one.id);
    told();
    // So does the accepting node.
    one.knows(&two);
    one.trouble(two.id, "your disk is an old copy").await;
    until_told(told).await;
    two.knows(&one);
    guard.strict.store(false, Ordering::SeqCst);
    two.until(one.id, LinkState::Up).await;
    one.until(two.id, LinkState::Up).await;
}

/// Waits until node 1 has rejected a node for its old data.
async fn until_told(told: impl Fn() -> Vec<(NodeId, PeerRejectionCode)>) {
    let first = eventually(PATIENCE, "a rejection", async || told().into_iter().next()).await;
    assert_eq!(first, (NodeId(1), PeerRejectionCode::StaleData { known_generation: 9 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn pings_carry_introductions() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (guard, mut ours) = (Arc::new(Guard::default()), options(credentials(&ca, 1, &[&ca])));
    ours.handshake_policy = guard.clone();
    let one = Node::start(ours).await;
    let mut raw = Raw::member(&ca, one.address, 1, certificate(&ca, 2, NODE_VALIDITY)).await;
    raw.send(PING, 0, b"the second").await;
    assert_eq!(raw.receive().await.unwrap().0, PONG);
    assert_eq!(guard.admitted.lock()[1], (NodeId(2), "the second".into()));
    guard.strict.store(true, Ordering::SeqCst);
    raw.send(PING, 0, b"the third").await;
    raw.rejected("your disk is an old copy").await;
}

/// Two connected nodes with certificates of one CA.
async fn two_of(ca: &ClusterCa) -> (Node, Node) {
    let (one, two) = (node(ca, 1).await, node(ca, 2).await);
    one.knows(&two);
    one.until(two.id, LinkState::Up).await;
    (one, two)
}

/// Gives the node a new certificate, and other CAs to trust.
fn replace(node: &Node, ca: &ClusterCa, trusted: &[&ClusterCa]) {
    let credentials = credentials(ca, node.id.0, trusted);
    node.network.replace_credentials(&credentials).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_ca_closes_its_connections() {
    let (old, new) = (ClusterCa::generate(CLUSTER).unwrap(), ClusterCa::generate(CLUSTER).unwrap());
    let (one, two) = two_of(&old).await;
    assert_eq!(one.ask(&two, TrafficClass::Store, "echo x").await, Ok("x".into()));
    let stolen = certificate(&old, 3, NODE_VALIDITY);
    let mut raw = Raw::member(&old, one.address, 1, stolen).await;
    replace(&one, &new, &[&old, &new]);
    raw.send(REQUEST, 1, b"who").await;
    assert_eq!(raw.receive().await.unwrap(), (REPLY, 1, "n3".into()));
    replace(&one, &new, &[&new]);
    raw.rejected("issued by a CA that is no longer trusted").await;
    // The connections that this node opened end too, because the other one still uses the old CA.
    one.trouble(two.id, link_errors::UNKNOWN_ISSUER).await;
    assert!(one.ask(&two, TrafficClass::Store, "echo x").await.is_err());
}

#[tokio::test]
async fn ca_rotation_does_not_interrupt_calls() {
    let (old, new) = (ClusterCa::generate(CLUSTER).unwrap(), ClusterCa::generate(CLUSTER).unwrap());
    let (one, two) = two_of(&old).await;
    // Calls fail while a redial takes more than a quarter of a second.
    let _clock = SlowClock::start();
    let ask = async |class| one.ask(&two, class, "echo x").await;
    // Each step happens on one node while the other is a step behind, and each uses a class without a
    // connection.
    replace(&one, &old, &[&old, &new]);
    replace(&two, &old, &[&old, &new]);
    assert_eq!(ask(TrafficClass::Store).await, Ok("x".into()));
    replace(&two, &new, &[&old, &new]);
    assert_eq!(ask(TrafficClass::Control).await, Ok("x".into()));
    replace(&one, &new, &[&old, &new]);
    replace(&one, &new, &[&new]);
    assert_eq!(ask(TrafficClass::Bulk).await, Ok("x".into()));
    replace(&two, &new, &[&new]);
    // Connections with old certificates were made again.
    assert_eq!(ask(TrafficClass::Consensus).await, Ok("x".into()));
    // A node that missed the rotation is locked out.
    let three = node(&old, 3).await;
    three.knows(&two);
    three.trouble(two.id, link_errors::UNKNOWN_ISSUER).await;
    let error = two.network.replace_credentials(&credentials(&new, 3, &[&new])).unwrap_err();
    assert!(matches!(error, ClusterCertificateError::WrongNode { .. }), "{error}");
}
