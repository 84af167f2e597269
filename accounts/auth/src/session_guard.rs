//! The second cookie of a webmail session, which the page can destroy without the server.
//!
//! A guarded session's secret is a fixed mark followed by a hash of the guard. The secret does not
//! reveal the guard, and names no session once its mark is edited.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mailrook_store_api::StoreError;

use crate::browser_sessions::{SECRET_LEN, parse_cookie, random_secret};

/// Start of a guarded secret. A random secret has it with a probability of 2⁻⁶⁴.
const MARK: &[u8; 8] = b"guarded1";
/// End of the hash. The remaining 96 bits stay random, so that a script that reads the guard
/// cannot compute the session cookie.
const HASH_END: usize = 20;

/// Generates the value of a guard cookie.
///
/// # Errors
/// Fails if the system has no random bytes.
pub fn new_session_guard() -> Result<String, StoreError> {
    Ok(URL_SAFE_NO_PAD.encode(random_secret()?))
}

/// True if the session cookie needs no guard, or needs this one.
pub fn is_guard_satisfied(cookie: &str, guard: Option<&str>) -> bool {
    match parse_cookie(cookie) {
        Some((_, secret)) if secret.starts_with(MARK) => {
            guard.is_some_and(|guard| bind(secret, guard) == secret)
        }
        _ => true,
    }
}

/// Makes a random secret depend on a guard.
pub(crate) fn bind(mut secret: [u8; SECRET_LEN], guard: &str) -> [u8; SECRET_LEN] {
    let hash = blake3::derive_key("mailrook session guard", guard.as_bytes());
    secret[..HASH_END].copy_from_slice(&hash[..HASH_END]);
    secret[..MARK.len()].copy_from_slice(MARK);
    secret
}
