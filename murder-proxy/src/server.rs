//! Server that accepts mail clients and starts their sessions.

use std::{
    fmt,
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use mailrook_net::{
    ClientConnection, Listener, ListenerSettings, SessionRegistration, SessionRegistry,
    ShutdownSignal, TlsAcceptor,
};

use crate::{MailAccessEndpoint, MailAccessProtocol};

/// Future that runs a session to completion.
pub type SessionFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Accepted connection of a mail client, with everything that its session needs.
#[derive(Debug)]
pub struct AcceptedClient {
    /// Protocol of the session. Implicit TLS is established already.
    pub protocol: MailAccessProtocol,
    /// The connection, with its peer address, limits and shutdown signal. The session reports the
    /// login to [`ClientConnection::permit`] and holds the permit until it ends.
    pub connection: ClientConnection,
    /// Certificate for STARTTLS or STLS; `None` if neither is offered.
    pub starttls: Option<TlsAcceptor>,
    /// True if a password may be accepted before TLS.
    pub plaintext_login: bool,
    /// Entry in the session registry. The session updates it with the user and TLS state, and drops
    /// it when it ends.
    pub registration: SessionRegistration,
}

/// Runs the protocol for an accepted client.
pub trait SessionHandler: Send + Sync + 'static {
    /// Runs a session to completion. After a shutdown is requested, the session sends `* BYE` as
    /// soon as its current command completes.
    fn run_session(&self, session: AcceptedClient) -> SessionFuture;
}

/// Server for mail clients on any number of endpoints. Clones share the same state.
#[derive(Clone)]
pub struct MailAccessServer {
    sessions: Arc<dyn SessionHandler>,
    registry: Arc<SessionRegistry>,
    started: Arc<[AtomicU64; MailAccessProtocol::ALL.len()]>,
}

impl MailAccessServer {
    /// Server whose sessions run in `sessions` and are listed in `registry`, which other servers may share.
    pub fn new(
        sessions: Arc<dyn SessionHandler>,
        registry: Arc<SessionRegistry>,
    ) -> MailAccessServer {
        MailAccessServer { sessions, registry, started: Arc::default() }
    }

    /// List of the current sessions.
    pub fn registry(&self) -> &Arc<SessionRegistry> {
        &self.registry
    }

    /// Number of sessions since the start of the process.
    pub fn sessions_started(&self, protocol: MailAccessProtocol) -> u64 {
        self.started[protocol as usize].load(Ordering::Relaxed)
    }

    /// Serves a listener until shutdown, and drains it. Fails at once for a protocol with implicit TLS and an endpoint
    /// without a certificate.
    pub async fn serve(
        &self,
        listener: Listener,
        endpoint: MailAccessEndpoint,
        shutdown: ShutdownSignal,
    ) -> io::Result<()> {
        let protocol = endpoint.protocol;
        if protocol.has_implicit_tls() && endpoint.tls.is_none() {
            let message = format!("{protocol} needs a certificate");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let settings = ListenerSettings {
            name: protocol.name(),
            implicit_tls: endpoint.tls.clone().filter(|_| protocol.has_implicit_tls()),
            proxies: endpoint.proxies,
            limiter: endpoint.limiter,
            refusal_text: protocol.refusal_reply(),
            drain_timeout: endpoint.drain_timeout,
        };
        let starttls = endpoint.tls.filter(|_| !protocol.has_implicit_tls());
        let door = self.clone();
        let plaintext_login = endpoint.plaintext_login;
        mailrook_net::serve(listener, settings, shutdown, move |connection| {
            door.begin_session(protocol, starttls.clone(), plaintext_login, connection)
        })
        .await;
        Ok(())
    }

    fn begin_session(
        &self,
        protocol: MailAccessProtocol,
        starttls: Option<TlsAcceptor>,
        plaintext_login: bool,
        connection: ClientConnection,
    ) -> SessionFuture {
        self.started[protocol as usize].fetch_add(1, Ordering::Relaxed);
        let registration = self.registry.register(protocol.name(), &connection);
        let of_this_machine = connection.peer.ip().is_none_or(|ip| ip.is_loopback());
        self.sessions.run_session(AcceptedClient {
            protocol,
            starttls,
            plaintext_login: connection.stream.is_tls() || (plaintext_login && of_this_machine),
            registration,
            connection,
        })
    }
}

impl fmt::Debug for MailAccessServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MailAccessServer")
            .field("sessions", &self.registry.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
