//! Proxy for remote images in messages: `GET /image?url=…`, with the header `X-Mailrook: 1`.
//!
//! The front end fetches images when the user chooses to display them, so that the sender learns
//! neither the reader's IP address nor browser, and cannot set cookies.
//!
//! | status | meaning |
//! |---|---|
//! | 200 | the image |
//! | 400 | the URL is not allowed |
//! | 424 | the remote host returned no image; not 502, which clients treat as an unreachable front end |
//! | 429 | the user has too many requests in flight |

mod fetch;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{FromRef, Query, State},
    http::{HeaderMap, HeaderName, StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
pub use fetch::ImageFetcher;
use fetch::{Image, ImageError};
use mailrook_auth::BrowserLogins;
use mailrook_jmap::Limits;
use serde::Deserialize;

use crate::{
    SignedInUser,
    auth::require_own_page,
    request_connection::RequestConnection,
    usage::{RequestKind, UserUsage},
};

#[derive(Clone)]
struct ImageProxy {
    logins: Arc<BrowserLogins>,
    fetcher: Arc<ImageFetcher>,
    usage: Arc<UserUsage>,
}

impl FromRef<ImageProxy> for Arc<BrowserLogins> {
    fn from_ref(proxy: &ImageProxy) -> Arc<BrowserLogins> {
        Arc::clone(&proxy.logins)
    }
}

/// Builds the router for `/image`.
pub fn image_router(logins: Arc<BrowserLogins>, fetcher: ImageFetcher) -> Router {
    Router::new().route("/image", get(serve_image)).with_state(ImageProxy {
        logins,
        fetcher: Arc::new(fetcher),
        usage: UserUsage::new(&Limits::default()),
    })
}

#[derive(Deserialize)]
struct ImageQuery {
    url: String,
}

async fn serve_image(
    State(proxy): State<ImageProxy>,
    SignedInUser(user): SignedInUser,
    connection: Option<Extension<RequestConnection>>,
    headers: HeaderMap,
    Query(query): Query<ImageQuery>,
) -> Response {
    // Only our script may use the proxy. CSS in a quoted message can reference this path too, but
    // cannot send the header.
    if let Err(refusal) = require_own_page(&headers) {
        return refusal.into_response();
    }
    if let Some(Extension(connection)) = connection {
        connection.set_user(&user);
    }
    let Ok(_permit) = proxy.usage.begin(user.account, RequestKind::Image) else {
        let text = "too many concurrent image requests: try again in a moment\n";
        return (StatusCode::TOO_MANY_REQUESTS, text).into_response();
    };
    let fetched = Box::pin(proxy.fetcher.fetch(&query.url)).await;
    fetched.into_response()
}

impl IntoResponse for Image {
    fn into_response(self) -> Response {
        let headers = [
            (header::CONTENT_TYPE, self.media_type),
            // A browser's cache outlives the session, so the webmail keeps images in memory.
            (header::CACHE_CONTROL, "no-store"),
            (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        ];
        (headers, self.content).into_response()
    }
}

impl IntoResponse for ImageError {
    fn into_response(self) -> Response {
        let status = match self {
            ImageError::BadUrl => StatusCode::BAD_REQUEST,
            _ => StatusCode::FAILED_DEPENDENCY,
        };
        (status, format!("{self}\n")).into_response()
    }
}
