//! Local listeners of the admin API: the Unix socket and the loopback ports.

use std::{
    fs, io,
    net::SocketAddr,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{Extension, Router};
use futures::future::BoxFuture;
use mailrook_config::ListenAddress;
use mailrook_net::{
    BindAddress, ConnectionLimiter, Listener, ListenerSettings, ShutdownSignal, remove_stale_socket,
};
use mailrook_supervisor::supervise;
use rustix::fs::Mode;
use thiserror::Error;
use tokio::{
    net::{UnixListener, UnixSocket},
    task::JoinSet,
    time::timeout,
};
use tracing::{error, warn};

use super::{
    http::{connection::LocalToken, serve_admin_connection},
    peer::Peer,
};

/// Grace period for in-flight requests at shutdown.
const DRAIN: Duration = Duration::from_secs(5);
/// Maximum length of a Unix socket path: `sun_path` in unix(7) holds 108 bytes, including the
/// terminating NUL.
pub const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Failure to open the sockets for admin commands.
#[derive(Debug, Error)]
pub enum AdminListenerError {
    /// A socket or the token file cannot be created.
    #[error("cannot open the admin socket {place}: {error}")]
    Open {
        /// Path or address that could not be opened.
        place: String,
        /// Underlying I/O error.
        error: io::Error,
    },
    /// The socket path exceeds the kernel's length limit.
    #[error(
        "the admin socket path is {0} bytes long, but the kernel allows at most {max}; set a \
         shorter one: socket = \"…\" in [admin]",
        max = SOCKET_PATH_BYTES_MAX
    )]
    PathTooLong(usize),
}

/// Binds a socket that only this process's user can connect to, regardless of the directory's mode.
/// The kernel creates the socket file with the mode that the socket has at bind time.
fn bind_private(path: &Path) -> io::Result<UnixListener> {
    let socket = UnixSocket::new_stream()?;
    rustix::fs::fchmod(&socket, Mode::RUSR | Mode::WUSR)?;
    socket.bind(path)?;
    socket.listen(BACKLOG)
}

/// Listen backlog of the admin socket.
const BACKLOG: u32 = 64;

/// Open sockets for admin commands.
pub struct AdminListener {
    path: PathBuf,
    unix: UnixListener,
    tcp: Vec<Listener>,
    /// Token for loopback clients; `None` without a loopback port.
    token: Option<LocalToken>,
}

impl AdminListener {
    /// Opens the Unix socket, accessible only to this process's user, and any configured loopback
    /// ports.
    pub fn open(
        path: &Path,
        listen: &[ListenAddress],
    ) -> Result<AdminListener, AdminListenerError> {
        let len = path.as_os_str().len();
        if len > SOCKET_PATH_BYTES_MAX {
            return Err(AdminListenerError::PathTooLong(len));
        }
        let at_fault = |place: String| move |error| AdminListenerError::Open { place, error };
        let here = path.display().to_string();
        remove_stale_socket(path).map_err(at_fault(here.clone()))?;
        let unix = bind_private(path).map_err(at_fault(here))?;
        let mut tcp = Vec::new();
        for address in listen {
            let ListenAddress::Tcp(socket) = address else {
                continue;
            };
            let listener = Listener::bind(&BindAddress::Tcp(*socket));
            tcp.push(listener.map_err(at_fault(address.to_string()))?);
        }
        let token_path = path.with_file_name("admin.token");
        let token = (!tcp.is_empty()).then(|| make_token(&token_path)).transpose();
        let token = token.map_err(at_fault(token_path.display().to_string()))?;
        Ok(AdminListener {
            path: path.to_owned(),
            unix,
            tcp,
            token: token.as_deref().map(LocalToken::new),
        })
    }

    /// Loopback addresses that the listener is bound to.
    pub fn tcp_addresses(&self) -> Vec<SocketAddr> {
        self.tcp.iter().filter_map(Listener::local_addr).collect()
    }

    /// Serves an [`admin_router`](crate::admin_router) until shutdown. The loopback ports share
    /// `limiter`; the Unix socket has no limit.
    pub fn serve(
        self,
        router: Router,
        limiter: Arc<ConnectionLimiter>,
        shutdown: ShutdownSignal,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.run(router, limiter, shutdown))
    }

    async fn run(
        self,
        mut router: Router,
        limiter: Arc<ConnectionLimiter>,
        mut shutdown: ShutdownSignal,
    ) {
        let mut servers = JoinSet::new();
        let (unix, local, stop) = (self.unix, router.clone(), shutdown.clone());
        servers.spawn(supervise("admin", move || {
            serve_unix(duplicate(&unix), local.clone(), stop.clone())
        }));
        if let Some(token) = self.token {
            router = router.layer(Extension(token));
        }
        for listener in self.tcp {
            let router = router.clone();
            let serve = move |connection| serve_admin_connection(connection, None, router.clone());
            servers.spawn(mailrook_net::serve(
                listener,
                loopback_settings(Arc::clone(&limiter)),
                shutdown.clone(),
                serve,
            ));
        }
        shutdown.wait_for_request().await;
        // A client that keeps its connection open must not delay shutdown.
        if timeout(DRAIN, servers.join_all()).await.is_err() {
            warn!("timed out waiting for admin requests to finish");
        }
        let _ = fs::remove_file(self.path);
    }
}

/// Returns another handle of the socket, because a server that panics drops its own.
fn duplicate(listener: &UnixListener) -> io::Result<UnixListener> {
    UnixListener::from_std(listener.as_fd().try_clone_to_owned()?.into())
}

async fn serve_unix(listener: io::Result<UnixListener>, router: Router, mut stop: ShutdownSignal) {
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => return error!(%error, "cannot serve the admin socket"),
    };
    let server = axum::serve(listener, router.into_make_service_with_connect_info::<Peer>())
        .with_graceful_shutdown(async move { stop.wait_for_request().await });
    // The server retries failed accepts, and never returns an error.
    drop(server.await);
}

fn loopback_settings(limiter: Arc<ConnectionLimiter>) -> ListenerSettings {
    ListenerSettings {
        name: "admin",
        implicit_tls: None,
        proxies: Vec::new(),
        limiter,
        refusal_text: |_| "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n",
        drain_timeout: DRAIN,
    }
}

/// Generates a new token at each start and writes it to a file that only this process's user can
/// read.
fn make_token(path: &Path) -> io::Result<String> {
    use std::{io::Write, os::unix::fs::OpenOptionsExt};
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    let token = hex::encode(bytes);
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(token.as_bytes())?;
    Ok(token)
}
