//! Connection of the remote: lines in, replies out, with or without TLS.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::client::wire_error;
use crate::cluster::ServerCertificate;

/// Receive buffer: small, so that most of a large message is still with its sender when the first
/// lines arrive.
pub(super) const RECEIVE_BUFFER_BYTES: usize = 64 << 10;
/// Timeout of a client (RFC 5321 §4.5.3.2.7).
const PATIENCE: Duration = Duration::from_secs(300);

enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ServerConnection, TcpStream>>),
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(tcp) => tcp.read(buffer),
            Self::Tls(tls) => tls.read(buffer),
        }
    }
}

/// A connection. Replies are sent when no more input is buffered, as by any server with PIPELINING.
pub(super) struct Wire {
    stream: BufReader<Stream>,
    out: Vec<u8>,
}

impl Wire {
    pub(super) fn new(tcp: TcpStream) -> io::Result<Self> {
        tcp.set_nodelay(true)?;
        tcp.set_read_timeout(Some(PATIENCE))?;
        tcp.set_write_timeout(Some(PATIENCE))?;
        Ok(Self {
            stream: BufReader::with_capacity(RECEIVE_BUFFER_BYTES, Stream::Plain(tcp)),
            out: Vec::new(),
        })
    }

    /// Starts TLS. Input that was read ahead is dropped (RFC 3207 §4.2).
    pub(super) fn start_tls(self, config: Arc<ServerConfig>) -> io::Result<Self> {
        let Stream::Plain(tcp) = self.stream.into_inner() else {
            return Err(wire_error("TLS already begun"));
        };
        let session = ServerConnection::new(config).map_err(io::Error::other)?;
        let mut tls = StreamOwned::new(session, tcp);
        while tls.conn.is_handshaking() {
            tls.conn.complete_io(&mut tls.sock)?;
        }
        Ok(Self {
            stream: BufReader::with_capacity(RECEIVE_BUFFER_BYTES, Stream::Tls(Box::new(tls))),
            out: Vec::new(),
        })
    }

    pub(super) fn is_tls(&self) -> bool {
        matches!(self.stream.get_ref(), Stream::Tls(_))
    }

    /// Appends the next line with its line end; false at the end of the stream.
    pub(super) fn line(&mut self, line: &mut Vec<u8>) -> io::Result<bool> {
        if self.stream.buffer().is_empty() {
            self.flush()?;
        }
        let before = line.len();
        self.stream.read_until(b'\n', line)?;
        Ok(line.len() > before && line.ends_with(b"\n"))
    }

    /// Queues a reply, and sends it if no more input is buffered.
    pub(super) fn say(&mut self, reply: &str) {
        self.out.extend_from_slice(reply.as_bytes());
        self.out.extend_from_slice(b"\r\n");
    }

    /// Sends the queued replies.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if self.out.is_empty() {
            return Ok(());
        }
        match self.stream.get_mut() {
            Stream::Plain(tcp) => tcp.write_all(&self.out)?,
            Stream::Tls(tls) => tls.write_all(&self.out).and_then(|()| tls.flush())?,
        }
        self.out.clear();
        Ok(())
    }
}

/// TLS configuration of a server with this certificate.
pub(super) fn server_config(certificate: &ServerCertificate) -> io::Result<Arc<ServerConfig>> {
    let chain = CertificateDer::pem_file_iter(&certificate.chain).map_err(io::Error::other)?;
    let chain: Result<Vec<_>, _> = chain.collect();
    let key = PrivateKeyDer::from_pem_file(&certificate.key).map_err(io::Error::other)?;
    let config =
        ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth();
    let config = config.with_single_cert(chain.map_err(io::Error::other)?, key);
    Ok(Arc::new(config.map_err(io::Error::other)?))
}
