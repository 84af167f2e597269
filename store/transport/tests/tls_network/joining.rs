//! Tests of machines that join with a token.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use mailrook_transport::{
    ClusterCa, ClusterCertificate, JOIN_BYTES_MAX, JoinRequestError, JoinRequestHandler, JoinToken,
    LinkState, NODE_VALIDITY, NodePrivateKey, NodeRequestError, TlsCredentials, TrafficClass,
    request_join,
};
use mailrook_types::NodeId;
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{PrivateKeyDer, pem::PemObject},
    version::TLS13,
};
use tokio::{net::TcpListener, sync::Notify, time::timeout};
use tokio_rustls::TlsAcceptor;

use crate::rig::{CLUSTER, Node, PATIENCE, certificate, credentials, options, reserve_port};

/// Signs the key in a request that begins with the right secret.
struct Signer {
    ca: ClusterCa,
    secret_hash: [u8; 32],
    began: AtomicUsize,
    hold: Option<Arc<Notify>>,
}

impl JoinRequestHandler for Signer {
    fn handle_join(
        &self,
        _peer: SocketAddr,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        self.began.fetch_add(1, Ordering::SeqCst);
        let (secret, key) = request.split_at(request.len().min(16));
        let right = JoinToken::hash_secret(secret) == self.secret_hash;
        let signed = self.ca.sign(NodeId(2), key, NODE_VALIDITY);
        let hold = self.hold.clone();
        async move {
            if let Some(hold) = hold {
                hold.notified().await;
            }
            if !right {
                return Err(NodeRequestError::refused("the token was used, or is not ours"));
            }
            Ok(signed.map_err(NodeRequestError::invalid)?.pem().into())
        }
        .boxed()
    }
}

struct Joinable {
    node: Node,
    signer: Arc<Signer>,
    token: JoinToken,
}

async fn joinable(hold: Option<Arc<Notify>>) -> Joinable {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (_reserved, port) = reserve_port();
    let token = JoinToken::new(ca.fingerprint(), CLUSTER, vec![port.to_string()]).unwrap();
    let mut ours = options(credentials(&ca, 1, &[&ca]));
    let signer =
        Arc::new(Signer { ca, secret_hash: token.secret_hash(), began: AtomicUsize::new(0), hold });
    ours.join_handler = Some(signer.clone());
    let node = Node::start_at(ours, port).await;
    Joinable { node, signer, token }
}

fn request(token: &JoinToken, key: &NodePrivateKey) -> Bytes {
    [&token.secret()[..], &key.public_key_der()].concat().into()
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_with_a_token_becomes_a_node() {
    let joinable = joinable(None).await;
    let token = JoinToken::parse(&joinable.token.to_string()).unwrap();
    let key = NodePrivateKey::generate().unwrap();
    let address = &token.addresses()[0];
    let pem = request_join(address, token.ca_fingerprint(), request(&token, &key)).await.unwrap();
    let pem = String::from_utf8(pem.to_vec()).unwrap();
    let trusted = [joinable.signer.ca.certificate().clone()];
    let mine =
        TlsCredentials::new(ClusterCertificate::from_pem(&pem).unwrap(), &key, &trusted).unwrap();
    let two = Node::start(options(mine)).await;
    two.knows(&joinable.node);
    two.until(joinable.node.id, LinkState::Up).await;
    assert_eq!(two.ask(&joinable.node, TrafficClass::Store, "who").await, Ok("n2".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn join_refusal_is_reported() {
    let joinable = joinable(None).await;
    let key = NodePrivateKey::generate().unwrap();
    let fingerprint = joinable.token.ca_fingerprint();
    let address = joinable.node.address.to_string();
    let other = JoinToken::new(fingerprint, CLUSTER, vec![address.clone()]).unwrap();
    let error = request_join(&address, fingerprint, request(&other, &key)).await.unwrap_err();
    assert_eq!(
        error,
        JoinRequestError::Refused {
            address: address.clone(),
            cause: "the token was used, or is not ours".into()
        }
    );
    let long = vec![0; JOIN_BYTES_MAX + 1];
    let error = request_join(&address, fingerprint, long.into()).await.unwrap_err();
    assert_eq!(error, JoinRequestError::TooLong(JOIN_BYTES_MAX + 1));
    // A node without a join handler.
    let plain =
        Node::start(options(credentials(&joinable.signer.ca, 3, &[&joinable.signer.ca]))).await;
    let error = request_join(&plain.address.to_string(), fingerprint, Bytes::new()).await;
    assert!(error.unwrap_err().to_string().contains("does not accept join requests"));
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_not_sent_to_another_cluster() {
    let joinable = joinable(None).await;
    let address = joinable.node.address.to_string();
    let error = request_join(&address, [7; 32], Bytes::from_static(b"secret")).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "{address} is not in the cluster that issued the token: \
             the server did not present the CA certificate with the token's fingerprint"
        )
    );
    assert_eq!(joinable.signer.began.load(Ordering::SeqCst), 0);
}

/// Server that shows a chain, with the key of its first certificate. Returns the bytes that it receives after
/// the handshake.
async fn impostor(
    chain: Vec<ClusterCertificate>,
    key: NodePrivateKey,
) -> (String, tokio::task::JoinHandle<usize>) {
    let key = PrivateKeyDer::from_pem_slice(key.pem().as_bytes()).unwrap();
    let chain = chain.iter().map(|certificate| certificate.der().clone()).collect();
    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    config.alpn_protocols = vec![b"mailrook-nodes".to_vec()];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let heard = tokio::spawn(async move {
        let (tcp, _) = listener.accept().await.unwrap();
        match TlsAcceptor::from(Arc::new(config)).accept(tcp).await {
            Ok(mut tls) => {
                let mut heard = [0; 64];
                let read = tokio::io::AsyncReadExt::read(&mut tls, &mut heard).await;
                read.unwrap_or(0)
            }
            Err(_) => 0,
        }
    });
    (address, heard)
}

#[tokio::test(flavor = "multi_thread")]
async fn man_in_the_middle_learns_nothing() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let forged = ClusterCa::generate(CLUSTER).unwrap();
    let public = ca.certificate().clone();
    let (by_forged, forged_key) = certificate(&forged, 1, NODE_VALIDITY);
    // Its own CA; the true CA beside its own certificate; the true CA alone, without its key.
    let (alone, alone_key) =
        (ClusterCa::generate(CLUSTER).unwrap(), NodePrivateKey::generate().unwrap());
    let unsigned = alone.sign(NodeId(1), &alone_key.public_key_der(), NODE_VALIDITY).unwrap();
    let tries = [
        (
            vec![by_forged.clone(), forged.certificate().clone()],
            NodePrivateKey::from_pem(&forged_key.pem()).unwrap(),
            "the server did not present the CA certificate",
        ),
        (
            vec![by_forged, forged.certificate().clone(), public.clone()],
            forged_key,
            "is not signed by the CA",
        ),
        (vec![unsigned, public], alone_key, "is not signed by the CA"),
    ];
    for (chain, key, words) in tries {
        let (address, heard) = impostor(chain, key).await;
        let asked = request_join(&address, ca.fingerprint(), Bytes::from_static(b"secret"));
        let error = asked.await.unwrap_err();
        assert!(matches!(&error, JoinRequestError::Untrusted { .. }), "{error}");
        assert!(error.to_string().contains(words), "{error}");
        assert_eq!(heard.await.unwrap(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_an_expired_certificate_gets_the_request() {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let (expired, key) = certificate(&ca, 1, Duration::ZERO);
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let (address, heard) = impostor(vec![expired, ca.certificate().clone()], key).await;
    let request = request_join(&address, ca.fingerprint(), Bytes::from_static(b"join"));
    // The server does not answer, so the request fails later than the handshake.
    let error = request.await.unwrap_err();
    assert!(matches!(error, JoinRequestError::Unreachable { .. }), "{error}");
    assert!(heard.await.unwrap() > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_joins_are_limited() {
    let hold = Arc::new(Notify::new());
    let joinable = joinable(Some(hold.clone())).await;
    let address = joinable.node.address.to_string();
    let key = NodePrivateKey::generate().unwrap();
    let ask =
        || request_join(&address, joinable.token.ca_fingerprint(), request(&joinable.token, &key));
    let asking = join_all((0..10).map(|_| ask()));
    let letting = async {
        while joinable.signer.began.load(Ordering::SeqCst) < 4 {
            tokio::task::yield_now().await;
        }
        // One more request than allowed.
        let error = ask().await.unwrap_err();
        assert!(error.to_string().contains("too many nodes are joining"), "{error}");
        loop {
            hold.notify_waiters();
            tokio::task::yield_now().await;
        }
    };
    let answers = timeout(PATIENCE, async {
        tokio::select! {
            answers = asking => answers,
            () = letting => unreachable!(),
        }
    });
    let answers = answers.await.unwrap();
    assert!(answers.iter().filter(|answer| answer.is_ok()).count() >= 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_node_is_no_refusal() {
    let (_reserved, nobody) = reserve_port();
    let error = request_join(&nobody.to_string(), [7; 32], Bytes::new()).await.unwrap_err();
    assert!(matches!(error, JoinRequestError::Unreachable { .. }), "{error}");
}
