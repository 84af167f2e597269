//! Client state and input handling shared by IMAP, POP3 and ManageSieve sessions.

use std::{io, net::IpAddr, time::Duration};

use mailrook_auth::{ConnectionFailedLogins, LoginClient};
use mailrook_net::{
    ConnectionPermit, SessionEndReason, SessionEndSignal, SessionRegistration, TlsAcceptor,
};
use tokio::time::{Instant, timeout_at};

use crate::{MailAccessSettings, MailClientConnection, buffered_stream::BufferedStream};

/// Client state other than the byte stream.
pub struct ClientInfo {
    /// Address of the client; `None` on a Unix socket.
    pub ip: Option<IpAddr>,
    /// TLS acceptor; `None` if STARTTLS is not offered.
    pub starttls: Option<TlsAcceptor>,
    /// True if passwords are accepted without TLS.
    pub plaintext_login: bool,
    /// Entry in the session registry.
    pub registration: SessionRegistration,
    /// Permit that counts the connection against the limits.
    pub connection_permit: ConnectionPermit,
    /// Signal that asks the session to end.
    pub end_signal: SessionEndSignal,
    /// Number of failed logins on this connection.
    pub failed_logins: ConnectionFailedLogins,
    /// Deadline by which the client must log in.
    login_deadline: Instant,
}

/// Reason why no input was received.
pub enum InputError {
    /// The server or an administrator terminated the session.
    Terminated(SessionEndReason),
    /// The connection is broken.
    Connection(io::Error),
    /// The client sent nothing for too long.
    IdleTimeout,
}

impl ClientInfo {
    /// Splits an accepted connection into its byte stream and the remaining state.
    pub fn from_connection(
        client: MailClientConnection,
        settings: &MailAccessSettings,
    ) -> (BufferedStream, ClientInfo) {
        let connection = client.connection;
        let client_info = ClientInfo {
            ip: connection.peer.ip(),
            starttls: client.starttls,
            plaintext_login: client.plaintext_login,
            end_signal: client.registration.end_signal(connection.shutdown),
            registration: client.registration,
            connection_permit: connection.permit,
            failed_logins: ConnectionFailedLogins::default(),
            login_deadline: Instant::now() + settings.login_timeout,
        };
        (BufferedStream::new(connection.stream, settings.write_timeout), client_info)
    }

    /// Returns the client's address, with the one that it has named as a front end.
    pub(crate) fn addresses(&self) -> LoginClient {
        LoginClient { ip: self.ip, originating_ip: self.registration.originating_ip() }
    }

    /// Clears the user, and restarts the time limit for the next login.
    pub fn log_out(&mut self, login_timeout: Duration) {
        self.registration.clear_user();
        self.registration.set_originating_ip(None);
        self.login_deadline = Instant::now() + login_timeout;
    }

    /// Flushes the output and waits up to `max_wait` for input. Before login, the login deadline
    /// also applies.
    pub async fn await_input(
        &mut self,
        stream: &mut BufferedStream,
        max_wait: Duration,
        has_login: bool,
    ) -> Result<(), InputError> {
        stream.flush().await.map_err(InputError::Connection)?;
        let mut deadline = Instant::now() + max_wait;
        if !has_login {
            deadline = deadline.min(self.login_deadline);
        }
        tokio::select! {
            biased;
            end_reason = self.end_signal.wait_for_request() => Err(InputError::Terminated(end_reason)),
            read = timeout_at(deadline, stream.fill()) => match read {
                Ok(Ok(true)) => Ok(()),
                Ok(Ok(false)) => Err(InputError::Connection(io::ErrorKind::UnexpectedEof.into())),
                Ok(Err(error)) => Err(InputError::Connection(error)),
                Err(_) => Err(InputError::IdleTimeout),
            },
        }
    }
}
