//! Relays connections through a third node when the direct path is down.
//!
//! ```text
//! origin ──TLS: relay frame──▶ relay ──TCP──▶ target
//!        ═══════════ TLS, hellos, frames ═══════════
//! ```
//!
//! The relay copies bytes between two sockets. The origin and target authenticate each other end to
//! end, so the relay can neither read nor forge requests. A
//! relay accepts only members, connects only to members, and always connects directly, so there is
//! at most one hop.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::select_ok};
use mailrook_types::NodeId;
use rand::seq::SliceRandom;
use tokio::{io::copy_bidirectional, net::TcpStream, sync::SemaphorePermit, time::timeout};
use tokio_rustls::server::TlsStream;

use super::{
    ConnectError,
    accept::reject,
    dial::{SecureStream, connect_directly, secure, write_frame},
    frame::{Frame, FrameDecoder, FrameKind, TEXT_BYTES_MAX},
    peer::ClusterPeer,
    tcp,
    tls_network::NetworkState,
};
use crate::{LinkState, NodeName, TrafficClass};

/// Maximum number of connections that a node relays concurrently: all classes, in both directions,
/// for 32 broken links.
pub(crate) const RELAYED_CONNECTIONS_MAX: usize = 256;

/// Head start of the direct path, as for IPv6 in Happy Eyeballs (RFC 8305 §5).
const DIRECT_HEAD_START: Duration = Duration::from_millis(250);

/// Number of relays tried in parallel, because some may have broken links that have not been
/// detected yet.
const RELAYS_TRIED_MAX: usize = 3;

/// Timeout for a relay to admit the origin and connect to the target.
const RELAY_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to a peer directly or, if that fails or is slow, through a relay. If both fail, returns
/// the direct path's error.
///
/// The paths race only until the TLS handshake completes, because a second hello would make the
/// peer close the first connection.
pub(crate) async fn connect_by_any_route(
    shared: &NetworkState,
    peer: &ClusterPeer,
) -> Result<SecureStream, ConnectError> {
    let mut direct = pin!(connect_directly(shared, peer));
    let mut relayed = pin!(connect_through_any(shared, peer.node));
    let direct = match timeout(DIRECT_HEAD_START, &mut direct).await {
        Ok(result) => result,
        Err(_) => tokio::select! {
            biased;
            result = &mut direct => result,
            stream = &mut relayed => return match stream {
                Some(stream) => Ok(stream),
                None => direct.await,
            },
        },
    };
    match direct {
        Ok(stream) => Ok(stream),
        Err(error) => relayed.await.ok_or(error),
    }
}

async fn connect_through_any(shared: &NetworkState, to: NodeId) -> Option<SecureStream> {
    let mut relays = shared.topology().relays_to(to);
    if relays.is_empty() {
        return None;
    }
    relays.shuffle(&mut rand::rng());
    relays.truncate(RELAYS_TRIED_MAX);
    let attempts: Vec<_> =
        (relays.into_iter()).map(|relay| connect_through(shared, relay, to).boxed()).collect();
    match select_ok(attempts).await {
        Ok((stream, _slower)) => Some(stream),
        Err(error) => {
            tracing::debug!(peer = %NodeName(to), cause = error.to_string(), "cannot connect through any relay");
            None
        }
    }
}

/// Connects to `to` through `relay`.
pub(crate) async fn connect_through(
    shared: &NetworkState,
    relay: NodeId,
    to: NodeId,
) -> Result<SecureStream, ConnectError> {
    let connecting = async {
        let peer = shared.known_peer(relay);
        let peer = peer.ok_or_else(|| ConnectError::other("the peer was removed"))?;
        let mut outer = connect_directly(shared, &peer).await?;
        let hello = shared.hello(relay, TrafficClass::Consensus).encode();
        let request = Frame::new(FrameKind::Relay, to.0, hello);
        let exchange = async {
            let written = write_frame(&mut outer.tls, &request).await;
            written.map_err(ConnectError::other)?;
            // The relay sends nothing after its response until this node starts the inner
            // handshake, so no bytes are left in the decoder.
            let mut decoder = FrameDecoder::new(TEXT_BYTES_MAX);
            let answer = decoder.read(&mut outer.tls).await;
            answer.map_err(ConnectError::other)
        };
        let answer = timeout(RELAY_TIMEOUT, exchange).await;
        let answer = answer.map_err(|_| ConnectError::other("the relay timed out"))??;
        if answer.kind != FrameKind::Relayed {
            let cause = format!("the relay refused: {}", answer.rejection());
            return Err(ConnectError::Other(cause));
        }
        secure(shared, to, Box::new(outer.tls), Some(relay)).await
    };
    // Never report `Refused`, because only a direct attempt can show that a process has exited.
    let failed =
        |error: ConnectError| ConnectError::other(format!("via {}: {error}", NodeName(relay)));
    connecting.await.map_err(failed)
}

/// Relays the connection of an admitted node to `to`, until either side closes it.
pub(crate) async fn serve(
    shared: &NetworkState,
    mut origin: TlsStream<TcpStream>,
    to: NodeId,
) -> Result<(), ConnectError> {
    let (mut target, _permit) = match connect_to_target(shared, to).await {
        Ok(connected) => connected,
        Err(error) => return Err(reject(&mut origin, error.to_string().into()).await),
    };
    let relaying = async {
        let accepted = Frame::new(FrameKind::Relayed, 0, Bytes::new());
        write_frame(&mut origin, &accepted).await?;
        copy_bidirectional(&mut origin, &mut target).await
    };
    if let Err(error) = relaying.await {
        tracing::debug!(peer = %NodeName(to), %error, "a relayed connection was lost");
    }
    Ok(())
}

async fn connect_to_target(
    shared: &NetworkState,
    to: NodeId,
) -> Result<(TcpStream, SemaphorePermit<'_>), ConnectError> {
    let peer = shared.known_peer(to).filter(|peer| {
        let connection = peer.live_connection();
        peer.watch_link() == LinkState::Up && connection.is_some_and(|live| live.relay().is_none())
    });
    // Do not use the advertised address, which a member could point at any service that the relay
    // can reach.
    let address = peer.and_then(|peer| peer.verified_address());
    let address = address
        .ok_or_else(|| ConnectError::Other(format!("no direct connection to {}", NodeName(to))))?;
    let permit = shared.relay_permits.try_acquire();
    let permit = permit.map_err(|_| ConnectError::other("too many relayed connections"))?;
    let target = tcp::connect(&address.to_string(), |_| {}).await?;
    Ok((target, permit))
}
