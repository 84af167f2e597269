//! Interface to the sessions of all nodes.

use std::collections::HashMap;

use futures::future::BoxFuture;
use mailrook_admin_api::{SessionDetail, SessionPage, SessionsEnded, UnreachedNode};
use mailrook_net::SessionEndMessage;
use mailrook_types::{AccountId, Address};
use murder_proxy_sessions::{SessionFilter, SessionTarget};

use crate::AdminError;

/// Sessions of all nodes. Responses list the nodes that did not respond.
pub trait SessionHost: Send + Sync + 'static {
    /// Lists at most [`murder_proxy_sessions::SESSION_PAGE`] sessions, starting after the session
    /// `after`.
    fn list(
        &self,
        filter: SessionFilter,
        node: Option<String>,
        after: Option<String>,
    ) -> BoxFuture<'_, Result<SessionPage, AdminError>>;

    /// Shows one session.
    fn show(&self, id: String) -> BoxFuture<'_, Result<SessionDetail, AdminError>>;

    /// Closes sessions. Pass the user's `account` if it is known, because addresses can be renamed.
    fn end(
        &self,
        whom: SessionTarget,
        account: Option<AccountId>,
        reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>>;

    /// Closes an account's sessions that logged in with a given password.
    fn end_of_password(
        &self,
        user: Address,
        account: AccountId,
        password: String,
        reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>>;

    /// Load of each account, by sessions and deliveries.
    fn loads(&self) -> BoxFuture<'_, AccountLoads>;
}

/// Request load per account, as measured by the nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountLoads {
    /// Requests per hour, summed over the nodes that responded.
    pub by_account: HashMap<AccountId, u64>,
    /// Nodes whose counts are missing.
    pub unreached: Vec<UnreachedNode>,
}
