//! Client side of connection setup: TCP, the TLS handshake, and the exchange of hellos.

use std::{sync::Arc, time::Duration};

use mailrook_types::NodeId;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use super::{
    ConnectError,
    connection::NodeConnection,
    credentials::peer_certificate,
    frame::{Frame, FrameDecoder, FrameKind},
    hello::{HELLO_BYTES_MAX, NodeHello},
    peer::ClusterPeer,
    tcp,
    tls_network::NetworkState,
};
use crate::{ITEM_BYTES_MAX, PeerRejection, TrafficClass, certificate_node_name};

/// Timeout for the TLS handshake, and separately for the hellos. A suspended process accepts
/// connections but never responds.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Byte stream to a peer: a socket, or a TLS connection to a relay.
pub(crate) trait PeerIo: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> PeerIo for T {}

/// Connection with an authenticated peer, before the hello frames are exchanged.
pub(crate) struct SecureStream {
    pub(crate) tls: TlsStream<Box<dyn PeerIo>>,
    relay: Option<NodeId>,
}

/// Connects to a peer's address.
pub(crate) async fn connect_directly(
    shared: &NetworkState,
    peer: &ClusterPeer,
) -> Result<SecureStream, ConnectError> {
    let address = peer.address.borrow().clone();
    let tcp = tcp::connect(&address, |addresses| peer.set_resolved_addresses(addresses)).await?;
    let dialled = tcp.peer_addr().map_err(ConnectError::other)?;
    let stream = secure(shared, peer.node, Box::new(tcp), None).await?;
    peer.set_verified_address(dialled);
    Ok(stream)
}

/// Runs the TLS handshake with the node `to`.
pub(crate) async fn secure(
    shared: &NetworkState,
    to: NodeId,
    io: Box<dyn PeerIo>,
    relay: Option<NodeId>,
) -> Result<SecureStream, ConnectError> {
    // The TLS library verifies that the certificate has this name.
    let name = ServerName::try_from(certificate_node_name(shared.cluster, to))
        .map_err(ConnectError::other)?;
    let connector = shared.tls().connector.clone();
    let tls = timeout(HANDSHAKE_TIMEOUT, connector.connect(name, io)).await;
    let tls = tls.map_err(|_| no_answer())?;
    let tls = tls.map_err(ConnectError::Tls)?;
    Ok(SecureStream { tls, relay })
}

/// Exchanges hello frames with the peer, and starts the connection.
pub(crate) async fn start_connection(
    shared: &NetworkState,
    to: NodeId,
    class: TrafficClass,
    stream: SecureStream,
) -> Result<Arc<NodeConnection>, ConnectError> {
    let SecureStream { tls, relay } = stream;
    let result = timeout(HANDSHAKE_TIMEOUT, exchange_hellos(shared, to, class, tls)).await;
    let result = result.map_err(|_| no_answer())?;
    let (tls, decoder, hello) = result?;
    let certificate = peer_certificate(tls.get_ref().1);
    let (connection, queue) = NodeConnection::new(hello, certificate, None, relay);
    tokio::spawn(Arc::clone(&connection).run(tls, decoder, queue));
    Ok(connection)
}

/// Error for a handshake that has timed out.
pub(crate) fn no_answer() -> ConnectError {
    ConnectError::other("connected, but the handshake timed out")
}

async fn exchange_hellos(
    shared: &NetworkState,
    to: NodeId,
    class: TrafficClass,
    mut tls: TlsStream<Box<dyn PeerIo>>,
) -> Result<(TlsStream<Box<dyn PeerIo>>, FrameDecoder, NodeHello), ConnectError> {
    let own_hello = shared.hello(to, class);
    let hello = Frame::new(FrameKind::Hello, 0, own_hello.encode());
    write_frame(&mut tls, &hello).await.map_err(ConnectError::other)?;
    let mut decoder = FrameDecoder::new(HELLO_BYTES_MAX);
    let frame = decoder.read(&mut tls).await.map_err(ConnectError::other)?;
    let peer_hello = match frame.kind {
        FrameKind::Hello => NodeHello::decode(frame.body).map_err(ConnectError::other)?,
        FrameKind::Reject => {
            let rejection = frame.rejection();
            shared.handshake_policy.on_rejected(to, &rejection);
            return Err(ConnectError::RejectedByPeer(rejection));
        }
        _ => {
            return Err(ConnectError::other("protocol error: expected a hello frame"));
        }
    };
    let checked = peer_hello.negotiate_version(&own_hello, to);
    let checked = checked.map_err(|error| PeerRejection::from(error.to_string()));
    let policy = &shared.handshake_policy;
    // Check the node's identity and generation first, because a node that is rejected for those
    // reasons must be told so.
    let checked = match checked {
        Ok(_) => {
            let (start, introduction) =
                (peer_hello.start_info.clone(), peer_hello.introduction.clone());
            policy.check_hello(to, start, introduction).await
        }
        Err(rejection) => Err(rejection),
    };
    let checked = checked.and_then(|()| policy.check_feature_level(to, peer_hello.feature_level));
    if let Err(rejection) = checked {
        // The connection closes in any case.
        let _ = write_frame(&mut tls, &Frame::reject(&rejection)).await;
        let _ = tls.shutdown().await;
        return Err(ConnectError::Rejected(rejection));
    }
    shared.report_address(&peer_hello);
    decoder.set_body_max(ITEM_BYTES_MAX);
    Ok((tls, decoder, peer_hello))
}

/// Writes one frame directly, before the connection has a frame queue.
pub(crate) async fn write_frame(
    to: &mut (impl AsyncWrite + Unpin),
    frame: &Frame,
) -> std::io::Result<()> {
    let mut bytes = Vec::with_capacity(frame.header().len() + frame.body.len());
    bytes.extend_from_slice(&frame.header());
    bytes.extend_from_slice(&frame.body);
    to.write_all(&bytes).await?;
    to.flush().await
}
