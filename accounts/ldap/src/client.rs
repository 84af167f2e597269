//! LDAP client with ordered failover across servers that hold the same data.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all, select_all};
use mailrook_config::LdapConfig;

use crate::{
    BindVerdict, EntryId, Explanation, Snapshot, SourceError, UserSource, connector::Connector,
    explain, reply::Failure, schema::Schema, server::Server,
};

/// Interval between health checks of a failed server while another server is up.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Time that a login waits for the health checks that it starts when all servers are down.
const RECHECK_WAIT: Duration = Duration::from_secs(1);

/// Client for the LDAP servers configured in `[ldap]`. It connects on demand.
///
/// Logins skip a server that has failed, until a check in the background finds it working. A server
/// that hangs therefore delays only the logins that were sent to it before the first timeout.
pub struct LdapClient {
    servers: Vec<Arc<Server>>,
}

impl LdapClient {
    /// Reads the password file and the CAs, and parses the filters. Opens no connection.
    ///
    /// # Errors
    /// Fails with a message that names the setting at fault.
    pub fn new(config: &LdapConfig) -> Result<LdapClient, String> {
        let schema = Arc::new(Schema::new(config)?);
        let connector = Arc::new(Connector::new(config)?);
        let server = |url| Server::new(url, Arc::clone(&schema), Arc::clone(&connector));
        let servers = config.urls.iter().cloned().map(server).map(Arc::new);
        Ok(LdapClient { servers: servers.collect() })
    }

    /// Checks all servers at once: connects, binds as the service account, reads `base_dn` and looks
    /// for any user. A server that keeps failing to check passwords fails too. Returns each URL with
    /// its result, after twice `timeout` at the latest.
    pub async fn probe(&self) -> Vec<(String, Result<(), SourceError>)> {
        let checks: Vec<_> = self.servers.iter().map(|server| server.probe()).collect();
        let results = self.servers.iter().zip(join_all(checks).await);
        let describe = |(server, checked): (&Arc<Server>, Result<(), Failure>)| {
            let checked = checked.map_err(|failure| SourceError(failure.text));
            (server.url.to_string(), checked)
        };
        results.map(describe).collect()
    }

    fn has_working_server(&self) -> bool {
        self.servers.iter().any(|server| server.is_up())
    }

    /// Starts a health check of each failed server that is due for one. If all servers are down,
    /// checks them all and waits briefly, so that the first login after an outage can succeed.
    async fn recheck(&self) {
        let after = match self.has_working_server() {
            true => RECHECK_INTERVAL,
            false => Duration::ZERO,
        };
        let servers = self.servers.iter();
        let mut checks: Vec<_> = servers.filter_map(|server| server.recheck(after)).collect();
        let first_success = async {
            while !checks.is_empty() && !self.has_working_server() {
                (_, _, checks) = select_all(checks).await;
            }
        };
        // Checks that are still running go on in the background.
        let _ = tokio::time::timeout(RECHECK_WAIT, first_success).await;
    }
}

impl UserSource for LdapClient {
    fn snapshot(&self) -> BoxFuture<'_, Result<Snapshot, SourceError>> {
        Box::pin(async move {
            let servers = self.servers.iter().cloned();
            let (mut servers, down): (Vec<_>, Vec<_>) = servers.partition(|server| server.is_up());
            servers.extend(down);
            let (mut failures, mut empty) = (Vec::new(), None);
            for server in servers {
                match server.snapshot().await {
                    // This may be an empty replica that no login or probe has noticed yet.
                    Ok(snapshot) if snapshot.users.is_empty() => empty = empty.or(Some(snapshot)),
                    Ok(snapshot) => return Ok(snapshot),
                    Err(failure) => failures.push(format!("{}: {}", server.url, failure.text)),
                }
            }
            empty.ok_or_else(|| SourceError(failures.join("; ")))
        })
    }

    fn find_disabled<'a>(
        &'a self,
        url: &'a str,
        ids: &'a [EntryId],
    ) -> BoxFuture<'a, Result<Vec<EntryId>, SourceError>> {
        let mut servers = self.servers.iter();
        let server = servers.find(|server| server.url.to_string() == url);
        Box::pin(async move {
            let server = server.ok_or_else(|| SourceError(format!("{url} is not in ldap.urls")))?;
            let found = server.find_disabled(ids).await;
            found.map_err(|failure| SourceError(failure.text))
        })
    }

    fn authenticate<'a>(
        &'a self,
        id: &'a EntryId,
        password: &'a str,
    ) -> BoxFuture<'a, Result<BindVerdict, SourceError>> {
        Box::pin(async move {
            if !is_sendable(password) {
                return Ok(BindVerdict::WrongPassword);
            }
            self.recheck().await;
            let mut failures = Vec::new();
            for server in &self.servers {
                match server.authenticate(id, password).await {
                    Ok(verdict) => return Ok(verdict),
                    Err(failure) => failures.push(format!("{}: {}", server.url, failure.text)),
                }
            }
            Err(SourceError(failures.join("; ")))
        })
    }

    fn explain<'a>(
        &'a self,
        login: &'a str,
        password: Option<&'a str>,
    ) -> BoxFuture<'a, Explanation> {
        Box::pin(explain::explain(&self.servers, login, password))
    }
}

/// Maximum length of a password. Servers close the connection after an oversized request, which
/// would let anyone mark them as down.
const PASSWORD_BYTES_MAX: usize = 4_096;

/// False for a password that is rejected without a bind. A bind with an empty password may succeed
/// as anonymous (RFC 4513 §5.1.2), and a server written in C may truncate a password at a NUL.
pub(crate) fn is_sendable(password: &str) -> bool {
    (1..=PASSWORD_BYTES_MAX).contains(&password.len()) && !password.contains('\0')
}
