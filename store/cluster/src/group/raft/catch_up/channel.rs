//! Message stream for a catch-up. Both sides send empty keepalive items while they work, so that
//! timeouts are independent of the state size and the rate limit.

use std::{io, time::Duration};

use bytes::Bytes;
use mailrook_kv::{decode, encode};
use mailrook_transport::NodeChannel;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Idle timeout, after which the peer is considered dead. Keepalives reset it.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum time that the peer may send only keepalives before its disk is considered hung. A step
/// normally takes seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Typed message channel between a leader and a replica that is catching up.
pub(super) struct CatchUpChannel(pub(super) NodeChannel);

impl CatchUpChannel {
    /// Sends a message and returns its encoded size.
    pub(super) async fn send(&self, message: &(impl Serialize + Sync)) -> io::Result<usize> {
        let item = Bytes::from(encode(message));
        let len = item.len();
        match timeout(STALL_TIMEOUT, self.0.outgoing.send(item)).await {
            Ok(Ok(())) => Ok(len),
            _ => Err(broken()),
        }
    }

    /// Receives a message and returns it with its encoded size.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<(T, usize)> {
        let item = timeout(STALL_TIMEOUT, self.next_item()).await;
        let item =
            item.map_err(|_| io::Error::other("timed out waiting for the peer to make progress"))??;
        Ok((decode(&item).map_err(io::Error::other)?, item.len()))
    }

    async fn next_item(&mut self) -> io::Result<Bytes> {
        loop {
            let item = timeout(SILENCE_TIMEOUT, self.0.incoming.recv()).await;
            let item =
                item.map_err(|_| io::Error::other("timed out waiting for data from the peer"))?;
            let item = item.ok_or_else(broken)?;
            if !item.is_empty() {
                return Ok(item);
            }
        }
    }

    /// Returns a future that sends keepalives for as long as it is polled. It never completes.
    pub(super) fn keep_alive(&self) -> impl Future<Output = std::convert::Infallible> + use<> {
        let outgoing = self.0.outgoing.clone();
        async move {
            loop {
                tokio::time::sleep(KEEPALIVE_INTERVAL).await;
                // Ignore errors: a full stream needs no keepalive, and the next message detects a
                // closed one.
                let _ = outgoing.try_send(Bytes::new());
            }
        }
    }
}

fn broken() -> io::Error {
    io::Error::other("connection lost")
}

/// Error for a reply that refers to ranges or records that were not requested.
pub(super) fn out_of_range() -> io::Error {
    io::Error::other("protocol violation by the peer: the reply is outside the requested range")
}
