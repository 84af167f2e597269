//! Formation requests, between machines that share no CA yet.
//!
//! The client accepts any certificate, sends one form frame, and receives a joined or reject frame.
//! TLS authenticates neither side, so both must prove their identity in the frames' opaque bodies,
//! and tie that proof to the [`ChannelBinding`].

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use mailrook_types::NodeId;
use rustls::{ConnectionCommon, pki_types::ServerName};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use super::{
    ConnectError, JOIN_BYTES_MAX, TlsCredentials,
    accept::{ACCEPT_RETRY_DELAY, HANDSHAKE_TIMEOUT, read_first_frame, reject},
    dial::{no_answer, write_frame},
    frame::{Frame, FrameDecoder, FrameKind, printable_text},
    handshake_slots::{HandshakeSlot, HandshakeSlots, HandshakeSource},
    join_request::{ANY_MEMBER, MEMBER_TIMEOUT, REQUEST_TIMEOUT, connector},
    tcp,
};
use crate::{ClusterCa, ClusterCertificateError, NodePrivateKey, NodeRequestError};

/// Cluster ID in the throwaway certificate of a machine that belongs to no cluster.
pub(crate) const NO_CLUSTER: u128 = 0;

/// Value that only the two ends of one TLS session know: `tls-exporter` (RFC 9266 §2).
pub type ChannelBinding = [u8; 32];

/// Handler for formation requests.
pub trait FormationHandler: Send + Sync + 'static {
    /// Handles an unauthenticated request. The text of an error is sent to the client.
    fn handle_formation(
        &self,
        binding: ChannelBinding,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, NodeRequestError>>;
}

/// Client side of one formation request.
pub struct FormationConnection {
    tls: tokio_rustls::client::TlsStream<TcpStream>,
    binding: ChannelBinding,
}

impl FormationConnection {
    /// Connects to the cluster port at `address` (`host:port`), without authenticating the server.
    pub async fn open(address: &str) -> Result<FormationConnection, ConnectError> {
        let tcp = tcp::connect(address, |_| {}).await?;
        let connector = connector(None).map_err(ConnectError::other)?;
        let name = ServerName::try_from(ANY_MEMBER).map_err(ConnectError::other)?;
        let tls = timeout(HANDSHAKE_TIMEOUT, connector.connect(name, tcp)).await;
        let tls = tls.map_err(|_| no_answer())?.map_err(ConnectError::Tls)?;
        let binding = export_binding(tls.get_ref().1)?;
        Ok(FormationConnection { tls, binding })
    }

    /// Channel binding of this session.
    pub fn binding(&self) -> ChannelBinding {
        self.binding
    }

    /// Sends the request, and returns the response.
    pub async fn call(mut self, request: Bytes) -> Result<Bytes, ConnectError> {
        let exchange = async {
            let frame = Frame::new(FrameKind::Form, 0, request);
            let written = write_frame(&mut self.tls, &frame).await;
            written.map_err(ConnectError::other)?;
            let mut decoder = FrameDecoder::new(JOIN_BYTES_MAX);
            let read = decoder.read(&mut self.tls).await;
            read.map_err(ConnectError::other)
        };
        let response = timeout(REQUEST_TIMEOUT, exchange).await;
        let response = response.map_err(|_| ConnectError::other("the request timed out"))??;
        match response.kind {
            FrameKind::Joined => Ok(response.body),
            FrameKind::Reject => Err(ConnectError::Other(printable_text(&response.body))),
            _ => Err(ConnectError::other("protocol error")),
        }
    }
}

/// Serves the cluster port of a machine that belongs to no cluster yet.
pub struct FormationServer {
    acceptor: TlsAcceptor,
    handler: Arc<dyn FormationHandler>,
}

impl FormationServer {
    /// Creates a server with a throwaway certificate.
    pub fn new(
        handler: Arc<dyn FormationHandler>,
    ) -> Result<FormationServer, ClusterCertificateError> {
        let ca = ClusterCa::generate(NO_CLUSTER)?;
        let key = NodePrivateKey::generate()?;
        let certificate = ca.sign(NodeId(0), &key.public_key_der(), Duration::ZERO)?;
        let trusted = std::slice::from_ref(ca.certificate());
        let tls = TlsCredentials::new(certificate, &key, trusted)?.build_tls()?;
        let acceptor = tls.acceptor;
        Ok(FormationServer { acceptor, handler })
    }

    /// Serves requests. Dropping the future closes the listener and its connections.
    pub async fn serve(&self, listener: TcpListener) -> Infallible {
        let slots = Arc::new(HandshakeSlots::default());
        let mut connections = FuturesUnordered::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                Some(_) = connections.next() => continue,
            };
            let Ok((tcp, from)) = accepted else {
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            if let Some(slot) = slots.admit(HandshakeSource::of(from.ip(), false)) {
                connections.push(self.handle(tcp, slot));
            }
        }
    }

    async fn handle(&self, tcp: TcpStream, _slot: HandshakeSlot) -> Result<(), ConnectError> {
        let first = read_first_frame(self.acceptor.clone(), tcp);
        let first = timeout(HANDSHAKE_TIMEOUT, first).await;
        let (mut tls, _, frame) = first.map_err(|_| no_answer())??;
        if frame.kind != FrameKind::Form {
            return Err(reject(&mut tls, "this node belongs to no cluster yet".into()).await);
        }
        answer(&*self.handler, tls, frame.body).await
    }
}

/// Serves one formation request.
pub(crate) async fn answer(
    handler: &dyn FormationHandler,
    mut tls: TlsStream<TcpStream>,
    request: Bytes,
) -> Result<(), ConnectError> {
    let binding = export_binding(tls.get_ref().1)?;
    let handled = timeout(MEMBER_TIMEOUT, handler.handle_formation(binding, request)).await;
    let too_slow = NodeRequestError::unavailable("the cluster did not respond in time");
    let response = match handled.unwrap_or(Err(too_slow)) {
        Ok(response) => Frame::new(FrameKind::Joined, 0, response),
        Err(cause) => return Err(reject(&mut tls, cause.to_string().into()).await),
    };
    let written = async {
        write_frame(&mut tls, &response).await?;
        tls.shutdown().await
    };
    let written = timeout(MEMBER_TIMEOUT, written).await;
    (written.map_err(ConnectError::other)?).map_err(ConnectError::other)
}

fn export_binding<D>(session: &ConnectionCommon<D>) -> Result<ChannelBinding, ConnectError> {
    let exported = session.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None);
    exported.map_err(ConnectError::other)
}
