//! Addresses of hooks, and connections to them.

use std::{
    fmt, io,
    net::SocketAddr,
    path::PathBuf,
    pin::Pin,
    task::{Context, Waker},
};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};

/// Address of a hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HookAddress {
    /// TCP, such as `127.0.0.1:8891` or `filter.example.org:11333`.
    Tcp {
        /// Name or address. IPv6 addresses have no brackets here.
        host: String,
        /// Port.
        port: u16,
    },
    /// Unix socket, such as `unix:/run/opendkim/opendkim.sock`.
    Unix(PathBuf),
}

impl HookAddress {
    pub(crate) async fn connect(&self) -> io::Result<Box<dyn HookStream>> {
        match self {
            HookAddress::Tcp { host, port } => {
                let stream = TcpStream::connect((host.as_str(), *port)).await?;
                // Commands are small, and each waits for its reply.
                stream.set_nodelay(true)?;
                Ok(Box::new(stream))
            }
            HookAddress::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
        }
    }
}

impl From<SocketAddr> for HookAddress {
    fn from(address: SocketAddr) -> HookAddress {
        HookAddress::Tcp {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }
}

impl fmt::Display for HookAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HookAddress::Tcp { host, port } if host.contains(':') => write!(f, "[{host}]:{port}"),
            HookAddress::Tcp { host, port } => write!(f, "{host}:{port}"),
            HookAddress::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// Connection to a hook.
pub(crate) trait HookStream: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + fmt::Debug + Send + Unpin> HookStream for T {}

/// Writes what can be sent without waiting. Errors are ignored.
pub(crate) fn write_without_waiting(stream: &mut dyn HookStream, octets: &[u8]) {
    let mut nobody = Context::from_waker(Waker::noop());
    let _ = Pin::new(stream).poll_write(&mut nobody, octets);
}
