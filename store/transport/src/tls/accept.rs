//! Server side of connection setup: the TLS handshake, followed by a hello, or a join, formation,
//! recovery or relay request.
//!
//! Until a connection has presented a certificate and a valid hello, it occupies one of a limited
//! number of handshake slots, subject to a short timeout.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use mailrook_supervisor::supervise;
use mailrook_types::NodeId;
use rustls::pki_types::CertificateDer;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::{
    ConnectError,
    connection::NodeConnection,
    credentials::peer_certificate,
    dial::write_frame,
    formation,
    frame::{Frame, FrameDecoder, FrameKind},
    handshake_slots::{HandshakeSlot, HandshakeSlots, HandshakeSource},
    hello::{HELLO_BYTES_MAX, NodeHello},
    join_request, recovery, relay,
    request_server::RequestServer,
    tcp,
    tls_network::NetworkState,
};
use crate::{
    ITEM_BYTES_MAX, NodeName, PeerRejection, RequestHandlers, certificate::certified_node,
};

/// Timeout for a new connection to authenticate.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of inbound connections from peers. Each peer opens one per traffic class.
const CONNECTIONS_MAX: usize = 1024;

/// Delay after a failed accept, for example when out of file descriptors.
pub(crate) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Time allowed for the peer to read the reason for its rejection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Accepts connections until the network is shut down.
pub(crate) async fn accept_connections(
    shared: Arc<NetworkState>,
    listener: TcpListener,
    handlers: RequestHandlers,
) {
    supervise("cluster-listener", || accept_loop(&shared, &listener, &handlers)).await;
}

async fn accept_loop(
    shared: &Arc<NetworkState>,
    listener: &TcpListener,
    handlers: &RequestHandlers,
) {
    let slots = Arc::new(HandshakeSlots::default());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = shared.wait_stopped() => return,
        };
        let (tcp, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection from a peer");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let source = HandshakeSource::of(from.ip(), shared.is_node_address(from.ip()));
        let Some(slot) = slots.admit(source) else {
            tracing::debug!(%from, "too many unauthenticated connections");
            continue;
        };
        let (shared, handlers) = (Arc::clone(shared), handlers.clone());
        tokio::spawn(async move {
            let result = tokio::select! {
                result = handle_connection(&shared, &handlers, tcp, from, slot) => result,
                () = shared.wait_stopped() => return,
            };
            if let Err(cause) = result {
                tracing::debug!(%from, %cause, "connection refused");
            }
        });
    }
}

/// Handles one connection until it is accepted or ends.
async fn handle_connection(
    shared: &Arc<NetworkState>,
    handlers: &RequestHandlers,
    tcp: TcpStream,
    from: SocketAddr,
    slot: HandshakeSlot,
) -> Result<(), ConnectError> {
    let too_slow = |_| ConnectError::other("handshake timed out");
    let acceptor = shared.tls().acceptor.clone();
    let first_frame =
        timeout(HANDSHAKE_TIMEOUT, read_first_frame(acceptor, tcp)).await.map_err(too_slow)?;
    let (mut tls, decoder, frame) = first_frame?;
    let checked = match (frame.kind, peer_certificate(tls.get_ref().1)) {
        (FrameKind::Join, None) => {
            return join_request::answer_join_request(shared, tls, from, frame.body).await;
        }
        (FrameKind::Form, None) => match shared.formation_handler.get() {
            Some(handler) => return formation::answer(&**handler, tls, frame.body).await,
            None => Err("it belongs to a cluster, but has no cluster.secret_file".into()),
        },
        (FrameKind::Hello, Some(certificate)) => check_hello(shared, &certificate, frame).await,
        (FrameKind::Recover, Some(certificate)) => {
            drop(slot);
            return recovery::answer(shared, tls, decoder, &certificate).await;
        }
        (FrameKind::Relay, Some(certificate)) => {
            let to = NodeId(frame.id);
            match check_hello(shared, &certificate, frame).await {
                Ok(_) => {
                    drop(slot);
                    return relay::serve(shared, tls, to).await;
                }
                Err(rejection) => Err(rejection),
            }
        }
        (FrameKind::Hello, None) => {
            Err("no client certificate: only join requests are allowed without one".into())
        }
        (FrameKind::Join, Some(_)) => {
            Err("join request from a node that is already a member".into())
        }
        _ => Err("protocol error: expected a hello frame".into()),
    };
    let peer_hello = match checked {
        Ok(peer_hello) => peer_hello,
        Err(rejection) => return Err(reject(&mut tls, rejection).await),
    };
    drop(slot);
    shared.add_observed_address(peer_hello.node, from.ip());
    shared.report_address(&peer_hello);
    start_connection(shared, handlers, tls, decoder, peer_hello).await
}

pub(crate) async fn read_first_frame(
    acceptor: TlsAcceptor,
    tcp: TcpStream,
) -> Result<(TlsStream<TcpStream>, FrameDecoder, Frame), ConnectError> {
    tcp::set_socket_options(&tcp).map_err(ConnectError::other)?;
    let mut tls = acceptor.accept(tcp).await.map_err(ConnectError::Tls)?;
    let mut decoder = FrameDecoder::new(HELLO_BYTES_MAX.max(join_request::JOIN_BYTES_MAX));
    match decoder.read(&mut tls).await {
        Ok(frame) => Ok((tls, decoder, frame)),
        Err(error) => Err(reject(&mut tls, error.to_string().into()).await),
    }
}

async fn check_hello(
    shared: &NetworkState,
    certificate: &CertificateDer<'_>,
    frame: Frame,
) -> Result<NodeHello, PeerRejection> {
    let certified = certified_node(certificate);
    let (cluster, node) =
        certified.ok_or("the peer's certificate is not a cluster node certificate")?;
    let peer_hello = NodeHello::decode(frame.body).map_err(|error| error.to_string())?;
    let own_hello = shared.hello(node, peer_hello.class);
    peer_hello.negotiate_version(&own_hello, node).map_err(|error| error.to_string())?;
    if cluster != own_hello.cluster {
        return Err(format!("the peer's certificate is for cluster {cluster:032x}").into());
    }
    if node == shared.node {
        return Err(format!(
            "the peer has this node's own identity, {}: was the node cloned?",
            NodeName(node)
        )
        .into());
    }
    // Check the node's identity and generation first, because a node that is rejected for those
    // reasons must be told so.
    let (start, introduction) = (peer_hello.start_info.clone(), peer_hello.introduction.clone());
    let admitted = shared.handshake_policy.check_hello(node, start, introduction);
    admitted.await?;
    shared.handshake_policy.check_feature_level(node, peer_hello.feature_level)?;
    Ok(peer_hello)
}

/// Responds to the hello, and replaces any earlier connection from the same node and class.
async fn start_connection(
    shared: &Arc<NetworkState>,
    handlers: &RequestHandlers,
    mut tls: TlsStream<TcpStream>,
    mut decoder: FrameDecoder,
    peer_hello: NodeHello,
) -> Result<(), ConnectError> {
    let (node, class) = (peer_hello.node, peer_hello.class);
    if shared.incoming.lock().len() >= CONNECTIONS_MAX {
        return Err(reject(&mut tls, "too many nodes are connected".into()).await);
    }
    let hello = Frame::new(FrameKind::Hello, 0, shared.hello(node, class).encode());
    let result = timeout(HANDSHAKE_TIMEOUT, write_frame(&mut tls, &hello)).await;
    let result = result.map_err(|_| ConnectError::other("timed out sending the hello"))?;
    result.map_err(ConnectError::other)?;
    decoder.set_body_max(ITEM_BYTES_MAX);
    let request_server = RequestServer::new(
        Arc::clone(handlers.for_class(class)),
        Arc::clone(&shared.handshake_policy),
        Arc::downgrade(shared),
    );
    let (connection, queue) = NodeConnection::new(
        peer_hello,
        peer_certificate(tls.get_ref().1),
        Some(request_server),
        None,
    );
    shared.add_incoming(node, class, &connection);
    let shared = Arc::clone(shared);
    tokio::spawn(async move {
        Arc::clone(&connection).run(tls, decoder, queue).await;
        shared.remove_incoming(node, class, &connection);
    });
    Ok(())
}

/// Sends the rejection and waits for the peer to read it, because closing a socket with unread data
/// resets the connection. Returns the error that ends the connection setup.
pub(crate) async fn reject(
    tls: &mut TlsStream<TcpStream>,
    rejection: PeerRejection,
) -> ConnectError {
    let closing = async {
        write_frame(tls, &Frame::reject(&rejection)).await?;
        tls.shutdown().await?;
        let mut rest = [0; 4096];
        while tls.read(&mut rest).await? > 0 {}
        std::io::Result::Ok(())
    };
    // The connection closes in any case.
    let _ = timeout(CLOSE_TIMEOUT, closing).await;
    ConnectError::Rejected(rejection)
}
