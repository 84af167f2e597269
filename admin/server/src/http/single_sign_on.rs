//! Routes of single sign-on. No redirect target depends on the request.

use std::time::Duration;

use axum::{
    extract::{Query, RawQuery, State, rejection::QueryRejection},
    http::{HeaderMap, StatusCode, header},
    response::{AppendHeaders, IntoResponse, Response},
};
use mailrook_auth::{SIGN_ON_TIMEOUT, SignOnFailure, SignOnReturn};
use mailrook_oauth::{AuthorizationResponse, FlowSecret};

use super::{
    EntryPoint,
    browser::{cookie, header_text, user_agent},
    connection::TcpClient,
    error::HttpError,
    session,
};
use crate::{AdminEntryPoint, ConsoleSignOn};

/// Path of the console's redirect URI.
pub const CONSOLE_SIGN_ON_CALLBACK_PATH: &str = "/v1/single-sign-on/callback";
pub(super) const START_PATH: &str = "/v1/single-sign-on";

/// Cookie with the secret of a sign-in in progress. It is `SameSite=Lax`, because the provider's
/// site starts the navigation that must carry it.
const FLOW_COOKIE: &str = "__Host-mailrook-console-sign-on";

/// Cookie that is set from a sign-out until the next single sign-on. The provider's session has
/// survived, so that sign-on asks for credentials.
const SIGNED_OUT_COOKIE: &str = "__Host-mailrook-console-signed-out";
/// Lifetime of that cookie: the longest that browsers allow.
const SIGNED_OUT_FOR: Duration = Duration::from_secs(400 * 86_400);

pub(super) async fn start(
    State(entry_point): EntryPoint,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let ConsoleSignOn { service, origin } = sign_on(&entry_point)?;
    // The cookie must be set for the host that the provider returns to. The query prevents a loop
    // behind a proxy that rewrites `Host`.
    if query.is_none() && header_text(&headers, "host") != origin.strip_prefix("https://") {
        return Ok(redirect(format!("{origin}{START_PATH}?redirected"), Vec::new()));
    }
    let has_signed_out = cookie(&headers, SIGNED_OUT_COOKIE).is_some_and(|value| !value.is_empty());
    Ok(match service.start(has_signed_out).await {
        Ok((flow, url)) => redirect(url, vec![flow_cookie(&flow.reveal(), SIGN_ON_TIMEOUT)]),
        Err(failure) => failed(failure),
    })
}

pub(super) async fn callback(
    State(entry_point): EntryPoint,
    client: TcpClient,
    response: Result<Query<AuthorizationResponse>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let service = &sign_on(&entry_point)?.service;
    // Not logged as a failed login: any page can make its visitors send this request.
    let Some(flow) = cookie(&headers, FLOW_COOKIE).and_then(FlowSecret::parse) else {
        return Ok(failed(SignOnFailure::Expired));
    };
    let Ok(Query(response)) = response else {
        return Ok(failed(SignOnFailure::Invalid));
    };
    let back = SignOnReturn {
        flow: &flow,
        response: &response,
        replaces: None,
        device: user_agent(&headers),
        address: Some(client.ip),
    };
    let login = match Box::pin(service.verify_console_login(back)).await {
        Ok(login) => login,
        Err(failure @ SignOnFailure::Unavailable) => return Ok(failed(failure)),
        Err(failure) => {
            let why = format!("single sign-on: {}", failure_name(failure));
            session::audit_failure(&entry_point, &client, None, &why).await;
            return Ok(failed(failure));
        }
    };
    let begun = session::begin(&entry_point, login, "single sign-on", &client, &headers).await;
    Ok(match begun {
        Ok((cookie, _)) => redirect(
            "/".to_owned(),
            vec![
                cookie,
                flow_cookie("", Duration::ZERO),
                lax_cookie(SIGNED_OUT_COOKIE, "", Duration::ZERO),
            ],
        ),
        Err(error) if error.status == StatusCode::UNAUTHORIZED => failed(SignOnFailure::NoAccount),
        Err(_) => failed(SignOnFailure::Unavailable),
    })
}

/// Builds the cookie that a sign-out sets; `None` without single sign-on.
pub(super) fn signed_out_cookie(entry_point: &AdminEntryPoint) -> Option<String> {
    let is_on = sign_on(entry_point).is_ok();
    is_on.then(|| lax_cookie(SIGNED_OUT_COOKIE, "1", SIGNED_OUT_FOR))
}

fn sign_on(entry_point: &AdminEntryPoint) -> Result<&ConsoleSignOn, HttpError> {
    let text = "single sign-on is off: set single_sign_on_url in [admin]";
    let sign_on = entry_point.authenticator()?.sign_on.as_ref();
    sign_on.ok_or_else(|| HttpError::new(StatusCode::NOT_FOUND, text))
}

/// Redirects the browser to the console, which shows a message for each kind of failure.
fn failed(failure: SignOnFailure) -> Response {
    redirect(format!("/?sign-on={}", failure_name(failure)), Vec::new())
}

fn failure_name(failure: SignOnFailure) -> &'static str {
    match failure {
        SignOnFailure::Expired => "expired",
        SignOnFailure::Denied => "denied",
        SignOnFailure::Invalid | SignOnFailure::Unverified => "invalid",
        SignOnFailure::NoAccount | SignOnFailure::HomeElsewhere => "not-administrator",
        SignOnFailure::OtherSubject => "other-subject",
        SignOnFailure::Unavailable => "unavailable",
    }
}

fn redirect(location: String, cookies: Vec<String>) -> Response {
    let cookies = AppendHeaders(cookies.into_iter().map(|text| (header::SET_COOKIE, text)));
    (StatusCode::SEE_OTHER, [(header::LOCATION, location)], cookies, ()).into_response()
}

fn flow_cookie(value: &str, lifetime: Duration) -> String {
    lax_cookie(FLOW_COOKIE, value, lifetime)
}

fn lax_cookie(name: &str, value: &str, lifetime: Duration) -> String {
    let max_age = lifetime.as_secs();
    format!("{name}={value}; Path=/; Max-Age={max_age}; Secure; HttpOnly; SameSite=Lax")
}
