//! Connections to hooks.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Waker},
};

use mailrook_config::HookAddressConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};

/// Connects to the hook at `address`.
pub(crate) async fn connect(address: &HookAddressConfig) -> io::Result<Box<dyn HookStream>> {
    match address {
        HookAddressConfig::Tcp { host, port } => {
            let stream = TcpStream::connect((host.as_str(), *port)).await?;
            // Commands are small, and each waits for its reply.
            stream.set_nodelay(true)?;
            Ok(Box::new(stream))
        }
        HookAddressConfig::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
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
