//! Browser sessions for `session list` and `session kill`. These sessions live in the store rather
//! than on a node. Each step has a timeout, because the commands must still work while the store is
//! unavailable.

use std::time::Duration;

use mailrook_admin_api::{BrowserSessionInfo, SessionsEnded};
use mailrook_auth::{
    BrowserSession, BrowserSessionList, end_browser_session, list_browser_sessions, revoke_sessions,
};
use mailrook_store_api::StoreError;
use mailrook_types::{AccountId, Address};
use murder_proxy_sessions::SessionFilter;

use crate::{AdminError, RequestHandler};

/// Timeout of each step, long enough for a failover.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Extracts the account from a browser session ID; `None` for other session IDs, which have no dot
/// after the node name.
pub(super) fn account_of_browser_id(id: &str) -> Option<AccountId> {
    let (account, _) = id.strip_prefix("browser-")?.split_once('.')?;
    u64::from_str_radix(account, 16).ok().map(AccountId)
}

fn browser_id(session: &BrowserSession) -> String {
    format!("browser-{:x}.{}", session.account.0, session.id)
}

async fn with_timeout<T>(
    step: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, AdminError> {
    match tokio::time::timeout(STORE_TIMEOUT, step).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(AdminError::Unavailable(format!(
            "the store did not respond within {STORE_TIMEOUT:?}"
        ))),
    }
}

impl RequestHandler {
    /// Lists the browser sessions that match the filter, with the reason if the list is incomplete.
    pub(super) async fn list_browsers(
        &self,
        filter: &SessionFilter,
    ) -> (Vec<BrowserSessionInfo>, Option<String>) {
        let list = match self.browser_sessions(filter.account).await {
            Ok(list) => list,
            Err(error) => return (Vec::new(), Some(error.to_string())),
        };
        let info = |(user, session): (Address, BrowserSession)| {
            let user = user.to_string();
            let is_selected = filter.takes("https", Some(&user), Some(session.account));
            is_selected.then(|| BrowserSessionInfo {
                id: browser_id(&session),
                user,
                peer: session.address.map(|address| address.to_string()),
                device: session.device,
                since: session.created.rfc3339(),
                last_used: session.last_used.rfc3339(),
            })
        };
        let truncated =
            list.is_truncated.then(|| "too many sessions to list; specify a user".to_owned());
        (list.sessions.into_iter().filter_map(info).collect(), truncated)
    }

    pub(super) async fn end_browser(
        &self,
        account: AccountId,
        id: String,
    ) -> Result<SessionsEnded, AdminError> {
        let sessions = self.browser_sessions(Some(account)).await?.sessions;
        let Some((_, session)) = sessions.iter().find(|(_, session)| browser_id(session) == id)
        else {
            return Err(AdminError::Refused(
                "there is no such session; it may have ended".to_owned(),
            ));
        };
        with_timeout(end_browser_session(&*self.directory, &*self.tables, session)).await?;
        Ok(SessionsEnded { ended: 1, ids: vec![id], unreached: Vec::new() })
    }

    /// Revokes all sessions of an account in the store, and returns the IDs of its browser
    /// sessions.
    pub(super) async fn revoke_sessions(
        &self,
        account: AccountId,
    ) -> Result<Vec<String>, AdminError> {
        // The revocation does not need the list, so it goes ahead even if a shard is down.
        let list = self.browser_sessions(Some(account)).await;
        with_timeout(revoke_sessions(&*self.directory, account)).await?;
        let sessions = list.map(|list| list.sessions).unwrap_or_default();
        Ok(sessions.iter().map(|(_, session)| browser_id(session)).collect())
    }

    async fn browser_sessions(
        &self,
        account: Option<AccountId>,
    ) -> Result<BrowserSessionList, AdminError> {
        with_timeout(list_browser_sessions(&*self.directory, &*self.tables, account)).await
    }
}
