//! Token verification settings.

use std::{path::PathBuf, time::Duration};

use crate::{HttpUrl, JwtAlgorithm};

/// Settings of a [`TokenVerifier`](crate::TokenVerifier).
#[derive(Clone, Debug)]
pub struct TokenVerifierSettings {
    /// Token issuer; must match `iss` exactly.
    pub issuer: HttpUrl,
    /// Accepted audiences (`aud`). May be empty only with
    /// [`TokenVerificationMethod::Introspection`], and only if `scope` or `any_audience` is set;
    /// otherwise tokens for other services would be accepted.
    pub audiences: Vec<String>,
    /// With introspection, accepts a token regardless of its audience and scope.
    pub any_audience: bool,
    /// Name of the claim that holds the account's email address.
    pub account_claim: String,
    /// Accepts the `email` claim even if the issuer has not marked the address as verified.
    pub trust_email: bool,
    /// Accepts access tokens that are indistinguishable from ID tokens. As a consequence, ID tokens
    /// for the configured audiences are accepted too.
    pub accept_id_token_claims: bool,
    /// Scope that a token must have, if any.
    pub scope: Option<String>,
    /// Total timeout of a request to the issuer.
    pub timeout: Duration,
    /// PEM file of CA certificates to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// Verification method.
    pub source: TokenVerificationMethod,
}

/// Token verification method.
#[derive(Clone, Debug)]
pub enum TokenVerificationMethod {
    /// Tokens are JWTs, verified against the issuer's public keys.
    Keys {
        /// JWK set with the keys (RFC 7517 §5).
        from: JwksSource,
        /// Accepted signature algorithms.
        algorithms: Vec<JwtAlgorithm>,
        /// Age at which keys are refreshed. The old keys stay valid until replaced, but no longer
        /// than `keep`.
        refresh: Duration,
        /// Age at which keys expire, so that a key revoked by the issuer does not stay valid
        /// forever.
        keep: Duration,
        /// Minimum interval between key fetches. Applies after a failed fetch too, and however many
        /// tokens name an unknown key.
        retry: Duration,
    },
    /// Token introspection at the issuer (RFC 7662).
    Introspection {
        /// URL of the introspection endpoint.
        url: HttpUrl,
        /// Our client id (RFC 6749 §2.3.1).
        client_id: String,
        /// File with the client secret, on one line.
        client_secret_file: PathBuf,
        /// Maximum number of cached valid tokens.
        cache_entries: u64,
        /// Lifetime of a cached token.
        cache_lifetime: Duration,
    },
}

/// Source of the issuer's keys.
#[derive(Clone, Debug)]
pub enum JwksSource {
    /// Local file.
    File(PathBuf),
    /// URL at which the issuer publishes its keys (`jwks_uri`).
    Url(HttpUrl),
    /// URL of an issuer whose discovery document gives the location of its keys (`jwks_uri`).
    Discovery(HttpUrl),
}
