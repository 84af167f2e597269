//! State machine for one SASL exchange, from mechanism selection to the outcome.

use std::{fmt, mem, str};

use thiserror::Error;

use crate::{
    AccountPasswords, BearerToken, ChannelBindings, FakeSaltKey, Mechanism, Password,
    PasswordCheck, PasswordVerdict, TokenRequirements, TokenVerdict, bearer, login, plain,
    scram::{ClientFinal, ClientFirst, ServerFirst, VerifiedProof},
    token::TokenRefusal,
};

/// Maximum length of a base64 response. RFC 4954 §4: servers accept authentication lines of up to
/// 12,288 octets. This bounds the memory that an unauthenticated client can consume.
pub const RESPONSE_BASE64_LEN_MAX: usize = 12_288;

/// Maximum length in bytes of a login name. An address has at most 64 + 1 + 253
/// (RFC 5321 §4.5.3.1), but a domain in UTF-8 may be longer.
const NAME_LEN_MAX: usize = 512;

/// Connection properties and settings for an exchange.
#[derive(Clone, Debug)]
pub struct SaslContext {
    /// Channel bindings of the connection; must equal those passed to [`Mechanism::offered`].
    pub bindings: ChannelBindings,
    /// Key for deriving fake salts, which prevent user enumeration.
    pub fake_salts: FakeSaltKey,
    /// Requirements for bearer tokens; `None` if tokens are not accepted.
    pub tokens: Option<TokenRequirements>,
    /// Domain appended to unqualified names; if `None`, they are looked up unchanged.
    pub default_domain: Option<String>,
}

/// SASL exchange in progress.
#[derive(Debug)]
pub struct SaslExchange {
    context: SaslContext,
    state: State,
}

/// Next action for the driver of an exchange.
#[derive(Debug)]
#[must_use]
pub enum SaslStep {
    /// Send this challenge to the client in base64, and pass its response to
    /// [`SaslExchange::respond`].
    Challenge(Vec<u8>),
    /// Look up this user's passwords and pass them to [`SaslExchange::provide_credentials`]. If the
    /// directory is unavailable, the driver ends the exchange with a temporary failure.
    Lookup(String),
    /// Verify this token and pass the result to [`SaslExchange::provide_token_verdict`]. If the
    /// issuer is unavailable, the driver ends the exchange with a temporary failure.
    Token(BearerToken),
    /// Verify the password with [`PasswordCheck::check_cache`] or [`PasswordCheck::check_hash`],
    /// and pass the result to [`SaslExchange::provide_password_verdict`].
    Check(PasswordCheck),
    /// The client is authenticated.
    Done(SaslSuccess),
    /// Authentication failed, or the client violated the protocol.
    Failed(SaslFailure),
}

/// Result of a successful exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslSuccess {
    /// Login name of the authenticated user, as looked up in the directory.
    pub user: String,
    /// Index of the matching password in [`AccountPasswords::verifiers`]; `None` for a token login.
    pub credential: Option<usize>,
    /// SASL mechanism that was used; `None` for a password login without SASL.
    pub mechanism: Option<Mechanism>,
}

/// Reason why an exchange failed. Safe to report to clients: both an unknown user and a wrong
/// password yield [`SaslFailure::Credentials`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SaslFailure {
    /// Unknown user, or wrong password.
    #[error("invalid credentials")]
    Credentials,
    /// The client sent no token, to query the token requirements.
    #[error("missing bearer token")]
    NoToken,
    /// The client requested another user's authorization identity.
    #[error("authorization identity refused")]
    AuthzidRefused,
    /// The channel binding does not match our TLS connection, or -PLUS was stripped from our
    /// mechanism list.
    #[error("channel binding mismatch")]
    ChannelBinding,
    /// The client's message violates the mechanism's syntax.
    #[error("malformed authentication message")]
    Malformed,
    /// A message arrived in the wrong state. This may be a bug in the driver.
    #[error("authentication message out of order")]
    OutOfOrder,
    /// Server-side error, such as a random number generator failure. The client may retry.
    #[error("temporary authentication failure")]
    Temporary,
}

/// State of the exchange, named after the input that it awaits.
enum State {
    PlainResponse,
    LoginUser,
    LoginPassword(SaslIdentities),
    ScramClientFirst {
        plus: bool,
    },
    /// Awaits the user's stored passwords. The mechanism is `None` for a login without SASL.
    PasswordCredentials(Option<Mechanism>, SaslIdentities, Password),
    PasswordVerdict(Option<Mechanism>, SaslIdentities),
    ScramCredentials(ClientFirst),
    ScramClientFinal(ServerFirst),
    ScramAcknowledgement(SaslSuccess),
    TokenResponse(Mechanism),
    TokenVerdict(Mechanism, Option<String>),
    TokenAccount(Mechanism, SaslIdentities),
    /// The error challenge has been sent; any response ends the exchange.
    TokenRefused(TokenRefusal),
    Over,
}

/// Authentication identity, and the authorization identity if there is one.
pub(crate) struct SaslIdentities {
    pub(crate) authcid: String,
    pub(crate) authzid: Option<String>,
}

impl SaslContext {
    /// Normalizes a login name for lookup: strips the trailing space that phone keyboards add, and
    /// appends the default domain.
    fn complete_name(&self, name: &str) -> String {
        let name = name.trim();
        match &self.default_domain {
            Some(domain) if !name.contains('@') => format!("{name}@{domain}"),
            _ => name.to_owned(),
        }
    }
}

impl SaslIdentities {
    pub(crate) fn new(
        authcid: &[u8],
        authzid: Option<&[u8]>,
    ) -> Result<SaslIdentities, SaslFailure> {
        let read = |name: &[u8]| {
            let text = str::from_utf8(name).map_err(|_| SaslFailure::Malformed)?;
            let good = text.len() <= NAME_LEN_MAX && !text.chars().any(char::is_control);
            if good { Ok(text.to_owned()) } else { Err(SaslFailure::Malformed) }
        };
        let authcid = read(authcid)?;
        if authcid.is_empty() {
            return Err(SaslFailure::Malformed);
        }
        let authzid = authzid.filter(|name| !name.is_empty()).map(read).transpose()?;
        Ok(SaslIdentities { authcid, authzid })
    }

    /// Normalizes both identities for lookup.
    fn with_complete_names(self, context: &SaslContext) -> SaslIdentities {
        SaslIdentities {
            authcid: context.complete_name(&self.authcid),
            authzid: self.authzid.map(|name| context.complete_name(&name)),
        }
    }

    /// True unless the client requested another user's authorization identity.
    pub(crate) fn is_authorized(&self) -> bool {
        self.authzid
            .as_ref()
            .is_none_or(|authzid| authzid.to_lowercase() == self.authcid.to_lowercase())
    }
}

impl SaslExchange {
    /// Starts an exchange, with the client's initial response if it sent one.
    pub fn start(
        mechanism: Mechanism,
        initial: Option<&[u8]>,
        context: SaslContext,
    ) -> (SaslExchange, SaslStep) {
        let (state, challenge) = match mechanism {
            Mechanism::Plain => (State::PlainResponse, &b""[..]),
            Mechanism::Login => (State::LoginUser, login::ASK_USER),
            Mechanism::ScramSha256 => (State::ScramClientFirst { plus: false }, &b""[..]),
            Mechanism::ScramSha256Plus => (State::ScramClientFirst { plus: true }, &b""[..]),
            Mechanism::OAuthBearer | Mechanism::XOAuth2 => {
                (State::TokenResponse(mechanism), &b""[..])
            }
        };
        let mut exchange = SaslExchange { context, state };
        let step = match initial {
            Some(response) => exchange.respond(response),
            None => SaslStep::Challenge(challenge.to_vec()),
        };
        (exchange, step)
    }

    /// Starts an exchange from a name and password received without SASL: IMAP LOGIN, or POP3 USER
    /// and PASS.
    pub fn with_password(
        user: &[u8],
        password: &[u8],
        context: SaslContext,
    ) -> (SaslExchange, SaslStep) {
        let mut exchange = SaslExchange { context, state: State::Over };
        let step = match (SaslIdentities::new(user, None), Password::prepare(password)) {
            (Ok(names), Ok(password)) => exchange.lookup_for_password(None, names, password),
            _ => SaslStep::Failed(SaslFailure::Credentials),
        };
        (exchange, step)
    }

    /// Continues with the client's decoded response to a challenge.
    pub fn respond(&mut self, response: &[u8]) -> SaslStep {
        if response.len() > RESPONSE_BASE64_LEN_MAX {
            return self.fail(SaslFailure::Malformed);
        }
        self.respond_in_state(response).unwrap_or_else(|failure| self.fail(failure))
    }

    fn respond_in_state(&mut self, response: &[u8]) -> Result<SaslStep, SaslFailure> {
        match mem::replace(&mut self.state, State::Over) {
            State::PlainResponse => {
                let (names, password) = plain::parse(response)?;
                Ok(self.lookup_for_password(Some(Mechanism::Plain), names, password))
            }
            State::LoginUser => {
                self.state = State::LoginPassword(SaslIdentities::new(response, None)?);
                Ok(SaslStep::Challenge(login::ASK_PASSWORD.to_vec()))
            }
            State::LoginPassword(names) => {
                let password = Password::prepare(response).map_err(|_| SaslFailure::Credentials)?;
                Ok(self.lookup_for_password(Some(Mechanism::Login), names, password))
            }
            State::ScramClientFirst { plus } => {
                let mut first = ClientFirst::parse(response, plus, &self.context.bindings)?;
                // The client's proof covers the name as it was sent, which `first` keeps.
                first.names = first.names.with_complete_names(&self.context);
                let user = first.names.authcid.clone();
                self.state = State::ScramCredentials(first);
                Ok(SaslStep::Lookup(user))
            }
            State::ScramClientFinal(server_first) => {
                let VerifiedProof { success, server_final } =
                    ClientFinal::parse(response)?.verify(server_first)?;
                self.state = State::ScramAcknowledgement(success);
                Ok(SaslStep::Challenge(server_final))
            }
            // RFC 4954 and RFC 9051 allow no additional data with success, so the server's proof
            // was sent as a challenge and the client's response is empty.
            State::ScramAcknowledgement(success) if response.is_empty() => {
                Ok(SaslStep::Done(success))
            }
            State::ScramAcknowledgement(_) => Err(SaslFailure::Malformed),
            State::TokenResponse(mechanism) => {
                let message = match mechanism {
                    Mechanism::XOAuth2 => bearer::parse_xoauth2(response)?,
                    _ => bearer::parse_oauthbearer(response)?,
                };
                match message.token {
                    Some(token) => {
                        self.state = State::TokenVerdict(mechanism, message.authzid);
                        Ok(SaslStep::Token(token))
                    }
                    None => Ok(self.refuse_token(mechanism, TokenRefusal::NoToken)),
                }
            }
            // RFC 7628 §3.2.3: the client responds with `%x01`, or with nothing for XOAUTH2. The
            // content is ignored.
            State::TokenRefused(refusal) => Err(refusal.failure()),
            State::PasswordCredentials(..)
            | State::PasswordVerdict(..)
            | State::ScramCredentials(_)
            | State::TokenVerdict(..)
            | State::TokenAccount(..)
            | State::Over => Err(SaslFailure::OutOfOrder),
        }
    }

    fn lookup_for_password(
        &mut self,
        mechanism: Option<Mechanism>,
        names: SaslIdentities,
        password: Password,
    ) -> SaslStep {
        let names = names.with_complete_names(&self.context);
        let user = names.authcid.clone();
        self.state = State::PasswordCredentials(mechanism, names, password);
        SaslStep::Lookup(user)
    }

    /// Returns the complete login name that the client sent with the pending [`SaslStep::Token`].
    pub fn token_authzid(&self) -> Option<String> {
        match &self.state {
            State::TokenVerdict(_, Some(name)) => Some(self.context.complete_name(name)),
            _ => None,
        }
    }

    /// Accepts [`SaslExchange::token_authzid`] as another name of the token's user.
    pub fn accept_token_authzid(&mut self) {
        if let State::TokenVerdict(_, authzid) = &mut self.state {
            *authzid = None;
        }
    }

    /// Continues with the result of token verification.
    pub fn provide_token_verdict(&mut self, verdict: TokenVerdict) -> SaslStep {
        let (mechanism, authzid) = match mem::replace(&mut self.state, State::Over) {
            State::TokenVerdict(mechanism, authzid) => (mechanism, authzid),
            _ => return self.fail(SaslFailure::OutOfOrder),
        };
        let user = match verdict {
            TokenVerdict::Valid(user) => user,
            TokenVerdict::Invalid => return self.refuse_token(mechanism, TokenRefusal::Invalid),
            TokenVerdict::InsufficientScope => {
                return self.refuse_token(mechanism, TokenRefusal::InsufficientScope);
            }
        };
        // A token for another user is treated as invalid. The issuer must give a fully qualified
        // name, because its `alice` may be a different person here.
        let authzid = authzid.map(|name| self.context.complete_name(&name));
        let names = SaslIdentities::new(user.as_bytes(), authzid.as_ref().map(String::as_bytes));
        match names {
            Ok(names) if names.is_authorized() => {
                self.state = State::TokenAccount(mechanism, names);
                SaslStep::Lookup(user)
            }
            _ => self.refuse_token(mechanism, TokenRefusal::Invalid),
        }
    }

    /// Returns the failure if the exchange is certain to fail but still awaits a response. The
    /// client has been told that its token was rejected, and may never respond.
    pub fn pending_failure(&self) -> Option<SaslFailure> {
        match &self.state {
            State::TokenRefused(refusal) => Some(refusal.failure()),
            _ => None,
        }
    }

    fn refuse_token(&mut self, mechanism: Mechanism, refusal: TokenRefusal) -> SaslStep {
        match &self.context.tokens {
            Some(service) => {
                let challenge = refusal.challenge(mechanism, service);
                self.state = State::TokenRefused(refusal);
                SaslStep::Challenge(challenge)
            }
            None => self.fail(refusal.failure()),
        }
    }

    /// True if the pending [`SaslStep::Lookup`] is for a password, and not for a verified token.
    pub fn is_by_password(&self) -> bool {
        matches!(self.state, State::PasswordCredentials(..) | State::ScramCredentials(_))
    }

    /// Removes and returns the authorization identity, if the client wants to act as another user.
    /// Call this in response to [`SaslStep::Lookup`]. The exchange then no longer fails with
    /// [`SaslFailure::AuthzidRefused`]: authorization is left to the driver.
    pub fn take_authzid(&mut self) -> Option<String> {
        let names = match &mut self.state {
            State::PasswordCredentials(_, names, _) => names,
            State::ScramCredentials(first) => &mut first.names,
            _ => return None,
        };
        match names.is_authorized() {
            true => None,
            false => names.authzid.take(),
        }
    }

    /// True if [`SaslExchange::take_authzid`] would return an identity.
    pub fn has_other_authzid(&self) -> bool {
        match &self.state {
            State::PasswordCredentials(_, names, _) => !names.is_authorized(),
            State::ScramCredentials(first) => !first.names.is_authorized(),
            _ => false,
        }
    }

    /// Continues with the passwords from the directory; `None` if the user does not exist or may
    /// not log in here.
    pub fn provide_credentials(&mut self, found: Option<AccountPasswords>) -> SaslStep {
        self.provide_credentials_as(None, found)
    }

    /// Like [`SaslExchange::provide_credentials`], for a login name that stands for `canonical`. The
    /// two must get the same fake salt, as they would a real one.
    pub fn provide_credentials_as(
        &mut self,
        canonical: Option<&str>,
        found: Option<AccountPasswords>,
    ) -> SaslStep {
        let exists = found.is_some();
        let found = found.filter(|credentials| !credentials.verifiers.is_empty());
        match mem::replace(&mut self.state, State::Over) {
            // A token login does not require the account to have a password.
            State::TokenAccount(mechanism, names) if exists => SaslStep::Done(SaslSuccess {
                user: names.authcid,
                credential: None,
                mechanism: Some(mechanism),
            }),
            State::TokenAccount(mechanism, _) => {
                self.refuse_token(mechanism, TokenRefusal::Invalid)
            }
            State::PasswordCredentials(mechanism, names, password) => {
                let fake_salt = self.context.fake_salts.salt(&names.authcid);
                self.state = State::PasswordVerdict(mechanism, names);
                SaslStep::Check(PasswordCheck::new(password, found, fake_salt))
            }
            State::ScramCredentials(first) => {
                let fake_salt =
                    self.context.fake_salts.salt(canonical.unwrap_or(&first.names.authcid));
                match ServerFirst::new(first, found, fake_salt) {
                    Ok(server_first) => {
                        let challenge = server_first.message.clone().into_bytes();
                        self.state = State::ScramClientFinal(server_first);
                        SaslStep::Challenge(challenge)
                    }
                    Err(failure) => self.fail(failure),
                }
            }
            _ => self.fail(SaslFailure::OutOfOrder),
        }
    }

    /// Continues with the result of the password check.
    pub fn provide_password_verdict(&mut self, verdict: PasswordVerdict) -> SaslStep {
        match mem::replace(&mut self.state, State::Over) {
            State::PasswordVerdict(mechanism, names) => match verdict.credential() {
                // This error reveals that the user exists, so return it only if the password is
                // correct.
                Some(_) if !names.is_authorized() => self.fail(SaslFailure::AuthzidRefused),
                Some(credential) => SaslStep::Done(SaslSuccess {
                    user: names.authcid,
                    credential: Some(credential),
                    mechanism,
                }),
                None => self.fail(SaslFailure::Credentials),
            },
            _ => self.fail(SaslFailure::OutOfOrder),
        }
    }

    fn fail(&mut self, failure: SaslFailure) -> SaslStep {
        self.state = State::Over;
        SaslStep::Failed(failure)
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            State::PlainResponse => "PlainResponse",
            State::LoginUser => "LoginUser",
            State::LoginPassword(_) => "LoginPassword",
            State::ScramClientFirst { .. } => "ScramClientFirst",
            State::PasswordCredentials(..) => "PasswordCredentials",
            State::PasswordVerdict(..) => "PasswordVerdict",
            State::ScramCredentials(_) => "ScramCredentials",
            State::ScramClientFinal(_) => "ScramClientFinal",
            State::ScramAcknowledgement(_) => "ScramAcknowledgement",
            State::TokenResponse(_) => "TokenResponse",
            State::TokenVerdict(..) => "TokenVerdict",
            State::TokenAccount(..) => "TokenAccount",
            State::TokenRefused(_) => "TokenRefused",
            State::Over => "Over",
        })
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod token_tests;
