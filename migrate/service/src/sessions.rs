//! Ends an account's sessions before its last changes are copied.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use mailrook_admin_host::{AdminError, SessionHost};
use mailrook_auth::REVOCATION_DELAY_MAX;
use mailrook_net::SessionEndMessage;
use mailrook_store_api::meta::AccountRecord;
use murder_proxy_sessions::{SessionFilter, SessionTarget};
use tokio::time::{Instant, sleep, sleep_until};

/// Interval at which the nodes are asked for remaining sessions.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ends sessions on all nodes.
pub(crate) trait SessionCloser: Send + Sync + 'static {
    /// Returns when no session of the switching account can change its mail any more.
    fn close<'a>(&'a self, account: &'a AccountRecord) -> BoxFuture<'a, Result<(), String>>;
}

/// Asks every node directly, which is faster than the revocation log, and confirms the result.
pub(crate) struct ClusterSessionCloser(pub Arc<dyn SessionHost>);

impl ClusterSessionCloser {
    async fn close_all(&self, account: &AccountRecord) -> Result<(), AdminError> {
        let revoked = Instant::now() + REVOCATION_DELAY_MAX;
        let (user, id) = (&account.address, Some(account.id));
        let reason = SessionEndMessage::parse("the mailbox is moving; please log in again");
        let whom = SessionTarget::User(user.clone());
        self.0.end(whom, id, reason.unwrap_or_default()).await?;
        let filter =
            SessionFilter { user: Some(user.clone()), account: id, ..SessionFilter::default() };
        loop {
            let page = self.0.list(filter.clone(), None, None).await?;
            if page.sessions.is_empty() {
                // A dead node must not block the switch. A node that is only partitioned from this
                // one ends the sessions when it reads the revocation log.
                if !page.unreached.is_empty() {
                    sleep_until(revoked).await;
                }
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl SessionCloser for ClusterSessionCloser {
    fn close<'a>(&'a self, account: &'a AccountRecord) -> BoxFuture<'a, Result<(), String>> {
        let describe = |error| format!("cannot end the account's sessions: {error}");
        async move { self.close_all(account).await.map_err(describe) }.boxed()
    }
}
