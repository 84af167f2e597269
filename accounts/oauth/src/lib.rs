//! Verifies bearer tokens (RFC 6750) and maps them to accounts, and signs users in by OpenID
//! Connect ([`OidcClient`]).
//!
//! A [`TokenVerifier`] has two modes: it either verifies JWTs (RFC 7519, RFC 9068) against the
//! issuer's published keys, or introspects each token at the issuer (RFC 7662).
//!
//! - `jwt` parses a token, `keys` verifies its signature, `claims` checks its claims.
//! - `key_cache` caches the issuer's keys, `introspection` the introspection results.
//!   `discovery` finds the issuer's endpoints and keys.
//! - `http` sends requests with size and time limits; [`HttpUrl`] restricts them to TLS or to the
//!   local host. `request_slots` shares the in-flight requests fairly among clients.
//!
//! Verification fails closed: if the issuer is needed and unreachable, the result is
//! [`TokenVerificationError::Unavailable`] and the user can retry.
//!
//! *Architecture Invariant:* this crate knows nothing of mail protocols, SASL or the directory.
//! Tokens never appear in errors, logs or caches: caches store a digest, and `json_error` keeps the
//! issuer's responses out of errors. Only its error codes and descriptions are quoted.

mod claim_refusals;
mod claims;
mod discovery;
mod http;
mod introspection;
mod json_error;
mod jwt;
mod key_cache;
mod keys;
mod oidc;
mod request_slots;
mod verifier;

pub use claim_refusals::BindingOutcome;
pub use claims::{CLOCK_LEEWAY, SUBJECT_BYTES_MAX, TokenIdentity, TokenRefusal};
pub use discovery::{ProviderDiscovery, ProviderMetadata};
pub use keys::{JwtKeySet, JwtKeySetError, KEYS_BYTES_MAX};
pub use mailrook_net::HttpUrl;
pub use mailrook_types::JwtAlgorithm;
pub use oidc::{
    AuthorizationResponse, OidcClient, OidcClientSettings, OidcError, OidcIdentity,
    ProviderSession, flow::FlowSecret,
};
pub use verifier::{TokenVerificationError, TokenVerifier, TokenVerifierSetupError};
