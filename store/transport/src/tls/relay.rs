//! Connections through a third node, where the direct path is broken.
//!
//! ```text
//! origin ──TLS: relay frame──▶ relay ──TCP──▶ target
//!        ═══════════ TLS, hellos, frames ═══════════
//! ```
//!
//! The relay copies bytes between two sockets. Origin and target authenticate each other as on a direct connection, so
//! the relay can neither read nor forge a request, and the target needs no support for relaying. A relay serves only
//! members, connects only to members, and always directly: there is one hop at most.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, future::select_ok};
use mailrook_types::NodeId;
use rand::seq::SliceRandom;
use tokio::{io::copy_bidirectional, net::TcpStream, sync::SemaphorePermit, time::timeout};
use tokio_rustls::server::TlsStream;

use super::{
    accept::reject,
    dial::{SecureStream, connect_directly, secure, write_frame},
    frame::{Frame, FrameDecoder, FrameKind, TEXT_BYTES_MAX},
    peer::ClusterPeer,
    tcp::{self, ConnectError},
    tls_network::NetworkState,
};
use crate::{LinkState, NodeName, TrafficClass};

/// Most connections that a node relays at once: all classes in both directions of 32 broken links.
pub(crate) const RELAYED_CONNECTIONS_MAX: usize = 256;

/// Head start of the direct path, as for IPv6 in Happy Eyeballs (RFC 8305 §5).
const DIRECT_HEAD_START: Duration = Duration::from_millis(250);

/// Relays that are tried at once. Some may have broken links that nobody has noticed yet.
const RELAYS_TRIED_MAX: usize = 3;

/// Time for a relay to check the origin and to connect to the target.
const RELAY_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to a peer directly or, if that fails or takes long, through a relay. The error is the direct path's.
///
/// The paths race only up to the TLS handshake. A second hello would make the peer close the first connection.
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
    if !shared.is_relaying_enabled() {
        return None;
    }
    let mut relays = shared.topology().relays_to(to);
    if relays.is_empty() {
        return None;
    }
    relays.shuffle(&mut rand::rng());
    relays.truncate(RELAYS_TRIED_MAX);
    let attempts: Vec<_> = (relays.into_iter())
        .map(|relay| connect_through(shared, relay, to).boxed())
        .collect();
    match select_ok(attempts).await {
        Ok((stream, _slower)) => Some(stream),
        Err(error) => {
            tracing::debug!(peer = %NodeName(to), cause = error.cause, "no relay connects");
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
        let peer = shared.known_peer(relay).ok_or("it was removed")?;
        let outer = connect_directly(shared, &peer).await;
        let mut outer = outer.map_err(|error| error.cause)?;
        let hello = shared.hello(TrafficClass::Consensus).encode();
        let request = Frame::new(FrameKind::Relay, to.0, hello);
        let exchange = async {
            let written = write_frame(&mut outer.tls, &request).await;
            written.map_err(|error| error.to_string())?;
            // Nothing follows the answer before this node begins the inner handshake, so the decoder keeps no bytes.
            let mut decoder = FrameDecoder::new(TEXT_BYTES_MAX);
            let answer = decoder.read(&mut outer.tls).await;
            answer.map_err(|error| error.to_string())
        };
        let answer = timeout(RELAY_TIMEOUT, exchange).await;
        let answer = answer.map_err(|_| "it does not answer".to_owned())??;
        if answer.kind != FrameKind::Relayed {
            return Err(format!("it says: {}", answer.rejection()));
        }
        let inner = secure(shared, to, Box::new(outer.tls), Some(relay)).await;
        inner.map_err(|error| error.cause)
    };
    // Never `refused`: only a direct attempt shows that a process has ended.
    let failed =
        |cause: String| ConnectError::other(format!("through {}: {cause}", NodeName(relay)));
    connecting.await.map_err(failed)
}

/// Relays the connection of an admitted node to `to`, until either side closes it.
pub(crate) async fn serve(
    shared: &NetworkState,
    mut origin: TlsStream<TcpStream>,
    to: NodeId,
) -> Result<(), String> {
    let (mut target, _permit) = match connect_to_target(shared, to).await {
        Ok(connected) => connected,
        Err(cause) => {
            reject(&mut origin, &cause.as_str().into()).await;
            return Err(cause);
        }
    };
    let relaying = async {
        let accepted = Frame::new(FrameKind::Relayed, 0, Bytes::new());
        write_frame(&mut origin, &accepted).await?;
        copy_bidirectional(&mut origin, &mut target).await
    };
    if let Err(error) = relaying.await {
        tracing::debug!(peer = %NodeName(to), %error, "a relayed connection broke");
    }
    Ok(())
}

async fn connect_to_target(
    shared: &NetworkState,
    to: NodeId,
) -> Result<(TcpStream, SemaphorePermit<'_>), String> {
    let peer = shared.known_peer(to).filter(|peer| {
        let connection = peer.live_connection();
        peer.watch_link() == LinkState::Up && connection.is_some_and(|live| live.relay().is_none())
    });
    // Not the advertised address: a member could name any service that the relay reaches.
    let address = peer.and_then(|peer| peer.verified_address());
    let address = address.ok_or_else(|| format!("no direct connection to {}", NodeName(to)))?;
    let permit = shared.relay_permits.try_acquire();
    let permit = permit.map_err(|_| "too many connections are relayed".to_owned())?;
    let target = tcp::connect(&address.to_string(), |_| {}).await;
    Ok((target.map_err(|error| error.cause)?, permit))
}
