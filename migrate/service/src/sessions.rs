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

    /// Names a node that cannot be asked for the account's sessions, if there is one.
    fn unreachable_node<'a>(&'a self, account: &'a AccountRecord) -> BoxFuture<'a, Option<String>>;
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
        loop {
            let page = self.0.list(sessions_of(account), None, None).await?;
            if page.sessions.is_empty() {
                // A dead node must not block a rollback or a forced cutover. One that is only partitioned from this
                // node ends the sessions when it reads the revocation log.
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

    fn unreachable_node<'a>(&'a self, account: &'a AccountRecord) -> BoxFuture<'a, Option<String>> {
        async move {
            // A failure to list the sessions also fails `close`.
            let page = self.0.list(sessions_of(account), None, None).await.ok()?;
            page.unreached.into_iter().next().map(|unreached| unreached.node)
        }
        .boxed()
    }
}

fn sessions_of(account: &AccountRecord) -> SessionFilter {
    let user = Some(account.address.clone());
    SessionFilter { user, account: Some(account.id), ..SessionFilter::default() }
}
