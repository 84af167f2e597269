//! Logins to a back end that only check a password: for submission, and after a cutover.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_auth::{
    BackendPasswordChecker, PROXY_TTL,
    ProxiedProtocol::{Imap, ManageSieve, Pop3},
};
use mailrook_imap_client::{ClientError, Login, Origin};
use mailrook_store_api::meta::BackendRecord;
use murder_proxy_connector::UNKNOWN_PORT;
use tokio::time::timeout;

use super::{ExternalBackends, LoginOutcome, outage};

/// Timeout for the login. It ends before the caller's, so that a back end that hangs is reported.
const CHECK_TIMEOUT: Duration = Duration::from_secs(22);

impl BackendPasswordChecker for ExternalBackends {
    fn check<'a>(
        &'a self,
        record: &'a BackendRecord,
        login: &'a str,
        password: &'a str,
        client: Option<IpAddr>,
    ) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async move {
            let connector = self.connectors.get(record)?;
            // POP3 comes last, because its login locks the maildrop.
            let mut protocols = [Imap, ManageSieve, Pop3].into_iter();
            let protocol = protocols.find(|protocol| connector.server(*protocol).is_some());
            let protocol =
                protocol.ok_or("the back end has no IMAP, POP3 or ManageSieve server")?;
            // The back end limits password guessing by the client's address.
            let origin = client.map(|ip| Origin {
                client: SocketAddr::from((ip, UNKNOWN_PORT)),
                server: SocketAddr::from((Ipv4Addr::LOCALHOST, UNKNOWN_PORT)),
                session_id: "passwordcheck".to_owned(),
                ttl: u32::from(PROXY_TTL - 1),
            });
            let login = Login::password(login, password);
            let result = timeout(CHECK_TIMEOUT, connector.log_in(protocol, &login, origin)).await;
            let result = result.unwrap_or_else(|_| Err(outage("no reply to the login")));
            let (outcome, verdict) = match result {
                Ok(_) => (LoginOutcome::Accepted, Ok(true)),
                Err(ClientError::LoginRefused(_)) => (LoginOutcome::Rejected, Ok(false)),
                Err(error) => {
                    let error = error.to_string();
                    (LoginOutcome::Unavailable(error.clone()), Err(error))
                }
            };
            let name = &record.backend.name;
            self.health.record_login(name, protocol, outcome);
            verdict
        })
    }
}
