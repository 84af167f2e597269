//! Accept loop of a listener: admission, PROXY header, TLS handshake, session, and draining.

use std::{
    fmt,
    future::Future,
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use mailrook_pacing::Backoff;
use mailrook_supervisor::supervise;
use tokio::{
    sync::Mutex,
    task::{JoinError, JoinSet},
    time::{sleep, timeout},
};
use tracing::{Instrument, debug, error, info_span, warn};

use crate::{
    ConnectionLimiter, ConnectionPermit, ConnectionRefusal, IpNetwork, Listener, SessionId,
    ShutdownSignal, Stream, TlsAcceptor,
    limits::LoginSignal,
    proxy_protocol::{self, ProxyHeader},
};

/// Timeout for the PROXY header. A load balancer sends it immediately; §2 of the specification
/// recommends at least 3 s.
const PROXY_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff when `accept` runs out of file descriptors or memory.
const ACCEPT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), ACCEPT_BACKOFF_MAX);
pub(crate) const ACCEPT_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Settings of a listener.
#[derive(Clone)]
pub struct ListenerSettings {
    /// Listener name in logs, such as `imaps`.
    pub name: &'static str,
    /// Acceptor for implicit TLS, if the listener uses it.
    pub implicit_tls: Option<TlsAcceptor>,
    /// Load balancer networks. Connections from them must begin with a PROXY header; for other
    /// clients, none is read.
    pub proxies: Vec<IpNetwork>,
    /// Connection limiter, possibly shared with other listeners.
    pub limiter: Arc<ConnectionLimiter>,
    /// Reply to a refused client, with its line end. Not sent on a port with implicit TLS.
    pub refusal_text: fn(ConnectionRefusal) -> &'static str,
    /// Grace period for open sessions after shutdown is requested.
    pub drain_timeout: Duration,
}

/// Address of the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerAddress {
    /// TCP connection. The addresses come from the PROXY header if a trusted load balancer sent
    /// one.
    Tcp {
        /// Address of the client.
        address: SocketAddr,
        /// Address that the client connected to.
        local: SocketAddr,
    },
    /// Local process on a Unix socket.
    Unix,
}

/// Admitted connection of a client.
#[derive(Debug)]
pub struct ClientConnection {
    /// Stream to the client; with implicit TLS, the handshake is done.
    pub stream: Stream,
    /// Address of the client.
    pub peer: PeerAddress,
    /// Id of the session, as in the log.
    pub id: SessionId,
    /// Connection permit. The session reports the login to it and holds it until the session ends.
    pub permit: ConnectionPermit,
    /// Shutdown signal, on which the session notifies the client and closes.
    pub shutdown: ShutdownSignal,
}

type SessionFuture = Pin<Box<dyn Future<Output = ()> + Send>>;
type SessionStarter = Arc<dyn Fn(ClientConnection) -> SessionFuture + Send + Sync>;

/// Serves a listener until shutdown is requested, then waits for sessions to finish and drops any
/// that outlast the drain timeout. A panic in one session does not affect the others. After a
/// panic of the accept loop, the port and the sessions stay open, and the loop is restarted.
pub async fn serve<F, S>(
    listener: Listener,
    settings: ListenerSettings,
    shutdown: ShutdownSignal,
    session: F,
) where
    F: Fn(ClientConnection) -> S + Send + Sync + 'static,
    S: Future<Output = ()> + Send + 'static,
{
    let start: SessionStarter = Arc::new(move |connection| Box::pin(session(connection)));
    accept_loop(listener, settings, shutdown, start).await;
}

fn accept_loop(
    listener: Listener,
    settings: ListenerSettings,
    shutdown: ShutdownSignal,
    start: SessionStarter,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(accept_loop_unboxed(listener, settings, shutdown, start))
}

async fn accept_loop_unboxed(
    listener: Listener,
    settings: ListenerSettings,
    shutdown: ShutdownSignal,
    start: SessionStarter,
) {
    let settings = Arc::new(settings);
    let sessions = Mutex::new(JoinSet::new());
    let mut stop = shutdown.clone();
    tokio::select! {
        biased;
        () = stop.wait_for_request() => {}
        () = supervise(settings.name, || async {
            let mut sessions = sessions.lock().await;
            accept_forever(&listener, &settings, &shutdown, &start, &mut sessions).await;
        }) => {}
    }
    drop(listener);
    drain(&settings, sessions.into_inner()).await;
}

async fn accept_forever(
    listener: &Listener,
    settings: &Arc<ListenerSettings>,
    shutdown: &ShutdownSignal,
    start: &SessionStarter,
    sessions: &mut JoinSet<()>,
) {
    let mut backoff = ACCEPT_BACKOFF;
    loop {
        let accepted = tokio::select! {
            biased;
            Some(ended) = sessions.join_next() => {
                log_session_panic(ended);
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                backoff.reset();
                if let Some(task) = admit(settings, shutdown, stream, peer) {
                    sessions.spawn(task.run(Arc::clone(settings), Arc::clone(start)));
                }
            }
            Err(error) if is_single_connection_error(&error) => {}
            Err(error) => {
                warn!(listener = settings.name, %error, "cannot accept connections; retrying after a pause");
                // Sessions that end during the backoff free descriptors.
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

async fn drain(settings: &ListenerSettings, mut sessions: JoinSet<()>) {
    let all = async {
        while let Some(ended) = sessions.join_next().await {
            log_session_panic(ended);
        }
    };
    if timeout(settings.drain_timeout, all).await.is_err() {
        warn!(
            listener = settings.name,
            sessions = sessions.len(),
            "dropping sessions that outlasted the drain timeout"
        );
        sessions.shutdown().await;
    }
}

fn log_session_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        // The panic hook has already logged the location.
        error!(%error, "a session panicked; other sessions are unaffected");
    }
}

/// True for errors of accept(2) that concern only one connection, which broke before it was accepted.
pub(crate) fn is_single_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind::{
        ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted, TimedOut,
    };
    matches!(
        error.kind(),
        ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted | TimedOut
    )
}

/// Connection before the PROXY header and TLS handshake.
struct PendingConnection {
    stream: Stream,
    peer: PeerAddress,
    permit: ConnectionPermit,
    /// True if a PROXY header with the real client address is expected.
    is_proxied: bool,
    shutdown: ShutdownSignal,
}

/// Admits or refuses a connection, without spawning a task for a refusal. For a proxied connection,
/// the per-address limit is applied later.
fn admit(
    settings: &ListenerSettings,
    shutdown: &ShutdownSignal,
    stream: Stream,
    peer: PeerAddress,
) -> Option<PendingConnection> {
    let proxied =
        peer.ip().is_some_and(|ip| settings.proxies.iter().any(|network| network.contains(ip)));
    let spared = settings.limiter.check_descriptor(stream.plain_descriptor());
    match spared.and_then(|()| settings.limiter.admit(peer.ip().filter(|_| !proxied))) {
        Ok(admission) => Some(PendingConnection {
            stream,
            peer,
            permit: admission,
            is_proxied: proxied,
            shutdown: shutdown.clone(),
        }),
        Err(refusal) => {
            refuse(settings, &stream, &peer, refusal);
            None
        }
    }
}

fn refuse(
    settings: &ListenerSettings,
    stream: &Stream,
    peer: &PeerAddress,
    refusal: ConnectionRefusal,
) {
    debug!(listener = settings.name, %peer, ?refusal, "connection refused");
    if settings.implicit_tls.is_none() {
        stream.try_send((settings.refusal_text)(refusal).as_bytes());
    }
}

impl PendingConnection {
    async fn run(self, settings: Arc<ListenerSettings>, start: SessionStarter) {
        let login = self.permit.login_signal();
        let limiter = Arc::clone(&settings.limiter);
        let deadline = limiter.limits().login_timeout;
        let mut session: SessionFuture = Box::pin(self.run_session(settings, start));
        if let Some(deadline) = deadline {
            // Boxed, and dropped after the login.
            let watch = Box::pin(is_login_in_time(login, deadline));
            tokio::select! {
                biased;
                () = &mut session => return,
                in_time = watch => if !in_time {
                    limiter.count_login_timeout();
                    return;
                }
            }
        }
        session.await;
    }

    async fn run_session(self, settings: Arc<ListenerSettings>, start: SessionStarter) {
        let id = SessionId::next();
        let Some(connection) = Box::pin(self.negotiate(&settings, id)).await else {
            return;
        };
        let span = info_span!("session", %id, listener = settings.name, peer = %connection.peer);
        drop(settings);
        start(connection).instrument(span).await;
    }

    /// Reads the PROXY header, then performs the TLS handshake.
    async fn negotiate(
        mut self,
        settings: &ListenerSettings,
        id: SessionId,
    ) -> Option<ClientConnection> {
        if self.is_proxied {
            self = self.read_proxy_header(settings).await?;
        }
        let PendingConnection { mut stream, peer, permit: admission, shutdown, .. } = self;
        if let Some(tls) = &settings.implicit_tls {
            let span = info_span!("session", %id, listener = settings.name, %peer);
            stream = stream.start_tls(tls).instrument(span).await.ok()?;
        }
        Some(ClientConnection { stream, peer, id, permit: admission, shutdown })
    }

    async fn read_proxy_header(mut self, settings: &ListenerSettings) -> Option<PendingConnection> {
        let balancer = self.peer;
        match timeout(PROXY_HEADER_TIMEOUT, proxy_protocol::read_header(&mut self.stream)).await {
            Ok(Ok(ProxyHeader::Local)) => {}
            Ok(Ok(ProxyHeader::Client { source, destination })) => {
                self.peer = PeerAddress::Tcp { address: source, local: destination };
            }
            Ok(Err(error)) => {
                warn!(listener = settings.name, %balancer, %error, "dropped a connection from a trusted load balancer");
                return None;
            }
            Err(_) => {
                warn!(listener = settings.name, %balancer, "no PROXY header from a trusted load balancer");
                return None;
            }
        }
        if let Err(refusal) = self.permit.assign_address(self.peer.ip()) {
            refuse(settings, &self.stream, &self.peer, refusal);
            return None;
        }
        Some(self)
    }
}

/// True if the client logs in before the deadline.
async fn is_login_in_time(login: Arc<LoginSignal>, deadline: Duration) -> bool {
    timeout(deadline, login.wait()).await.is_ok()
}

impl PeerAddress {
    /// IP address of the client; `None` on a unix socket.
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            PeerAddress::Tcp { address, .. } => Some(address.ip().to_canonical()),
            PeerAddress::Unix => None,
        }
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerAddress::Tcp { address, .. } => write!(f, "{address}"),
            PeerAddress::Unix => f.write_str("local"),
        }
    }
}

impl fmt::Debug for ListenerSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListenerSettings").field("name", &self.name).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
