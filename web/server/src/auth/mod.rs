//! User authentication: the `/auth/…` endpoints, and the [`SignedInUser`] extractor for all paths
//! that require a user.
//!
//! | path | request | response |
//! |---|---|---|
//! | `POST /auth/login` | `{"username","password","code"?,"staySignedIn"?}` | 204 with the cookie, and with `staySignedIn` also its guard cookie; 401 `{"type":"credentials"\|"codeRequired"\|"wait","retryAfter"?}`; 403 `{"type":"homeElsewhere"}` |
//! | `POST /auth/logout` | | 204, or `{"location"}`, where the browser signs out at the identity provider |
//! | `GET /auth/single-sign-on` | | `{"name","url"}`, or `null` if it is not offered |
//! | `GET /auth/login` | | `{"hasPassword","isSynced","isSingleSignOn","isRecent"}` |
//! | `POST /auth/activity` | | 204; restarts the idle time, which no other request does without `staySignedIn` |
//! | `POST /auth/stay-signed-in` | | 204 with a cookie that outlives the browser |
//! | `POST /auth/password` | `{"password","newPassword"}` | 204 with a new cookie; the user's other sessions end |
//! | `GET /auth/sessions` | | `[{"id","device","address","created","lastUsed","current"}]` |
//! | `DELETE /auth/sessions/ID` | `all` in place of the id: all others | 204 |
//! | `GET /auth/app-passwords` | | `[{"name","scopes","created","lastUse"}]` |
//! | `POST /auth/app-passwords` | `{"name","scopes"?,"password"?}` | `{"password"}`, which is shown once |
//! | `DELETE /auth/app-passwords/NAME` | | 204 |
//! | `GET /auth/second-factor` | | `{"enabled","recoveryCodesLeft"}` |
//! | `POST /auth/second-factor/key` | | `{"key","uri"}`; nothing is stored |
//! | `POST /auth/second-factor` | `{"key","code","password"?}` | `{"recoveryCodes"}`, which are shown once; the user's other sessions end |
//! | `DELETE /auth/second-factor` | `{"code"}` | 204 |
//!
//! All endpoints except the first three require a session, not per-request credentials. Those that
//! change state require the header `X-Mailrook: 1`, which forms and other origins cannot send. A
//! refused change returns 409 `{"type":"refused","detail","reason"?}`, and an unreachable store
//! returns 503.
//! `"password"?` is the current password. It may be omitted for five minutes after login; after
//! that, the response is 403 `{"type":"passwordRequired"}`.

mod accounts;
mod refusal;
pub(crate) mod single_sign_on;
mod user;

#[cfg(test)]
pub(crate) mod tests;

use std::{net::IpAddr, sync::Arc};

use axum::{
    Extension, Json, Router,
    extract::{DefaultBodyLimit, State},
    http::{HeaderMap, StatusCode, header},
    response::{AppendHeaders, IntoResponse, Response},
    routing::{delete, get, post},
};
use mailrook_auth::{
    BrowserLogin, BrowserLoginFailure, BrowserLogins, RequestUser, SessionKind, is_guard_satisfied,
    new_session_guard,
};
use serde::Deserialize;
use serde_json::json;

pub use refusal::AuthRefusal;
use single_sign_on::{WebmailSignOn, sign_out_cookies};
pub use user::{ClientAddress, SignedInUser};
use user::{GUARD_COOKIE, SESSION_COOKIE, SessionUser, cookie};
pub(crate) use user::{require_own_page, session_cookie};

/// Maximum request size; names and passwords are short.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// Cookie lifetime, the maximum that browsers allow. The server expires idle sessions sooner.
const COOKIE_MAX_AGE_SECONDS: u32 = 400 * 24 * 3600;

/// Router state of the `/auth/` routes: the browser login service.
pub(crate) type Logins = State<Arc<BrowserLogins>>;

/// Single sign-on service, if configured; [`with_oauth`](crate::with_oauth) adds it to requests.
type OptionalSignOn = Option<Extension<Arc<WebmailSignOn>>>;

/// Builds the router for the paths below `/auth/`.
pub fn auth_router(logins: Arc<BrowserLogins>) -> Router {
    Router::new()
        .route("/auth/login", get(accounts::login_facts).post(log_in))
        .route("/auth/single-sign-on", get(sign_on_offer))
        .route("/auth/logout", post(log_out))
        .route("/auth/activity", post(record_activity))
        .route("/auth/stay-signed-in", post(stay_signed_in))
        .route("/auth/password", post(change_password))
        .route("/auth/sessions", get(accounts::sessions))
        .route("/auth/sessions/{id}", delete(accounts::end_session))
        .route("/auth/app-passwords", get(accounts::app_passwords).post(accounts::add_app_password))
        .route("/auth/app-passwords/{name}", delete(accounts::remove_app_password))
        .route("/auth/second-factor/key", post(accounts::new_totp_key))
        .route(
            "/auth/second-factor",
            get(accounts::second_factor)
                .post(accounts::turn_on_second_factor)
                .delete(accounts::turn_off_second_factor),
        )
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(logins)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LoginForm {
    username: String,
    password: String,
    code: Option<String>,
    stay_signed_in: Option<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PasswordForm {
    password: String,
    new_password: String,
}

async fn log_in(
    State(logins): Logins,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    Json(form): Json<LoginForm>,
) -> Result<Response, AuthRefusal> {
    require_own_page(&headers)?;
    let kind = match form.stay_signed_in {
        Some(false) => SessionKind::Temporary,
        Some(true) | None => SessionKind::Persistent,
    };
    let device = device(&headers, kind);
    let login = BrowserLogin {
        username: &form.username,
        password: &form.password,
        code: form.code.as_deref(),
        device: &device,
        address,
    };
    // Callers that predate the field may keep only one cookie.
    let guard = form.stay_signed_in.map(|_| new_session_guard()).transpose()?;
    let cookie = Box::pin(logins.log_in_with_guard(login, guard.as_deref())).await?;
    Ok(with_cookie(&cookie, guard.as_deref(), max_age_of(kind)))
}

async fn record_activity(
    State(logins): Logins,
    SessionUser(user): SessionUser,
) -> Result<StatusCode, AuthRefusal> {
    match logins.record_activity(&user, None).await? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(BrowserLoginFailure::Credentials.into()),
    }
}

async fn stay_signed_in(
    State(logins): Logins,
    SessionUser(user): SessionUser,
    headers: HeaderMap,
) -> Result<Response, AuthRefusal> {
    let kind = SessionKind::Persistent;
    let is_live = logins.record_activity(&user, Some(kind)).await?;
    let cookie = session_cookie(&headers).filter(|_| is_live);
    let cookie = cookie.ok_or(BrowserLoginFailure::Credentials)?;
    Ok(with_cookie(cookie, guard_of(&headers), max_age_of(kind)))
}

async fn change_password(
    State(logins): Logins,
    SessionUser(user): SessionUser,
    ClientAddress(address): ClientAddress,
    headers: HeaderMap,
    Json(form): Json<PasswordForm>,
) -> Result<Response, AuthRefusal> {
    let (present, new) = (&form.password, &form.new_password);
    let lifetime = logins.session_lifetime(&user).await?;
    let kind = lifetime.ok_or(BrowserLoginFailure::Credentials)?.kind;
    let device = device(&headers, kind);
    let guard = guard_of(&headers);
    let changed = logins.change_password(&user, present, new, &device, address, guard);
    let cookie = Box::pin(changed).await?;
    log_change(&user, address, "password changed by its user", None);
    // The guard is not set again, so that a late response cannot undo a sign-out.
    Ok(with_cookie(&cookie, None, max_age_of(kind)))
}

/// Logs a change that a user made to their own credentials or sessions. `name` is the name of an
/// app password.
fn log_change(user: &RequestUser, client: Option<IpAddr>, change: &str, name: Option<&str>) {
    let client = client.map(tracing::field::display);
    tracing::info!(user = %user.address, client, name, "{change}");
}

/// The browser's self-reported name, marked with the kind of its session.
fn device(headers: &HeaderMap, kind: SessionKind) -> String {
    let name = headers.get(header::USER_AGENT);
    kind.device(name.and_then(|name| name.to_str().ok()).unwrap_or(""))
}

async fn sign_on_offer(sign_on: OptionalSignOn) -> Response {
    let offer = |sign_on: &WebmailSignOn| json!({"name": sign_on.name, "url": sign_on.start_url()});
    accounts::private(sign_on.map(|Extension(sign_on)| offer(&sign_on)))
}

async fn log_out(
    State(logins): Logins,
    sign_on: OptionalSignOn,
    headers: HeaderMap,
) -> Result<Response, AuthRefusal> {
    require_own_page(&headers)?;
    let mut location = None;
    // An already expired session needs no logout. The page has destroyed the guard by now.
    if let Some(cookie) = cookie(&headers, SESSION_COOKIE)
        && let Ok(user) = logins.user_of_cookie(cookie).await
        && let Some(session) = user.session
    {
        logins.end_session(&user, session).await?;
        if let Some(sign_on) = sign_on.as_ref().filter(|_| user.is_single_sign_on()) {
            location = sign_on.logout_url(&headers).await;
        }
    }
    let mut response = with_cookie("", None, Some(0));
    if let Some(location) = location {
        let cookie = [(header::SET_COOKIE, session_cookie_header("", Some(0)))];
        response = (cookie, accounts::private(json!({"location": location}))).into_response();
    }
    let cookies = sign_on.into_iter().flat_map(|_| sign_out_cookies());
    let cookies = cookies.map(|cookie| (header::SET_COOKIE, cookie));
    // Version 0.3.0 let browsers cache attachments. "storage" would delete unsaved drafts.
    let clear = [("clear-site-data", "\"cache\"")];
    Ok((clear, AppendHeaders(cookies), response).into_response())
}

/// Returns the guard of the request's session, if it needs one.
fn guard_of(headers: &HeaderMap) -> Option<&str> {
    let session = session_cookie(headers)?;
    cookie(headers, GUARD_COOKIE).filter(|_| !is_guard_satisfied(session, None))
}

/// Builds a response that sets the session cookie, and optionally its guard.
fn with_cookie(value: &str, guard: Option<&str>, max_age: Option<u32>) -> Response {
    let headers = [
        (header::SET_COOKIE, session_cookie_header(value, max_age)),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    let guard = guard.map(|guard| (header::SET_COOKIE, guard_cookie_header(guard, max_age)));
    (StatusCode::NO_CONTENT, headers, AppendHeaders(guard), ()).into_response()
}

/// Builds the guard cookie, which the page must be able to remove.
fn guard_cookie_header(value: &str, max_age: Option<u32>) -> String {
    strict_cookie(GUARD_COOKIE, value, "/", max_age, HttpOnly::No)
}

/// Builds the session cookie. With the `__Host-` prefix and no domain, no other host can set or
/// read it.
fn session_cookie_header(value: &str, max_age: Option<u32>) -> String {
    strict_cookie(SESSION_COOKIE, value, "/", max_age, HttpOnly::Yes)
}

/// Attribute that hides a cookie from scripts (RFC 6265 §4.1.2.6).
#[derive(Clone, Copy)]
enum HttpOnly {
    Yes,
    No,
}

/// Builds a cookie. Without `max_age`, it ends with the browser (RFC 6265 §4.1.2.2).
fn strict_cookie(
    name: &str,
    value: &str,
    path: &str,
    max_age: Option<u32>,
    http_only: HttpOnly,
) -> String {
    let http_only = match http_only {
        HttpOnly::Yes => " HttpOnly;",
        HttpOnly::No => "",
    };
    let max_age = max_age.map_or_else(String::new, |seconds| format!(" Max-Age={seconds};"));
    format!("{name}={value}; Path={path};{max_age} Secure;{http_only} SameSite=Strict")
}

fn max_age_of(kind: SessionKind) -> Option<u32> {
    (kind == SessionKind::Persistent).then_some(COOKIE_MAX_AGE_SECONDS)
}
