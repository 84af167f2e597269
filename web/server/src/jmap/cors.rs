//! Permission for pages of other sites (CORS), so that JMAP clients in a browser can be served from anywhere.
//!
//! They log in by a password or a token that they have themselves. The cookie of this site's own pages is never
//! permitted: the answers allow any site, which browsers only accept for requests without cookies, and the header that
//! has to come with the cookie is not among the allowed ones.

use axum::{
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    middleware::Next,
    response::{IntoResponse, Response},
};

/// Answers a browser that asks for permission, and permits pages to read all other answers.
pub(super) async fn allow_other_sites(request: Request, next: Next) -> Response {
    let mut response = if request.method() == Method::OPTIONS {
        let permission = [
            (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST"),
            (
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                "Authorization, Content-Type, Idempotency-Key, Last-Event-ID",
            ),
            // A day; browsers take less.
            (header::ACCESS_CONTROL_MAX_AGE, "86400"),
        ];
        (StatusCode::NO_CONTENT, permission).into_response()
    } else {
        next.run(request).await
    };
    let headers = response.headers_mut();
    headers.insert(
        header::ACCESS_CONTROL_ALLOW_ORIGIN,
        HeaderValue::from_static("*"),
    );
    headers.insert(
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static("Retry-After"),
    );
    response
}
