//! Proxy for users whose mail is on external back ends.
//!
//! A session authenticates as usual until the directory names a back end. [`ExternalBackends`] then
//! logs in there, and `relay` copies bytes for the rest of the session. `health` checks the back
//! ends in the background.

mod health;
mod password_check;
mod relay;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use futures::future::BoxFuture;
use mailrook_auth::{ForwardedLogin, LoginFailure};
use mailrook_imap_client::{ClientError, Login, Origin};
use mailrook_imap_server::{BackendProxy, BackendSession, ProxiedClient};
use mailrook_net::{PeerAddress, client_prefix_of};
use mailrook_types::Address;
use murder_proxy_connector::{ConnectorCache, LOGIN_TIMEOUT};
use parking_lot::Mutex;
use tokio::time::timeout;

use health::{BackendHealth, LoginOutcome};
use relay::Relay;

/// Maximum number of pending back-end logins per user and client address. The limit breaks a loop of
/// proxies that do not forward a TTL.
const PENDING_LOGINS_MAX: usize = 32;

/// User, and the prefix of the client's address.
type LoginSource = (Address, Option<IpAddr>);

/// A node's proxy to all back ends, and its view of their health.
#[derive(Debug, Default)]
pub struct ExternalBackends {
    health: BackendHealth,
    connectors: Arc<ConnectorCache>,
    pending_logins: Mutex<HashMap<LoginSource, usize>>,
}

/// Counts a login in [`ExternalBackends::pending_logins`] until it is dropped.
struct PendingLogin<'a>(&'a ExternalBackends, LoginSource);

impl BackendProxy for ExternalBackends {
    fn log_in<'a>(
        &'a self,
        login: &'a ForwardedLogin,
        client: ProxiedClient,
    ) -> BoxFuture<'a, Result<Box<dyn BackendSession>, LoginFailure>> {
        Box::pin(async move {
            let backend = &login.backend.backend.name;
            let source = (login.address.clone(), client.peer.ip().map(client_prefix_of));
            let pending = PendingLogin::admit(self, source).filter(|_| client.ttl > 1);
            let result = match pending {
                Some(_pending) => timeout(LOGIN_TIMEOUT, self.connect(login, client))
                    .await
                    .unwrap_or_else(|_| Err(outage("no reply to the login"))),
                None => Err(outage(
                    "too many proxy hops or concurrent logins; there may be a proxy loop",
                )),
            };
            if login.password.is_none() {
                let has_credentials = login.backend.backend.credentials.is_some();
                let error = result.as_ref().err();
                let is_refusal =
                    |error: &ClientError| matches!(error, ClientError::LoginRefused(_));
                // Other errors are outages, which say nothing about the credentials.
                if !has_credentials || error.is_none_or(is_refusal) {
                    let error = error.map(ToString::to_string);
                    self.health.record_master_login(&login.backend, &login.address, error);
                }
            }
            let (outcome, result) = match result {
                Ok(relay) => {
                    (LoginOutcome::Accepted, Ok(Box::new(relay) as Box<dyn BackendSession>))
                }
                Err(ClientError::LoginRefused(_)) if login.password.is_some() => {
                    (LoginOutcome::Rejected, Err(LoginFailure::Credentials))
                }
                Err(error) => {
                    tracing::info!(user = %login.address, backend, %error, "cannot forward a login to its back end");
                    let outcome = match error {
                        ClientError::LoginRefused(_) => LoginOutcome::MasterRefused,
                        other => LoginOutcome::Unavailable(other.to_string()),
                    };
                    (outcome, Err(LoginFailure::Unavailable))
                }
            };
            self.health.record_login(backend, client.protocol, outcome);
            result
        })
    }
}

impl ExternalBackends {
    /// Returns the connectors, for sharing their TLS sessions and tokens.
    pub fn connectors(&self) -> Arc<ConnectorCache> {
        Arc::clone(&self.connectors)
    }

    async fn connect(
        &self,
        login: &ForwardedLogin,
        client: ProxiedClient,
    ) -> Result<Relay, ClientError> {
        let connector = self.connectors.get(&login.backend).map_err(outage)?;
        let credentials = match &login.password {
            Some(password) => {
                let password = String::from_utf8_lossy(password.as_sent());
                Login::password(&login.login_name, &*password)
            }
            None => connector.master_login(&login.login_name).ok_or_else(|| {
                outage(
                    "the client sent no plaintext password, and the back end has no master login",
                )
            })?,
        };
        let origin = match client.peer {
            PeerAddress::Tcp { address, local } => Some(Origin {
                client: address,
                server: local,
                session_id: client.session.to_string(),
                ttl: u32::from(client.ttl - 1),
            }),
            PeerAddress::Unix => None,
        };
        let logged_in = connector.log_in(client.protocol, &credentials, origin);
        let (connection, capabilities) = logged_in.await?;
        Ok(Relay::new(connection, &capabilities))
    }
}

impl PendingLogin<'_> {
    fn admit(backends: &ExternalBackends, source: LoginSource) -> Option<PendingLogin<'_>> {
        let mut pending = backends.pending_logins.lock();
        let count = pending.entry(source.clone()).or_default();
        (*count < PENDING_LOGINS_MAX).then(|| {
            *count += 1;
            PendingLogin(backends, source)
        })
    }
}

impl Drop for PendingLogin<'_> {
    fn drop(&mut self) {
        let mut pending = self.0.pending_logins.lock();
        match pending.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                pending.remove(&self.1);
            }
        }
    }
}

fn outage(text: impl Into<String>) -> ClientError {
    ClientError::Temporary(text.into())
}
