//! Hand-off of a session to the proxy, when its user's mail is on an external back end.

use std::{fmt, time::Duration};

use futures::future::BoxFuture;
use mailrook_auth::{ForwardedLogin, LoginFailure, LoginServices, ProxiedProtocol};
use mailrook_net::{PeerAddress, SessionEndSignal, SessionId, Stream};
use mailrook_store_api::AccountDirectory;

use crate::{BufferedStream, ClientInfo};

/// Logs in to external back ends on behalf of clients.
pub trait BackendProxy: Send + Sync + 'static {
    /// Connects and logs in. The error is [`LoginFailure::Credentials`] only if the back end has
    /// rejected the user's own password.
    fn log_in<'a>(
        &'a self,
        login: &'a ForwardedLogin,
        client: ProxiedClient,
    ) -> BoxFuture<'a, Result<Box<dyn BackendSession>, LoginFailure>>;
}

/// Client on whose behalf the proxy logs in.
#[derive(Clone, Copy, Debug)]
pub struct ProxiedClient {
    /// Protocol of the session.
    pub protocol: ProxiedProtocol,
    /// Address of the client.
    pub peer: PeerAddress,
    /// Id of the session, for the back end's log.
    pub session: SessionId,
    /// Number of proxy hops that the session has left, including this proxy.
    pub ttl: u8,
}

/// Connection to a back end that has accepted a login.
pub trait BackendSession: fmt::Debug + Send + Sync {
    /// The back end's IMAP capabilities after the login, separated by spaces.
    fn capabilities(&self) -> &str;

    /// Copies bytes in both directions until either side closes, or the session is asked to end.
    fn relay(self: Box<Self>, client: RelayedClient) -> BoxFuture<'static, ()>;
}

/// Client's side of a proxied session.
#[derive(Debug)]
pub struct RelayedClient {
    /// The connection, with TLS if the client uses it.
    pub stream: Stream,
    /// Input that followed the login command, and has been read already.
    pub unread: Vec<u8>,
    /// Output that has yet to be sent, which ends with the reply to the login.
    pub unsent: Vec<u8>,
    /// Signal that asks the session to end.
    pub end_signal: SessionEndSignal,
    /// Maximum time without traffic in either direction.
    pub idle_timeout: Duration,
    /// Time within which the client must accept some data.
    pub write_timeout: Duration,
}

/// Services that a forwarded login needs.
#[derive(Clone, Copy)]
pub struct ForwardingServices<'a> {
    /// The proxy; `None` makes every forwarded login fail temporarily.
    pub proxy: Option<&'a dyn BackendProxy>,
    /// Login services.
    pub logins: &'a LoginServices,
    /// Directory in which the login is confirmed.
    pub directory: &'a dyn AccountDirectory,
}

impl ClientInfo {
    /// Forwards a login to the user's back end. After a success, the session writes its reply and
    /// calls [`ClientInfo::relay`].
    ///
    /// # Errors
    /// Returns the failure to report. The session is still unauthenticated.
    pub async fn forward_login(
        &self,
        login: Box<ForwardedLogin>,
        protocol: ProxiedProtocol,
        ttl: u8,
        services: ForwardingServices<'_>,
    ) -> Result<Box<dyn BackendSession>, LoginFailure> {
        let proxy = services.proxy.ok_or(LoginFailure::Unavailable)?;
        let client = ProxiedClient {
            protocol,
            peer: self.registration.peer(),
            session: self.registration.id(),
            ttl,
        };
        let verdict = proxy.log_in(&login, client).await;
        let session = match verdict {
            Err(LoginFailure::Credentials) => return Err(login.reject(services.logins)),
            other => other?,
        };
        let (user, backend) = (login.address.to_string(), login.backend.backend.name.clone());
        let confirmed = login.confirm(services.logins, &self.registration, services.directory);
        confirmed.await?;
        self.connection_permit.mark_logged_in();
        let originating_ip = self.registration.originating_ip().map(tracing::field::display);
        tracing::info!(user, originating_ip, backend, "logged in");
        Ok(session)
    }

    /// Runs the rest of a proxied session.
    pub async fn relay(
        &self,
        stream: BufferedStream,
        backend: Box<dyn BackendSession>,
        idle_timeout: Duration,
    ) {
        self.registration.end_command();
        if let Some(client) = stream.into_relayed(self.end_signal.clone(), idle_timeout) {
            backend.relay(client).await;
        }
    }
}

impl fmt::Debug for ForwardingServices<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForwardingServices").finish_non_exhaustive()
    }
}
