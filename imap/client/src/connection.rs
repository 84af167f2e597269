//! A buffered connection with a timeout on every read and write.

use std::{fmt, io, time::Duration};

use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{ClientError, Endpoint, Forwarding, Result, Security, Trust};

/// Size of one read, and of one write.
const CHUNK_BYTES: usize = 64 << 10;

/// A byte stream, with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Io for T {}

/// A connection after the login, for a proxy that only copies bytes between the two sides.
pub struct RawConnection {
    /// The stream, without timeouts.
    pub stream: Box<dyn Io>,
    /// Bytes that the server sent after its last reply. They precede those of `stream`.
    pub unread: Vec<u8>,
}

impl fmt::Debug for RawConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RawConnection").finish_non_exhaustive()
    }
}

pub(crate) struct Connection {
    stream: Box<dyn Io>,
    input: Vec<u8>,
    consumed: usize,
    output: Vec<u8>,
    timeout: Duration,
}

/// Runs the steps before the login under the endpoint's timeout, and names the endpoint in their
/// errors.
pub(crate) async fn establish<T>(
    endpoint: &Endpoint,
    steps: impl Future<Output = Result<T>>,
) -> Result<T> {
    let limit = endpoint.timeouts.connect;
    let result = timeout(limit, steps).await.unwrap_or_else(|_| {
        let hint = match (&endpoint.security, endpoint.port) {
            (Security::StartTls(_) | Security::Plaintext, 993 | 995) => {
                "; this port usually expects implicit TLS"
            }
            _ => "",
        };
        Err(ClientError::Temporary(format!("timed out after {limit:?}{hint}")))
    });
    result.map_err(|error| error.into_outage(&format!("cannot connect to {endpoint}")))
}

impl Connection {
    /// Connects, and starts TLS if it is implicit.
    pub(crate) async fn open(endpoint: &Endpoint) -> Result<Connection> {
        let stream = TcpStream::connect((&*endpoint.host, endpoint.port)).await;
        let stream = stream.map_err(|error| ClientError::Temporary(error.to_string()))?;
        stream.set_nodelay(true).map_err(lost)?;
        let mut connection = Connection::new(Box::new(stream), endpoint.timeouts.io);
        if let Forwarding::ProxyProtocol(origin) = &endpoint.forwarding {
            connection.write(origin.proxy_header().as_bytes()).await?;
            connection.flush().await?;
        }
        match &endpoint.security {
            Security::Tls(trust) => connection.start_tls(endpoint, trust).await,
            Security::StartTls(_) | Security::Plaintext => Ok(connection),
        }
    }

    pub(crate) fn new(stream: Box<dyn Io>, timeout: Duration) -> Connection {
        Connection { stream, input: Vec::new(), consumed: 0, output: Vec::new(), timeout }
    }

    pub(crate) async fn start_tls(self, endpoint: &Endpoint, trust: &Trust) -> Result<Connection> {
        // RFC 9051 §6.2.1: plaintext must not be taken for a part of the TLS session.
        if self.consumed < self.input.len() {
            let text = "the server sent plaintext after its reply to STARTTLS";
            return Err(ClientError::Temporary(text.to_owned()));
        }
        let name = endpoint.tls_name.as_ref().unwrap_or(&endpoint.host);
        let name = ServerName::try_from(name.clone())
            .map_err(|_| ClientError::Temporary(format!("{name:?} is not a host name")))?;
        let stream = trust.connector().connect(name, self.stream).await;
        let stream = stream.map_err(|error| {
            let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
            let hint = match cause {
                Some(rustls::Error::InvalidMessage(_)) => "; the port may expect STARTTLS",
                _ => "",
            };
            let text = format!("TLS handshake failed: {error}{hint}");
            match cause {
                Some(rustls::Error::InvalidCertificate(_)) => ClientError::InvalidCertificate(text),
                _ => ClientError::Temporary(text),
            }
        })?;
        Ok(Connection::new(Box::new(stream), self.timeout))
    }

    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Queues bytes. They are sent no later than the next read.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            self.output.extend_from_slice(chunk);
            if self.output.len() >= CHUNK_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn write_line(&mut self, line: &str) -> Result<()> {
        self.write(line.as_bytes()).await?;
        self.write(b"\r\n").await
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        if !self.output.is_empty() {
            within(self.timeout, self.stream.write_all(&self.output)).await?;
            within(self.timeout, self.stream.flush()).await?;
            self.output.clear();
        }
        Ok(())
    }

    /// Returns unconsumed input, at least one byte.
    pub(crate) async fn fill(&mut self) -> Result<&[u8]> {
        self.flush().await?;
        if self.consumed == self.input.len() {
            self.input.clear();
            self.input.reserve(CHUNK_BYTES);
            self.consumed = 0;
            if within(self.timeout, self.stream.read_buf(&mut self.input)).await? == 0 {
                return Err(lost(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Ok(&self.input[self.consumed..])
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.consumed += count;
    }

    /// Reads a line, and returns it without its line end.
    pub(crate) async fn read_line(&mut self, bytes_max: usize) -> Result<Vec<u8>> {
        let mut line = Vec::new();
        while line.last() != Some(&b'\n') {
            let input = self.fill().await?;
            let count = line_length(input);
            line.extend_from_slice(&input[..count]);
            self.consume(count);
            if line.len() > bytes_max {
                let text = format!("the server sent a line of more than {bytes_max} bytes");
                return Err(ClientError::Temporary(text));
            }
        }
        line.pop();
        line.pop_if(|byte| *byte == b'\r');
        Ok(line)
    }

    pub(crate) async fn read_exact(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let input = self.fill().await?;
            let count = input.len().min(length - bytes.len());
            bytes.extend_from_slice(&input[..count]);
            self.consume(count);
        }
        Ok(bytes)
    }

    pub(crate) fn into_raw(self) -> RawConnection {
        RawConnection { unread: self.input[self.consumed..].to_vec(), stream: self.stream }
    }
}

/// Length of the first line with its line end, or of all input if it has none.
pub(crate) fn line_length(input: &[u8]) -> usize {
    memchr::memchr(b'\n', input).map_or(input.len(), |index| index + 1)
}

/// Error for a call on a connection whose previous call failed or was cancelled halfway.
pub(crate) fn unusable() -> ClientError {
    ClientError::Temporary("the connection was lost during an earlier command".to_owned())
}

async fn within<T>(limit: Duration, io: impl Future<Output = io::Result<T>>) -> Result<T> {
    match timeout(limit, io).await {
        Ok(result) => result.map_err(lost),
        Err(_) => Err(ClientError::Temporary(format!("the server did not respond for {limit:?}"))),
    }
}

fn lost(error: io::Error) -> ClientError {
    ClientError::Temporary(match error.kind() {
        io::ErrorKind::UnexpectedEof => "the server closed the connection".to_owned(),
        _ => format!("connection lost: {error}"),
    })
}
