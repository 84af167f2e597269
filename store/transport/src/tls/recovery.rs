//! Recovery requests, between nodes that hold certificates of one cluster.
//!
//! They bypass the hellos, because a recovery must also reach nodes that the others refuse. Each has
//! its own connection: an empty recover frame and its echo, then one request and its reply.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_types::NodeId;
use rustls::pki_types::CertificateDer;
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};
use tokio_rustls::server::TlsStream;

use super::{
    ConnectError,
    accept::{HANDSHAKE_TIMEOUT, reject},
    dial::{secure, write_frame},
    frame::{Frame, FrameDecoder, FrameKind},
    tcp,
    tls_network::NetworkState,
};
use crate::{ITEM_BYTES_MAX, certificate::certified_node};

/// Time for one request with its reply: 8 MiB at 1 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(70);

/// Handler for recovery requests.
pub trait RecoveryHandler: Send + Sync + 'static {
    /// Handles a request from an authenticated node, which may have been removed.
    fn handle_recovery(&self, from: NodeId, request: Bytes) -> BoxFuture<'_, Bytes>;
}

/// Reason why a recovery request got no reply.
#[derive(Debug)]
pub enum RecoveryCallError {
    /// Nothing at the address has proved to be the node.
    Silent(ConnectError),
    /// The node runs a release without recovery requests.
    Unsupported,
    /// The node runs, but the request failed.
    Failed(ConnectError),
}

pub(crate) async fn call(
    shared: &NetworkState,
    to: NodeId,
    address: &str,
    request: Bytes,
) -> Result<Bytes, RecoveryCallError> {
    let tcp = tcp::connect(address, |_| {}).await.map_err(RecoveryCallError::Silent)?;
    let secured = secure(shared, to, Box::new(tcp), None).await;
    let mut tls = secured.map_err(RecoveryCallError::Silent)?.tls;
    let mut decoder = FrameDecoder::new(ITEM_BYTES_MAX);
    let mut exchange = async |frame: Frame| {
        let exchanged = timeout(REQUEST_TIMEOUT, async {
            write_frame(&mut tls, &frame).await?;
            decoder.read(&mut tls).await
        });
        let reply = exchanged.await.map_err(ConnectError::other);
        reply.and_then(|read| read.map_err(ConnectError::other)).map_err(RecoveryCallError::Failed)
    };
    if exchange(Frame::new(FrameKind::Recover, 0, Bytes::new())).await?.kind != FrameKind::Recover {
        return Err(RecoveryCallError::Unsupported);
    }
    Ok(exchange(Frame::new(FrameKind::Request, 0, request)).await?.body)
}

/// Serves one request, after the client's recover frame.
pub(crate) async fn answer(
    shared: &NetworkState,
    mut tls: TlsStream<TcpStream>,
    mut decoder: FrameDecoder,
    certificate: &CertificateDer<'_>,
) -> Result<(), ConnectError> {
    let from = certified_node(certificate).filter(|(cluster, _)| *cluster == shared.cluster);
    let (Some((_, from)), Some(handler)) = (from, shared.recovery_handler.get()) else {
        return Err(reject(&mut tls, "this node takes no recovery request".into()).await);
    };
    decoder.set_body_max(ITEM_BYTES_MAX);
    let served = timeout(REQUEST_TIMEOUT + HANDSHAKE_TIMEOUT, async {
        write_frame(&mut tls, &Frame::new(FrameKind::Recover, 0, Bytes::new())).await?;
        let request = decoder.read(&mut tls).await?;
        let reply = handler.handle_recovery(from, request.body).await;
        write_frame(&mut tls, &Frame::new(FrameKind::Reply, 0, reply)).await?;
        Ok::<_, super::frame::ReadError>(tls.shutdown().await?)
    });
    served.await.map_err(ConnectError::other)?.map_err(ConnectError::other)
}
