//! Drives a SASL exchange, or a plain password, between a session, the directory and a token issuer.
//!
//! While an account has a second factor, its unrestricted passwords are valid only for the web
//! login form, which asks for the code ([`CredentialScope::Browser`]). A mail client that sends
//! such a password gets an error asking for an app password. That error is returned only if the
//! password is correct.
//!
//! A token grants the access that it was issued for. Password scopes do not restrict it, and it
//! also works for an account that has no password.

mod ldap;
mod token;
mod trial;

use std::{fmt, net::IpAddr, sync::Arc, time::Instant};

use futures::future::BoxFuture;
use mailrook_config::LoginConfig;
use mailrook_directory::domain_controls::is_suspended;
use mailrook_net::{BlockingPool, LoginAttemptFacts, LoginNameHash, LoginThrottle, Stream};
use mailrook_oauth::{TokenIdentity, TokenVerifier};
use mailrook_pacing::LogLimiter;
use mailrook_sasl::{
    AccountPasswords, ChannelBindings, FakeSaltKey, Mechanism, PasswordCache, PasswordCheck,
    PasswordVerdict, PasswordVerifier, SaslContext, SaslExchange, SaslFailure, SaslStep,
    TokenRequirements,
};
use mailrook_store_api::{
    AccountDirectory,
    meta::{
        AccountRecord, Credential, CredentialScope, ForeignPassword, LoginAccount, LoginTarget,
    },
};
use mailrook_types::{Address, Domain};

pub(crate) use self::ldap::account_of_ldap_name;
pub use self::trial::{TrialLogin, TrialOutcome};
use crate::{
    AppPasswordUses, ForeignPasswords, ForwardedLogin, LOG_INTERVAL, LoginClient, LoginHistory,
    MasterGrant,
    forwarded_login::settled_target,
    inherited_login::{InheritedLogin, inherited_password},
    is_app_password, master_login,
    refused_login_log::{self, log_refused_login_as},
    throttle_delay,
};

/// Rate limiter for logging logins that could not be verified, so that retries cannot fill the
/// disk.
static UNAVAILABLE_LOG: LogLimiter = LogLimiter::once_per(LOG_INTERVAL);

/// Login services shared by all sessions.
#[derive(Clone)]
pub struct LoginServices {
    /// Cache of successful password checks.
    pub cache: Arc<PasswordCache>,
    /// Key for deriving fake salts, which prevent user enumeration.
    pub fake_salts: FakeSaltKey,
    /// Throttle against password guessing.
    pub throttle: Arc<LoginThrottle>,
    /// Pool that hashes passwords.
    pub hashing: BlockingPool,
    /// Bearer token verifier; `None` if tokens are not accepted.
    pub tokens: Option<Arc<TokenVerifier>>,
    /// Table `[login]` as of startup. A reload passes `trusted` to the throttle.
    pub config: Arc<LoginConfig>,
    /// Tracker of the last use of each app password.
    pub app_password_uses: Arc<AppPasswordUses>,
    /// Recorder of each account's last logins and failed logins.
    pub history: Arc<LoginHistory>,
    /// State for passwords that came from another server.
    pub foreign_passwords: Arc<ForeignPasswords>,
}

impl LoginServices {
    /// Checks a password against its native verifiers, in the turn of the client's address.
    pub(crate) async fn check_hash(
        &self,
        check: PasswordCheck,
        client: Option<IpAddr>,
    ) -> Result<PasswordVerdict, LoginFailure> {
        let cache = Arc::clone(&self.cache);
        // Another connection of the same client may have been ahead in the queue.
        let hash = move || check.check_cache(&cache).unwrap_or_else(|| check.check_hash(&cache));
        let verdict = self.hashing.for_client(client).run(hash).await;
        verdict.map_err(|_| LoginFailure::Unavailable)
    }
}

impl fmt::Debug for LoginServices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logins").finish_non_exhaustive()
    }
}

/// Result of one step of a login.
pub enum LoginStep {
    /// Send this challenge to the client and pass its response to [`LoginDriver::respond`].
    Challenge(Vec<u8>),
    /// The client is logged in as this user.
    Done(Box<LoggedInUser>),
    /// The user is hosted on an external back end, to which the login must be forwarded. Only for
    /// IMAP and POP3.
    Forward(Box<ForwardedLogin>),
    /// The login has failed.
    Failed(LoginFailure),
}

/// Authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedInUser {
    /// Account of the user.
    pub account: LoginAccount,
    /// Password that was used; `None` for a token or a master login.
    pub password: Option<Credential>,
    /// Master user who logged in on the user's behalf; `None` for an ordinary login.
    pub master: Option<MasterGrant>,
}

/// Reason why a login failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginFailure {
    /// Wrong name or password, invalid token, or channel binding mismatch.
    Credentials,
    /// The client's message violates the mechanism's syntax.
    Malformed,
    /// The mechanism is not offered.
    NotOffered,
    /// Temporary failure: the login cannot be verified.
    Unavailable,
    /// The user has reached the session limit.
    TooManySessions,
    /// The password is correct, but is not valid for this protocol because the account has a second
    /// factor.
    AppPasswordNeeded,
    /// The user is hosted on an external back end, and this protocol is not proxied.
    HomeElsewhere,
}

impl LoginFailure {
    /// Human-readable text for the response to the client.
    pub const fn text(self) -> &'static str {
        match self {
            LoginFailure::Credentials => "authentication failed",
            LoginFailure::Malformed => "malformed response for this SASL mechanism",
            LoginFailure::NotOffered => "unsupported authentication mechanism",
            LoginFailure::Unavailable => "temporary authentication failure, try again later",
            LoginFailure::TooManySessions => "too many sessions for this user, try again later",
            LoginFailure::HomeElsewhere => {
                "the mail of this account is on another server: use a mail client, or that server's webmail"
            }
            LoginFailure::AppPasswordNeeded => {
                "this account has a second factor: use an app password here, not your main password"
            }
        }
    }
}

/// Services and connection properties needed for a login.
pub struct LoginContext<'a> {
    /// Services shared with other logins.
    pub logins: &'a LoginServices,
    /// Directory in which accounts are looked up.
    pub directory: &'a dyn AccountDirectory,
    /// Protocol that the password must be valid for.
    pub scope: CredentialScope,
    /// Client IP address; `None` on a unix socket.
    pub ip: Option<IpAddr>,
    /// Address that a front end has named as that of its client.
    pub originating_ip: Option<IpAddr>,
    /// Channel bindings of the connection.
    pub bindings: ChannelBindings,
}

/// Login in progress.
pub struct LoginDriver {
    exchange: SaslExchange,
    account: Option<Box<LoginAccount>>,
    /// Login to forward, if the user is hosted on an external back end.
    forward: Option<Box<ForwardedLogin>>,
    /// Indexes of the account passwords given to the SASL exchange, in the exchange's order.
    known_passwords: Vec<usize>,
    scope: CredentialScope,
    /// Name of the protocol in the log.
    protocol: &'static str,
    /// Login name sent by the client, once known.
    user: Option<Box<str>>,
    /// Login name in its primary domain, if the client has named an alias domain.
    canonical_user: Option<Box<str>>,
    /// User that a master user wants to log in as.
    acts_as: Option<Box<str>>,
    /// True once the client has sent a plaintext password that is not in the cache.
    has_plaintext: bool,
    /// Time at which the directory lookup of the login name started.
    looked_up_at: Option<tokio::time::Instant>,
    /// Attributes of the login attempt, for the throttle; `None` on a unix socket.
    attempt: Option<LoginAttemptFacts>,
    /// Start of the throttling delay.
    waiting_since: Option<Instant>,
    /// True once the throttle has counted this login as failed.
    is_counted: bool,
    /// Details for an administrator; `None` except in a [`TrialLogin`].
    trial: Option<Box<trial::TrialNotes>>,
    /// True once the failure has been logged.
    is_logged: bool,
    /// True if the user's domain is suspended.
    is_suspended: bool,
    /// True if the mechanism is a variant of SCRAM.
    is_scram: bool,
}

impl LoginServices {
    /// All mechanisms that can be offered on any connection.
    pub fn mechanisms(&self) -> impl Iterator<Item = &'static str> + use<> {
        let takes_tokens = self.tokens.is_some();
        let all = Mechanism::ALL.into_iter();
        all.filter(move |mechanism| takes_tokens || !mechanism.uses_token()).map(Mechanism::name)
    }

    /// Mechanisms to advertise on a connection, in order of preference. Empty if the connection may
    /// not carry credentials, whether passwords or tokens.
    pub fn offered(
        &self,
        bindings: &ChannelBindings,
        password_permitted: bool,
    ) -> impl Iterator<Item = &'static str> + use<> {
        let offers_scram = self.foreign_passwords.offers_scram(self.config.scram);
        Mechanism::offered(bindings, self.tokens.is_some())
            .filter(move |mechanism| offers_scram || !mechanism.is_scram())
            .map(Mechanism::name)
            .filter(move |_| password_permitted)
    }
}

/// Channel bindings of a connection: none without TLS.
pub fn channel_bindings(stream: &Stream) -> ChannelBindings {
    let tls = stream.tls_channel_bindings();
    ChannelBindings {
        tls_exporter: tls.exporter,
        tls_server_end_point: tls.server_end_point.map(|hash| hash.to_vec()),
    }
}

impl LoginDriver {
    /// Starts a SASL exchange. Returns no driver if the mechanism is not offered.
    pub async fn start(
        mechanism: &str,
        initial: Option<&[u8]>,
        place: LoginContext<'_>,
    ) -> (Option<LoginDriver>, LoginStep) {
        let protocol = refused_login_log::protocol(place.scope);
        LoginDriver::start_as(protocol, mechanism, initial, place).await
    }

    /// Starts a SASL exchange for a protocol that shares another protocol's credential scope, as
    /// ManageSieve shares IMAP's. Failures are logged under the name `protocol`.
    pub async fn start_as(
        protocol: &'static str,
        mechanism: &str,
        initial: Option<&[u8]>,
        place: LoginContext<'_>,
    ) -> (Option<LoginDriver>, LoginStep) {
        // SCRAM is accepted even while it is not advertised: the client may have an older list.
        let offered = mechanism.parse::<Mechanism>().ok().filter(|mechanism| {
            let mut offered = Mechanism::offered(&place.bindings, place.logins.tokens.is_some());
            offered.any(|known| known == *mechanism)
        });
        let Some(mechanism) = offered else {
            let client = LoginClient { ip: place.ip, originating_ip: place.originating_ip };
            log_refused_login_as(protocol, client, None, "mechanism not offered");
            return (None, LoginStep::Failed(LoginFailure::NotOffered));
        };
        let (logins, directory) = (place.logins, place.directory);
        let (mut login, step) =
            LoginDriver::begin(place, |sasl| SaslExchange::start(mechanism, initial, sasl));
        (login.protocol, login.is_scram) = (protocol, mechanism.is_scram());
        let step = login.advance(step, logins, directory).await;
        (Some(login), step)
    }

    /// Logs in by name and password without SASL: LOGIN, or USER and PASS.
    pub async fn with_password(user: &[u8], password: &[u8], place: LoginContext<'_>) -> LoginStep {
        let (logins, directory) = (place.logins, place.directory);
        let (mut login, step) =
            LoginDriver::begin(place, |sasl| SaslExchange::with_password(user, password, sasl));
        login.user = Some(String::from_utf8_lossy(user).into());
        login.advance(step, logins, directory).await
    }

    fn begin(
        place: LoginContext<'_>,
        start: impl FnOnce(SaslContext) -> (SaslExchange, SaslStep),
    ) -> (LoginDriver, SaslStep) {
        let (exchange, step) = start(SaslContext {
            bindings: place.bindings,
            fake_salts: place.logins.fake_salts.clone(),
            tokens: place.logins.tokens.as_deref().map(token_requirements),
            default_domain: place.logins.config.default_domain.as_ref().map(Domain::to_string),
        });
        let login = LoginDriver {
            exchange,
            account: None,
            forward: None,
            known_passwords: Vec::new(),
            scope: place.scope,
            protocol: refused_login_log::protocol(place.scope),
            user: None,
            canonical_user: None,
            acts_as: None,
            has_plaintext: false,
            looked_up_at: None,
            attempt: place.ip.map(|ip| LoginAttemptFacts {
                originating_ip: place.originating_ip,
                ..LoginAttemptFacts::at(ip)
            }),
            waiting_since: None,
            is_counted: false,
            trial: None,
            is_logged: false,
            is_suspended: false,
            is_scram: false,
        };
        (login, step)
    }

    /// Continues with the client's response.
    pub async fn respond(
        &mut self,
        response: &[u8],
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> LoginStep {
        let step = self.exchange.respond(response);
        self.advance(step, logins, directory).await
    }

    fn advance<'a>(
        &'a mut self,
        step: SaslStep,
        logins: &'a LoginServices,
        directory: &'a dyn AccountDirectory,
    ) -> BoxFuture<'a, LoginStep> {
        Box::pin(self.advance_unboxed(step, logins, directory))
    }

    async fn advance_unboxed(
        &mut self,
        mut step: SaslStep,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> LoginStep {
        // Identity in a valid token, until its account is found.
        let mut identity: Option<Box<TokenIdentity>> = None;
        loop {
            step = match step {
                SaslStep::Challenge(challenge) => {
                    // Count the failure now: the client may disconnect without responding.
                    if let Some(failure) = self.exchange.pending_failure() {
                        self.record_failure(failure, logins);
                    }
                    return LoginStep::Challenge(challenge);
                }
                SaslStep::Lookup(mut name) => {
                    if master_login::is_enabled(self.scope, logins) {
                        name = match Box::pin(self.find_master(name, logins, directory)).await {
                            Ok(name) => name,
                            Err(failure) => return LoginStep::Failed(failure),
                        };
                    }
                    self.update_attempt(|attempt| attempt.with_account(login_name_hash(&name)));
                    self.user = Some(name.as_str().into());
                    self.looked_up_at = Some(tokio::time::Instant::now());
                    self.wait_for_throttle(logins).await;
                    let mut found = self.look_up(&name, logins, directory).await;
                    if let Some(identity) = identity.take() {
                        let admitted = self.admit_subject(&identity, found, logins, directory);
                        found = Box::pin(admitted).await;
                    }
                    match found {
                        Ok(account) => {
                            let found = account.as_deref().and_then(|account| {
                                passwords_for_scope(&account.record, self.scope)
                            });
                            let (passwords, known) = found.unzip();
                            self.known_passwords = known.unwrap_or_default();
                            self.account = account;
                            self.exchange
                                .provide_credentials_as(self.canonical_user.as_deref(), passwords)
                        }
                        Err(failure) => return LoginStep::Failed(failure),
                    }
                }
                SaslStep::Token(token) => {
                    let secret = logins.cache.fingerprint(token.as_str().as_bytes());
                    self.update_attempt(|attempt| attempt.with_secret(secret));
                    self.wait_for_throttle(logins).await;
                    match self.verify_token(&token, logins).await {
                        Ok((verdict, verified)) => {
                            identity = verified;
                            if let Some(identity) = &identity
                                && let Err(failure) =
                                    Box::pin(self.resolve_authzid(identity, logins, directory))
                                        .await
                            {
                                return LoginStep::Failed(failure);
                            }
                            let step = self.exchange.provide_token_verdict(verdict);
                            if identity.is_some() && self.has_failed() {
                                tracing::info!(
                                    "login refused: the token belongs to a different account than \
                                     the client requested"
                                );
                            }
                            step
                        }
                        Err(failure) => return LoginStep::Failed(failure),
                    }
                }
                SaslStep::Check(check) if self.is_for_backend(&check, logins) => {
                    return Box::pin(self.forward_password(check, logins)).await;
                }
                SaslStep::Check(check) => {
                    match Box::pin(self.verify_password(check, logins, directory)).await {
                        Ok(verdict) => self.exchange.provide_password_verdict(verdict),
                        Err(failure) => return LoginStep::Failed(failure),
                    }
                }
                SaslStep::Done(success) => {
                    let step = self.complete(success.credential, logins);
                    let step = Box::pin(self.authorize(step, logins, directory)).await;
                    return self.route(step, directory).await;
                }
                SaslStep::Failed(failure) => return self.fail(failure, logins),
            }
        }
    }

    /// Looks up the account, and records whether the login must be forwarded to a back end.
    async fn look_up(
        &mut self,
        name: &str,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<Box<LoginAccount>>, LoginFailure> {
        let mut target = match self.exchange.is_by_password() {
            true => ldap::target_of_typed_name(name, self.scope, logins, directory).await?,
            false => settled_target(directory, name, self.scope).await?,
        };
        let own = match &target {
            LoginTarget::Account(account) => Some(&account.record.address),
            LoginTarget::Backend { address, .. } => Some(address),
            LoginTarget::Unknown => None,
        };
        if let Some(own) = own {
            let suspended = is_suspended(directory, &own.domain).await;
            self.is_suspended = suspended.map_err(|error| log_unavailable(&error))?;
        }
        if let Ok(typed) = Address::parse(name)
            && own.is_none_or(|own| own.domain != typed.domain)
        {
            let canonical = directory.canonical_address(&typed).await;
            let canonical = canonical.map_err(|error| log_unavailable(&error))?;
            self.canonical_user = (canonical != typed).then(|| canonical.to_string().into());
        }
        // Guesses under a name in all its alias domains count together, whether or not it exists.
        let own = own.map(|address| login_name_hash(&address.to_string()));
        let own = own.or_else(|| self.canonical_user.as_deref().map(login_name_hash));
        if let Some(own) = own.filter(|own| *own != login_name_hash(name)) {
            self.update_attempt(|attempt| attempt.with_account(own));
            self.wait_for_throttle(logins).await;
        }
        if self.is_suspended {
            match &mut target {
                // The exchange then fails exactly as for a disabled account.
                LoginTarget::Account(account) => account.record.enabled = false,
                _ => target = LoginTarget::Unknown,
            }
        }
        if self.is_proxied() && self.acts_as.is_none() {
            self.forward = ForwardedLogin::prepare(&target, self.protocol, directory).await?;
        }
        Ok(match target {
            LoginTarget::Account(account) => Some(account),
            LoginTarget::Backend { .. } | LoginTarget::Unknown => None,
        })
    }

    fn is_proxied(&self) -> bool {
        matches!(self.scope, CredentialScope::Imap | CredentialScope::Pop3)
    }

    /// True if the back end must check the password. A back end knows neither app passwords nor
    /// second factors, and would not protect a synced account from being locked in LDAP.
    fn is_for_backend(&self, check: &PasswordCheck, logins: &LoginServices) -> bool {
        let Some(account) = self.forward.as_ref().and(self.account.as_ref()) else {
            return self.forward.is_some();
        };
        let passwords = &account.record.credentials;
        let verdict = check.check_cache(&logins.cache);
        let index = verdict.and_then(|verdict| self.known_passwords.get(verdict.credential()?));
        let known = index.and_then(|index| passwords.get(*index));
        !known.is_some_and(is_app_password)
            && !passwords.iter().any(needs_second_factor)
            && self.ldap_credential().is_none()
    }

    /// Ends the SASL exchange, and leaves the password for the external back end to verify.
    async fn forward_password(
        &mut self,
        check: PasswordCheck,
        logins: &LoginServices,
    ) -> LoginStep {
        let secret = check.password().fingerprint(&logins.cache);
        self.update_attempt(|attempt| attempt.with_secret(secret));
        self.wait_for_throttle(logins).await;
        // The exchange still refuses another user's authorization identity.
        let verdict = PasswordVerdict::verified(0);
        match (self.exchange.provide_password_verdict(verdict), self.forward.take()) {
            (SaslStep::Done(_), Some(mut login)) => {
                (login.password, login.attempt) = (Some(check.password().clone()), self.attempt);
                LoginStep::Forward(login)
            }
            (SaslStep::Failed(failure), _) => self.fail(failure, logins),
            _ => LoginStep::Failed(LoginFailure::Unavailable),
        }
    }

    /// Forwards a locally verified login if its user is hosted on an external back end.
    async fn route(&mut self, step: LoginStep, directory: &dyn AccountDirectory) -> LoginStep {
        let user = match step {
            LoginStep::Done(user) if !user.account.record.home.is_here() => user,
            other => return other,
        };
        if self.scope == CredentialScope::Smtp {
            return LoginStep::Done(user);
        }
        // Refused only now, so that a stranger does not learn where an address is hosted.
        if !self.is_proxied() {
            let (client, name) = (LoginClient::of(self.attempt), self.user.as_deref());
            log_refused_login_as(self.protocol, client, name, "lives at a back end");
            return LoginStep::Failed(LoginFailure::HomeElsewhere);
        }
        let forward = ForwardedLogin::of_verified(user, self.protocol, directory);
        match Box::pin(forward).await {
            Ok(mut login) => {
                login.password = self.forward.take().and_then(|kept| kept.password);
                LoginStep::Forward(login)
            }
            Err(failure) => LoginStep::Failed(failure),
        }
    }

    /// Returns the login name to authenticate: for a master login, the master user's name.
    async fn find_master(
        &mut self,
        name: String,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> Result<String, LoginFailure> {
        if self.exchange.has_other_authzid()
            && master_login::may_be_master(&name, logins, directory).await?
        {
            self.acts_as = self.exchange.take_authzid().map(Box::from);
        } else if self.exchange.is_by_password()
            && let Some((user, master)) = master_login::split_name(&name, logins)
            && master_login::may_be_master(&master, logins, directory).await?
        {
            self.acts_as = Some(user.into());
            return Ok(master);
        }
        Ok(name)
    }

    /// Converts a successful master login into a login as the requested user.
    async fn authorize(
        &mut self,
        step: LoginStep,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> LoginStep {
        match (step, self.acts_as.take()) {
            (LoginStep::Done(master), Some(user)) => {
                let login = master_login::MasterLogin {
                    master: &master.account.record,
                    scope: self.scope,
                    protocol: self.protocol,
                    client: LoginClient::of(self.attempt),
                };
                login.act_as(&user, logins, directory).await
            }
            (step, _) => step,
        }
    }

    fn check_caches(
        &mut self,
        check: &PasswordCheck,
        logins: &LoginServices,
    ) -> Option<PasswordVerdict> {
        let verdict = check.check_cache(&logins.cache);
        let verdict = verdict.or_else(|| self.check_ldap_cache(check, logins));
        verdict.or_else(|| self.check_pending_conversion(check, logins))
    }

    fn check_pending_conversion(
        &mut self,
        check: &PasswordCheck,
        logins: &LoginServices,
    ) -> Option<PasswordVerdict> {
        let record = &self.account.as_ref()?.record;
        let (index, known) = inherited_password(record, self.scope)?;
        let conversions = &logins.foreign_passwords.conversions;
        if !conversions.matches(record.id, known, check.password(), &logins.cache)? {
            return None;
        }
        self.known_passwords = vec![index];
        Some(PasswordVerdict::verified(0))
    }

    fn client(&self) -> Option<IpAddr> {
        self.attempt.map(|attempt| attempt.address)
    }

    /// Checks a password. Submission refuses an inherited one that its back end no longer accepts.
    async fn verify_password(
        &mut self,
        check: PasswordCheck,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> Result<PasswordVerdict, LoginFailure> {
        let password = (self.scope == CredentialScope::Smtp).then(|| check.password().clone());
        let verdict = match self.check_caches(&check, logins) {
            Some(verdict) => verdict,
            None => Box::pin(self.check_password(check, logins, directory)).await?,
        };
        let Some(password) = password else {
            return Ok(verdict);
        };
        let inherited =
            InheritedLogin { password: &password, client: self.client(), logins, directory };
        if let (Some(account), Some(matched)) = (&self.account, verdict.credential())
            && let Some((index, _)) = inherited_password(&account.record, self.scope)
            && self.known_passwords.get(matched) == Some(&index)
            && inherited.is_revoked(&account.record).await?
        {
            self.has_plaintext = true;
            let secret = password.fingerprint(&logins.cache);
            self.update_attempt(|attempt| attempt.with_secret(secret));
            return Ok(PasswordVerdict::WRONG);
        }
        Ok(verdict)
    }

    /// Checks a password that was not found in any cache.
    async fn check_password(
        &mut self,
        check: PasswordCheck,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> Result<PasswordVerdict, LoginFailure> {
        let secret = check.password().fingerprint(&logins.cache);
        self.update_attempt(|attempt| attempt.with_secret(secret));
        self.wait_for_throttle(logins).await;
        self.has_plaintext = true;
        let verdict = match self.ldap_credential().is_some() {
            true => self.check_in_ldap(check, logins, directory).await,
            false => self.check_verifiers(check, logins, directory).await,
        };
        let is_accepted = verdict.is_ok_and(|verdict| verdict.credential().is_some());
        if !is_accepted && logins.foreign_passwords.ldap().is_some() {
            // Count the failure now: the client may disconnect without waiting for it.
            if verdict.is_ok() {
                self.record_failure(SaslFailure::Credentials, logins);
            }
            self.pad_failure(logins).await;
        }
        verdict
    }

    /// Checks a password against the native verifiers, then against the one inherited from another
    /// server. The native hash is always computed first, so that the timing of a fast imported hash
    /// does not reveal that the user exists.
    async fn check_verifiers(
        &mut self,
        check: PasswordCheck,
        logins: &LoginServices,
        directory: &dyn AccountDirectory,
    ) -> Result<PasswordVerdict, LoginFailure> {
        let password = check.password().clone();
        let verdict = logins.check_hash(check, self.client()).await?;
        if verdict.credential().is_some() {
            return Ok(verdict);
        }
        let inherited =
            InheritedLogin { password: &password, client: self.client(), logins, directory };
        let mut index = None;
        if let Some(account) = &mut self.account {
            let checked = inherited.check(&mut account.record, self.scope).await;
            // The password that is known here would have succeeded, so even a temporary failure
            // tells the client that its guess was wrong.
            if checked.is_err()
                && let Some(attempt) = self.attempt
                && let Some((_, known)) = inherited_password(&account.record, self.scope)
                && !matches!(known.foreign(), Some(ForeignPassword::AtBackend(_)))
            {
                logins.throttle.record_failure(attempt);
            }
            index = checked?;
        } else if self.scope == CredentialScope::Smtp
            && !self.is_suspended
            && let Some(name) = &self.user
        {
            (self.account, index) = inherited.enrol(name).await?.unzip();
        }
        let Some(index) = index else {
            return Ok(verdict);
        };
        self.known_passwords = vec![index];
        Ok(PasswordVerdict::verified(0))
    }

    fn update_attempt(&mut self, more: impl FnOnce(LoginAttemptFacts) -> LoginAttemptFacts) {
        self.attempt = self.attempt.map(more);
    }

    /// Delays the login because of earlier failed logins, before any lookup, issuer request or
    /// hashing. Each call uses the information available so far; the delays overlap rather than add
    /// up.
    async fn wait_for_throttle(&mut self, logins: &LoginServices) {
        if let Some(attempt) = self.attempt {
            let since = *self.waiting_since.get_or_insert_with(Instant::now);
            throttle_delay::wait_for_throttle(&logins.throttle, attempt, since).await;
        }
    }

    /// True if the login has failed and only the client's acknowledgement is outstanding. It counts
    /// as a failure even if the client cancels instead.
    pub fn has_failed(&self) -> bool {
        self.exchange.pending_failure().is_some()
    }

    fn record_failure(&mut self, failure: SaslFailure, logins: &LoginServices) {
        self.log_failure(failure, logins);
        if let Some(attempt) = self.attempt
            && failure == SaslFailure::Credentials
            && !std::mem::replace(&mut self.is_counted, true)
        {
            logins.throttle.record_failure(attempt);
        }
    }

    /// Logs the failure, in more detail than the client is given.
    fn log_failure(&mut self, failure: SaslFailure, logins: &LoginServices) {
        let reason = match failure {
            // Not a failed login: either the client asked for the token requirements, or the error
            // is on the server side.
            SaslFailure::NoToken | SaslFailure::Temporary => return,
            SaslFailure::Malformed | SaslFailure::OutOfOrder => "malformed response",
            SaslFailure::AuthzidRefused => "authorization identity not permitted",
            SaslFailure::ChannelBinding => "channel binding mismatch",
            SaslFailure::Credentials => self.credentials_failure_reason(),
        };
        if !std::mem::replace(&mut self.is_logged, true) {
            let client = LoginClient::of(self.attempt);
            log_refused_login_as(self.protocol, client, self.user.as_deref(), reason);
            if let Some(account) = &self.account {
                (logins.history).record_failure(account.record.id, self.protocol, client, reason);
            }
        }
    }

    fn credentials_failure_reason(&self) -> &'static str {
        if self.is_suspended {
            return "domain suspended";
        }
        let Some(account) = &self.account else {
            return match self.looked_up_at.is_some() {
                true => "no such user",
                false if self.has_failed() => "token refused",
                false => "invalid user name or password syntax",
            };
        };
        let inherited = inherited_password(&account.record, self.scope);
        let foreign = inherited.and_then(|(_, known)| known.foreign());
        match passwords_for_scope(&account.record, self.scope) {
            None => "account disabled",
            Some(_) if self.has_failed() => "token refused",
            Some(_) if self.ldap_credential().is_some() => "LDAP password needs PLAIN or LOGIN",
            Some(_) if foreign.is_some() && self.has_plaintext => "wrong password",
            Some(_) if foreign.is_some() => "imported password needs PLAIN or LOGIN",
            Some((found, _)) if found.verifiers.is_empty() => "no password for this protocol",
            Some(_) => "wrong password",
        }
    }

    /// Completes a successful exchange. `verifier` is the index of the matching password among
    /// those given to the exchange; `None` for a token.
    fn complete(&mut self, verifier: Option<usize>, logins: &LoginServices) -> LoginStep {
        // A successful exchange has always looked up an account.
        let Some(account) = self.account.take() else {
            return LoginStep::Failed(LoginFailure::Unavailable);
        };
        if self.is_scram {
            logins.foreign_passwords.record_scram_login();
        }
        let index = verifier.and_then(|verifier| self.known_passwords.get(verifier));
        let password = index.and_then(|index| account.record.credentials.get(*index).cloned());
        let client = LoginClient::of(self.attempt);
        if password.as_ref().is_some_and(|password| !password.opens(self.scope)) {
            let reason = "needs an app password";
            log_refused_login_as(self.protocol, client, self.user.as_deref(), reason);
            (logins.history).record_failure(account.record.id, self.protocol, client, reason);
            return LoginStep::Failed(LoginFailure::AppPasswordNeeded);
        }
        if let Some(password) = &password {
            let uses = &logins.app_password_uses;
            uses.record(account.record.id, password, self.scope, client.ip);
        }
        // With a second factor, the password alone does not authenticate the user.
        let awaits_code = password.as_ref().is_some_and(needs_second_factor);
        if let Some(attempt) = self.attempt
            && !awaits_code
        {
            logins.throttle.record_success(attempt);
        }
        if !awaits_code {
            let credential = || describe_credential(password.as_ref());
            (logins.history).record_login(account.record.id, self.protocol, client, credential);
        }
        LoginStep::Done(Box::new(LoggedInUser { account: *account, password, master: None }))
    }

    fn fail(&mut self, failure: SaslFailure, logins: &LoginServices) -> LoginStep {
        self.record_failure(failure, logins);
        LoginStep::Failed(match failure {
            SaslFailure::Temporary => log_unavailable(&failure),
            SaslFailure::Credentials if self.must_hide_failure(logins) => LoginFailure::Unavailable,
            SaslFailure::Malformed | SaslFailure::OutOfOrder => LoginFailure::Malformed,
            SaslFailure::Credentials
            | SaslFailure::NoToken
            | SaslFailure::AuthzidRefused
            | SaslFailure::ChannelBinding => LoginFailure::Credentials,
        })
    }
}

/// Hash that identifies the user in the throttle. An address has many spellings (`"\u"@a.test`,
/// RFC 5321 §4.1.2); without normalization, a client could evade the throttle by using a new
/// spelling for each guess.
pub(crate) fn login_name_hash(name: &str) -> LoginNameHash {
    match Address::parse(name) {
        Ok(address) => LoginNameHash::from_name(&address.to_lowercase().to_string()),
        Err(_) => LoginNameHash::from_name(name),
    }
}

/// Describes the password of a login, or else its token, for the account's history.
pub(crate) fn describe_credential(password: Option<&Credential>) -> String {
    password.map_or_else(|| "token".to_owned(), |password| format!("password {:?}", password.name))
}

fn token_requirements(tokens: &TokenVerifier) -> TokenRequirements {
    TokenRequirements {
        scope: tokens.scope().map(str::to_owned),
        openid_configuration: tokens.openid_configuration(),
    }
}

/// Logs, with rate limiting, why a login cannot be verified.
pub(crate) fn log_unavailable(error: &dyn fmt::Display) -> LoginFailure {
    if let Some(untold) = UNAVAILABLE_LOG.try_take(Instant::now()) {
        tracing::warn!(%error, untold, "cannot verify a login; returning a temporary failure to the client");
    }
    LoginFailure::Unavailable
}

/// True if the password is valid only for the web login form, together with a second factor.
pub(crate) fn needs_second_factor(password: &Credential) -> bool {
    password.scopes == [CredentialScope::Browser]
}

/// Passwords that are valid for `scope`, or would be without a second factor, and their indexes in the account's record;
/// `None` if the account may not log in.
pub(crate) fn passwords_for_scope(
    record: &AccountRecord,
    scope: CredentialScope,
) -> Option<(AccountPasswords, Vec<usize>)> {
    if !record.enabled {
        return None;
    }
    let (mut verifiers, mut indexes) = (Vec::new(), Vec::new());
    for (index, credential) in record.credentials.iter().enumerate() {
        let applies = credential.opens(scope) || needs_second_factor(credential);
        if !applies || credential.foreign().is_some() {
            continue;
        }
        match PasswordVerifier::from_bytes(credential.own_verifier()) {
            Ok(verifier) => {
                verifiers.push(verifier);
                indexes.push(index);
            }
            Err(error) => {
                tracing::error!(account = %record.address, credential = credential.name, %error, "cannot read a stored password; set it again");
            }
        }
    }
    let passwords =
        AccountPasswords { account: record.id, version: record.credentials_version, verifiers };
    Some((passwords, indexes))
}
