//! Web logins: through the login form, which starts a browser session, or per request with a
//! password or token. They are throttled like the logins of mail clients.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use mailrook_net::LoginAttemptFacts;
use mailrook_sasl::{ChannelBindings, password_weakness};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables, StoreError,
    meta::{Credential, CredentialScope, meta_command},
};
use mailrook_types::{AccountId, Timestamp};

use crate::{
    AccountChangeError, AppPasswordInfo, BrowserSession, BrowserSessionId, CredentialRefusal,
    LoggedInUser, LoginContext, LoginDriver, LoginFailure, LoginServices, LoginStep, NewTotpKey,
    RequestUser, RevocationWatcher, SESSION_IDLE_MAX, SessionKind, app_passwords,
    browser_sessions::{self, BrowserSessions, SessionLogin},
    directory_reads::unsuspended_account,
    hash_password, list_browser_sessions, log_refused_login, login, refused_login_log,
    revocation::{LoginGrant, POLL_INTERVAL, recheck_sessions},
    second_factor::{self, CodeVerdict},
    throttle_delay::wait_for_throttle,
};

/// Time after a login during which the user need not re-enter the password.
const LOGIN_FRESH_FOR: Duration = Duration::from_secs(300);

/// Web logins and self-service credential management.
pub struct BrowserLogins {
    pub(crate) logins: LoginServices,
    pub(crate) directory: Arc<dyn AccountDirectory>,
    pub(crate) tables: Arc<dyn SharedTables>,
    pub(crate) revocations: Arc<RevocationWatcher>,
    pub(crate) sessions: BrowserSessions,
}

/// Account and session properties that determine which credential changes the webmail offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrowserLoginFacts {
    /// True if the account has a password for the login form.
    pub has_password: bool,
    /// True if the account is synced from LDAP, where its password is changed.
    pub is_synced: bool,
    /// True if the login is so recent that credential changes do not require the password again.
    pub is_recent: bool,
}

/// Reauthentication for a credential change, so that an unattended browser cannot be used to make
/// one (OWASP ASVS 5.0, 7.5.1).
#[derive(Clone, Copy, Default)]
pub struct PasswordProof<'a> {
    /// Current password. May be omitted shortly after the login.
    pub password: Option<&'a str>,
    /// Client IP address.
    pub address: Option<IpAddr>,
}

/// Submitted login form.
#[derive(Clone, Copy)]
pub struct BrowserLogin<'a> {
    /// Login name.
    pub username: &'a str,
    /// Password of the user.
    pub password: &'a str,
    /// TOTP code or recovery code.
    pub code: Option<&'a str>,
    /// The browser's user agent string, or the result of [`SessionKind::device`].
    pub device: &'a str,
    /// Client IP address.
    pub address: Option<IpAddr>,
}

/// Reason why a request could not be authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrowserLoginFailure {
    /// Wrong name, password or token.
    Credentials,
    /// The password is correct, but the second-factor code is missing, incorrect or already used.
    CodeRequired,
    /// The password is correct, but too many wrong second-factor codes have been entered.
    Wait(Duration),
    /// The password is correct, but this request requires an app password.
    AppPasswordNeeded,
    /// The user's mail is hosted on an external back end.
    HomeElsewhere,
    /// Temporary failure: the login cannot be verified.
    Unavailable,
}

impl From<LoginFailure> for BrowserLoginFailure {
    fn from(failure: LoginFailure) -> BrowserLoginFailure {
        match failure {
            LoginFailure::Credentials | LoginFailure::Malformed | LoginFailure::NotOffered => {
                BrowserLoginFailure::Credentials
            }
            LoginFailure::AppPasswordNeeded => BrowserLoginFailure::AppPasswordNeeded,
            LoginFailure::HomeElsewhere => BrowserLoginFailure::HomeElsewhere,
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
    /// Creates the service. Users are authenticated against the directory; sessions are stored in
    /// the cluster-wide tables.
    pub fn new(
        logins: LoginServices,
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
        revocations: Arc<RevocationWatcher>,
    ) -> Arc<BrowserLogins> {
        Arc::new(BrowserLogins {
            sessions: BrowserSessions::new(Arc::clone(&logins.config)),
            logins,
            directory,
            tables,
            revocations,
        })
    }

    /// Counts a token that the caller has rejected as a failed login, and waits out the throttling
    /// delay.
    pub async fn throttle_refused_token(&self, address: IpAddr, token: &str) {
        let secret = self.logins.cache.fingerprint(token.as_bytes());
        let attempt = LoginAttemptFacts::at(address).with_secret(secret);
        // Count first: a client that disconnects cancels the wait.
        self.logins.throttle.record_failure(attempt);
        wait_for_throttle(&self.logins.throttle, attempt, Instant::now()).await;
    }

    /// Starts a browser session and returns its cookie value.
    ///
    /// # Errors
    /// Fails if the form must be submitted again, or if the login cannot be verified.
    pub async fn log_in(&self, form: BrowserLogin<'_>) -> Result<String, BrowserLoginFailure> {
        self.log_in_with_guard(form, None).await
    }

    /// Starts a browser session that also needs the [guard](crate::new_session_guard), if given.
    ///
    /// # Errors
    /// Fails like [`Self::log_in`].
    pub async fn log_in_with_guard(
        &self,
        form: BrowserLogin<'_>,
        guard: Option<&str>,
    ) -> Result<String, BrowserLoginFailure> {
        let user = self.check_form_password(form).await?;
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
            SessionLogin::Password(password.version),
            form.device,
            form.address,
            guard,
        );
        let cookie = session.await?;
        // Enabling a second factor terminates existing sessions, but this session may have been
        // stored just afterwards.
        if !login::needs_second_factor(password)
            && let Some(now) = self.directory.account_by_id(record.id).await?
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

    pub(crate) async fn check_form_password(
        &self,
        form: BrowserLogin<'_>,
    ) -> Result<Box<LoggedInUser>, BrowserLoginFailure> {
        let context = self.context(CredentialScope::Browser, form.address);
        let (user, password) = (form.username.as_bytes(), form.password.as_bytes());
        logged_in(LoginDriver::with_password(user, password, context).await)
    }

    pub(crate) async fn check_code(
        &self,
        user: &LoggedInUser,
        form: BrowserLogin<'_>,
    ) -> Result<(), BrowserLoginFailure> {
        let record = &user.account.record;
        let factor = second_factor::second_factor(&*self.directory, record.id).await?;
        // The second factor was disabled concurrently.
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
        let (history, client) = (&self.logins.history, form.address);
        let protocol = refused_login_log::protocol(CredentialScope::Browser);
        match verdict {
            CodeVerdict::Valid => {
                let credential = || "password and code".to_owned();
                history.record_login(record.id, protocol, client, credential);
            }
            CodeVerdict::Invalid => {
                history.record_failure(record.id, protocol, client, "wrong code")
            }
            CodeVerdict::Wait(_) => {
                history.record_failure(record.id, protocol, client, "too many wrong codes");
            }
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

    /// Changes the password that the session logged in with, and returns the cookie of a new
    /// session. The sessions that used the old password or single sign-on are terminated.
    ///
    /// # Errors
    /// Fails if the current password is incorrect or the new one is too weak.
    pub async fn change_password(
        &self,
        user: &RequestUser,
        present_password: &str,
        new_password: &str,
        device: &str,
        address: Option<IpAddr>,
        guard: Option<&str>,
    ) -> Result<String, AccountChangeError> {
        let refused = |text: &str| AccountChangeError::Refused(text.to_owned());
        let account = self.directory.account_by_id(user.account).await?;
        if account.is_some_and(|record| record.ldap_id().is_some()) {
            return Err(CredentialRefusal::ManagedByLdap.into());
        }
        if let Some(weakness) = password_weakness(new_password, &user.address) {
            return Err(CredentialRefusal::WeakPassword(weakness).into());
        }
        let known = self.verify_password(user, present_password, address).await?;
        let record = &known.account.record;
        let Some(old) = &known.password else {
            return Err(refused(
                "cannot change the password: this account has none for the web login",
            ));
        };
        let hashing = &self.logins.hashing.for_account(record.id);
        let scopes = old.scopes.clone();
        let hashed = hash_password(hashing, Some(record), &old.name, scopes, new_password);
        let put = meta_command::put_credential(record.address.clone(), hashed.await?);
        let changed = self.directory.write(put).await??;
        let mut passwords = changed.credentials.iter();
        let new = passwords.find(|password| password.name == old.name);
        let new = new.ok_or_else(|| refused("the password was removed concurrently"))?;
        // The new password's version ends only the sessions that have a password.
        let by_provider = |session: &BrowserSession| session.login.grant().is_some();
        self.end_sessions_where(record.id, by_provider).await?;
        let tables = &*self.tables;
        let new = SessionLogin::Password(new.version);
        let session = self.sessions.begin(tables, record.id, new, device, address, guard);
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
            _ => Err(CredentialRefusal::WrongPassword.into()),
        }
    }

    async fn require_proof(
        &self,
        user: &RequestUser,
        proof: PasswordProof<'_>,
    ) -> Result<(), AccountChangeError> {
        // Re-read the session: it may have been terminated while the request body was arriving.
        let Some(logged_in_at) = self.login_time(user).await? else {
            return Err(AccountChangeError::Refused(
                "the session is no longer valid: log in again".to_owned(),
            ));
        };
        match proof.password {
            Some(password) => self.verify_password(user, password, proof.address).await.map(drop),
            None if is_recent(logged_in_at) => Ok(()),
            None => Err(AccountChangeError::PasswordRequired),
        }
    }

    /// Returns the properties of the user's password and session that govern credential changes.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn login_facts(&self, user: &RequestUser) -> Result<BrowserLoginFacts, StoreError> {
        let record = self.directory.account_by_id(user.account).await?;
        let passwords = record.map(|record| record.credentials).unwrap_or_default();
        let opens_form = |password: &Credential| password.opens(CredentialScope::Browser);
        Ok(BrowserLoginFacts {
            has_password: passwords.iter().any(opens_form),
            is_synced: passwords.iter().any(|known| known.ldap_id().is_some()),
            is_recent: self.login_time(user).await?.is_some_and(is_recent),
        })
    }

    /// Returns the stored login time of the user's browser session; `None` if the session no longer
    /// exists.
    async fn login_time(&self, user: &RequestUser) -> Result<Option<Timestamp>, StoreError> {
        let Some(id) = user.session else {
            return Ok(None);
        };
        let checked = self.sessions.check(&*self.tables, &*self.directory, (user.account, id));
        Ok(checked.await?.map(|(_, created)| created))
    }

    /// Waits until the request's access is revoked. Used for long-lived requests.
    pub async fn wait_for_revocation(self: Arc<BrowserLogins>, user: RequestUser) {
        // Subscribe before the first check, so that no revocation is missed in between.
        let mut wake = self.revocations.subscribe(user.account);
        loop {
            match self.is_revoked(&user).await {
                Ok(true) => return,
                Ok(false) => {
                    let left = user.sign_on_ends_at.map_or(SESSION_IDLE_MAX, |end| {
                        end.saturating_since(Timestamp::now()).max(POLL_INTERVAL)
                    });
                    let left = match self.session_lifetime(&user).await {
                        Ok(Some(session)) if session.kind == SessionKind::Temporary => {
                            let until_idle = session.idle_timeout.saturating_sub(session.idle);
                            left.min(until_idle.max(POLL_INTERVAL))
                        }
                        Ok(_) => left,
                        Err(_) => POLL_INTERVAL,
                    };
                    // The watcher keeps a sender while it has receivers.
                    let _ = tokio::time::timeout(left, wake.changed()).await;
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// True if the request's access has been revoked since it was authenticated.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn is_revoked(&self, user: &RequestUser) -> Result<bool, StoreError> {
        let Some(grant) = &user.grant else {
            return Ok(self.login_time(user).await?.is_none());
        };
        let record = unsuspended_account(&*self.directory, user.account).await?;
        Ok(grant.revocation(record.as_deref()).is_some())
    }

    /// Authenticates a request by its session cookie.
    ///
    /// # Errors
    /// Fails if the session is no longer valid or cannot be verified.
    pub async fn user_of_cookie(&self, cookie: &str) -> Result<RequestUser, BrowserLoginFailure> {
        let user = self.sessions.user(&*self.tables, &*self.directory, cookie).await?;
        user.ok_or(BrowserLoginFailure::Credentials)
    }

    /// Authenticates a request by name and password (RFC 7617). The password must be valid for
    /// JMAP.
    ///
    /// # Errors
    /// Fails if the credentials are incorrect or cannot be verified.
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

    /// Authenticates a request by bearer token (RFC 6750).
    ///
    /// # Errors
    /// Fails if the token is rejected or cannot be verified.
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
            originating_ip: None,
            bindings: ChannelBindings::default(),
        }
    }

    /// Lists the user's browser sessions, most recently used first.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn sessions(&self, user: &RequestUser) -> Result<Vec<BrowserSession>, StoreError> {
        let list = list_browser_sessions(&*self.directory, &*self.tables, Some(user.account));
        let sessions = list.await?.sessions.into_iter();
        Ok(sessions.map(|(_, session)| session).collect())
    }

    /// Terminates one of the user's browser sessions.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn end_session(
        &self,
        user: &RequestUser,
        session: BrowserSessionId,
    ) -> Result<(), StoreError> {
        self.sessions.end(&*self.tables, user.account, session).await?;
        recheck_sessions(&*self.directory, user.account).await
    }

    /// Terminates all of the user's browser sessions except the current one.
    ///
    /// # Errors
    /// Fails if the store is unavailable. Some sessions may already have been terminated.
    pub async fn end_other_sessions(&self, user: &RequestUser) -> Result<(), StoreError> {
        let is_other = |session: &BrowserSession| Some(session.id) != user.session;
        self.delete_sessions_where(user.account, is_other).await?;
        recheck_sessions(&*self.directory, user.account).await
    }

    /// Terminates the matching sessions of an account and their event streams, and returns the
    /// number of sessions. If none matches, nothing is written to the directory.
    pub(crate) async fn end_sessions_where(
        &self,
        account: AccountId,
        matches: impl Fn(&BrowserSession) -> bool,
    ) -> Result<usize, StoreError> {
        let ended = self.delete_sessions_where(account, matches).await?;
        if ended > 0 {
            recheck_sessions(&*self.directory, account).await?;
        }
        Ok(ended)
    }

    async fn delete_sessions_where(
        &self,
        account: AccountId,
        matches: impl Fn(&BrowserSession) -> bool,
    ) -> Result<usize, StoreError> {
        let tables = &*self.tables;
        let mut sessions = browser_sessions::scan(tables, Some(account)).await?;
        sessions.retain(matches);
        for session in &sessions {
            self.sessions.end(tables, account, session.id).await?;
        }
        Ok(sessions.len())
    }

    /// Lists the user's app passwords.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn app_passwords(
        &self,
        user: &RequestUser,
    ) -> Result<Vec<AppPasswordInfo>, StoreError> {
        match self.directory.account_by_address(&user.address).await? {
            Some(record) => app_passwords::list_app_passwords(&*self.tables, &record).await,
            None => Ok(Vec::new()),
        }
    }

    /// Creates an app password for the user and returns it, to be shown once.
    ///
    /// # Errors
    /// Fails if reauthentication fails, the name is already in use, or the user has too many
    /// passwords.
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

    /// Removes one of the user's app passwords and thereby terminates the sessions that use it.
    ///
    /// # Errors
    /// Fails if the user has no app password with this name.
    pub async fn remove_app_password(
        &self,
        user: &RequestUser,
        name: &str,
    ) -> Result<(), AccountChangeError> {
        // Updates a single sign-on session, which could otherwise take two quick changes for a
        // revocation.
        self.login_time(user).await?;
        let removed = app_passwords::remove_app_password(&*self.directory, &user.address, name);
        removed.await?;
        Ok(())
    }

    /// Number of recovery codes that the user has left; `None` without a second factor.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn recovery_codes_left(
        &self,
        user: &RequestUser,
    ) -> Result<Option<usize>, AccountChangeError> {
        let factor = second_factor::second_factor(&*self.directory, user.account).await?;
        Ok(factor.map(|factor| factor.recovery_codes.len()))
    }

    /// Generates a TOTP key for the user's authenticator app, to be confirmed by
    /// [`BrowserLogins::turn_on_second_factor`].
    ///
    /// # Errors
    /// Fails if the system random number generator fails.
    pub fn new_totp_key(&self, user: &RequestUser) -> Result<NewTotpKey, StoreError> {
        second_factor::new_key(&user.address)
    }

    /// Enables the user's second factor and returns the recovery codes, to be shown once. `code`
    /// confirms that the authenticator app has the key. The user's other browser sessions are
    /// terminated.
    ///
    /// # Errors
    /// Fails if reauthentication fails or the code is incorrect.
    pub async fn turn_on_second_factor(
        &self,
        user: &RequestUser,
        key: &str,
        code: &str,
        proof: PasswordProof<'_>,
    ) -> Result<Vec<String>, AccountChangeError> {
        self.require_proof(user, proof).await?;
        let (directory, tables) = (&*self.directory, &*self.tables);
        if !self.logins.config.admin_self_enrolment
            && second_factor::is_administrator(directory, user.account).await?
        {
            let why = "administrators cannot turn on their own second factor: ask a site \
                       administrator to run `mailrook admin second-factor`";
            return Err(AccountChangeError::Refused(why.to_owned()));
        }
        let key = second_factor::confirm_key(directory, tables, user.account, key, code).await?;
        // Terminate the other sessions twice: first while a failure can still be returned, and
        // again afterwards for concurrent logins. Once the factor is enabled, the user must get the
        // recovery codes.
        self.end_other_sessions(user).await?;
        let codes = second_factor::turn_on(directory, &user.address, key).await?;
        if let Err(error) = self.end_other_sessions(user).await {
            tracing::warn!(user = %user.address, %error, "a browser that logged in while the second factor was being enabled may remain logged in");
        }
        Ok(codes)
    }

    /// Disables the user's second factor. Requires a code, as a login does.
    ///
    /// # Errors
    /// Fails if the code is incorrect.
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
        let refusal = match verdict.await? {
            CodeVerdict::Valid => {
                return second_factor::turn_off_second_factor(directory, &user.address).await;
            }
            CodeVerdict::Invalid => CredentialRefusal::WrongCode,
            CodeVerdict::Wait(_) => CredentialRefusal::TooManyCodes,
        };
        Err(refusal.into())
    }
}

/// True if the login was in the last few minutes; false if its timestamp is in the future because
/// of clock skew.
fn is_recent(logged_in_at: Timestamp) -> bool {
    Timestamp::now().distance(logged_in_at) < LOGIN_FRESH_FOR
}

/// Extracts the user from a finished login. A challenge in response to a token means that the token
/// was rejected.
fn logged_in(step: LoginStep) -> Result<Box<LoggedInUser>, BrowserLoginFailure> {
    match step {
        LoginStep::Done(user) => Ok(user),
        LoginStep::Failed(failure) => Err(failure.into()),
        LoginStep::Forward(_) => Err(BrowserLoginFailure::HomeElsewhere),
        LoginStep::Challenge(_) => Err(BrowserLoginFailure::Credentials),
    }
}

fn request_user(user: &LoggedInUser) -> RequestUser {
    RequestUser {
        account: user.account.record.id,
        address: user.account.record.address.clone(),
        session: None,
        grant: Some(LoginGrant::of(user)),
        sign_on_ends_at: None,
    }
}
