//! Validates the claims of ID tokens (OpenID Connect Core §3.1.3.7) and logout tokens (OpenID
//! Connect Back-Channel Logout §2.6).

use serde_json::{Map, Value};

use super::{OidcClientSettings, ProviderSession};
use crate::{CLOCK_LEEWAY, TokenRefusal, claims::check_lifetime};

pub(super) type Claims = Map<String, Value>;

/// Member of `events` that marks a logout token.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// Maximum age in seconds of an ID token or logout token on arrival. Both are sent as soon as they
/// are issued.
const AGE_SECONDS_MAX: f64 = 600.0;

/// Checks an ID token's claims.
pub(super) fn check_id_token(
    claims: &Claims,
    settings: &OidcClientSettings,
    nonce: &str,
    now: f64,
) -> Result<(), TokenRefusal> {
    check_origin(claims, settings, now)?;
    check_lifetime(claims, false, now)?;
    // Other audiences are trusted only if the token was issued to this client (steps 3 to 5).
    let audiences = claims.get("aud").and_then(Value::as_array);
    let has_others = audiences.is_some_and(|audiences| audiences.len() > 1);
    if (has_others || claims.contains_key("azp"))
        && text(claims, "azp") != Some(&settings.webmail.client_id)
    {
        return Err(TokenRefusal::Audience);
    }
    if text(claims, "nonce") != Some(nonce) {
        return Err(TokenRefusal::Nonce);
    }
    text(claims, "sub").map(drop).ok_or(TokenRefusal::NoSubject)
}

/// Checks a logout token's claims.
pub(super) fn check_logout_token(
    claims: &Claims,
    settings: &OidcClientSettings,
    now: f64,
) -> Result<(), TokenRefusal> {
    check_origin(claims, settings, now)?;
    // `exp` was not required before the specification's first errata.
    check_lifetime(claims, true, now)?;
    let event = claims.get("events").and_then(|all| all.get(LOGOUT_EVENT));
    if event.is_none() || claims.contains_key("nonce") {
        return Err(TokenRefusal::NotLogoutToken);
    }
    let named = text(claims, "sub").or(text(claims, "sid"));
    named.map(drop).ok_or(TokenRefusal::NoSubject)
}

/// Checks `iss`, `aud` and `iat`.
fn check_origin(
    claims: &Claims,
    settings: &OidcClientSettings,
    now: f64,
) -> Result<(), TokenRefusal> {
    if text(claims, "iss") != Some(settings.oauth.issuer.as_str()) {
        return Err(TokenRefusal::Issuer);
    }
    let is_ours = |audience: &Value| audience.as_str() == Some(&settings.webmail.client_id);
    let is_for_us = match claims.get("aud") {
        Some(Value::Array(all)) => all.iter().any(is_ours),
        one => one.is_some_and(is_ours),
    };
    if !is_for_us {
        return Err(TokenRefusal::Audience);
    }
    match claims.get("iat").and_then(Value::as_f64) {
        Some(issued) if issued > now + CLOCK_LEEWAY.as_secs_f64() => Err(TokenRefusal::NotYetValid),
        Some(issued) if now - issued <= AGE_SECONDS_MAX => Ok(()),
        _ => Err(TokenRefusal::Expired),
    }
}

pub(super) fn provider_session(claims: &Claims) -> ProviderSession {
    ProviderSession {
        subject: text(claims, "sub").map(str::to_owned),
        id: text(claims, "sid").map(str::to_owned),
    }
}

/// Returns a claim's value if it is a non-empty string.
pub(super) fn text<'c>(claims: &'c Claims, name: &str) -> Option<&'c str> {
    claims.get(name)?.as_str().filter(|text| !text.is_empty())
}
