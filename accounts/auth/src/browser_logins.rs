//! Logins of users at the site: by the login form, which begins a session in the browser, and by requests that carry a
//! password or a token themselves. The same delays hold as for mail programs.

use std::{net::IpAddr, sync::Arc, time::Duration};

use mailrook_net::LoginAttemptFacts;
use mailrook_sasl::{ChannelBindings, password_weakness};
use mailrook_store_api::{
    AccountDirectory, SharedTables, StoreError,
    meta::{CredentialScope, MetaCommand, MetaReply},
    unexpected_reply,
};
use mailrook_types::Timestamp;

use crate::{
    AccountChangeError, AppPasswordInfo, BrowserSession, BrowserSessionId, LoggedInUser,
    LoginContext, LoginDriver, LoginFailure, LoginServices, LoginStep, NewTotpKey, RequestUser,
    RevocationWatcher, app_passwords,
    browser_sessions::{self, BrowserSessions},
    directory_reads::account_by_id,
    hash_password, list_browser_sessions, log_refused_login, login,
    revocation::{LoginGrant, POLL_INTERVAL, recheck_sessions},
    second_factor::{self, CodeVerdict},
};

/// Time after a login in which the user need not give the password again.
const LOGIN_FRESH_FOR: Duration = Duration::from_secs(300);

/// Logins at the site, and what users change about their own.
pub struct BrowserLogins {
    logins: LoginServices,
    directory: Arc<dyn AccountDirectory>,
    tables: Arc<dyn SharedTables>,
    revocations: Arc<RevocationWatcher>,
    sessions: BrowserSessions,
}

/// Proof that a change of the logins comes from the user, and not from somebody who found the browser open (OWASP ASVS
/// 5.0, 7.5.1).
#[derive(Clone, Copy, Default)]
pub struct PasswordProof<'a> {
    /// Present password. It may be missing shortly after the login.
    pub password: Option<&'a str>,
    /// Address of the client.
    pub address: Option<IpAddr>,
}

/// Filled in login form.
#[derive(Clone, Copy)]
pub struct BrowserLogin<'a> {
    /// Name of the user.
    pub username: &'a str,
    /// Password of the user.
    pub password: &'a str,
    /// Code of the second factor, or a recovery code.
    pub code: Option<&'a str>,
    /// Browser, as it calls itself.
    pub device: &'a str,
    /// Address of the client.
    pub address: Option<IpAddr>,
}

/// Reason why a request has no user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrowserLoginFailure {
    /// Wrong name, password or token.
    Credentials,
    /// The password is right, and a code is missing, wrong or used.
    CodeRequired,
    /// The password is right, and too many codes were wrong.
    Wait(Duration),
    /// The password is right, and an app password is needed here.
    AppPasswordNeeded,
    /// The login cannot be checked at the moment.
    Unavailable,
}

impl From<LoginFailure> for BrowserLoginFailure {
    fn from(failure: LoginFailure) -> BrowserLoginFailure {
        match failure {
            LoginFailure::Credentials | LoginFailure::Malformed | LoginFailure::NotOffered => {
                BrowserLoginFailure::Credentials
            }
            LoginFailure::AppPasswordNeeded => BrowserLoginFailure::AppPasswordNeeded,
            LoginFailure::Unavailable | LoginFailure::TooManySessions => {
                BrowserLoginFailure::Unavailable
            }
        }
    }
}

impl From<StoreError> for BrowserLoginFailure {
    fn from(error: StoreError) -> BrowserLoginFailure {
        login::log_unavailable(&error).into()
    }
}

impl BrowserLogins {
    /// Logins against a directory. The tables hold the sessions.
    pub fn new(
        logins: LoginServices,
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
        revocations: Arc<RevocationWatcher>,
    ) -> Arc<BrowserLogins> {
        Arc::new(BrowserLogins {
            logins,
            directory,
            tables,
            revocations,
            sessions: BrowserSessions::new(),
        })
    }

    /// Begins a session in a browser, and returns the value of its cookie.
    ///
    /// # Errors
    /// The login form is to be shown again, or the login cannot be checked.
    pub async fn log_in(&self, form: BrowserLogin<'_>) -> Result<String, BrowserLoginFailure> {
        let context = self.context(CredentialScope::Browser, form.address);
        let (user, password) = (form.username.as_bytes(), form.password.as_bytes());
        let step = LoginDriver::with_password(user, password, context).await;
        let user = logged_in(step)?;
        let Some(password) = &user.password else {
            return Err(BrowserLoginFailure::Unavailable);
        };
        let record = &user.account.record;
        if login::needs_second_factor(password) {
            self.check_code(&user, form).await?;
        }
        let session = self.sessions.begin(
            &*self.tables,
            record.id,
            password,
            form.device,
            form.address,
        );
        let cookie = session.await?;
        // Turning a second factor on ends the sessions that exist. This one may have been stored just after that.
        if !login::needs_second_factor(password)
            && let Some(now) = account_by_id(&*self.directory, record.id).await?
            && now
                .credentials
                .iter()
                .any(|known| known.name == password.name && login::needs_second_factor(known))
        {
            if let Some((account, id)) = browser_sessions::session_key(&cookie) {
                self.sessions.end(&*self.tables, account, id).await?;
            }
            return Err(BrowserLoginFailure::CodeRequired);
        }
        tracing::info!(user = %record.address, "logged in");
        Ok(cookie)
    }

    async fn check_code(
        &self,
        user: &LoggedInUser,
        form: BrowserLogin<'_>,
    ) -> Result<(), BrowserLoginFailure> {
        let record = &user.account.record;
        let factor = second_factor::second_factor(&*self.directory, record.id).await?;
        // It was turned off at this moment.
        let Some(factor) = factor else {
            return Ok(());
        };
        let Some(code) = form.code.filter(|code| !code.is_empty()) else {
            return Err(BrowserLoginFailure::CodeRequired);
        };
        let (directory, tables) = (&*self.directory, &*self.tables);
        let verdict = second_factor::check_code(directory, tables, record.id, &factor, code);
        let verdict = verdict.await?;
        let name = record.address.to_string();
        let attempt = form.address.map(|address| {
            LoginAttemptFacts::at(address).with_account(login::login_name_hash(&name))
        });
        match (verdict, attempt) {
            (CodeVerdict::Valid, Some(attempt)) => self.logins.throttle.record_success(attempt),
            (CodeVerdict::Invalid, Some(attempt)) => self.logins.throttle.record_failure(attempt),
            _ => {}
        }
        let failure = match verdict {
            CodeVerdict::Valid => return Ok(()),
            CodeVerdict::Invalid => BrowserLoginFailure::CodeRequired,
            CodeVerdict::Wait(time) => BrowserLoginFailure::Wait(time),
        };
        let scope = CredentialScope::Browser;
        log_refused_login(scope, form.address, Some(&name), "wrong code");
        Err(failure)
    }

    /// Changes the password that a session began with, and returns the cookie of a new session: all others that began
    /// with it end.
    ///
    /// # Errors
    /// The present password is wrong, or the new one is not good enough.
    pub async fn change_password(
        &self,
        user: &RequestUser,
        present_password: &str,
        new_password: &str,
        device: &str,
        address: Option<IpAddr>,
    ) -> Result<String, AccountChangeError> {
        let refused = |text: &str| AccountChangeError::Refused(text.to_owned());
        if let Some(weakness) = password_weakness(new_password, &user.address) {
            return Err(AccountChangeError::Refused(weakness.to_string()));
        }
        let known = self
            .verify_password(user, present_password, address)
            .await?;
        let record = &known.account.record;
        let Some(old) = &known.password else {
            return Err(refused("there is no password to change"));
        };
        let hashing = &self.logins.hashing;
        let scopes = old.scopes.clone();
        let hashed = hash_password(hashing, Some(record), &old.name, scopes, new_password);
        let command = MetaCommand::PutCredential {
            address: record.address.clone(),
            credential: hashed.await?,
        };
        let changed = match self.directory.command(command).await? {
            MetaReply::Account(record) => record,
            MetaReply::Refused(refusal) => return Err(refusal.into()),
            other => return Err(unexpected_reply(&other).into()),
        };
        let mut passwords = changed.credentials.iter();
        let new = passwords.find(|password| password.name == old.name);
        let new = new.ok_or_else(|| refused("the password was removed at the same time"))?;
        let tables = &*self.tables;
        let session = self.sessions.begin(tables, record.id, new, device, address);
        Ok(session.await?)
    }

    async fn verify_password(
        &self,
        user: &RequestUser,
        password: &str,
        address: Option<IpAddr>,
    ) -> Result<Box<LoggedInUser>, AccountChangeError> {
        let name = user.address.to_string();
        let context = self.context(CredentialScope::Browser, address);
        let step = LoginDriver::with_password(name.as_bytes(), password.as_bytes(), context);
        match Box::pin(step).await {
            LoginStep::Done(known) if known.account.record.id == user.account => Ok(known),
            LoginStep::Failed(LoginFailure::Unavailable) => {
                let text = LoginFailure::Unavailable.text().to_owned();
                Err(StoreError::Unavailable(text).into())
            }
            _ => Err(AccountChangeError::Refused(
                "the present password is wrong".to_owned(),
            )),
        }
    }

    async fn require_proof(
        &self,
        user: &RequestUser,
        proof: PasswordProof<'_>,
    ) -> Result<(), AccountChangeError> {
        // Read again: the session may have ended while the request's body arrived.
        let Some(logged_in_at) = self.login_time(user).await? else {
            return Err(AccountChangeError::Refused(
                "the session has ended: log in again".to_owned(),
            ));
        };
        match proof.password {
            Some(password) => self
                .verify_password(user, password, proof.address)
                .await
                .map(drop),
            // A login that a wrong clock has dated in the future is not fresh.
            None if Timestamp::now().distance(logged_in_at) < LOGIN_FRESH_FOR => Ok(()),
            None => Err(AccountChangeError::PasswordRequired),
        }
    }

    /// Start of the user's browser session, as the store has it; `None` if there is none any more.
    async fn login_time(&self, user: &RequestUser) -> Result<Option<Timestamp>, StoreError> {
        let Some(id) = user.session else {
            return Ok(None);
        };
        let checked = self
            .sessions
            .check(&*self.tables, &*self.directory, (user.account, id));
        Ok(checked.await?.map(|(_, created)| created))
    }

    /// Waits until the access of a request is revoked, for requests that stay open.
    pub async fn wait_for_revocation(self: Arc<BrowserLogins>, user: RequestUser) {
        // Subscribed before the first check, so that no revocation falls between the two.
        let mut wake = self.revocations.subscribe(user.account);
        loop {
            match self.is_revoked(&user).await {
                Ok(true) => return,
                // The watcher keeps a sender while it has receivers.
                Ok(false) => wake.changed().await.unwrap_or_default(),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// True if the access of a request was revoked since it was authenticated.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn is_revoked(&self, user: &RequestUser) -> Result<bool, StoreError> {
        let Some(grant) = &user.grant else {
            return Ok(self.login_time(user).await?.is_none());
        };
        let record = account_by_id(&*self.directory, user.account).await?;
        Ok(grant.revocation(record.as_deref()).is_some())
    }

    /// User of a request with the cookie of a session.
    ///
    /// # Errors
    /// The session is over, or cannot be checked.
    pub async fn user_of_cookie(&self, cookie: &str) -> Result<RequestUser, BrowserLoginFailure> {
        let user = self
            .sessions
            .user(&*self.tables, &*self.directory, cookie)
            .await?;
        user.ok_or(BrowserLoginFailure::Credentials)
    }

    /// User of a request with a name and a password (RFC 7617), which has to be valid for JMAP.
    ///
    /// # Errors
    /// They are wrong, or cannot be checked.
    pub async fn user_of_password(
        &self,
        username: &str,
        password: &str,
        address: Option<IpAddr>,
    ) -> Result<RequestUser, BrowserLoginFailure> {
        let context = self.context(CredentialScope::Jmap, address);
        let (username, password) = (username.as_bytes(), password.as_bytes());
        let step = LoginDriver::with_password(username, password, context).await;
        logged_in(step).map(|user| request_user(&user))
    }

    /// User of a request with a bearer token (RFC 6750).
    ///
    /// # Errors
    /// It is refused, or cannot be checked.
    pub async fn user_of_token(
        &self,
        token: &str,
        address: Option<IpAddr>,
    ) -> Result<RequestUser, BrowserLoginFailure> {
        let context = self.context(CredentialScope::Jmap, address);
        let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
        let started = LoginDriver::start("OAUTHBEARER", Some(message.as_bytes()), context);
        logged_in(started.await.1).map(|user| request_user(&user))
    }

    fn context(&self, scope: CredentialScope, ip: Option<IpAddr>) -> LoginContext<'_> {
        LoginContext {
            logins: &self.logins,
            directory: &*self.directory,
            scope,
            ip,
            bindings: ChannelBindings::default(),
        }
    }

    /// The user's sessions in browsers, the last used first.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn sessions(&self, user: &RequestUser) -> Result<Vec<BrowserSession>, StoreError> {
        let list = list_browser_sessions(&*self.directory, &*self.tables, Some(user.account));
        let sessions = list.await?.sessions.into_iter();
        Ok(sessions.map(|(_, session)| session).collect())
    }

    /// Ends one of the user's sessions in browsers.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn end_session(
        &self,
        user: &RequestUser,
        session: BrowserSessionId,
    ) -> Result<(), StoreError> {
        self.sessions
            .end(&*self.tables, user.account, session)
            .await?;
        recheck_sessions(&*self.directory, user.account).await
    }

    /// Ends all sessions of the user in browsers but the one of this request.
    ///
    /// # Errors
    /// The store cannot be reached. Some sessions may have ended.
    pub async fn end_other_sessions(&self, user: &RequestUser) -> Result<(), StoreError> {
        let tables = &*self.tables;
        for session in browser_sessions::scan(tables, Some(user.account)).await? {
            if Some(session.id) != user.session {
                self.sessions.end(tables, user.account, session.id).await?;
            }
        }
        recheck_sessions(&*self.directory, user.account).await
    }

    /// The user's app passwords.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn app_passwords(
        &self,
        user: &RequestUser,
    ) -> Result<Vec<AppPasswordInfo>, StoreError> {
        match self.directory.account_by_address(&user.address).await? {
            Some(record) => app_passwords::list_app_passwords(&*self.tables, &record).await,
            None => Ok(Vec::new()),
        }
    }

    /// Makes an app password for the user, to be shown once.
    ///
    /// # Errors
    /// The proof fails, or there is one of this name, or too many.
    pub async fn add_app_password(
        &self,
        user: &RequestUser,
        name: &str,
        scopes: &[CredentialScope],
        proof: PasswordProof<'_>,
    ) -> Result<String, AccountChangeError> {
        self.require_proof(user, proof).await?;
        let (directory, hashing) = (&*self.directory, &self.logins.hashing);
        let added =
            app_passwords::add_app_password(directory, hashing, &user.address, name, scopes);
        Ok(added.await?.reveal().to_owned())
    }

    /// Removes one of the user's app passwords, which ends its sessions.
    ///
    /// # Errors
    /// There is none of this name.
    pub async fn remove_app_password(
        &self,
        user: &RequestUser,
        name: &str,
    ) -> Result<(), AccountChangeError> {
        let removed = app_passwords::remove_app_password(&*self.directory, &user.address, name);
        removed.await?;
        Ok(())
    }

    /// Number of recovery codes that the user has left; `None` without a second factor.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn recovery_codes_left(
        &self,
        user: &RequestUser,
    ) -> Result<Option<usize>, AccountChangeError> {
        second_factor::require_level(&*self.directory).await?;
        let factor = second_factor::second_factor(&*self.directory, user.account).await?;
        Ok(factor.map(|factor| factor.recovery_codes.len()))
    }

    /// Key for the user's phone, to be confirmed by [`BrowserLogins::turn_on_second_factor`].
    ///
    /// # Errors
    /// The system gives no random bytes.
    pub fn new_totp_key(&self, user: &RequestUser) -> Result<NewTotpKey, StoreError> {
        second_factor::new_key(&user.address)
    }

    /// Turns the user's second factor on, and returns the recovery codes, to be shown once. `code` shows that the phone
    /// has the key. The user's other browser sessions end.
    ///
    /// # Errors
    /// The proof fails, or the code is wrong.
    pub async fn turn_on_second_factor(
        &self,
        user: &RequestUser,
        key: &str,
        code: &str,
        proof: PasswordProof<'_>,
    ) -> Result<Vec<String>, AccountChangeError> {
        self.require_proof(user, proof).await?;
        let (directory, tables) = (&*self.directory, &*self.tables);
        let key = second_factor::confirm_key(directory, tables, user.account, key, code).await?;
        // First while a failure can still be answered, then for logins in between: once the factor is on, the user
        // must get the recovery codes.
        self.end_other_sessions(user).await?;
        let codes = second_factor::turn_on(directory, &user.address, key).await?;
        if let Err(error) = self.end_other_sessions(user).await {
            tracing::warn!(user = %user.address, %error, "a browser that logged in while the second factor was turned on may stay logged in");
        }
        Ok(codes)
    }

    /// Turns the user's second factor off, for which a code is needed as for a login.
    ///
    /// # Errors
    /// The code is wrong.
    pub async fn turn_off_second_factor(
        &self,
        user: &RequestUser,
        code: &str,
    ) -> Result<(), AccountChangeError> {
        let (directory, tables) = (&*self.directory, &*self.tables);
        let Some(factor) = second_factor::second_factor(directory, user.account).await? else {
            return Ok(());
        };
        let verdict = second_factor::check_code(directory, tables, user.account, &factor, code);
        let text = match verdict.await? {
            CodeVerdict::Valid => {
                return second_factor::turn_off_second_factor(directory, &user.address).await;
            }
            CodeVerdict::Invalid => "the code is wrong, or was used already",
            CodeVerdict::Wait(_) => "too many codes were wrong: try again in an hour",
        };
        Err(AccountChangeError::Refused(text.to_owned()))
    }
}

/// User of a finished login. A challenge after a token tells why it is refused.
fn logged_in(step: LoginStep) -> Result<Box<LoggedInUser>, BrowserLoginFailure> {
    match step {
        LoginStep::Done(user) => Ok(user),
        LoginStep::Failed(failure) => Err(failure.into()),
        LoginStep::Challenge(_) => Err(BrowserLoginFailure::Credentials),
    }
}

fn request_user(user: &LoggedInUser) -> RequestUser {
    RequestUser {
        account: user.account.record.id,
        address: user.account.record.address.clone(),
        session: None,
        grant: Some(LoginGrant::of(user)),
    }
}
