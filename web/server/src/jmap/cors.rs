//! CORS support, so that browser-based JMAP clients can be hosted on any origin.
//!
//! Such clients authenticate with their own password or token. This site's session cookie never
//! works cross-origin: responses allow any origin, which browsers accept only for requests without
//! cookies, and the header required with the cookie is not allowed.

use axum::{
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};

/// Responds to CORS preflight requests, and adds CORS headers to all other responses.
pub(super) async fn allow_other_sites(request: Request, next: Next) -> Response {
    let mut response = if request.method() == Method::OPTIONS {
        let permission = [
            (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
            (
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                "Authorization, Content-Type, Idempotency-Key, Last-Event-ID",
            ),
            // One day; browsers may cap it lower.
            (header::ACCESS_CONTROL_MAX_AGE, "86400"),
        ];
        (StatusCode::NO_CONTENT, permission).into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    headers.insert(
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static("Retry-After, WWW-Authenticate"),
    );
    response
}
