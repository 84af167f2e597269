//! Cluster for tests, and a request handler that follows instructions.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_transport::{
    ClusterCa, ClusterCertificate, ClusterNetwork, FEATURE_LEVEL_UNKNOWN, HandshakePolicy,
    LinkState, NODE_VALIDITY, NodeCallError, NodeChannel, NodePrivateKey, NodeRequestError,
    NodeRequestHandler, PeerRejection, PeerRejectionCode, RequestHandlers, TlsCredentials,
    TlsNetwork, TlsNetworkOptions, TrafficClass, WIRE_VERSIONS,
};
use mailrook_types::NodeId;
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::{Notify, broadcast},
    time::{Instant, timeout},
};

pub const CLUSTER: u128 = 0xc1;

/// Timeout far beyond the duration of any step.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub fn soon() -> Instant {
    Instant::now() + PATIENCE
}

/// Reserves a port while the socket lives. Connections are refused until a node listens there.
pub fn reserve_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// Handler for `echo …`, `fail …`, `panic`, `reply <bytes>`, `wait` and `count`. It echoes streams, or reads
/// them on request.
#[derive(Default)]
pub struct Obedient {
    /// Lets one `wait` continue.
    pub go: Notify,
    /// Number of `wait`s that have begun.
    pub waiting: AtomicUsize,
    /// Notified when a `wait` begins.
    pub began: Notify,
    /// Number of `wait`s that have ended.
    pub waited: AtomicUsize,
    /// Streams of `keep`.
    pub kept: Mutex<Vec<NodeChannel>>,
    pub kept_one: Notify,
}

struct Obeying(Arc<Obedient>);

impl NodeRequestHandler for Obeying {
    fn handle_request(
        &self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeRequestError>> {
        let this = Arc::clone(&self.0);
        async move {
            let (word, rest) = match request.iter().position(|b| *b == b' ') {
                Some(at) => (request.slice(..at), request.slice(at + 1..)),
                None => (request.clone(), Bytes::new()),
            };
            let rest_text = String::from_utf8_lossy(&rest[..rest.len().min(100)]).into_owned();
            match &word[..] {
                b"echo" => Ok(rest),
                b"who" => Ok(from.to_string().into()),
                b"len" => Ok(rest.len().to_string().into()),
                b"fail" => Err(NodeRequestError::Refused(rest_text)),
                b"panic" => panic!("as asked"),
                b"reply" => Ok(vec![7; rest_text.parse().unwrap()].into()),
                b"wait" => {
                    this.waiting.fetch_add(1, Ordering::SeqCst);
                    this.began.notify_one();
                    this.go.notified().await;
                    this.waited.fetch_add(1, Ordering::SeqCst);
                    Ok(rest)
                }
                _ => Err(NodeRequestError::invalid("unknown request")),
            }
        }
        .boxed()
    }

    fn handle_stream(
        &self,
        _from: NodeId,
        request: Bytes,
        mut stream: NodeChannel,
    ) -> BoxFuture<'static, ()> {
        let this = Arc::clone(&self.0);
        async move {
            match &request[..] {
                b"echo" => {
                    while let Some(item) = stream.incoming.recv().await {
                        if stream.outgoing.send(item).await.is_err() {
                            return;
                        }
                    }
                }
                b"keep" => {
                    this.kept.lock().push(stream);
                    this.kept_one.notify_one();
                }
                b"panic" => panic!("as asked"),
                _ => {}
            }
        }
        .boxed()
    }
}

impl Obedient {
    pub async fn kept(&self) -> NodeChannel {
        loop {
            if let Some(stream) = self.kept.lock().pop() {
                return stream;
            }
            timeout(PATIENCE, self.kept_one.notified()).await.expect("no stream");
        }
    }
}

/// Handshake policy that sends the node's name, and accepts all nodes or none.
#[derive(Default)]
pub struct Guard {
    pub strict: AtomicBool,
    pub admitted: Mutex<Vec<(NodeId, Bytes)>>,
    pub addresses: Mutex<Vec<(NodeId, String)>>,
    pub rejected: Mutex<Vec<(NodeId, PeerRejectionCode)>>,
}

impl HandshakePolicy for Guard {
    fn introduction(&self) -> Bytes {
        Bytes::from_static(b"hello from here")
    }

    fn check_introduction(&self, from: NodeId, introduction: Bytes) -> Result<(), PeerRejection> {
        if self.strict.load(Ordering::SeqCst) {
            return Err(PeerRejection {
                code: PeerRejectionCode::StaleData { known_generation: 9 },
                message: "your disk is an old copy".into(),
            });
        }
        self.admitted.lock().push((from, introduction));
        Ok(())
    }

    fn on_address(&self, from: NodeId, address: &str, _introduction: &[u8]) {
        self.addresses.lock().push((from, address.to_owned()));
    }

    fn on_rejected(&self, by: NodeId, rejection: &PeerRejection) {
        self.rejected.lock().push((by, rejection.code));
    }
}

pub fn certificate(
    ca: &ClusterCa,
    node: u64,
    validity: Duration,
) -> (ClusterCertificate, NodePrivateKey) {
    let key = NodePrivateKey::generate().unwrap();
    let certificate = ca.sign(NodeId(node), &key.public_key_der(), validity).unwrap();
    (certificate, key)
}

pub fn credentials(ca: &ClusterCa, node: u64, trusted: &[&ClusterCa]) -> TlsCredentials {
    let (certificate, key) = certificate(ca, node, NODE_VALIDITY);
    let trusted: Vec<_> = trusted.iter().map(|ca| ca.certificate().clone()).collect();
    TlsCredentials::new(certificate, &key, &trusted).unwrap()
}

pub fn options(credentials: TlsCredentials) -> TlsNetworkOptions {
    TlsNetworkOptions {
        cluster: credentials.cluster(),
        node: credentials.node(),
        credentials,
        advertise: "node.example.test:7946".into(),
        wire_versions: WIRE_VERSIONS,
        feature_level: FEATURE_LEVEL_UNKNOWN,
        handshake_policy: Arc::new(Guard::default()),
        join_handler: None,
    }
}

pub struct Node {
    pub id: NodeId,
    pub network: TlsNetwork,
    pub address: SocketAddr,
    pub handler: Arc<Obedient>,
}

impl Node {
    pub async fn start(options: TlsNetworkOptions) -> Node {
        Node::start_at(options, "127.0.0.1:0".parse().unwrap()).await
    }

    pub async fn start_at(options: TlsNetworkOptions, address: SocketAddr) -> Node {
        let id = options.node;
        let network = TlsNetwork::new(options).unwrap();
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let handler = Arc::new(Obedient::default());
        network.listen(listener, handlers(&handler));
        Node { id, network, address, handler }
    }

    pub fn knows(&self, other: &Node) {
        self.network.set_node_address(other.id, &other.address.to_string());
    }

    pub async fn ask(
        &self,
        to: &Node,
        class: TrafficClass,
        request: &str,
    ) -> Result<String, NodeCallError> {
        let request = Bytes::copy_from_slice(request.as_bytes());
        let reply = self.network.call(to.id, class, request, soon()).await?;
        Ok(String::from_utf8_lossy(&reply).into_owned())
    }

    /// Waits until the link to a node has this state.
    pub async fn until(&self, to: NodeId, link: LinkState) {
        let mut links = self.network.subscribe_links();
        let change = async {
            while self.network.link_state(to) != link {
                match links.recv().await {
                    Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => panic!("the network is gone"),
                }
            }
        };
        if timeout(PATIENCE, change).await.is_err() {
            panic!("not {link:?}, but {:?}", self.network.peers());
        }
    }

    /// Waits until the link to a node has an error with this text.
    pub async fn trouble(&self, to: NodeId, words: &str) {
        let deadline = soon();
        loop {
            let peers = self.network.peers();
            let trouble =
                peers.iter().find(|peer| peer.node == to).unwrap().unreachable_cause.clone();
            if trouble.as_ref().is_some_and(|trouble| trouble.contains(words)) {
                return;
            }
            assert!(Instant::now() < deadline, "not {words:?}, but {trouble:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

pub fn handlers(handler: &Arc<Obedient>) -> RequestHandlers {
    let of = || -> Arc<dyn NodeRequestHandler> { Arc::new(Obeying(Arc::clone(handler))) };
    RequestHandlers { consensus: of(), store: of(), control: of(), bulk: of() }
}

/// Nodes 1 to `count`, connected with each other.
pub async fn cluster(count: u64) -> Vec<Node> {
    let ca = ClusterCa::generate(CLUSTER).unwrap();
    let mut nodes = Vec::new();
    for node in 1..=count {
        nodes.push(Node::start(options(credentials(&ca, node, &[&ca]))).await);
    }
    for node in &nodes {
        for other in &nodes {
            node.knows(other);
        }
    }
    for node in &nodes {
        for other in nodes.iter().filter(|other| other.id != node.id) {
            node.until(other.id, LinkState::Up).await;
        }
    }
    nodes
}

pub async fn pair() -> (Node, Node) {
    let mut nodes = cluster(2).await;
    let two = nodes.pop().unwrap();
    (nodes.pop().unwrap(), two)
}
