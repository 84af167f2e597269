//! Cookies, and the checks that keep cross-origin requests from using them.

use std::{net::IpAddr, time::Duration};

use axum::{
    extract::FromRequestParts,
    http::{HeaderMap, StatusCode, header, request::Parts, uri::Authority},
};
use mailrook_admin_api::CONSOLE_COOKIE;

use super::{connection::TcpClient, error::HttpError};

/// Extractor that rejects cross-origin requests.
pub(super) struct SameOrigin(pub(super) TcpClient);

impl<S: Sync> FromRequestParts<S> for TcpClient {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<TcpClient, HttpError> {
        let client = parts.extensions.get().cloned();
        client.ok_or_else(|| {
            HttpError::bad_request(
                "sign-in is not available on the Unix socket, which needs no credentials",
            )
        })
    }
}

impl<S: Sync> FromRequestParts<S> for SameOrigin {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<SameOrigin, HttpError> {
        let client = TcpClient::from_request_parts(parts, state).await?;
        let host = header_text(&parts.headers, "host").unwrap_or_default();
        // DNS rebinding gives a foreign page our origin. With TLS, the certificate prevents that.
        let refusal = if !client.is_tls && !is_loopback(host) {
            "without TLS, open the console as localhost or by its loopback address"
        } else if is_cross_origin(&parts.headers, host) {
            "cross-origin requests are not allowed: use the console's own address, or a token"
        } else {
            return Ok(SameOrigin(client));
        };
        Err(HttpError::new(StatusCode::FORBIDDEN, refusal))
    }
}

pub(super) fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

pub(super) fn user_agent(headers: &HeaderMap) -> &str {
    header_text(headers, "user-agent").unwrap_or_default()
}

pub(super) fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let lines = headers.get_all(header::COOKIE).into_iter();
    let mut pairs = lines.filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Builds the `Set-Cookie` value of a session.
pub(super) fn session_cookie(value: &str, lifetime: Duration) -> String {
    let max_age = lifetime.as_secs();
    format!(
        "{CONSOLE_COOKIE}={value}; Path=/; Max-Age={max_age}; Secure; HttpOnly; SameSite=Strict"
    )
}

/// Detects request forgery as Go's `http.CrossOriginProtection` does. `SameSite` is not enough: the
/// webmail on another port is the same site. A POST with neither header is not from a browser.
fn is_cross_origin(headers: &HeaderMap, host: &str) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    headers.get(header::ORIGIN).is_some_and(|origin| {
        let parts = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
        parts.is_none_or(|(_, authority)| !authority.eq_ignore_ascii_case(host))
    })
}

fn is_loopback(host: &str) -> bool {
    host.parse::<Authority>().is_ok_and(|authority| {
        let name = authority.host().trim_matches(['[', ']']);
        name.eq_ignore_ascii_case("localhost")
            || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    })
}
