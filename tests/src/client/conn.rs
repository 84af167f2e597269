//! A connection: plain TCP, TLS, or either with DEFLATE on top, read by lines and by counts.

use std::cell::Cell;
use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use socket2::{Domain, Protocol, Socket, Type};

use super::wire_error;

/// Timeout of an answer. Long, since the machines that run tests are busy; a hang still ends.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
thread_local! {
    static PATIENCE: Cell<Duration> = const { Cell::new(READ_TIMEOUT) };
}

/// Sets the timeout of connections that this thread makes from now on: a client of a cluster tries
/// the next node instead of waiting for a dead one.
pub fn set_patience(patience: Duration) {
    PATIENCE.set(patience);
}

thread_local! {
    static SERVER: Cell<Ipv4Addr> = const { Cell::new(Ipv4Addr::LOCALHOST) };
}

/// Sets the server of connections that this thread makes from now on, in place of the one at the
/// loopback address.
pub fn set_server(address: Ipv4Addr) {
    SERVER.set(address);
}

/// First read: small, as one load generator has ten thousand connections.
const READ_BYTES_MIN: usize = 4096;
/// Largest read: large enough that the load generator does not limit a bulk fetch.
const READ_BYTES_MAX: usize = 256 * 1024;
/// Longest line: a server that sends a longer one is broken.
const LINE_BYTES_MAX: usize = 64 * 1024 * 1024;

enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
    Gone,
}

struct Deflate {
    inflate: Decompress,
    deflate: Compress,
    raw: Vec<u8>,
}

/// A buffered connection.
pub struct Conn {
    stream: Stream,
    deflate: Option<Box<Deflate>>,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// Room for the next read, which grows when a read fills it.
    read_bytes: usize,
}

/// A TLS configuration that trusts the certificates of `ca_pem_file` and nothing else.
pub fn tls_config(ca_pem_file: &Path) -> io::Result<Arc<ClientConfig>> {
    let pem = fs::read(ca_pem_file)?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate =
            certificate.map_err(|e| wire_error(format!("{}: {e:?}", ca_pem_file.display())))?;
        roots.add(certificate).map_err(io::Error::other)?;
    }
    Ok(Arc::new(
        ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth(),
    ))
}

impl Conn {
    /// Connects to a port of the loopback address, or of the thread's server; see [`set_server`].
    pub fn connect(port: u16) -> io::Result<Self> {
        Self::connect_from(Ipv4Addr::LOCALHOST, port)
    }

    /// Connects from a given loopback address (127.0.0.0/8), so that many connections do not run out of ports.
    pub fn connect_from(source: Ipv4Addr, port: u16) -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP))?;
        if source != Ipv4Addr::LOCALHOST {
            socket.set_reuse_address(true)?;
            socket.bind(&SocketAddr::new(IpAddr::V4(source), 0).into())?;
        }
        Self::over(socket, (SERVER.get(), port).into())
    }

    /// Connects to another host of the network.
    pub fn connect_to(target: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(target), Type::STREAM, Some(Protocol::TCP))?;
        Self::over(socket, target)
    }

    fn over(socket: Socket, target: SocketAddr) -> io::Result<Self> {
        let patience = PATIENCE.get();
        socket.connect_timeout(&target.into(), patience)?;
        socket.set_tcp_nodelay(true)?;
        socket.set_read_timeout(Some(patience))?;
        socket.set_write_timeout(Some(patience))?;
        Ok(Self {
            stream: Stream::Plain(socket.into()),
            deflate: None,
            buffer: Vec::new(),
            start: 0,
            end: 0,
            read_bytes: READ_BYTES_MIN,
        })
    }

    /// Connects to a port that speaks TLS from the first byte.
    pub fn connect_tls(port: u16, config: Arc<ClientConfig>) -> io::Result<Self> {
        let mut conn = Self::connect(port)?;
        conn.start_tls(config)?;
        Ok(conn)
    }

    /// Starts TLS, as after the answer to STARTTLS. Input that was read ahead is dropped on
    /// purpose.
    pub fn start_tls(&mut self, config: Arc<ClientConfig>) -> io::Result<()> {
        let Stream::Plain(tcp) = std::mem::replace(&mut self.stream, Stream::Gone) else {
            return Err(wire_error("TLS already begun"));
        };
        let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
        let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, tcp);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock)?;
        }
        self.start = 0;
        self.end = 0;
        self.stream = Stream::Tls(Box::new(stream));
        Ok(())
    }

    /// Certificate of the server, which `tls-server-end-point` (RFC 5929) needs.
    pub fn server_certificate(&self) -> Option<Vec<u8>> {
        match &self.stream {
            Stream::Tls(tls) => {
                tls.conn.peer_certificates().and_then(|c| c.first()).map(|c| c.to_vec())
            }
            _ => None,
        }
    }

    /// Starts DEFLATE in both directions (RFC 4978).
    pub fn start_deflate(&mut self) {
        let raw = self.buffer[self.start..self.end].to_vec();
        self.start = 0;
        self.end = 0;
        self.deflate = Some(Box::new(Deflate {
            inflate: Decompress::new(false),
            deflate: Compress::new(Compression::fast(), false),
            raw,
        }));
    }

    /// Changes the timeout of later reads.
    pub fn set_read_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.tcp()?.set_read_timeout(Some(timeout))
    }

    /// Changes the timeout of later writes.
    pub fn set_write_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.tcp()?.set_write_timeout(Some(timeout))
    }

    /// Closes the sending half; the server sees the end of the input and may still answer.
    pub fn shutdown_write(&mut self) -> io::Result<()> {
        self.tcp()?.shutdown(Shutdown::Write)
    }

    fn tcp(&self) -> io::Result<&TcpStream> {
        match &self.stream {
            Stream::Plain(tcp) => Ok(tcp),
            Stream::Tls(tls) => Ok(&tls.sock),
            Stream::Gone => Err(wire_error("connection gone")),
        }
    }

    fn stream_read(stream: &mut Stream, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match Self::read_once(stream, buffer) {
                // A read with a timeout ends like this when the process, or the whole machine, was
                // paused (signal(7)).
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                other => return other,
            }
        }
    }

    fn read_once(stream: &mut Stream, buffer: &mut [u8]) -> io::Result<usize> {
        match stream {
            Stream::Plain(tcp) => tcp.read(buffer),
            // A peer that closes without close_notify is at its end, too.
            Stream::Tls(tls) => match tls.read(buffer) {
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
                other => other,
            },
            Stream::Gone => Ok(0),
        }
    }

    fn stream_write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.stream {
            Stream::Plain(tcp) => tcp.write_all(bytes),
            Stream::Tls(tls) => tls.write_all(bytes).and_then(|()| tls.flush()),
            Stream::Gone => Err(wire_error("connection gone")),
        }
    }

    /// Sends bytes unchanged.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(zip) = &mut self.deflate else {
            return self.stream_write(bytes);
        };
        // More than DEFLATE can expand its input, so that one call completes the flush.
        let mut out = Vec::with_capacity(2 * bytes.len() + 1024);
        zip.deflate.compress_vec(bytes, &mut out, FlushCompress::Sync).map_err(io::Error::other)?;
        assert!(out.len() < out.capacity(), "the flush is incomplete");
        self.stream_write(&out)
    }

    /// Reads more into the buffer. Zero means the end of the stream.
    fn fill(&mut self) -> io::Result<usize> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        let wanted = self.end + self.read_bytes;
        if self.buffer.len() < wanted {
            self.buffer.resize(wanted, 0);
        }
        let count = match &mut self.deflate {
            None => Self::stream_read(&mut self.stream, &mut self.buffer[self.end..])?,
            Some(zip) => Self::fill_inflated(&mut self.stream, zip, &mut self.buffer[self.end..])?,
        };
        self.end += count;
        if count >= self.read_bytes {
            self.read_bytes = (self.read_bytes * 4).min(READ_BYTES_MAX);
        }
        Ok(count)
    }

    fn fill_inflated(stream: &mut Stream, zip: &mut Deflate, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let (read, wrote) = (zip.inflate.total_in(), zip.inflate.total_out());
            zip.inflate
                .decompress(&zip.raw, out, FlushDecompress::Sync)
                .map_err(io::Error::other)?;
            let used = usize::try_from(zip.inflate.total_in() - read).map_err(io::Error::other)?;
            let made =
                usize::try_from(zip.inflate.total_out() - wrote).map_err(io::Error::other)?;
            zip.raw.drain(..used);
            if made > 0 {
                return Ok(made);
            }
            let mut chunk = [0; 16384];
            let count = Self::stream_read(stream, &mut chunk)?;
            if count == 0 {
                return Ok(0);
            }
            zip.raw.extend_from_slice(&chunk[..count]);
        }
    }

    /// Reads a line, without its line end; `None` at the end of the stream.
    pub fn line_or_end(&mut self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.next_line()?.map(<[u8]>::to_vec))
    }

    fn next_line(&mut self) -> io::Result<Option<&[u8]>> {
        let mut seen = 0;
        loop {
            // `skip_until` searches with memchr.
            seen += (&self.buffer[self.start + seen..self.end]).skip_until(b'\n')?;
            if self.buffer[self.start..][..seen].ends_with(b"\n") {
                let line = &self.buffer[self.start..][..seen - 1];
                self.start += seen;
                return Ok(Some(line.strip_suffix(b"\r").unwrap_or(line)));
            }
            if seen > LINE_BYTES_MAX {
                return Err(wire_error("a line without end"));
            }
            if self.fill()? == 0 {
                return if seen == 0 {
                    Ok(None)
                } else {
                    Err(wire_error("stream ended within a line"))
                };
            }
        }
    }

    /// Reads a line; the end of the stream is an error.
    pub fn line(&mut self) -> io::Result<Vec<u8>> {
        self.borrowed_line().map(<[u8]>::to_vec)
    }

    /// Like [`Conn::line`], without a copy.
    pub fn borrowed_line(&mut self) -> io::Result<&[u8]> {
        self.next_line()?.ok_or_else(|| {
            io::Error::new(io::ErrorKind::UnexpectedEof, "server closed the connection")
        })
    }

    /// Reads exactly `count` bytes and appends them to `out`.
    pub fn read_into(&mut self, out: &mut Vec<u8>, mut count: usize) -> io::Result<()> {
        loop {
            let take = count.min(self.end - self.start);
            out.extend_from_slice(&self.buffer[self.start..self.start + take]);
            self.start += take;
            count -= take;
            if count == 0 {
                return Ok(());
            }
            if self.fill()? == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "server closed within a literal",
                ));
            }
        }
    }

    /// Drops exactly `count` bytes of input.
    pub fn skip(&mut self, mut count: usize) -> io::Result<()> {
        loop {
            let take = count.min(self.end - self.start);
            self.start += take;
            count -= take;
            if count == 0 {
                return Ok(());
            }
            if self.fill()? == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "server closed within a literal",
                ));
            }
        }
    }

    /// Skips a dot-ended answer (RFC 1939 §3) and returns its number of octets: for bulk reads,
    /// which need no lines. Only the end of each read is checked, so no other answer may be pending.
    pub fn skip_to_dot(&mut self) -> io::Result<u64> {
        let mut octets = 0;
        // The line end of the status line precedes the first line.
        let mut tail = *b"\0\0\0\r\n";
        loop {
            let data = &self.buffer[self.start..self.end];
            // The terminator can span reads.
            for &byte in &data[data.len().saturating_sub(tail.len())..] {
                tail = [tail[1], tail[2], tail[3], tail[4], byte];
            }
            octets += data.len() as u64;
            self.start = self.end;
            if tail == *b"\r\n.\r\n" {
                return Ok(octets);
            }
            if self.fill()? == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "server closed within a message",
                ));
            }
        }
    }

    /// Reads until the server closes the connection, and returns the input. A reset counts as a
    /// close.
    pub fn read_to_end(&mut self) -> io::Result<Vec<u8>> {
        loop {
            match self.fill() {
                Ok(0) => break,
                Ok(_) if self.end - self.start > LINE_BYTES_MAX => {
                    return Err(wire_error("stream without end"));
                }
                Ok(_) => {}
                Err(e) if e.kind() == io::ErrorKind::ConnectionReset => break,
                Err(e) => return Err(e),
            }
        }
        let rest = self.buffer[self.start..self.end].to_vec();
        self.start = self.end;
        Ok(rest)
    }
}
