//! Validates the claims in a JWT (RFC 7519 §4) or an introspection response (RFC 7662 §2.2):
//! audience, lifetime and account.

use std::time::Duration;

use mailrook_config::{OauthConfig, TokenVerificationConfig};
use serde_json::{Map, Value};
use thiserror::Error;

/// Maximum tolerated clock skew relative to the issuer. RFC 7519 §4.1.4: "no more than a few
/// minutes".
pub const CLOCK_LEEWAY: Duration = Duration::from_secs(60);

/// Maximum length of a subject. OpenID Connect Core §2 allows 255 bytes, but some providers encode
/// a whole LDAP name in it.
pub const SUBJECT_BYTES_MAX: usize = 1024;

/// Reason why a token was rejected. It is logged; the client gets a less specific error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TokenRefusal {
    /// The token is not in the format expected from this issuer.
    #[error("not a signed JWT")]
    Malformed,
    /// Not an access token: for example an ID token, a logout token or a DPoP proof.
    #[error("token type is not an access token type")]
    WrongType,
    /// The token has ID token claims, and nothing marks it as an access token.
    #[error(
        "token is indistinguishable from an ID token; if this provider issues such access tokens \
         (as Dex does), set oauth.accept_id_token_claims"
    )]
    LooksLikeIdToken,
    /// The algorithm is `none`, an HMAC, or not enabled in the configuration.
    #[error("signature algorithm not permitted")]
    Algorithm,
    /// None of the issuer's published keys matches the token.
    #[error("no issuer key matches the token")]
    UnknownKey,
    /// The token was forged or modified.
    #[error("invalid token signature")]
    WrongSignature,
    /// The issuer reports the token as inactive.
    #[error("the issuer reports the token as inactive")]
    Inactive,
    /// The token was issued by a different issuer.
    #[error("token issuer does not match the configured issuer")]
    Issuer,
    /// The token is intended for a different audience.
    #[error("token audience does not match any configured audience")]
    Audience,
    /// `exp` has passed, or is missing.
    #[error("token has expired or has no expiration time")]
    Expired,
    /// `nbf` is in the future.
    #[error("token is not yet valid")]
    NotYetValid,
    /// The token is bound to a key (RFC 7800); use as a bearer token suggests that it was stolen.
    #[error("token is bound to a key and cannot be used as a bearer token")]
    KeyBound,
    /// The token lacks the required scope.
    #[error("token lacks the required scope")]
    Scope,
    /// The claim that identifies the account is missing or not a string.
    #[error("token lacks the claim that identifies the account")]
    NoAccount,
    /// `email_verified` is not true, so the address may not belong to the user.
    #[error("the issuer has not marked the token's email address as verified")]
    UnverifiedEmail,
    /// The token endpoint returned an access token in place of the ID token.
    #[error("token is not an ID token")]
    NotIdToken,
    /// The token lacks the logout event, or has a nonce.
    #[error("token is not a logout token")]
    NotLogoutToken,
    /// The ID token belongs to another sign-in.
    #[error("token nonce does not match the sign-in")]
    Nonce,
    /// `sub`, or the claim that replaces it, is missing or unusable.
    #[error("token has no valid subject")]
    NoSubject,
    /// One of the claims that the configuration requires is missing, or has another value.
    #[error("token does not satisfy oauth.required_claims")]
    RequiredClaim,
    /// The UserInfo response describes a different user than the ID token.
    #[error("UserInfo subject does not match the ID token")]
    OtherSubject,
    /// The `iss` parameter of an authorization response is wrong or missing (RFC 9207).
    #[error("authorization response does not name the configured issuer")]
    ResponseIssuer,
}

/// Source of a token's claims, which determines the claims that are required.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimsSource {
    /// A JWT, which must contain all required claims.
    Jwt {
        /// True if the header declares the access token type (RFC 9068 §2.1).
        is_access_token: bool,
    },
    /// Introspection response, in which most claims are optional (RFC 7662 §2.2).
    Introspection,
}

/// Account identified by a valid token.
#[derive(Clone, Debug, PartialEq)]
pub struct TokenIdentity {
    /// Value of the claim that names the account.
    pub account: String,
    /// The issuer's permanent ID of the user; `None` if the token has none.
    pub subject: Option<String>,
    /// Expiration time in seconds since the Unix epoch.
    pub(crate) expires_at: Option<f64>,
}

/// Validates claims that are known to come from the issuer. `now` is in seconds since the Unix
/// epoch.
pub(crate) fn check_claims(
    claims: &Map<String, Value>,
    settings: &OauthConfig,
    origin: ClaimsSource,
    now: f64,
) -> Result<TokenIdentity, TokenRefusal> {
    require_access_token(claims, settings, origin)?;
    let expires_at = check_validity(claims, settings, origin, now)?;
    // Such a token requires proof of possession of the key (RFC 8705 §3, RFC 9449 §6), which mail
    // clients cannot provide.
    if claims.contains_key("cnf") {
        return Err(TokenRefusal::KeyBound);
    }
    if let Some(wanted) = &settings.scope
        && !has_scope(claims, wanted)
    {
        return Err(TokenRefusal::Scope);
    }
    let account = claims.get(&settings.account_claim).and_then(Value::as_str);
    let account = account.filter(|account| !account.is_empty());
    let account = account.ok_or(TokenRefusal::NoAccount)?;
    if !is_account_verified(email_verified(claims), settings) {
        return Err(TokenRefusal::UnverifiedEmail);
    }
    check_required_claims(claims, settings)?;
    Ok(TokenIdentity {
        account: account.to_owned(),
        subject: subject(claims, settings)?,
        expires_at,
    })
}

/// True if the account claim can be trusted, given the result of [`email_verified`].
pub(crate) fn is_account_verified(email_verified: Option<bool>, settings: &OauthConfig) -> bool {
    settings.account_claim != "email" || email_verified.unwrap_or(settings.trust_email)
}

/// Reads `email_verified`, which some issuers encode as a string; `None` if it is missing.
pub(crate) fn email_verified(claims: &Map<String, Value>) -> Option<bool> {
    let value = claims.get("email_verified").filter(|value| !value.is_null());
    value.map(|value| match value {
        Value::Bool(verified) => *verified,
        Value::String(verified) => verified.eq_ignore_ascii_case("true"),
        _ => false,
    })
}

/// Checks that each claim named in `required_claims` has one of the values listed for it.
pub(crate) fn check_required_claims(
    claims: &Map<String, Value>,
    settings: &OauthConfig,
) -> Result<(), TokenRefusal> {
    let required = || (settings.required_claims.iter()).filter_map(|entry| entry.split_once('='));
    let is_satisfied = |name: &str| {
        let mut alternatives = required().filter(|(other, _)| *other == name);
        (claims.get(name))
            .is_some_and(|claim| alternatives.any(|(_, wanted)| has_value(claim, wanted)))
    };
    match required().all(|(name, _)| is_satisfied(name)) {
        true => Ok(()),
        false => Err(TokenRefusal::RequiredClaim),
    }
}

fn has_value(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::String(text) => text == wanted,
        Value::Bool(value) => wanted.parse() == Ok(*value),
        Value::Number(value) => value.as_i64().is_some_and(|value| wanted.parse() == Ok(value)),
        Value::Array(items) => items.iter().any(|item| has_value(item, wanted)),
        Value::Null | Value::Object(_) => false,
    }
}

/// Reads the subject. It is optional unless `subject_claim` is set: introspection responses
/// (RFC 7662 §2.2) and the access tokens of some issuers have none.
pub(crate) fn subject(
    claims: &Map<String, Value>,
    settings: &OauthConfig,
) -> Result<Option<String>, TokenRefusal> {
    let claim = claims.get(settings.subject_claim_name());
    match claim.filter(|claim| claim.as_str() != Some("")) {
        Some(Value::String(text)) if text.len() <= SUBJECT_BYTES_MAX => Ok(Some(text.clone())),
        Some(Value::Number(number)) => Ok(Some(number.to_string())),
        None | Some(Value::Null) if settings.subject_claim.is_none() => Ok(None),
        _ => Err(TokenRefusal::NoSubject),
    }
}

/// Checks a token's issuer, audience and validity period. Returns its expiry time, if any.
pub(crate) fn check_validity(
    claims: &Map<String, Value>,
    settings: &OauthConfig,
    origin: ClaimsSource,
    now: f64,
) -> Result<Option<f64>, TokenRefusal> {
    let from_answer = origin == ClaimsSource::Introspection;
    match claims.get("iss") {
        Some(Value::String(issuer)) if issuer == settings.issuer.as_str() => {}
        None if from_answer => {}
        _ => return Err(TokenRefusal::Issuer),
    }
    if !is_audience_accepted(claims.get("aud"), settings, from_answer) {
        return Err(TokenRefusal::Audience);
    }
    check_lifetime(claims, from_answer, now)
}

/// Rejects ID tokens, which identify the user to a client but grant no access (RFC 9068 §4 warns
/// against confusing the two), and refresh tokens, which are meant only for the issuer.
fn require_access_token(
    claims: &Map<String, Value>,
    settings: &OauthConfig,
    origin: ClaimsSource,
) -> Result<(), TokenRefusal> {
    // OpenID Connect Core §2, §3.3.2.11. Some issuers copy them into access tokens.
    const OF_ID_TOKENS: [&str; 2] = ["nonce", "at_hash"];
    // Keycloak and Rauthy put the token type in a claim and sign all types the same way.
    const OTHER_KINDS: [&str; 4] = ["id", "refresh", "offline", "logout"];
    let has = |name: &str| claims.contains_key(name);
    let is = |name: &str, kind: &str| {
        let value = claims.get(name).and_then(Value::as_str);
        value.is_some_and(|value| value.eq_ignore_ascii_case(kind))
    };
    // Amazon Cognito puts the token type in `token_use`. `c_hash` refers to the authorization code
    // issued with an ID token, and has no use in an access token.
    if has("c_hash") || is("token_use", "id") || OTHER_KINDS.iter().any(|kind| is("typ", kind)) {
        return Err(TokenRefusal::WrongType);
    }
    // RFC 7662 §2.2, RFC 6749 §7.1. The token type is optional.
    let is_asked = origin == ClaimsSource::Introspection;
    if is_asked && has("token_type") && !is("token_type", "Bearer") {
        return Err(TokenRefusal::WrongType);
    }
    let is_said = origin == ClaimsSource::Jwt { is_access_token: true }
        || is("typ", "Bearer")
        || (is_asked && has("token_type"))
        || is("token_use", "access")
        // RFC 9068 §2.2.3; no ID token has a scope.
        || has("scope")
        || has("scp")
        || is_authentik_access_token(claims);
    match OF_ID_TOKENS.iter().any(|name| has(name)) {
        true if !is_said && !settings.accept_id_token_claims => Err(TokenRefusal::LooksLikeIdToken),
        _ => Ok(()),
    }
}

/// Recognises authentik access tokens, which are ID tokens with two extra claims: the client id,
/// and 40 random letters and digits (`authentik/providers/oauth2/id_token.py`, `to_access_token`).
fn is_authentik_access_token(claims: &Map<String, Value>) -> bool {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let is_random = |uid: &str| uid.len() == 40 && uid.bytes().all(|b| b.is_ascii_alphanumeric());
    text("azp").is_some() && text("uid").is_some_and(is_random)
}

/// Checks `aud` (RFC 7519 §4.1.3): a single audience or a list, which must include an accepted one.
fn is_audience_accepted(
    audience: Option<&Value>,
    settings: &OauthConfig,
    from_answer: bool,
) -> bool {
    let ours = |value: &Value| {
        let name = value.as_str();
        name.is_some_and(|name| settings.audience.iter().any(|audience| audience == name))
    };
    match audience {
        // The issuer introspects tokens for any audience, so a positive response alone says nothing
        // about the token's purpose.
        _ if from_answer && settings.audience.is_empty() => {
            let accepts_any = match &settings.source {
                TokenVerificationConfig::Introspection(config) => config.any_audience,
                TokenVerificationConfig::Keys(_) => false,
            };
            accepts_any || settings.scope.is_some()
        }
        Some(Value::Array(all)) => all.iter().any(ours),
        Some(one) => ours(one),
        None => false,
    }
}

/// Checks `exp` and `nbf` (RFC 7519 §4.1.4, RFC 9068 §2.2). Returns the time of expiry, if there is one.
pub(crate) fn check_lifetime(
    claims: &Map<String, Value>,
    is_expiry_optional: bool,
    now: f64,
) -> Result<Option<f64>, TokenRefusal> {
    let leeway = CLOCK_LEEWAY.as_secs_f64();
    let expires_at = match claims.get("exp") {
        Some(value) => Some(value.as_f64().ok_or(TokenRefusal::Expired)?),
        // Introspection reports no expired token as active.
        None if is_expiry_optional => None,
        None => return Err(TokenRefusal::Expired),
    };
    if expires_at.is_some_and(|expires_at| now >= expires_at + leeway) {
        return Err(TokenRefusal::Expired);
    }
    if let Some(begins_at) = claims.get("nbf") {
        let begins_at = begins_at.as_f64().ok_or(TokenRefusal::NotYetValid)?;
        if now + leeway < begins_at {
            return Err(TokenRefusal::NotYetValid);
        }
    }
    Ok(expires_at)
}

/// True if the token has the scope. `scope` is a space-separated list (RFC 9068 §2.2.3). Microsoft
/// names the claim `scp`, and Okta sends `scp` as an array.
fn has_scope(claims: &Map<String, Value>, wanted: &str) -> bool {
    match claims.get("scope").or_else(|| claims.get("scp")) {
        Some(Value::String(list)) => list.split(' ').any(|scope| scope == wanted),
        Some(Value::Array(list)) => list.iter().any(|scope| scope.as_str() == Some(wanted)),
        _ => false,
    }
}

#[cfg(test)]
mod tests;
