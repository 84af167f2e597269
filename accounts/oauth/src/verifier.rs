//! Verifies bearer tokens against the issuer's keys or by introspection.

use std::{fmt, net::IpAddr, path::PathBuf, sync::Arc};

use futures::future::BoxFuture;
use mailrook_config::{OauthConfig, TokenVerificationConfig};
use mailrook_types::Timestamp;
use thiserror::Error;

use crate::{
    TokenIdentity, TokenRefusal,
    claim_refusals::{BindingOutcome, ClaimRefusals},
    claims::{self, ClaimsSource},
    discovery::discovery_url,
    introspection::IntrospectionClient,
    jwt::UnverifiedJwt,
    key_cache::KeyCache,
};

/// Verifier of bearer tokens.
pub struct TokenVerifier {
    settings: OauthConfig,
    method: VerificationMethod,
    refusals: ClaimRefusals,
    /// Kept apart from `refusals`, which each valid token clears.
    binding_refusals: ClaimRefusals,
}

enum VerificationMethod {
    Keys(Arc<KeyCache>),
    Introspection(Box<IntrospectionClient>),
}

/// Reason why a token could not be mapped to an account.
#[derive(Debug, Error)]
pub enum TokenVerificationError {
    /// The token is not valid for this server.
    #[error("token rejected: {0}")]
    Refused(TokenRefusal),
    /// Temporary failure: the issuer does not respond or rejects our requests.
    #[error("cannot verify the token with its issuer: {0}")]
    Unavailable(String),
}

/// The issuer or its keys are unavailable.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct IssuerUnreachable(pub(crate) String);

/// Configuration error that the operator must fix.
#[derive(Debug, Error)]
pub enum TokenVerifierSetupError {
    /// `jwks_file` is missing or is not a JWK set.
    #[error("oauth.jwks_file cannot be used: {0}")]
    KeyFile(String),
    /// `client_secret_file` is missing, or holds no secret.
    #[error("oauth.client_secret_file cannot be used: {path}: {error}")]
    SecretFile {
        /// Path of the client secret file.
        path: PathBuf,
        /// Reason why the file could not be used.
        error: String,
    },
    /// The webmail's `client_secret_file` is missing, or holds no secret.
    #[error("oauth.webmail.client_secret_file cannot be used: {path}: {error}")]
    WebmailSecretFile {
        /// Path of the webmail's client secret file.
        path: PathBuf,
        /// Reason why the file could not be used.
        error: String,
    },
    /// `ca_file` is missing, or holds no certificates.
    #[error("oauth.ca_file cannot be used: {path}: {error}")]
    CaFile {
        /// Path of the CA file.
        path: PathBuf,
        /// Reason why the file could not be used.
        error: String,
    },
    /// The system has no trusted CA certificates.
    #[error(
        "no trusted CA certificates found for TLS connections to the token issuer ({0}); install \
         ca-certificates or set oauth.ca_file"
    )]
    NoSystemCas(String),
}

impl TokenVerifier {
    /// Loads the configured files, which must exist and be valid. Does not contact the issuer until
    /// the first token arrives.
    pub fn new(settings: OauthConfig) -> Result<TokenVerifier, TokenVerifierSetupError> {
        let method = match &settings.source {
            TokenVerificationConfig::Keys(config) => {
                VerificationMethod::Keys(Arc::new(KeyCache::new(&settings, config.clone())?))
            }
            TokenVerificationConfig::Introspection(config) => {
                let introspection = IntrospectionClient::new(&settings, config)?;
                VerificationMethod::Introspection(Box::new(introspection))
            }
        };
        Ok(TokenVerifier {
            settings,
            method,
            refusals: ClaimRefusals::default(),
            binding_refusals: ClaimRefusals::default(),
        })
    }

    /// Returns the reason why tokens cannot be verified or are all refused, if there is one. Fetches
    /// the issuer's keys if they are missing or old.
    pub fn probe(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async move {
            let failure = match &self.method {
                VerificationMethod::Keys(source) => source.probe().await,
                VerificationMethod::Introspection(introspection) => introspection.probe().await,
            };
            let failure = failure.or_else(|| self.refusals.problem());
            failure.or_else(|| self.binding_refusals.problem())
        })
    }

    /// Records whether an account's binding has admitted the user of a verified token.
    pub fn record_binding(&self, user: &str, outcome: BindingOutcome) {
        self.binding_refusals.record_binding(user, outcome);
    }

    /// Table `[oauth]`.
    pub fn settings(&self) -> &OauthConfig {
        &self.settings
    }

    /// Scope that a token must have.
    pub fn scope(&self) -> Option<&str> {
        self.settings.scope.as_deref()
    }

    /// URL from which clients learn how to get a token (RFC 8414, OpenID Connect Discovery §4).
    pub fn openid_configuration(&self) -> String {
        discovery_url(&self.settings.issuer)
    }

    /// Verifies a token and returns its account. `from` is the client's network, used to limit
    /// concurrent requests to the issuer; `None` for a local client.
    pub fn verify_token<'a>(
        &'a self,
        token: &'a str,
        from: Option<IpAddr>,
    ) -> BoxFuture<'a, Result<TokenIdentity, TokenVerificationError>> {
        Box::pin(async move {
            match &self.method {
                VerificationMethod::Introspection(introspection) => {
                    introspection.verify_token(token, from, &self.settings, &self.refusals).await
                }
                VerificationMethod::Keys(source) => self.verify_jwt(token, source).await,
            }
        })
    }

    async fn verify_jwt(
        &self,
        token: &str,
        source: &Arc<KeyCache>,
    ) -> Result<TokenIdentity, TokenVerificationError> {
        let refused = TokenVerificationError::Refused;
        let jwt = UnverifiedJwt::parse(token).map_err(refused)?;
        if !source.accepts(jwt.algorithm) {
            return Err(refused(TokenRefusal::Algorithm));
        }
        // Unverified claims cannot validate a token, but they can rule it out. Fetch keys only for
        // a token that could be valid here: fetches are rate limited, and foreign tokens must not
        // use up the allowance.
        let (claims, now) = (jwt.claims().map_err(refused)?, unix_now());
        let origin = ClaimsSource::Jwt { is_access_token: jwt.is_access_token };
        let validity = claims::check_validity(&claims, &self.settings, origin, now);
        // If the issuer did sign the token, the settings may be at fault.
        if matches!(validity, Err(TokenRefusal::Issuer | TokenRefusal::Audience))
            && claims::check_lifetime(&claims, false, now).is_ok()
            && source.is_signed_by_cached_key(&jwt)
        {
            self.refusals.record(&claims, &self.settings, &validity);
        }
        validity.map_err(refused)?;
        source.verify(&jwt).await?;
        let identity = claims::check_claims(&claims, &self.settings, origin, now);
        self.refusals.record(&claims, &self.settings, &identity);
        identity.map_err(refused)
    }
}

impl fmt::Debug for TokenVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenVerifier").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// Seconds since the Unix epoch according to [`Timestamp::now`]. Zero if the clock is before the
/// epoch, so that every token is not yet valid.
pub(crate) fn unix_now() -> f64 {
    Timestamp::now().since_epoch().as_secs_f64()
}
