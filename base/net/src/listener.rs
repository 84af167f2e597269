//! Listening sockets, either bound by this process or inherited from systemd.

use std::{
    env, fmt, fs, io,
    net::SocketAddr,
    os::unix::fs::{FileTypeExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use listenfd::ListenFd;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::{TcpListener, UnixListener};

use crate::{PeerAddress, Stream, stream::limit_silence};

/// Listen backlog. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: i32 = 4_096;
/// Idle time before the first TCP keepalive probe. A client in IDLE may be silent for 29 minutes
/// (RFC 2177), and a phone that leaves the network does not close its connection. NAT mappings
/// expire after 5 minutes or more.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(280);
/// Interval between unanswered keepalive probes. Allows for a phone that is briefly out of
/// coverage.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
/// Time after which a peer that acknowledges nothing is dropped, even with data in flight: four
/// keepalive probes. The kernel's default is about 15 minutes, during which a lost client would
/// count against its user's limits.
const LOST_AFTER: Duration = Duration::from_secs(400);

/// Address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BindAddress {
    /// TCP address. `[::]` is IPv6 only; dual-stack needs two listeners.
    Tcp(SocketAddr),
    /// Unix socket. A stale socket file is replaced.
    Unix {
        /// Path of the socket.
        path: PathBuf,
        /// Permissions, as for chmod.
        mode: u32,
    },
}

/// Listening socket.
#[derive(Debug)]
pub struct Listener(ListenerSocket);

#[derive(Debug)]
enum ListenerSocket {
    Tcp(TcpListener),
    /// The socket file is removed when the listener is dropped, unless systemd owns it.
    Unix {
        listener: UnixListener,
        file: Option<Arc<UnixPath>>,
    },
}

/// Second descriptor of a listening socket, which keeps it open without a runtime.
#[derive(Debug)]
pub struct SpareListener {
    socket: Socket,
    file: Option<Arc<UnixPath>>,
}

/// File of a unix socket, removed with its listener.
#[derive(Debug)]
struct UnixPath(PathBuf);

impl Drop for UnixPath {
    fn drop(&mut self) {
        // The file may be gone already.
        let _ = fs::remove_file(&self.0);
    }
}

/// Sockets that systemd opened for this process (`sd_listen_fds(3)`), by their `FileDescriptorName=`.
pub struct InheritedSockets {
    fds: ListenFd,
    names: Vec<String>,
}

impl Listener {
    /// Opens a listening socket. Must be called within a Tokio runtime.
    pub fn bind(bind: &BindAddress) -> io::Result<Listener> {
        match bind {
            BindAddress::Tcp(address) => Ok(Listener(ListenerSocket::Tcp(bind_tcp(*address)?))),
            BindAddress::Unix { path, mode } => {
                remove_stale_socket(path)?;
                let listener = UnixListener::bind(path)?;
                let file = UnixPath(path.clone());
                fs::set_permissions(&file.0, fs::Permissions::from_mode(*mode))?;
                Ok(Listener(ListenerSocket::Unix { listener, file: Some(Arc::new(file)) }))
            }
        }
    }

    /// Address of a TCP listener, with the port that the kernel chose for port 0.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        match &self.0 {
            ListenerSocket::Tcp(tcp) => tcp.local_addr().ok(),
            ListenerSocket::Unix { .. } => None,
        }
    }

    /// Duplicates the socket.
    pub fn spare(&self) -> io::Result<SpareListener> {
        let (socket, file) = match &self.0 {
            ListenerSocket::Tcp(listener) => (SockRef::from(listener), None),
            ListenerSocket::Unix { listener, file } => (SockRef::from(listener), file.clone()),
        };
        Ok(SpareListener { socket: socket.try_clone()?, file })
    }

    /// Waits for the next connection. Cancel-safe.
    pub(crate) async fn accept(&self) -> io::Result<(Stream, PeerAddress)> {
        match &self.0 {
            ListenerSocket::Tcp(listener) => {
                let (tcp, address) = listener.accept().await?;
                // The connection is still usable if this fails.
                let _ = tcp.set_nodelay(true);
                limit_silence(&tcp, KEEPALIVE_AFTER, KEEPALIVE_INTERVAL, LOST_AFTER);
                let local = tcp.local_addr()?;
                Ok((tcp.into(), PeerAddress::Tcp { address, local }))
            }
            ListenerSocket::Unix { listener, .. } => {
                let (unix, _) = listener.accept().await?;
                Ok((unix.into(), PeerAddress::Unix))
            }
        }
    }
}

impl SpareListener {
    /// Accepts connections again. Must be called within a Tokio runtime.
    pub fn listen(self) -> io::Result<Listener> {
        let SpareListener { socket, file } = self;
        Ok(Listener(match socket.local_addr()?.is_unix() {
            true => ListenerSocket::Unix { listener: UnixListener::from_std(socket.into())?, file },
            false => ListenerSocket::Tcp(TcpListener::from_std(socket.into())?),
        }))
    }
}

fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Allow a restart while old connections are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Removes a stale Unix socket file, so that the path can be bound again.
///
/// # Errors
/// Fails if another process is listening or the path is not a socket. connect(2) fails the same way
/// for a regular file as for a stale socket, and only the socket may be removed.
pub fn remove_stale_socket(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => {}
        Ok(_) => {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "the path exists and is not a socket; move the file or choose another path",
            ));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    }
    match std::os::unix::net::UnixStream::connect(path) {
        Ok(_) => Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            "another process is listening on this socket",
        )),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        // The file is already gone.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

impl InheritedSockets {
    /// Returns the sockets passed by systemd, if any.
    pub fn from_env() -> InheritedSockets {
        let fds = ListenFd::from_env();
        let names = env::var("LISTEN_FDNAMES").unwrap_or_default();
        let names = names.split(':').map(str::to_owned).collect();
        InheritedSockets { fds, names }
    }

    /// Takes the next socket with this name. A unit may pass several with the same name.
    pub fn take(&mut self, name: &str) -> io::Result<Option<Listener>> {
        for index in
            (0..self.fds.len()).filter(|index| self.names.get(*index).is_some_and(|n| n == name))
        {
            if let Some(listener) = take_fd(&mut self.fds, index)? {
                return Ok(Some(listener));
            }
        }
        Ok(None)
    }

    /// Number of sockets that were passed.
    pub fn len(&self) -> usize {
        self.fds.len()
    }

    /// True if none were passed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Takes a socket; `None` if it has already been taken. `listenfd` puts a socket back if it is of
/// the wrong type.
fn take_fd(fds: &mut ListenFd, index: usize) -> io::Result<Option<Listener>> {
    match fds.take_tcp_listener(index) {
        Ok(None) => Ok(None),
        Ok(Some(tcp)) => {
            tcp.set_nonblocking(true)?;
            Ok(Some(Listener(ListenerSocket::Tcp(TcpListener::from_std(tcp)?))))
        }
        Err(_) => {
            let Some(unix) = fds.take_unix_listener(index)? else {
                return Ok(None);
            };
            unix.set_nonblocking(true)?;
            let listener = UnixListener::from_std(unix)?;
            Ok(Some(Listener(ListenerSocket::Unix { listener, file: None })))
        }
    }
}

impl fmt::Debug for InheritedSockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InheritedSockets").field("names", &self.names).finish_non_exhaustive()
    }
}

impl fmt::Display for BindAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BindAddress::Tcp(address) => address.fmt(f),
            BindAddress::Unix { path, .. } => path.display().fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// Starts a service as systemd does: a socket at descriptor 3, and its name in the environment.
    #[test]
    fn takes_over_sockets_of_systemd() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let script =
            r#"export LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES=imap; exec "$0" "$@" 3<&0"#;
        let output = Command::new("sh")
            .args(["-c", script])
            .arg(env::current_exe().unwrap())
            .args(["--exact", "listener::tests::as_a_service", "--ignored", "--nocapture"])
            .stdin(Stdio::from(std::os::fd::OwnedFd::from(socket)))
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{printed}");
        assert!(printed.contains(&format!("listens on port {port};")), "{printed}");
    }

    #[tokio::test]
    #[ignore = "subprocess of the test above"]
    async fn as_a_service() {
        let mut inherited = InheritedSockets::from_env();
        assert_eq!(inherited.len(), 1);
        assert!(inherited.take("pop3").unwrap().is_none());
        let listener = inherited.take("imap").unwrap().unwrap();
        println!("listens on port {};", listener.local_addr().unwrap().port());
        assert!(inherited.take("imap").unwrap().is_none());
    }

    #[tokio::test]
    async fn says_that_a_port_is_taken() {
        let first = Listener::bind(&BindAddress::Tcp("127.0.0.1:0".parse().unwrap())).unwrap();
        let again = Listener::bind(&BindAddress::Tcp(first.local_addr().unwrap()));
        assert_eq!(again.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
