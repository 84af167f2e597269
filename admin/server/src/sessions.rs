//! Requests about sessions: who is connected, and who is to go.

use std::{collections::HashMap, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_api::{
    AdminReply, AdminRequest, SessionDetail, SessionPage, SessionProtocol, SessionsEnded,
    UnreachedNode,
};
use mailrook_net::SessionEndMessage;
use mailrook_store_api::meta::{MetaRefusal, RecipientResolution};
use mailrook_types::{AccountId, Address, Domain};
use serde::{Deserialize, Serialize};

use super::{
    browser_sessions::account_of_browser_id,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Sessions in one reply: 400 KB.
pub const SESSION_PAGE: usize = 1_000;

/// Sessions of all nodes. A node that does not answer is named in the answers.
pub trait SessionHost: Send + Sync + 'static {
    /// A page of them: at most [`SESSION_PAGE`], behind the one that `after` names.
    fn list(
        &self,
        filter: SessionFilter,
        node: Option<String>,
        after: Option<String>,
    ) -> BoxFuture<'_, Result<SessionPage, AdminError>>;

    /// One of them.
    fn show(&self, id: String) -> BoxFuture<'_, Result<SessionDetail, AdminError>>;

    /// Tells them to end. A user's `account` is named with the user, where it is known: names change.
    fn end(
        &self,
        whom: SessionTarget,
        account: Option<AccountId>,
        reason: SessionEndMessage,
    ) -> BoxFuture<'_, Result<SessionsEnded, AdminError>>;

    /// Tells those of an account to end that began with one of its passwords.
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

/// Load of the accounts, as the nodes have counted it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountLoads {
    /// Requests an hour, of all nodes that answered.
    pub by_account: HashMap<AccountId, u64>,
    /// Nodes whose counts are missing.
    pub unreached: Vec<UnreachedNode>,
}

/// Time limit for the directory before names have to do: as long as another node is waited for.
const DIRECTORY_WITHIN: Duration = Duration::from_secs(2);

/// Selection of sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionFilter {
    /// Of this user.
    pub user: Option<Address>,
    /// The account of `user`, where it is known. A program that does not know this field goes by the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<AccountId>,
    /// Of users of this domain.
    pub domain: Option<Domain>,
    /// That speak this.
    pub protocol: Option<SessionProtocol>,
}

/// Sessions that are to end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SessionTarget {
    /// This one: with its node's name in front, or without.
    Session(String),
    /// All of a user.
    User(Address),
}

impl SessionFilter {
    /// True if a session of `service` is selected, with `user` logged in to `account`. Users are told apart by their accounts where both
    /// are known, else by their names.
    pub fn takes(&self, service: &str, user: Option<&str>, account: Option<AccountId>) -> bool {
        let of_user = |wanted: &Address| match (self.account, account) {
            (Some(wanted), Some(account)) => wanted == account,
            _ => user.is_some_and(|user| user.eq_ignore_ascii_case(&wanted.to_string())),
        };
        let of_domain = |wanted: &Domain| {
            let domain = user.and_then(|user| Some(user.rsplit_once('@')?.1));
            domain.is_some_and(|domain| domain.eq_ignore_ascii_case(&wanted.to_string()))
        };
        self.user.as_ref().is_none_or(of_user)
            && self.domain.as_ref().is_none_or(of_domain)
            && self
                .protocol
                .is_none_or(|wanted| SessionProtocol::of_service(service) == Some(wanted))
    }
}

impl RequestHandler {
    pub(super) async fn handle_sessions(&self, request: AdminRequest) -> AdminResult {
        let sessions = self.host.sessions();
        match request {
            AdminRequest::SessionList {
                user,
                domain,
                node,
                protocol,
                after,
            } => {
                let account = match &user {
                    Some(user) => self.account_if_known(user).await.unwrap_or_default(),
                    None => None,
                };
                let filter = SessionFilter {
                    user,
                    account,
                    domain,
                    protocol,
                };
                let has_browsers = node.is_none() && protocol.is_none() && after.is_none();
                let browsers = async {
                    match has_browsers {
                        true => self.list_browsers(&filter).await,
                        false => Default::default(),
                    }
                };
                let (page, (browsers, browsers_incomplete)) =
                    tokio::join!(sessions.list(filter.clone(), node, after), browsers);
                Ok(AdminReply::Sessions(SessionPage {
                    browsers,
                    browsers_incomplete,
                    ..page?
                }))
            }
            AdminRequest::SessionShow { id } if account_of_browser_id(&id).is_some() => {
                let text =
                    "a browser session has no more details than `mailrook session list` shows";
                Err(AdminError::Refused(text.to_owned()))
            }
            AdminRequest::SessionShow { id } => {
                let shown = sessions.show(id).await?;
                Ok(AdminReply::Session(Box::new(shown)))
            }
            AdminRequest::SessionKill { id, user, reason } => {
                let whom = match (id, user) {
                    (Some(id), None) => SessionTarget::Session(id),
                    (None, Some(user)) => SessionTarget::User(user),
                    _ => {
                        let text = "name either one session or one user";
                        return Err(AdminError::Invalid(text.to_owned()));
                    }
                };
                let reason = match reason {
                    Some(text) => SessionEndMessage::parse(&text)
                        .map_err(|error| AdminError::Invalid(error.to_string()))?,
                    None => SessionEndMessage::default(),
                };
                let ended = match whom {
                    SessionTarget::User(user) => self.end_sessions_of(user, reason).await,
                    SessionTarget::Session(id) => match account_of_browser_id(&id) {
                        Some(account) => self.end_browser(account, id).await,
                        None => sessions.end(SessionTarget::Session(id), None, reason).await,
                    },
                };
                ended.map(AdminReply::Ended)
            }
            other => Err(AdminError::Internal(format!("nobody handles {other:?}"))),
        }
    }

    /// Ends all sessions of a user. The nodes are told first, so that clients get the reason and the reply names them.
    /// The revocation then reaches browsers, and the nodes that did not answer.
    pub(super) async fn end_sessions_of(
        &self,
        user: Address,
        reason: SessionEndMessage,
    ) -> Result<SessionsEnded, AdminError> {
        let account = self.account_if_known(&user).await;
        let (sessions, known) = (self.host.sessions(), account.clone().unwrap_or_default());
        let mut ended = sessions
            .end(SessionTarget::User(user.clone()), known, reason)
            .await?;
        let browsers = match account {
            Ok(Some(account)) => self
                .revoke_sessions(account)
                .await
                .map_err(|error| error.to_string()),
            // A typo must not look like a user who is logged out.
            Ok(None) if ended.ended == 0 && ended.unreached.is_empty() => {
                return Err(MetaRefusal::NoSuchAccount(user).into());
            }
            Ok(None) => Ok(Vec::new()),
            Err(why) => Err(why),
        };
        match browsers {
            Ok(ids) => {
                ended.ended += ids.len() as u64;
                ended.ids.extend(ids);
            }
            Err(why) => ended.unreached.push(UnreachedNode {
                node: "the webmail".to_owned(),
                why,
            }),
        }
        Ok(ended)
    }

    /// The account that `user` names, or the reason why the directory does not say. Connections are then listed and ended
    /// by the name that they logged in with.
    async fn account_if_known(&self, user: &Address) -> Result<Option<AccountId>, String> {
        let meant = tokio::time::timeout(DIRECTORY_WITHIN, self.account_meant(user)).await;
        let error = match meant {
            Ok(Ok(account)) => return Ok(account),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the directory did not answer within {DIRECTORY_WITHIN:?}"),
        };
        tracing::warn!(error, "sessions are looked for by the user's name");
        Err(error)
    }

    /// The account that `user` names, by its own address or by an alias that leads to it alone. None if there is none (any more): sessions
    /// of such a one are found by the name that they logged in with.
    async fn account_meant(&self, user: &Address) -> Result<Option<AccountId>, AdminError> {
        if let Some(record) = self.directory.account_by_address(user).await? {
            return Ok(Some(record.id));
        }
        let RecipientResolution::Local {
            accounts,
            elsewhere,
        } = self.directory.resolve(user).await?
        else {
            return Ok(None);
        };
        let ([target], []) = (accounts.as_slice(), elsewhere.as_slice()) else {
            return Ok(None);
        };
        // Not by a catch-all, which a mistyped name leads to as well, nor by a subaddress.
        let owner = self
            .directory
            .login_account(&target.address.to_string())
            .await?;
        let is_alias = owner.is_some_and(|owner| {
            let mut senders = owner.senders.iter().map(Address::to_string);
            senders.any(|sender| sender.eq_ignore_ascii_case(&user.to_string()))
        });
        Ok(is_alias.then_some(target.account))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_what_is_asked_for() {
        let (user, other) = (Some("One@Example.test"), Some("one@other.test"));
        let of_user = SessionFilter {
            user: Some(Address::parse("one@example.test").unwrap()),
            ..SessionFilter::default()
        };
        let (one, two) = (Some(AccountId(1)), Some(AccountId(2)));
        assert!(of_user.takes("imaps", user, one));
        assert!(!of_user.takes("imaps", other, one) && !of_user.takes("imaps", None, None));
        // The account decides where both sides know it.
        let of_account = SessionFilter {
            account: one,
            ..of_user
        };
        assert!(of_account.takes("imaps", other, one) && of_account.takes("imaps", user, None));
        assert!(!of_account.takes("imaps", user, two) && !of_account.takes("imaps", None, None));
        let of_domain = SessionFilter {
            domain: Some(Domain::parse("other.test").unwrap()),
            protocol: Some(SessionProtocol::Smtp),
            ..SessionFilter::default()
        };
        assert!(of_domain.takes("submission", other, two));
        assert!(!of_domain.takes("pop3", other, two) && !of_domain.takes("submission", user, one));
        assert!(SessionFilter::default().takes("lmtp", None, None));
    }
}
