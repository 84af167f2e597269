//! Endpoints of single sign-on, below `/auth/oidc/`.
//!
//! | path | used by | response |
//! |---|---|---|
//! | `GET start`, `GET start?confirm` | the sign-in button; the button that confirms a change | redirect to the provider |
//! | `GET callback` | the provider's redirect | redirect to `/` with the session cookie, or to `/?signOn=FAILURE` |
//! | `POST backchannel-logout` | the provider | 200, or 400 |
//!
//! The parameter `temporary` of `start` declines "Stay signed in".
//!
//! No redirect depends on the request: the provider's URLs come from its metadata, and ours from the
//! configuration.

use std::sync::Arc;

use axum::{
    Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Query, RawQuery, State},
    http::{HeaderMap, StatusCode, header},
    response::{AppendHeaders, IntoResponse, Response},
    routing::{get, post},
};
use mailrook_auth::{
    BrowserSessionId, SIGN_ON_TIMEOUT, SessionKind, SignOnFailure, SignOnReturn, SingleSignOn,
};
use mailrook_oauth::{AuthorizationResponse, FlowSecret};
use serde_json::json;

use super::{
    COOKIE_MAX_AGE_SECONDS, ClientAddress, HttpOnly, REQUEST_BYTES_MAX, device,
    guard_cookie_header, max_age_of, session_cookie, session_cookie_header, strict_cookie,
    user::{SESSION_COOKIE, cookie},
};

/// Path of the redirect URI.
pub const SIGN_ON_CALLBACK_PATH: &str = "/auth/oidc/callback";
const START_PATH: &str = "/auth/oidc/start";

/// Cookie with the secret of a sign-in, and the id of the session that it replaces. It is
/// `SameSite=Lax`, because the provider's site starts the navigation that must carry it.
const FLOW_COOKIE: &str = "__Host-mailrook-sign-on";
/// End of [`FLOW_COOKIE`] if the session will be temporary.
const TEMPORARY_FLOW: &str = ".temporary";
/// Cookie with the ID token, which the provider expects at logout. Keeping it in the browser keeps
/// tokens out of the store and its backups.
const ID_TOKEN_COOKIE: &str = "__Secure-mailrook-id";
/// Cookie that is set from a sign-out until the next single sign-on. The provider's session may have
/// survived, so that sign-on asks for credentials. A temporary session sets it from the start,
/// because it may end without a sign-out.
const SIGNED_OUT_COOKIE: &str = "__Host-mailrook-signed-out";
/// Maximum length of an ID token in the ID token cookie; browsers keep 4,096 bytes (RFC 6265 §6.1).
const ID_TOKEN_BYTES_MAX: usize = 3_900;

/// Single sign-on as the webmail offers it.
pub struct WebmailSignOn {
    /// Service that signs users in.
    pub service: SingleSignOn,
    /// Name of the provider, as users know it.
    pub name: String,
    /// Origin of the redirect URI. A sign-in starts there too, whichever name or node has served
    /// the page, because the browser returns its cookie only to the same host.
    pub origin: String,
}

impl WebmailSignOn {
    pub(super) fn start_url(&self) -> String {
        format!("{}{START_PATH}", self.origin)
    }

    /// Returns the provider's logout URL for the browser that sent these headers.
    pub(super) async fn logout_url(&self, headers: &HeaderMap) -> Option<String> {
        let id_token = cookie(headers, ID_TOKEN_COOKIE).filter(|token| !token.is_empty());
        self.service.logout_url(id_token).await
    }
}

type SignOn = State<Arc<WebmailSignOn>>;

pub(crate) fn router(sign_on: Arc<WebmailSignOn>) -> Router {
    Router::new()
        .route(START_PATH, get(start))
        .route(SIGN_ON_CALLBACK_PATH, get(callback))
        .route("/auth/oidc/backchannel-logout", post(backchannel_logout))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(sign_on)
}

async fn start(State(sign_on): SignOn, RawQuery(query): RawQuery, headers: HeaderMap) -> Response {
    let query = query.unwrap_or_default();
    let has = |wanted: &str| query.split('&').any(|name| name == wanted);
    let suffix = if has("temporary") { TEMPORARY_FLOW } else { "" };
    // A sign-out in an outage has only destroyed the guard.
    let lacks_guard = session_cookie(&headers) != cookie(&headers, SESSION_COOKIE);
    let reauthenticate = has("confirm")
        || lacks_guard
        || cookie(&headers, SIGNED_OUT_COOKIE).is_some_and(|value| !value.is_empty());
    let (flow, url) = match sign_on.service.start(reauthenticate).await {
        Ok(started) => started,
        Err(failure) => return failed(failure),
    };
    // The session cookie is `SameSite=Strict`, so it is not sent on the return.
    let session = session_cookie(&headers).and_then(BrowserSessionId::of_cookie);
    let session = session.map(|id| id.to_string()).unwrap_or_default();
    let value = format!("{}.{session}{suffix}", flow.reveal());
    redirect(url, vec![flow_cookie(&value, SIGN_ON_TIMEOUT.as_secs())])
}

async fn callback(
    State(sign_on): SignOn,
    ClientAddress(address): ClientAddress,
    Query(response): Query<AuthorizationResponse>,
    headers: HeaderMap,
) -> Response {
    let kept = cookie(&headers, FLOW_COOKIE).and_then(|value| value.split_once('.'));
    let (flow, session) = kept.unwrap_or_default();
    // Not logged as a failed login: any page can make its visitors send this request.
    let Some(flow) = FlowSecret::parse(flow) else {
        return failed(SignOnFailure::Expired);
    };
    let (kind, session) = match session.strip_suffix(TEMPORARY_FLOW) {
        Some(session) => (SessionKind::Temporary, session),
        None => (SessionKind::Persistent, session),
    };
    let device = device(&headers, kind);
    let back = SignOnReturn {
        flow: &flow,
        response: &response,
        replaces: BrowserSessionId::parse(session),
        device: &device,
        address,
    };
    match Box::pin(sign_on.service.finish(back)).await {
        Ok(session) => {
            let cookies = vec![
                session_cookie_header(&session.cookie, max_age_of(kind)),
                guard_cookie_header(&session.guard, max_age_of(kind)),
                id_token_cookie(&session.id_token, max_age_of(kind)),
                flow_cookie("", 0),
                match kind {
                    SessionKind::Persistent => signed_out_cookie("", 0),
                    SessionKind::Temporary => signed_out_cookie("1", COOKIE_MAX_AGE_SECONDS),
                },
            ];
            redirect("/".to_owned(), cookies)
        }
        // The cookie stays: it may belong to a sign-in in another tab.
        Err(failure) => failed(failure),
    }
}

/// Answers a logout request (OpenID Connect Back-Channel Logout §2.5, §2.8).
async fn backchannel_logout(State(sign_on): SignOn, form: Bytes) -> Response {
    let token = url::form_urlencoded::parse(&form).find(|(name, _)| name == "logout_token");
    let token = token.map(|(_, token)| token.into_owned());
    let token = token.unwrap_or_default();
    let no_store = [(header::CACHE_CONTROL, "no-store")];
    let error = match Box::pin(sign_on.service.end_sessions(&token)).await {
        Ok(_) => return (StatusCode::OK, no_store).into_response(),
        Err(SignOnFailure::Unavailable) => "temporarily_unavailable",
        Err(_) => "invalid_request",
    };
    let body = Json(json!({"error": error}));
    (StatusCode::BAD_REQUEST, no_store, body).into_response()
}

/// Redirects the browser to the webmail, which has a message for each failure. The provider's error
/// text is only logged.
fn failed(failure: SignOnFailure) -> Response {
    let name = match failure {
        SignOnFailure::Expired => "expired",
        SignOnFailure::Denied => "denied",
        SignOnFailure::Invalid => "invalid",
        SignOnFailure::Unverified => "unverified",
        SignOnFailure::NoAccount => "noAccount",
        SignOnFailure::OtherSubject => "otherSubject",
        SignOnFailure::HomeElsewhere => "homeElsewhere",
        SignOnFailure::Unavailable => "unavailable",
    };
    redirect(format!("/?signOn={name}"), Vec::new())
}

fn redirect(location: String, cookies: Vec<String>) -> Response {
    let headers = [
        (header::LOCATION, location),
        (header::CACHE_CONTROL, "no-store".to_owned()),
        (header::REFERRER_POLICY, "no-referrer".to_owned()),
    ];
    let cookies = cookies.into_iter().map(|text| (header::SET_COOKIE, text));
    (StatusCode::SEE_OTHER, headers, AppendHeaders(cookies), ()).into_response()
}

fn flow_cookie(value: &str, max_age: u64) -> String {
    format!("{FLOW_COOKIE}={value}; Path=/; Max-Age={max_age}; Secure; HttpOnly; SameSite=Lax")
}

/// Builds the cookies that a sign-out sets.
pub(super) fn sign_out_cookies() -> [String; 2] {
    let signed_out = signed_out_cookie("1", COOKIE_MAX_AGE_SECONDS);
    [id_token_cookie("", None), signed_out]
}

/// Builds [`SIGNED_OUT_COOKIE`]. It is `SameSite=Lax`, because a sign-in may start from a page under another name.
fn signed_out_cookie(value: &str, max_age: u32) -> String {
    format!(
        "{SIGNED_OUT_COOKIE}={value}; Path=/; Max-Age={max_age}; Secure; HttpOnly; SameSite=Lax"
    )
}

/// Builds the cookie with an ID token. An empty or oversized token removes the cookie.
fn id_token_cookie(token: &str, max_age: Option<u32>) -> String {
    let (token, max_age) = match token.len() {
        1..=ID_TOKEN_BYTES_MAX => (token, max_age),
        _ => ("", Some(0)),
    };
    strict_cookie(ID_TOKEN_COOKIE, token, "/auth/logout", max_age, HttpOnly::Yes)
}
