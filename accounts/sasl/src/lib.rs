//! Server-side SASL (RFC 4422): state machines for PLAIN, LOGIN, SCRAM-SHA-256, SCRAM-SHA-256-PLUS,
//! OAUTHBEARER and XOAUTH2, and the stored password format.
//!
//! A [`SaslExchange`] is driven step by step. The driver sends the challenges, looks up the user,
//! verifies tokens, and runs the one expensive step, [`PasswordCheck::check_hash`], off the async
//! threads:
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
//! An unknown user is indistinguishable from a wrong password: the challenges, the cost and the
//! outcome are the same. Likewise, a valid token for an unknown user gets the same response as an
//! invalid token.
//!
//! [`SaslClient`] is the client side, for relay hosts and tests.
//!
//! *Architecture Invariant:* this crate knows nothing of sockets, the directory or an async
//! runtime, and never learns why a user was not found. No password, token, proof or key appears in
//! `Debug` output.

mod app_password;
mod bearer;
mod cache;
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
pub use cache::PasswordCache;
pub use client::{SaslClient, SaslClientError};
pub use exchange::{
    RESPONSE_BASE64_LEN_MAX, SaslContext, SaslExchange, SaslFailure, SaslStep, SaslSuccess,
};
pub use mechanism::{ChannelBindings, Mechanism};
pub use password::{AccountPasswords, Password, PasswordCheck, PasswordError, PasswordVerdict};
pub use password_quality::{PasswordWeakness, is_password_hash, password_weakness};
pub use token::{BearerToken, TOKEN_LEN_MAX, TokenRequirements, TokenVerdict};
pub use verifier::{
    FakeSaltKey, HASH_MEMORY, PasswordSalt, PasswordVerifier, PasswordVerifierError,
};
