//! Handlers for listing and closing sessions.

use std::time::Duration;

use mailrook_admin_api::{AdminReply, AdminRequest, SessionPage, SessionsEnded, UnreachedNode};
use mailrook_net::SessionEndMessage;
use mailrook_store_api::meta::{MetaRefusal, RecipientResolution};
use mailrook_types::{AccountId, Address};
use murder_proxy_sessions::{SessionFilter, SessionTarget};

use super::{
    browser_sessions::account_of_browser_id,
    request_handler::{AdminError, AdminResult, RequestHandler, no_handler},
};

/// Timeout for the directory lookup before falling back to user names; the same as for requests to
/// another node.
const DIRECTORY_WITHIN: Duration = Duration::from_secs(2);

impl RequestHandler {
    pub(super) async fn handle_sessions(&self, request: AdminRequest) -> AdminResult {
        let sessions = self.host.sessions();
        match request {
            AdminRequest::SessionList { user, domain, node, protocol, after } => {
                let account = match &user {
                    Some(user) => self.account_if_known(user).await.unwrap_or_default(),
                    None => None,
                };
                let filter = SessionFilter { user, account, domain, protocol };
                let has_browsers = node.is_none() && protocol.is_none() && after.is_none();
                let browsers = async {
                    match has_browsers {
                        true => self.list_browsers(&filter).await,
                        false => Default::default(),
                    }
                };
                let (page, (browsers, browsers_incomplete)) =
                    tokio::join!(sessions.list(filter.clone(), node, after), browsers);
                Ok(AdminReply::Sessions(SessionPage { browsers, browsers_incomplete, ..page? }))
            }
            AdminRequest::SessionShow { id } if account_of_browser_id(&id).is_some() => {
                let text = "no details are available for a browser session beyond those in `mailrook session list`";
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
                        let text = "specify either one session or one user";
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
            other => Err(no_handler(&other)),
        }
    }

    /// Closes all sessions of a user. The nodes are notified first, so that clients get the reason
    /// and the reply lists the sessions. The revocation then covers browsers and the nodes that did
    /// not respond.
    pub(super) async fn end_sessions_of(
        &self,
        user: Address,
        reason: SessionEndMessage,
    ) -> Result<SessionsEnded, AdminError> {
        let account = self.account_if_known(&user).await;
        let (sessions, known) = (self.host.sessions(), account.clone().unwrap_or_default());
        let mut ended = sessions.end(SessionTarget::User(user.clone()), known, reason).await?;
        let browsers = match account {
            Ok(Some(account)) => {
                self.revoke_sessions(account).await.map_err(|error| error.to_string())
            }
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
            Err(why) => ended.unreached.push(UnreachedNode { node: "the webmail".to_owned(), why }),
        }
        Ok(ended)
    }

    /// Resolves `user` to an account, or returns the directory's error. In that case, sessions are
    /// listed and closed by login name.
    async fn account_if_known(&self, user: &Address) -> Result<Option<AccountId>, String> {
        let meant = tokio::time::timeout(DIRECTORY_WITHIN, self.account_meant(user)).await;
        let error = match meant {
            Ok(Ok(account)) => return Ok(account),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the directory did not respond within {DIRECTORY_WITHIN:?}"),
        };
        tracing::warn!(error, "cannot look up the account; matching sessions by user name");
        Err(error)
    }

    /// Resolves `user` to an account, by its address or by an alias with that account as its only
    /// target. Returns `None` if there is no such account; its sessions are then matched by login
    /// name.
    async fn account_meant(&self, user: &Address) -> Result<Option<AccountId>, AdminError> {
        if let Some(record) = self.directory.account_by_address(user).await? {
            return Ok(Some(record.id));
        }
        let RecipientResolution::Local { accounts, elsewhere, external } =
            self.directory.resolve(user).await?
        else {
            return Ok(None);
        };
        let ([target], [], []) = (&accounts[..], &elsewhere[..], &external[..]) else {
            return Ok(None);
        };
        // Ignore subaddresses and the catch-all, which would also match a mistyped name.
        let owner = self.directory.login_account(&target.address.to_string()).await?;
        let is_alias = owner.is_some_and(|owner| {
            let mut senders = owner.senders.iter().map(Address::to_string);
            senders.any(|sender| sender.eq_ignore_ascii_case(&user.to_string()))
        });
        Ok(is_alias.then_some(target.account))
    }
}
