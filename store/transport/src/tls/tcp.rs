//! TCP sockets between nodes and their timeouts.

use std::{io, net::SocketAddr, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

use super::{AddressCache, ConnectError};

/// Connect timeout per address. During a network outage, attempts are retried about this often,
/// because the kernel's own retransmissions (after 1, 3, 7 … seconds) would detect the recovery too
/// late.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(800);

/// Time after which unacknowledged data causes the connection to be dropped.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(10);

/// TCP keepalive settings, which detect a dead peer after half a minute.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(5))
    .with_retries(3);

/// Looks up `host:port`, passes the result to `on_resolved`, and connects to the first address that accepts.
pub(crate) async fn connect(
    address: &str,
    on_resolved: impl FnOnce(&[SocketAddr]),
) -> Result<TcpStream, ConnectError> {
    let resolved = AddressCache::global().resolve(address, look_up(address.to_owned())).await;
    let resolved = resolved.map_err(ConnectError::other)?;
    on_resolved(&resolved.addresses);
    let mut last_error = None;
    let mut refused = true;
    for address in resolved.addresses {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "no response"));
        match connected.unwrap_or_else(timed_out) {
            Ok(stream) => {
                set_socket_options(&stream).map_err(ConnectError::other)?;
                return Ok(stream);
            }
            Err(error) => {
                refused &= error.kind() == io::ErrorKind::ConnectionRefused;
                last_error = Some(format!("connecting to {address}: {error}"));
            }
        }
    }
    // A refusal at a stale address does not prove that the node is down.
    if let (Some(stale), Some(cause)) = (&resolved.stale_because, &last_error) {
        return Err(ConnectError::Other(format!("{stale}; {cause}")));
    }
    match last_error {
        Some(cause) if refused => Err(ConnectError::Refused(cause)),
        Some(cause) => Err(ConnectError::Other(cause)),
        None => Err(ConnectError::other(format!("{address} does not resolve to any IP address"))),
    }
}

async fn look_up(name: String) -> io::Result<Vec<SocketAddr>> {
    Ok(lookup_host(name).await?.collect())
}

/// Sets the socket options, on both inbound and outbound connections.
pub(crate) fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&KEEPALIVE)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_TIMEOUT))?;
    Ok(())
}
