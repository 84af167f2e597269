//! Request authentication by session cookie, user name and password, or bearer token.

use std::{convert::Infallible, net::IpAddr, sync::Arc};

use axum::{
    extract::{FromRef, FromRequestParts},
    http::{HeaderMap, Method, header, request::Parts},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_auth::{BrowserLoginFailure, BrowserLogins, RequestUser, is_guard_satisfied};

use super::refusal::AuthRefusal;

/// Name of the session cookie. Browsers accept a cookie with this prefix only over TLS, and only
/// for this host.
pub(super) const SESSION_COOKIE: &str = "__Host-mailrook";
/// Name of the cookie that the page destroys at a sign-out, which works without the server.
pub(super) const GUARD_COOKIE: &str = "__Host-mailrook-guard";
/// CSRF protection header. Only the site's own pages can send it: other origins need a CORS
/// preflight, which never allows it.
const OWN_PAGE: &str = "x-mailrook";

/// Extractor for the authenticated user; rejects unauthenticated requests. The router's state must
/// contain the [`BrowserLogins`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedInUser(pub RequestUser);

/// Extractor for a user with a browser session. Credential changes require one, so that the app
/// password on a lost phone cannot create more or disable the second factor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SessionUser(pub(super) RequestUser);

/// Address of the client, which the connection adds to each request; `None` on a unix socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientAddress(pub Option<IpAddr>);

impl<S: Send + Sync> FromRequestParts<S> for ClientAddress {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<ClientAddress, Infallible> {
        Ok(parts.extensions.get().copied().unwrap_or_default())
    }
}

impl<S: Send + Sync> FromRequestParts<S> for SessionUser
where
    Arc<BrowserLogins>: FromRef<S>,
{
    type Rejection = AuthRefusal;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<SessionUser, AuthRefusal> {
        let logins = Arc::<BrowserLogins>::from_ref(state);
        let Some(cookie) = session_cookie(&parts.headers) else {
            return Err(BrowserLoginFailure::Credentials.into());
        };
        if !is_from_this_site(&parts.method, &parts.headers) {
            return Err(AuthRefusal::OtherSite);
        }
        Ok(SessionUser(logins.user_of_cookie(cookie).await?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for SignedInUser
where
    Arc<BrowserLogins>: FromRef<S>,
{
    type Rejection = AuthRefusal;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<SignedInUser, AuthRefusal> {
        let headers = &parts.headers;
        let Some(credentials) = credentials(headers) else {
            if cookie(headers, SESSION_COOKIE).is_some() {
                let user = SessionUser::from_request_parts(parts, state).await?;
                return Ok(SignedInUser(user.0));
            }
            return Err(AuthRefusal::NoUser {
                failure: BrowserLoginFailure::Credentials,
                asks_browser: !is_own_page(headers),
            });
        };
        let logins = Arc::<BrowserLogins>::from_ref(state);
        let address = parts.extensions.get::<ClientAddress>().copied();
        let ip = address.unwrap_or_default().0;
        // Boxed, to keep the login future out of every handler's future.
        let user = match credentials {
            Credentials::Basic(user, password) => {
                Box::pin(logins.user_of_password(&user, &password, ip)).await
            }
            Credentials::Bearer(token) => Box::pin(logins.user_of_token(token, ip)).await,
        };
        user.map(SignedInUser)
            .map_err(|failure| AuthRefusal::NoUser { failure, asks_browser: !is_own_page(headers) })
    }
}

enum Credentials<'a> {
    Basic(String, String),
    Bearer(&'a str),
}

/// Credentials of an `Authorization` header (RFC 7617, RFC 6750).
fn credentials(headers: &HeaderMap) -> Option<Credentials<'_>> {
    let text = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, rest) = text.split_once(' ')?;
    let rest = rest.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Bearer(rest));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = String::from_utf8(STANDARD.decode(rest).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some(Credentials::Basic(user.to_owned(), password.to_owned()))
}

/// Value of the session's cookie, unless the request lacks the guard that it needs.
pub(crate) fn session_cookie(headers: &HeaderMap) -> Option<&str> {
    let guard = cookie(headers, GUARD_COOKIE);
    cookie(headers, SESSION_COOKIE).filter(|session| is_guard_satisfied(session, guard))
}

pub(super) fn cookie<'h>(headers: &'h HeaderMap, wanted: &str) -> Option<&'h str> {
    let all = headers.get_all(header::COOKIE).into_iter();
    let mut pairs = all
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(';'))
        .filter_map(|pair| pair.trim().split_once('='));
    let (_, value) = pairs.find(|(name, _)| *name == wanted)?;
    Some(value)
}

/// Rejects requests that another site could have forged (CSRF).
pub(crate) fn require_own_page(headers: &HeaderMap) -> Result<(), AuthRefusal> {
    match is_own_page(headers) {
        true => Ok(()),
        false => Err(AuthRefusal::OtherSite),
    }
}

fn is_own_page(headers: &HeaderMap) -> bool {
    headers.get(OWN_PAGE).is_some_and(|value| value == "1")
}

/// True if the cookie may authenticate this request. Images, downloads and event streams lack our
/// header, so for safe methods it is enough that the browser reports a request from one of our
/// pages (Fetch Metadata).
fn is_from_this_site(method: &Method, headers: &HeaderMap) -> bool {
    let is_same_origin = || {
        let site = headers.get("sec-fetch-site");
        site.is_some_and(|site| site == "same-origin")
    };
    is_own_page(headers) || method.is_safe() && is_same_origin()
}
