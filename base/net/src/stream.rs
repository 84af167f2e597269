//! One stream type for TCP, unix sockets and tests, with TLS over each.

use std::{
    fmt, io,
    mem::MaybeUninit,
    os::fd::{AsRawFd, RawFd},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use rustls::ProtocolVersion;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream, Interest, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::server::TlsStream;

use crate::{TlsAcceptor, TlsError, tls::CompletedHandshake};

/// Byte stream of a connection. Unbuffered, except by TLS.
pub struct Stream {
    inner: Inner,
    byte_counters: Arc<ByteCounters>,
}

/// Bytes read and written by a session, excluding TLS overhead.
#[derive(Debug, Default)]
pub struct ByteCounters {
    received: AtomicU64,
    sent: AtomicU64,
}

impl ByteCounters {
    /// Number of bytes that the session has read.
    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Number of bytes that the session has written.
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    fn count_sent(&self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(count)) = written {
            self.sent.fetch_add(*count as u64, Ordering::Relaxed);
        }
    }
}

enum Inner {
    Plain(Transport),
    Tls(Box<TlsTransport>),
}

enum Transport {
    Tcp(TcpStream),
    Unix(UnixStream),
    Duplex(DuplexStream),
}

/// TLS connection, boxed so that plaintext streams use less memory.
struct TlsTransport {
    stream: TlsStream<Transport>,
    end_point: Option<Arc<[u8]>>,
}

/// Properties of a TLS connection, for logs and `Received` fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsInfo {
    /// Protocol version, such as `TLSv1.3`.
    pub version: &'static str,
    /// Cipher suite, such as `TLS13_AES_256_GCM_SHA384`.
    pub cipher: &'static str,
    /// Server name requested by the client (SNI).
    pub server_name: Option<String>,
}

/// Channel binding data for SASL.
#[derive(Clone, Default)]
pub struct TlsChannelBindings {
    /// `tls-exporter` (RFC 9266), for TLS 1.3 only. Older versions require session properties that
    /// rustls does not expose.
    pub exporter: Option<[u8; 32]>,
    /// `tls-server-end-point` (RFC 5929 §4).
    pub server_end_point: Option<Arc<[u8]>>,
}

impl Stream {
    /// Creates an in-memory stream pair with a buffer of `capacity` bytes in each direction.
    pub fn duplex(capacity: usize) -> (Stream, Stream) {
        let (a, b) = tokio::io::duplex(capacity);
        (a.into(), b.into())
    }

    /// Performs the server side of a TLS handshake. The caller must discard anything read after the
    /// client's STARTTLS command (RFC 3207 §4.2, RFC 9051 §6.2.1), so that plaintext is never
    /// treated as protected by TLS.
    ///
    /// On failure, the error is logged and the connection is closed.
    pub async fn start_tls(self, acceptor: &TlsAcceptor) -> Result<Stream, TlsError> {
        match self.inner {
            Inner::Plain(transport) => {
                // Boxed, because the large handshake future would otherwise inflate the session's
                // future.
                let CompletedHandshake { stream, end_point } =
                    Box::pin(acceptor.accept(transport)).await.inspect_err(TlsError::log)?;
                Ok(Stream {
                    inner: Inner::Tls(Box::new(TlsTransport { stream, end_point })),
                    byte_counters: self.byte_counters,
                })
            }
            Inner::Tls(_) => Err(TlsError::AlreadyActive),
        }
    }

    /// Appends input to `buffer`, and returns its length; zero at EOF. Cancel-safe.
    ///
    /// Before each attempt, `acquire` must make room in the buffer. If the buffer is still empty
    /// afterwards, `release` may take its allocation, so that an idle session holds none. This
    /// costs less than the system call of [`Stream::wait_readable`].
    pub fn read_into(
        &mut self,
        buffer: &mut Vec<u8>,
        acquire: impl Fn(&mut Vec<u8>),
        release: impl Fn(&mut Vec<u8>),
    ) -> impl Future<Output = io::Result<usize>> {
        std::future::poll_fn(move |cx| {
            acquire(buffer);
            let read = pin!(self.read_buf(buffer)).poll(cx);
            if buffer.is_empty() {
                release(buffer);
            }
            read
        })
    }

    /// Waits for data, EOF or an error, without needing a read buffer. Cancel-safe.
    pub async fn wait_readable(&mut self) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_readable(cx)).await
    }

    /// Poll version of [`Stream::wait_readable`].
    pub fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            // Tokio's readiness may be stale; confirm it with a peek.
            Inner::Plain(Transport::Tcp(tcp)) => {
                tcp.poll_peek(cx, &mut ReadBuf::new(&mut [0])).map_ok(|_| ())
            }
            Inner::Plain(Transport::Unix(unix)) => loop {
                ready!(unix.poll_read_ready(cx))?;
                let look = || SockRef::from(&*unix).peek(&mut [MaybeUninit::uninit()]);
                match unix.try_io(Interest::READABLE, look) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    looked => return Poll::Ready(looked.map(|_| ())),
                }
            },
            // A duplex stream has no readiness check, so the caller blocks in the read instead.
            Inner::Plain(Transport::Duplex(_)) => Poll::Ready(Ok(())),
            // TLS keeps a decrypted record until it is read.
            Inner::Tls(tls) => {
                ready!(Pin::new(&mut tls.stream).poll_fill_buf(cx))?;
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Returns the live byte counters of this connection.
    pub(crate) fn byte_counters(&self) -> &Arc<ByteCounters> {
        &self.byte_counters
    }

    /// True if TLS is active.
    pub fn is_tls(&self) -> bool {
        matches!(self.inner, Inner::Tls(_))
    }

    /// Properties of the TLS connection.
    pub fn tls_info(&self) -> Option<TlsInfo> {
        let Inner::Tls(tls) = &self.inner else {
            return None;
        };
        let connection = tls.stream.get_ref().1;
        let version = match connection.protocol_version() {
            Some(ProtocolVersion::TLSv1_2) => "TLSv1.2",
            Some(ProtocolVersion::TLSv1_3) => "TLSv1.3",
            _ => "TLS",
        };
        let cipher = connection
            .negotiated_cipher_suite()
            .and_then(|suite| suite.suite().as_str())
            .unwrap_or("unknown");
        Some(TlsInfo { version, cipher, server_name: connection.server_name().map(str::to_owned) })
    }

    /// Channel binding data for SASL; none without TLS.
    pub fn tls_channel_bindings(&self) -> TlsChannelBindings {
        let Inner::Tls(tls) = &self.inner else {
            return TlsChannelBindings::default();
        };
        let connection = tls.stream.get_ref().1;
        let exporter = (connection.protocol_version() == Some(ProtocolVersion::TLSv1_3))
            .then(|| {
                connection
                    .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b""))
                    .ok()
            })
            .flatten();
        TlsChannelBindings { exporter, server_end_point: tls.end_point.clone() }
    }

    /// Enables TCP keepalive, and drops the connection once the peer has acknowledged nothing for
    /// `limit`. Meant for sessions that hold a lock that blocks other sessions. Behind a load
    /// balancer that terminates TCP, the peer is the load balancer.
    pub fn give_up_silent_peer_after(&self, limit: Duration) {
        let transport = match &self.inner {
            Inner::Plain(transport) => transport,
            Inner::Tls(tls) => tls.stream.get_ref().0,
        };
        if let Transport::Tcp(tcp) = transport {
            limit_silence(tcp, limit / 3, limit / 6, limit);
        }
    }

    /// Sends a short reply to a refused client, if that is possible without blocking.
    pub(crate) fn try_send(&self, bytes: &[u8]) {
        // The connection is closed next, whether or not this was sent.
        let _ = match &self.inner {
            Inner::Plain(Transport::Tcp(tcp)) => tcp.try_write(bytes),
            Inner::Plain(Transport::Unix(unix)) => unix.try_write(bytes),
            Inner::Plain(Transport::Duplex(_)) | Inner::Tls(_) => Ok(0),
        };
    }

    /// File descriptor of a TCP connection that has not started TLS.
    pub(crate) fn plain_descriptor(&self) -> Option<RawFd> {
        match &self.inner {
            Inner::Plain(Transport::Tcp(tcp)) => Some(tcp.as_raw_fd()),
            Inner::Plain(Transport::Unix(_) | Transport::Duplex(_)) | Inner::Tls(_) => None,
        }
    }
}

/// Configures TCP keepalive: the first probe after `ask_after` of idle time, then one every
/// `ask_every`. The connection is dropped once the peer has acknowledged nothing for `limit`.
pub(crate) fn limit_silence(
    tcp: &TcpStream,
    ask_after: Duration,
    ask_every: Duration,
    limit: Duration,
) {
    let socket = SockRef::from(tcp);
    let keepalive = TcpKeepalive::new().with_time(ask_after).with_interval(ask_every);
    // If these calls fail, the kernel's defaults apply.
    let _ = socket.set_tcp_keepalive(&keepalive);
    let _ = socket.set_tcp_user_timeout(Some(limit));
}

impl From<Transport> for Stream {
    fn from(transport: Transport) -> Stream {
        Stream { inner: Inner::Plain(transport), byte_counters: Arc::default() }
    }
}

impl From<TcpStream> for Stream {
    fn from(tcp: TcpStream) -> Stream {
        Transport::Tcp(tcp).into()
    }
}

impl From<UnixStream> for Stream {
    fn from(unix: UnixStream) -> Stream {
        Transport::Unix(unix).into()
    }
}

impl From<DuplexStream> for Stream {
    fn from(duplex: DuplexStream) -> Stream {
        Transport::Duplex(duplex).into()
    }
}

/// Calls a method of the inner stream, pinned.
macro_rules! pinned {
    ($self:expr, $stream:ident => $call:expr) => {
        match $self {
            Transport::Tcp(tcp) => {
                let $stream = Pin::new(tcp);
                $call
            }
            Transport::Unix(unix) => {
                let $stream = Pin::new(unix);
                $call
            }
            Transport::Duplex(duplex) => {
                let $stream = Pin::new(duplex);
                $call
            }
        }
    };
}

macro_rules! pinned_inner {
    ($inner:expr, $stream:ident => $call:expr) => {
        match $inner {
            Inner::Plain(transport) => {
                let $stream = Pin::new(transport);
                $call
            }
            Inner::Tls(tls) => {
                let $stream = Pin::new(&mut tls.stream);
                $call
            }
        }
    };
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        pinned!(self.get_mut(), stream => stream.poll_read(cx, buf))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        pinned!(self.get_mut(), stream => stream.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        pinned!(self.get_mut(), stream => stream.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pinned!(self.get_mut(), stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pinned!(self.get_mut(), stream => stream.poll_shutdown(cx))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Stream { inner, byte_counters: traffic } = self.get_mut();
        let before = buf.filled().len();
        let read = pinned_inner!(inner, stream => stream.poll_read(cx, buf));
        let count = buf.filled().len() - before;
        traffic.received.fetch_add(count as u64, Ordering::Relaxed);
        read
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Stream { inner, byte_counters: traffic } = self.get_mut();
        let written = pinned_inner!(inner, stream => stream.poll_write(cx, buf));
        traffic.count_sent(&written);
        written
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Stream { inner, byte_counters: traffic } = self.get_mut();
        let written = pinned_inner!(inner, stream => stream.poll_write_vectored(cx, bufs));
        traffic.count_sent(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pinned_inner!(&mut self.get_mut().inner, stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pinned_inner!(&mut self.get_mut().inner, stream => stream.poll_shutdown(cx))
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.inner {
            Inner::Plain(Transport::Tcp(_)) => "Stream(TCP)",
            Inner::Plain(Transport::Unix(_)) => "Stream(unix)",
            Inner::Plain(Transport::Duplex(_)) => "Stream(duplex)",
            Inner::Tls(_) => "Stream(TLS)",
        })
    }
}

/// Hides the exported key.
impl fmt::Debug for TlsChannelBindings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsChannelBindings")
            .field("exporter", &self.exporter.is_some())
            .field("server_end_point", &self.server_end_point.is_some())
            .finish()
    }
}

mod acknowledged_close;
mod linger;
#[cfg(test)]
mod tests;
