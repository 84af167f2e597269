//! Sessions of the admin console.
//!
//! They are stored with the webmail's sessions, so listing and terminating browser sessions covers
//! both kinds. Neither kind is accepted in place of the other. A console session needs a second
//! factor or single sign-on, has a fixed lifetime, and is read from the store for every request.
//! The caller must check the user's admin role.

use std::{net::IpAddr, time::Duration};

use mailrook_store_api::{
    StoreError,
    meta::{AccountRecord, CredentialScope},
};
use mailrook_types::{AccountId, Address, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    BrowserLogin, BrowserLoginFailure, BrowserLogins,
    browser_sessions::{self, SessionLogin},
    directory_reads::unsuspended_account,
    has_second_factor, log_refused_login,
    login::needs_second_factor,
    oidc_grant::{ProviderGrant, SeenCredentials},
};

/// Lifetime of a console session: a working day (NIST SP 800-63B-3 §4.2.3).
pub const CONSOLE_SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// User who has authenticated for the admin console, with a second factor or single sign-on.
pub struct ConsoleLogin {
    /// Account of the user.
    pub account: AccountId,
    /// Address of the account.
    pub address: Address,
    pub(crate) proof: ConsoleProof,
}

/// Reason why a password login to the console failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsoleLoginFailure {
    /// The login failed for a reason that also applies to webmail logins.
    Login(BrowserLoginFailure),
    /// The password is correct, but this account has no second factor.
    NoSecondFactor(Address),
}

/// User of a valid console session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsoleUser {
    /// Account of the user.
    pub account: AccountId,
    /// Current address of the account.
    pub address: Address,
    /// Id of the admin role assignment that the user had when the session began.
    pub assignment: u64,
    /// Expiry time of the session.
    pub ends_at: Timestamp,
}

/// Console-specific data in the stored row of a browser session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConsoleGrant {
    proof: ConsoleProof,
    assignment: u64,
    pub(crate) ends_at: Timestamp,
}

/// Authentication method of a console session. The variants are stored, so only append to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConsoleProof {
    /// Password with this credential version, plus a second-factor code.
    PasswordAndCode(u64),
    /// Single sign-on.
    Provider(ProviderGrant),
}

impl<E: Into<BrowserLoginFailure>> From<E> for ConsoleLoginFailure {
    fn from(failure: E) -> ConsoleLoginFailure {
        ConsoleLoginFailure::Login(failure.into())
    }
}

impl BrowserLogins {
    /// Checks a password and a second-factor code, with the same throttle and log lines as the
    /// webmail's login.
    ///
    /// # Errors
    /// Fails unless both are correct.
    pub async fn verify_console_login(
        &self,
        form: BrowserLogin<'_>,
    ) -> Result<ConsoleLogin, ConsoleLoginFailure> {
        let user = self.check_form_password(form).await?;
        let password = user.password.as_ref().ok_or(BrowserLoginFailure::Credentials)?;
        let (account, address) = (user.account.record.id, user.account.record.address.clone());
        if !needs_second_factor(password) || !has_second_factor(&*self.directory, account).await? {
            let reason = "the console needs a second factor";
            log_refused_login(CredentialScope::Browser, form.address, Some(form.username), reason);
            return Err(ConsoleLoginFailure::NoSecondFactor(address));
        }
        self.check_code(&user, form).await?;
        let proof = ConsoleProof::PasswordAndCode(password.version);
        Ok(ConsoleLogin { account, address, proof })
    }

    /// Starts a console session and returns its cookie value.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn begin_console_session(
        &self,
        login: ConsoleLogin,
        assignment: u64,
        device: &str,
        client: Option<IpAddr>,
    ) -> Result<String, StoreError> {
        let mut ends_at = Timestamp::now().saturating_add(CONSOLE_SESSION_LIFETIME);
        if let ConsoleProof::Provider(grant) = &login.proof {
            ends_at = ends_at.min(grant.ends_at);
        }
        let grant = SessionLogin::Console(ConsoleGrant { proof: login.proof, assignment, ends_at });
        let device = format!("Admin console: {device}");
        self.sessions.begin(&*self.tables, login.account, grant, &device, client, None).await
    }

    /// Returns the user of a console cookie; `None` if it names no valid console session.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn console_user(&self, cookie: &str) -> Result<Option<ConsoleUser>, StoreError> {
        let Some((account, id)) = browser_sessions::session_key(cookie) else {
            return Ok(None);
        };
        let Some(record) = unsuspended_account(&*self.directory, account).await? else {
            return Ok(None);
        };
        let login = self.sessions.peek(&*self.tables, &record, id).await?;
        let Some(SessionLogin::Console(grant)) = login else {
            return Ok(None);
        };
        Ok(Some(ConsoleUser {
            account,
            address: record.address,
            assignment: grant.assignment,
            ends_at: grant.ends_at,
        }))
    }

    /// Ends the console session of a cookie, and returns its user if it was valid.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn end_console_session(
        &self,
        cookie: &str,
    ) -> Result<Option<ConsoleUser>, StoreError> {
        // Read first, so that an invented cookie costs no replicated write.
        let user = self.console_user(cookie).await?;
        if let (Some(_), Some((account, id))) = (&user, browser_sessions::session_key(cookie)) {
            self.sessions.end(&*self.tables, account, id).await?;
        }
        Ok(user)
    }
}

impl ConsoleGrant {
    pub(crate) fn provider(&self) -> Option<&ProviderGrant> {
        match &self.proof {
            ConsoleProof::PasswordAndCode(_) => None,
            ConsoleProof::Provider(grant) => Some(grant),
        }
    }

    /// True if the session is valid at the given time, assuming that its account is enabled.
    pub(crate) fn is_valid(&self, record: &AccountRecord, now: Timestamp) -> bool {
        let mut passwords = record.credentials.iter();
        now < self.ends_at
            && match &self.proof {
                ConsoleProof::PasswordAndCode(version) => {
                    passwords.any(|known| known.version == *version && needs_second_factor(known))
                }
                ConsoleProof::Provider(grant) => grant.seen == SeenCredentials::of(record),
            }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::AccountDirectory;

    use super::*;
    use crate::{
        browser_tests::{Front, cluster, user},
        issue_second_factor,
    };

    #[tokio::test]
    async fn console_session_expires_after_its_lifetime() {
        let cluster = cluster().await;
        let logins = Front::new(&cluster).logins;
        let (_, codes) = issue_second_factor(&cluster, &user()).await.unwrap();
        let form = BrowserLogin {
            username: "u@a.test",
            password: "secret",
            code: Some(&codes[0]),
            device: "",
            address: None,
        };
        let login = logins.verify_console_login(form).await.unwrap();
        logins.begin_console_session(login, 1, "", None).await.unwrap();

        let sessions = browser_sessions::scan(&cluster, None).await.unwrap();
        let SessionLogin::Console(grant) = &sessions[0].login else {
            panic!("not a console session");
        };
        let record = cluster.account_by_address(&user()).await.unwrap().unwrap();
        let after = |time| sessions[0].created.saturating_add(time);
        assert!(grant.is_valid(&record, after(CONSOLE_SESSION_LIFETIME / 2)));
        assert!(!grant.is_valid(&record, after(CONSOLE_SESSION_LIFETIME)));
    }
}
