//! Closes a connection and confirms that the peer received all data.
//!
//! The count of acknowledged bytes cannot be read without `unsafe`, but the connection state gives
//! the same information. The FIN is sent last, so its acknowledgement covers all earlier data
//! (RFC 9293 §3.6). The kernel then closes the connection without an error, and the socket no
//! longer has a peer. A peer that disconnected earlier sends a reset, which is an error.

use std::{io, net::Shutdown, time::Duration};

use mailrook_pacing::Backoff;
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UnixStream},
    time::{sleep, timeout},
};

use super::{Inner, Stream, Transport};

/// Time allowed for a TLS peer to close first. Most peers do, and would answer a later close with a
/// reset, which confirms nothing. If the peer waits instead, this side closes after the timeout.
const PEER_CLOSE_TIMEOUT: Duration = Duration::from_millis(300);

/// Maximum interval between polls of the connection state; the first polls are more frequent.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

impl Stream {
    /// Closes the connection. Returns true if the peer's kernel acknowledged all data written.
    /// `false` means unknown: the connection failed, or the timeout `patience` expired.
    ///
    /// Behind a load balancer that terminates TCP, the peer is the load balancer.
    pub async fn close_acknowledged(mut self, patience: Duration) -> bool {
        timeout(patience, self.close()).await.unwrap_or(false)
    }

    async fn close(&mut self) -> bool {
        let (transport, is_ended) =
            match &mut self.inner {
                Inner::Plain(transport) => (transport, false),
                Inner::Tls(tls) => {
                    let is_ended =
                        match timeout(PEER_CLOSE_TIMEOUT, discard_input(tls.stream.get_mut().0))
                            .await
                        {
                            Ok(Ok(())) => false,
                            Ok(Err(_)) => return false,
                            // RFC 8446 §6.1: the peer may be waiting for our close_notify. This
                            // also sends the FIN.
                            Err(_) => tls.stream.shutdown().await.is_ok(),
                        };
                    (tls.stream.get_mut().0, is_ended)
                }
            };
        match transport {
            // After a reset, there is no connection left to shut down.
            Transport::Tcp(tcp) => {
                let is_ended = is_ended || SockRef::from(&*tcp).shutdown(Shutdown::Write).is_ok();
                is_ended && wait_until_acknowledged(tcp).await
            }
            Transport::Unix(unix) => wait_until_read(unix).await,
            // There is no way to tell how much the other end has read.
            Transport::Duplex(_) => false,
        }
    }
}

/// Reads and discards input until EOF.
async fn discard_input(transport: &mut Transport) -> io::Result<()> {
    let mut unwanted = [0; 512];
    while transport.read(&mut unwanted).await? > 0 {}
    Ok(())
}

/// Waits until the kernel has fully closed a connection after sending the FIN.
async fn wait_until_acknowledged(tcp: &TcpStream) -> bool {
    let mut backoff = Backoff::new(Duration::from_millis(1), POLL_INTERVAL_MAX);
    // `peer_addr` fails with `ENOTCONN` once the connection is closed.
    while tcp.peer_addr().is_ok() {
        sleep(backoff.next_delay()).await;
    }
    matches!(tcp.take_error(), Ok(None))
}

/// Waits until the peer has read all data. If the peer closes a Unix socket with unread data, the
/// next read on this side fails.
async fn wait_until_read(unix: &mut UnixStream) -> bool {
    // A failed shutdown shows up in the following read.
    let _ = unix.shutdown().await;
    let mut unwanted = [0; 512];
    loop {
        match unix.read(&mut unwanted).await {
            Ok(0) => return true,
            Ok(_) => {}
            Err(_) => return false,
        }
    }
}
