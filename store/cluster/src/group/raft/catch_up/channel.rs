//! Stream of a catch-up. Both sides send empty items while they work, so that no timeout depends on the size
//! of the state or on the rate limit.

use std::{io, time::Duration};

use bytes::Bytes;
use mailrook_kv::{decode, encode};
use mailrook_transport::NodeChannel;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// Time without any item after which the other node counts as gone.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time without a message after which the other node's disk counts as hanging. A step takes seconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Stream of messages.
pub(super) struct CatchUpChannel(pub(super) NodeChannel);

impl CatchUpChannel {
    /// Sends a message, and returns its length.
    pub(super) async fn send(&self, message: &(impl Serialize + Sync)) -> io::Result<usize> {
        let item = Bytes::from(encode(message));
        let len = item.len();
        match timeout(STALL_TIMEOUT, self.0.outgoing.send(item)).await {
            Ok(Ok(())) => Ok(len),
            _ => Err(broken()),
        }
    }

    /// Receives a message with its length.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<(T, usize)> {
        let item = timeout(STALL_TIMEOUT, self.next_item()).await;
        let item = item.map_err(|_| io::Error::other("the other node makes no progress"))??;
        Ok((decode(&item).map_err(io::Error::other)?, item.len()))
    }

    async fn next_item(&mut self) -> io::Result<Bytes> {
        loop {
            let item = timeout(SILENCE_TIMEOUT, self.0.incoming.recv()).await;
            let item = item.map_err(|_| io::Error::other("the other node is silent"))?;
            let item = item.ok_or_else(broken)?;
            if !item.is_empty() {
                return Ok(item);
            }
        }
    }

    /// Future that keeps the stream alive for as long as it is polled. It never ends.
    pub(super) fn keep_alive(&self) -> impl Future<Output = std::convert::Infallible> + use<> {
        let outgoing = self.0.outgoing.clone();
        async move {
            loop {
                tokio::time::sleep(KEEPALIVE_INTERVAL).await;
                // A full stream is not silent, and the next message notices a broken one.
                let _ = outgoing.try_send(Bytes::new());
            }
        }
    }
}

fn broken() -> io::Error {
    io::Error::other("the connection broke")
}

/// Error for a message that does not answer the last one.
pub(super) fn out_of_turn() -> io::Error {
    io::Error::other("the other node's message does not fit the request")
}
