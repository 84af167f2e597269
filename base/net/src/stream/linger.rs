//! Lingering close (RFC 9112 §9.6). Closing a socket with unread input resets the connection, so a
//! client that is still writing its request would never read the response.

use std::time::Duration;

use tokio::{io::AsyncReadExt, time::timeout};

use super::{Inner, Stream};

/// Total time for discarding input: nginx's `lingering_time`.
const LINGER_TIME_MAX: Duration = Duration::from_secs(30);

/// Timeout for more input: nginx's `lingering_timeout`.
const LINGER_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

impl Stream {
    /// Discards input until the peer closes, goes idle or runs out of time. Call it after shutting
    /// down the write side.
    pub async fn linger(self) {
        let mut transport = match self.inner {
            Inner::Plain(transport) => transport,
            Inner::Tls(tls) => tls.stream.into_inner().0,
        };
        let mut buffer = vec![0; 16 << 10];
        let discard = async {
            while let Ok(Ok(1..)) = timeout(LINGER_IDLE_TIMEOUT, transport.read(&mut buffer)).await
            {
            }
        };
        // The connection is closed either way.
        let _ = timeout(LINGER_TIME_MAX, discard).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::AsyncWriteExt,
        time::{Instant, sleep},
    };

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lingering_ends_for_idle_and_endless_peers() {
        for (pause, limit) in [(60, LINGER_IDLE_TIMEOUT), (1, LINGER_TIME_MAX)] {
            let (server, mut client) = Stream::duplex(64);
            tokio::spawn(async move {
                while client.write_all(b"more").await.is_ok() {
                    sleep(Duration::from_secs(pause)).await;
                }
            });
            let start = Instant::now();
            server.linger().await;
            assert_eq!(start.elapsed().as_secs(), limit.as_secs());
        }
    }
}
