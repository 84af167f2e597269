//! SASL (RFC 4422) on the server's side: PLAIN, LOGIN, SCRAM-SHA-256, SCRAM-SHA-256-PLUS, OAUTHBEARER and XOAUTH2 as
//! state machines, and the stored form of passwords.
//!
//! An [`SaslExchange`] is driven step by step. Its driver sends the challenges, looks the user up, has tokens
//! checked, and runs the one costly step, [`PasswordCheck::check_hash`], off the async threads:
//!
//! ```text
//! let (mut exchange, mut step) = SaslExchange::start(mechanism, initial_response, context);
//! loop {
//!     step = match step {
//!         SaslStep::Challenge(bytes) => exchange.respond(&ask the client),
//!         SaslStep::Lookup(user)     => exchange.provide_credentials(directory.find(user).await),
//!         SaslStep::Token(token)     => exchange.provide_token_verdict(ask the issuer),
//!         SaslStep::Check(check)     => exchange.provide_password_verdict(check.check_cache(&cache) or check.check_hash(&cache)),
//!         SaslStep::Done(success)    => break Ok(success),
//!         SaslStep::Failed(failure)  => break Err(failure),
//!     }
//! }
//! ```
//!
//! An unknown user takes the same steps as a wrong password: the same challenges, the same costs, the same end. An
//! unknown user with a valid token hears the same as one with an invalid token.
//!
//! With the feature `client`, `SaslClient` is the other side, for smart hosts and for tests.
//!
//! *Architecture Invariant:* this crate knows no sockets, no directory and no async runtime; it never learns the
//! reason for which a user was not found. No password, token, proof or key appears in a `Debug` output.

mod app_password;
mod base64_response;
mod bearer;
mod cache;
#[cfg(any(test, feature = "client"))]
mod client;
mod exchange;
mod login;
mod mechanism;
mod password;
mod password_quality;
mod plain;
mod scram;
mod token;
mod verifier;

pub use app_password::AppPassword;
pub use base64_response::{
    ClientResponse, ClientResponseError, RESPONSE_BASE64_LEN_MAX, encode_challenge,
};
pub use cache::PasswordCache;
#[cfg(any(test, feature = "client"))]
pub use client::{SaslClient, SaslClientError};
pub use exchange::{SaslContext, SaslExchange, SaslFailure, SaslStep, SaslSuccess};
pub use mechanism::{ChannelBindings, Mechanism, MechanismPolicy};
pub use password::{AccountPasswords, Password, PasswordCheck, PasswordError, PasswordVerdict};
pub use password_quality::{PasswordWeakness, is_password_hash, password_weakness};
pub use token::{BearerToken, TOKEN_LEN_MAX, TokenRequirements, TokenVerdict};
pub use verifier::{FakeSaltKey, PasswordSalt, PasswordVerifier, PasswordVerifierError};
