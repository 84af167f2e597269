//! Single sign-on for the webmail: turns a user whom the OpenID provider has authenticated into a
//! browser session.
//!
//! The provider enforces its own second factor, as for bearer tokens. Nothing is stored until it has
//! authenticated the user of an enabled account. The table [`OIDC_SIGN_INS`] then gets these keys,
//! with empty values:
//!
//! - `u`, state: the sign-in has been completed, and cannot be replayed
//! - `n`, hash of `sub` or `sid`, account: the account has sessions that a logout token may name

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use mailrook_directory::domain_controls::is_suspended;
use mailrook_net::{LoginAttemptFacts, client_prefix_of};
use mailrook_oauth::{
    AuthorizationResponse, FlowSecret, OidcClient, OidcError, OidcIdentity, ProviderSession,
};
use mailrook_pacing::LogLimiter;
use mailrook_shared_state::{Codec, Table, table_ids::OIDC_SIGN_INS};
use mailrook_store_api::{
    StoreError,
    meta::{AccountRecord, CredentialScope, LoginTarget},
};
use mailrook_types::{AccountId, Timestamp};

use crate::{
    BrowserLogins, BrowserSession, BrowserSessionId, ForwardedLogin, LOG_INTERVAL, LoginFailure,
    browser_sessions::SessionLogin,
    console_sessions::{ConsoleLogin, ConsoleProof},
    forwarded_login::settled_target,
    log_refused_login,
    login::log_unavailable,
    oidc_grant::{ClaimHash, ProviderGrant, SeenCredentials},
    refused_login_log::protocol,
    subject_binding::{TokenSubject, check_subject, outcome_of},
    throttle_delay::wait_for_throttle,
};

/// Time that a user has for signing in at the provider. It exceeds the lifetime of an authorization
/// code, which is ten minutes at most (RFC 6749 §4.1.2).
pub const SIGN_ON_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Maximum number of accounts that one logout token signs out. There are several only if the user's
/// address has changed at the provider.
const LOGOUT_ACCOUNTS_MAX: u32 = 100;
const SCOPE: CredentialScope = CredentialScope::Browser;

/// Rows with empty values: the keys carry the information.
const SIGN_INS: Table<Vec<u8>> = Table::new(OIDC_SIGN_INS, Codec::BYTES);

/// Rate limiter for logging refused logout tokens, which anybody can send.
static REFUSED_LOGOUT_LOG: LogLimiter = LogLimiter::once_per(LOG_INTERVAL);

/// Single sign-on service, which signs users in through an OpenID provider.
pub struct SingleSignOn {
    browsers: Arc<BrowserLogins>,
    client: Arc<OidcClient>,
    session_lifetime: Duration,
}

/// Callback request from a browser that the provider has redirected back.
#[derive(Clone, Copy)]
pub struct SignOnReturn<'a> {
    /// Secret that the browser has kept since [`SingleSignOn::start`].
    pub flow: &'a FlowSecret,
    /// Authorization response from the OpenID provider.
    pub response: &'a AuthorizationResponse,
    /// Session that the browser had when the sign-in started. It is terminated if it belongs to the
    /// same account.
    pub replaces: Option<BrowserSessionId>,
    /// The browser's user agent string.
    pub device: &'a str,
    /// Client IP address.
    pub address: Option<IpAddr>,
}

/// Result of a sign-in.
pub struct SignOnSession {
    /// Value of the session cookie.
    pub cookie: String,
    /// Value of the [guard](crate::new_session_guard) cookie.
    pub guard: String,
    /// ID token, which the browser keeps for [`SingleSignOn::logout_url`].
    pub id_token: String,
}

/// Reason why a sign-in failed, limited to what may be shown to the user. The log has the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignOnFailure {
    /// The sign-in took too long, was already completed, or began in another browser.
    Expired,
    /// The user cancelled, or the provider denied access.
    Denied,
    /// The provider reported another error, or its response is not valid.
    Invalid,
    /// The provider has not verified the user's email address.
    Unverified,
    /// The user has no enabled account.
    NoAccount,
    /// The account is bound to another user of the provider, or the user to another account.
    OtherSubject,
    /// The user's mail is hosted on an external back end.
    HomeElsewhere,
    /// Temporary failure of the provider or the store.
    Unavailable,
}

impl From<StoreError> for SignOnFailure {
    fn from(error: StoreError) -> SignOnFailure {
        unavailable(&error)
    }
}

impl SingleSignOn {
    /// Creates the service. Its sessions end after `session_lifetime`.
    pub fn new(
        browsers: Arc<BrowserLogins>,
        client: Arc<OidcClient>,
        session_lifetime: Duration,
    ) -> SingleSignOn {
        SingleSignOn { browsers, client, session_lifetime }
    }

    /// Starts a sign-in. Returns the secret that the browser must keep, and the URL to send it to.
    ///
    /// # Errors
    /// Fails if the provider is unavailable.
    pub async fn start(&self, reauthenticate: bool) -> Result<(FlowSecret, String), SignOnFailure> {
        let flow = FlowSecret::random();
        let flow = flow.ok_or_else(|| unavailable(&"cannot generate random bytes"))?;
        let url = self.client.authorization_url(&flow, reauthenticate).await;
        Ok((flow, url.map_err(|error| unavailable(&error))?))
    }

    /// Finishes a sign-in that any node has started, and starts a browser session.
    ///
    /// # Errors
    /// Fails if the provider has not authenticated the user of an enabled account.
    pub async fn finish(&self, back: SignOnReturn<'_>) -> Result<SignOnSession, SignOnFailure> {
        let (browsers, address) = (&*self.browsers, back.address);
        let (record, grant, id_token) = self.authenticate(back).await?;
        let (sessions, tables) = (&browsers.sessions, &*browsers.tables);
        if let Some(old) = back.replaces {
            sessions.end(tables, record.id, old).await?;
        }
        let login = SessionLogin::Provider(grant);
        let guard = crate::new_session_guard()?;
        let cookie = sessions.begin(tables, record.id, login, back.device, address, Some(&guard));
        let cookie = cookie.await?;
        tracing::info!(user = %record.address, "logged in by single sign-on");
        Ok(SignOnSession { cookie, guard, id_token })
    }

    /// Finishes a sign-in to the admin console, without starting a session.
    ///
    /// # Errors
    /// Fails if the provider has not authenticated the user of an enabled account.
    pub async fn verify_console_login(
        &self,
        back: SignOnReturn<'_>,
    ) -> Result<ConsoleLogin, SignOnFailure> {
        let (record, grant, _) = self.authenticate(back).await?;
        Ok(ConsoleLogin {
            account: record.id,
            address: record.address,
            proof: ConsoleProof::Provider(grant),
        })
    }

    /// Returns the URL that ends the user's session at the provider, if one is available.
    pub async fn logout_url(&self, id_token: Option<&str>) -> Option<String> {
        self.client.logout_url(id_token).await
    }

    /// Ends the sessions that a logout token names (OpenID Connect Back-Channel Logout §2.7), and
    /// returns their number.
    ///
    /// # Errors
    /// Fails if the token is not valid, or if some of the sessions may still be active.
    pub async fn end_sessions(&self, logout_token: &str) -> Result<usize, SignOnFailure> {
        let named = match self.client.verify_logout_token(logout_token).await {
            Ok(named) => named,
            Err(error @ OidcError::Unavailable(_)) => return Err(unavailable(&error)),
            Err(error) => {
                if let Some(untold) = REFUSED_LOGOUT_LOG.try_take(Instant::now()) {
                    tracing::warn!(%error, untold, "logout token refused");
                }
                return Err(SignOnFailure::Invalid);
            }
        };
        // `sid` names one session at the provider; `sub` alone names all of the user's.
        let name = claim_hashes(&named).next().ok_or(SignOnFailure::Invalid)?;
        let browsers = &*self.browsers;
        let (tables, prefix) = (&*browsers.tables, name_prefix(&name));
        let found = SIGN_INS.scan(tables, &prefix, LOGOUT_ACCOUNTS_MAX).await?;
        let mut ended = 0;
        for (key, _) in found.rows {
            let Some(account) = key.last_chunk() else {
                continue;
            };
            let account = AccountId(u64::from_be_bytes(*account));
            let is_named = |session: &BrowserSession| {
                (session.login.grant()).is_some_and(|grant| grant.names.contains(&name))
            };
            let count = browsers.end_sessions_where(account, is_named).await?;
            if count > 0 {
                tracing::info!(%account, "browser session ended by the identity provider");
            }
            ended += count;
        }
        Ok(ended)
    }

    /// Verifies the provider's callback and rejects replays. Returns the account, its grant and the
    /// ID token.
    async fn authenticate(
        &self,
        back: SignOnReturn<'_>,
    ) -> Result<(AccountRecord, ProviderGrant, String), SignOnFailure> {
        let (browsers, address) = (&*self.browsers, back.address);
        let identity = self.identify(back).await?;
        let record = self.account_of(&identity.account, address).await?;
        let subject = TokenSubject::IdToken(&identity.subject);
        let oauth = self.client.oauth_settings();
        let verdict = check_subject(&*browsers.directory, record.id, subject, oauth).await?;
        if let Some(outcome) = outcome_of(&verdict) {
            self.client.record_binding(&identity.subject, outcome);
        }
        if let Err(refusal) = verdict {
            self.refuse(&record, address, &refusal.to_string());
            return Err(SignOnFailure::OtherSubject);
        }
        let now = Timestamp::now();
        let grant = ProviderGrant {
            seen: SeenCredentials::of(&record),
            authenticated_at: identity.authenticated_at.unwrap_or(now),
            ends_at: now.saturating_add(self.session_lifetime),
            names: claim_hashes(&identity.session).collect(),
        };
        if !self.register(back.flow, record.id, &grant).await? {
            self.refuse(&record, address, "single sign-on replayed");
            return Err(SignOnFailure::Expired);
        }
        let credential = || "single sign-on".to_owned();
        (browsers.logins.history).record_login(record.id, protocol(SCOPE), address, credential);
        Ok((record, grant, identity.id_token))
    }

    /// Obtains the user's identity from the provider. Failures are throttled like wrong passwords.
    async fn identify(&self, back: SignOnReturn<'_>) -> Result<OidcIdentity, SignOnFailure> {
        let logins = &self.browsers.logins;
        let code = back.response.code.as_deref().unwrap_or_default();
        let secret = logins.cache.fingerprint(code.as_bytes());
        let attempt = (back.address).map(|ip| LoginAttemptFacts::at(ip).with_secret(secret));
        if let Some(attempt) = attempt {
            wait_for_throttle(&logins.throttle, attempt, Instant::now()).await;
        }
        let from = (back.address).filter(|ip| !logins.throttle.is_trusted(*ip));
        let from = from.map(client_prefix_of);
        let error = match self.client.finish(back.flow, back.response, from).await {
            Ok(identity) => return Ok(identity),
            Err(error) => error,
        };
        let failure = match &error {
            OidcError::Unavailable(_) => return Err(unavailable(&error)),
            OidcError::Unverified(name) => {
                let record = self.account_of(name, back.address).await;
                if let Ok(record) = &record {
                    self.refuse(record, back.address, &error.to_string());
                }
                // The same answer with and without an account: the address may be anybody's.
                return Err(SignOnFailure::Unverified);
            }
            OidcError::WrongState | OidcError::CodeRefused(_) => SignOnFailure::Expired,
            OidcError::Denied(_) => SignOnFailure::Denied,
            OidcError::Provider(_) | OidcError::Refused(_) => SignOnFailure::Invalid,
        };
        if let (Some(attempt), OidcError::CodeRefused(_)) = (attempt, &error) {
            logins.throttle.record_failure(attempt);
        }
        let reason = format!("single sign-on: {error}");
        log_refused_login(SCOPE, back.address, None, &reason);
        Err(failure)
    }

    /// Finds the enabled account for the provider's identity, or logs why there is none.
    async fn account_of(
        &self,
        name: &str,
        client: Option<IpAddr>,
    ) -> Result<AccountRecord, SignOnFailure> {
        let name = match &self.browsers.logins.config.default_domain {
            Some(domain) if !name.contains('@') => format!("{name}@{domain}"),
            _ => name.to_owned(),
        };
        let directory = &*self.browsers.directory;
        let logged = |_: LoginFailure| SignOnFailure::Unavailable;
        let target = settled_target(directory, &name, SCOPE).await;
        let target = target.map_err(logged)?;
        let forward = ForwardedLogin::prepare(&target, protocol(SCOPE), directory).await;
        if forward.map_err(logged)?.is_some() {
            log_refused_login(SCOPE, client, Some(&name), "lives at a back end");
            return Err(SignOnFailure::HomeElsewhere);
        }
        match target {
            LoginTarget::Account(account) if account.record.enabled => {
                if !is_suspended(directory, &account.record.address.domain).await? {
                    return Ok(account.record);
                }
                self.refuse(&account.record, client, "domain suspended");
            }
            LoginTarget::Account(account) => {
                self.refuse(&account.record, client, "account disabled");
            }
            _ => log_refused_login(SCOPE, client, Some(&name), "no such user"),
        }
        Err(SignOnFailure::NoAccount)
    }

    /// Marks the sign-in as completed, and indexes its `sub` and `sid` hashes. Returns false if it
    /// was already completed.
    async fn register(
        &self,
        flow: &FlowSecret,
        account: AccountId,
        grant: &ProviderGrant,
    ) -> Result<bool, StoreError> {
        let used_key = format!("u{}", flow.state()).into_bytes();
        let expires = Some(Timestamp::now().saturating_add(SIGN_ON_TIMEOUT));
        let used = SIGN_INS.compare_and_put(&used_key, None, &Vec::new(), expires);
        let names = grant.names.iter().map(|name| {
            let key = [name_prefix(name).as_slice(), &account.0.to_be_bytes()].concat();
            SIGN_INS.put(&key, &Vec::new(), Some(grant.ends_at))
        });
        let swap = used.apply_with(&*self.browsers.tables, names.collect());
        Ok(swap.await?.is_written())
    }

    fn refuse(&self, record: &AccountRecord, client: Option<IpAddr>, reason: &str) {
        log_refused_login(SCOPE, client, Some(&record.address.to_string()), reason);
        let history = &self.browsers.logins.history;
        history.record_failure(record.id, protocol(SCOPE), client, reason);
    }
}

/// Hashes of the claims (`sid`, `sub`) that identify a provider session, the most specific first.
fn claim_hashes(session: &ProviderSession) -> impl Iterator<Item = ClaimHash> + use<> {
    let hash = |claim: &str, value: &Option<String>| {
        let value = value.as_ref()?;
        Some(*blake3::hash(format!("{claim} {value}").as_bytes()).as_bytes())
    };
    let hashes = [hash("sid", &session.id), hash("sub", &session.subject)];
    hashes.into_iter().flatten()
}

fn name_prefix(name: &ClaimHash) -> Vec<u8> {
    [b"n".as_slice(), name].concat()
}

fn unavailable(error: &dyn std::fmt::Display) -> SignOnFailure {
    log_unavailable(error);
    SignOnFailure::Unavailable
}
