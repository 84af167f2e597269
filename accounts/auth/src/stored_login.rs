//! References to logins, for state that outlives a request but must be revoked with its credential.

use mailrook_store_api::StoreError;
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{
    BrowserLogins, BrowserSessionId, LoginGrant, RequestUser, directory_reads::unsuspended_account,
};

/// Reference to the browser session, password or token of a request. It holds no secret. Its
/// serialized form is persisted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLogin {
    session: Option<BrowserSessionId>,
    grant: Option<LoginGrant>,
}

impl StoredLogin {
    /// Creates a reference to the credential that authenticated a request.
    pub fn of(user: &RequestUser) -> StoredLogin {
        StoredLogin { session: user.session, grant: user.grant.clone() }
    }

    /// True if two logins of one account used the same session or password. All tokens count as
    /// one credential, because clients replace them every few minutes.
    pub fn has_same_credential(&self, other: &StoredLogin) -> bool {
        self.session == other.session && self.password() == other.password()
    }

    /// True if the login used a bearer token. Its expiry or revocation at the issuer is not
    /// detected.
    pub fn is_token(&self) -> bool {
        self.session.is_none() && self.password().is_none()
    }

    fn password(&self) -> Option<&str> {
        self.grant.as_ref()?.password.as_deref()
    }
}

impl BrowserLogins {
    /// Returns the user of an earlier login; `None` if it has been revoked. This does not count as
    /// a use of a browser session, which still expires when idle.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn user_of_login(
        &self,
        account: AccountId,
        login: &StoredLogin,
    ) -> Result<Option<RequestUser>, StoreError> {
        let Some(record) = unsuspended_account(&*self.directory, account).await? else {
            return Ok(None);
        };
        let sign_on_ends_at = match (login.session, &login.grant) {
            (Some(id), _) => match self.sessions.peek(&*self.tables, &record, id).await? {
                Some(session) => session.grant().map(|grant| grant.ends_at),
                None => return Ok(None),
            },
            (None, Some(grant)) if grant.revocation(Some(&record)).is_none() => None,
            (None, _) => return Ok(None),
        };
        Ok(Some(RequestUser {
            account,
            address: record.address,
            session: login.session,
            grant: login.grant.clone(),
            sign_on_ends_at,
        }))
    }

    /// Returns a receiver that is notified whenever a login of the account may have been revoked.
    pub fn watch_logins(&self, account: AccountId) -> watch::Receiver<()> {
        self.revocations.subscribe(account)
    }
}
