//! Copies bytes between a client and its back end after the login.
//!
//! Bytes pass through a buffer on the stack. Only those that the receiver does not take at once are
//! kept, at most [`READ_BYTES`] for each direction, and nothing more is read until they are sent. An
//! idle session holds no buffer.

use std::{
    future::poll_fn,
    io,
    mem::{MaybeUninit, take},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_imap_client::RawConnection;
use mailrook_imap_server::{BackendSession, RelayedClient};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf},
    time::{Instant, sleep, timeout},
};

/// Size of one read: two TLS records (RFC 8446 §5.1).
const READ_BYTES: usize = 32 << 10;

/// Time without data from the back end after which a closing session assumes that the last
/// response is complete.
const QUIET_TIME: Duration = Duration::from_millis(250);

/// Timeout for closing the client's connection, in case the client has stopped reading.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Connection to a back end that has accepted a login.
#[derive(Debug)]
pub(super) struct Relay {
    connection: RawConnection,
    capabilities: String,
}

/// One direction of a relay.
#[derive(Default)]
struct Pipe {
    /// Bytes that were read, of which the first `sent` are written.
    pending: Vec<u8>,
    sent: usize,
    needs_flush: bool,
    is_at_end: bool,
    is_closed: bool,
    /// True if bytes were written since this was last reset.
    has_moved: bool,
}

impl Relay {
    pub(super) fn new(connection: RawConnection, capabilities: &[String]) -> Relay {
        // After UNAUTHENTICATE, the next login would not be routed or throttled.
        let names = capabilities.iter().map(String::as_str);
        let names = names.filter(|name| !name.eq_ignore_ascii_case("UNAUTHENTICATE"));
        Relay { connection, capabilities: names.collect::<Vec<_>>().join(" ") }
    }
}

impl BackendSession for Relay {
    fn capabilities(&self) -> &str {
        &self.capabilities
    }

    fn relay(self: Box<Self>, mut client: RelayedClient) -> BoxFuture<'static, ()> {
        let mut backend = self.connection;
        Box::pin(async move {
            let overdue = client.end_signal.clone().wait_until_overdue();
            let end = tokio::select! {
                biased;
                () = overdue => Err(io::ErrorKind::TimedOut.into()),
                end = copy(&mut client, &mut backend) => end,
            };
            drop(backend);
            match end {
                Ok(()) => drop(timeout(CLOSE_TIMEOUT, client.stream.shutdown()).await),
                Err(error) => tracing::debug!(%error, "the proxied session failed"),
            }
        })
    }
}

async fn copy(client: &mut RelayedClient, backend: &mut RawConnection) -> io::Result<()> {
    let mut upstream = Pipe::new(take(&mut client.unread));
    let mut downstream = Pipe::new([take(&mut client.unsent), take(&mut backend.unread)].concat());
    let (near, far) = (&mut client.stream, &mut backend.stream);
    // Timeouts are checked at intervals, so that traffic touches no timer.
    let interval = client.write_timeout.min(client.idle_timeout);
    let mut tick = pin!(sleep(interval));
    let mut active_at = Instant::now();
    loop {
        let both = poll_fn(|cx| {
            // If the back end has stopped reading, its remaining output is still relayed.
            if let Poll::Ready(Err(_)) = upstream.poll_copy_and_close(cx, near, far) {
                upstream.is_closed = true;
            }
            downstream.poll_copy(cx, far, near)
        });
        tokio::select! {
            biased;
            _ = client.end_signal.wait_for_request() => break,
            end = both => return end,
            () = &mut tick => {}
        }
        let (has_sent, has_received) =
            (take(&mut upstream.has_moved), take(&mut downstream.has_moved));
        if has_sent || has_received {
            active_at = Instant::now();
        }
        let is_abandoned = upstream.is_closed && !has_sent;
        let is_stuck = !has_received && (downstream.is_blocked() || is_abandoned);
        if is_stuck || active_at.elapsed() >= client.idle_timeout {
            return Err(io::ErrorKind::TimedOut.into());
        }
        tick.as_mut().reset(Instant::now() + interval);
    }
    // No further input reaches the back end, but a response in progress is completed. There is no
    // BYE: it could land inside a literal.
    loop {
        downstream.has_moved = false;
        let rest = poll_fn(|cx| downstream.poll_copy(cx, far, near));
        match timeout(QUIET_TIME, rest).await {
            Ok(end) => return end,
            Err(_) if downstream.has_moved || downstream.is_blocked() => {}
            Err(_) => return Ok(()),
        }
    }
}

impl Pipe {
    fn new(pending: Vec<u8>) -> Pipe {
        Pipe { pending, ..Pipe::default() }
    }

    fn is_blocked(&self) -> bool {
        self.needs_flush || self.sent < self.pending.len()
    }

    /// Like [`Pipe::poll_copy`], and then propagates the end of the stream.
    fn poll_copy_and_close(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        if !self.is_closed {
            ready!(self.poll_copy(cx, from, to))?;
            ready!(Pin::new(to).poll_shutdown(cx))?;
            self.is_closed = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Copies until `from` ends or fails, and all data is flushed. Returns only the errors of `to`.
    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        loop {
            while self.sent < self.pending.len() {
                let written = ready!(Pin::new(&mut *to).poll_write(cx, &self.pending[self.sent..]));
                self.sent += self.count_written(written)?;
            }
            (self.pending, self.sent) = (Vec::new(), 0);
            if self.is_at_end {
                return self.poll_flush(cx, to);
            }
            let mut storage = [MaybeUninit::uninit(); READ_BYTES];
            let mut buffer = ReadBuf::uninit(&mut storage);
            let Poll::Ready(read) = Pin::new(&mut *from).poll_read(cx, &mut buffer) else {
                ready!(self.poll_flush(cx, to))?;
                return Poll::Pending;
            };
            let bytes = buffer.filled();
            if read.is_err() || bytes.is_empty() {
                self.is_at_end = true;
                continue;
            }
            let count = match Pin::new(&mut *to).poll_write(cx, bytes) {
                Poll::Ready(written) => self.count_written(written)?,
                Poll::Pending => 0,
            };
            self.pending = bytes[count..].to_vec();
        }
    }

    fn count_written(&mut self, written: io::Result<usize>) -> io::Result<usize> {
        (self.needs_flush, self.has_moved) = (true, true);
        match written? {
            0 => Err(io::ErrorKind::WriteZero.into()),
            count => Ok(count),
        }
    }

    fn poll_flush(
        &mut self,
        cx: &mut Context<'_>,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        if self.needs_flush {
            ready!(Pin::new(to).poll_flush(cx))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use mailrook_net::{
        ClientConnection, ConnectionLimiter, ConnectionLimits, PeerAddress, SessionId,
        SessionRegistry, ShutdownTrigger, Stream,
    };
    use tokio::{io::AsyncReadExt, task::JoinHandle};

    use super::*;

    const CAPACITY: usize = 1000;
    const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
    const IDLE_TIMEOUT: Duration = Duration::from_secs(1800);

    /// Starts a relay. Returns the ends of the client and of the back end.
    fn start() -> (Stream, Stream, ShutdownTrigger, JoinHandle<()>) {
        let ((client, near), (far, backend)) = (Stream::duplex(CAPACITY), Stream::duplex(CAPACITY));
        let (trigger, shutdown) = ShutdownTrigger::new();
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let connection = ClientConnection {
            stream: near,
            peer: PeerAddress::Unix,
            id: SessionId::next(),
            permit: limiter.admit(None).unwrap(),
            shutdown: shutdown.clone(),
        };
        let registration = SessionRegistry::new().register("imap", &connection);
        let raw = RawConnection { stream: Box::new(far), unread: b"+".to_vec() };
        let relay = Box::new(Relay::new(raw, &[])).relay(RelayedClient {
            stream: connection.stream,
            unread: b"early ".to_vec(),
            unsent: b"OK".to_vec(),
            end_signal: registration.end_signal(shutdown),
            idle_timeout: IDLE_TIMEOUT,
            write_timeout: WRITE_TIMEOUT,
        });
        (client, backend, trigger, tokio::spawn(relay))
    }

    async fn read_all(stream: &mut Stream) -> Vec<u8> {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        bytes
    }

    #[tokio::test(start_paused = true)]
    async fn all_bytes_arrive_in_order_after_a_half_close() {
        let (mut client, mut backend, _trigger, _) = start();
        let data: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        let send = async {
            client.write_all(&data).await.unwrap();
            client.shutdown().await.unwrap();
            read_all(&mut client).await
        };
        let echo = async {
            let received = read_all(&mut backend).await;
            backend.write_all(&received).await.unwrap();
            backend.shutdown().await.unwrap();
        };
        let (echoed, ()) = tokio::join!(send, echo);
        assert!(echoed == [b"OK+early ".as_slice(), &data].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_does_not_read_blocks_the_back_end_and_is_dropped() {
        let (_client, mut backend, _trigger, relay) = start();
        let (begun, mut accepted) = (Instant::now(), 0);
        while let Ok(count) = backend.write(&[0; 100]).await {
            accepted += count;
            assert!(accepted <= READ_BYTES + 2 * CAPACITY);
        }
        relay.await.unwrap();
        assert!((WRITE_TIMEOUT..=2 * WRITE_TIMEOUT).contains(&begun.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_session_ends_only_after_the_idle_timeout() {
        let (_client, _backend, _trigger, relay) = start();
        let begun = Instant::now();
        relay.await.unwrap();
        assert!((IDLE_TIMEOUT..IDLE_TIMEOUT + 2 * WRITE_TIMEOUT).contains(&begun.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_completes_the_response_and_passes_on_no_more_input() {
        let (mut client, mut backend, trigger, _) = start();
        sleep(QUIET_TIME).await;
        trigger.shut_down();
        client.write_all(b"late").await.unwrap();
        for _ in 0..5 {
            sleep(QUIET_TIME / 2).await;
            backend.write_all(b"x").await.unwrap();
        }
        assert_eq!(read_all(&mut client).await, b"OK+xxxxx");
        assert_eq!(read_all(&mut backend).await, b"early ");
    }
}
