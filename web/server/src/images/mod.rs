//! Images that a message takes from other sites: `GET /image?url=…`, with the header `X-Mailrook: 1`.
//!
//! The front end fetches them for a user who has asked to see them, so that the sender learns neither the reader's
//! address nor the browser, and can set no cookie.
//!
//! | answer | meaning |
//! |---|---|
//! | 200 | the image |
//! | 400 | the URL is not one that is fetched |
//! | 424 | the other site gave no image; not 502, which clients take for a front end that is away |
//! | 429 | the user has too many under way |

mod fetch;
mod raster;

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

/// The path `/image`.
pub fn image_router(logins: Arc<BrowserLogins>, fetcher: ImageFetcher) -> Router {
    Router::new()
        .route("/image", get(serve_image))
        .with_state(ImageProxy {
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
    // A script has to ask. A style in a quoted message can name this path, too, but sends no such header.
    if let Err(refusal) = require_own_page(&headers) {
        return refusal.into_response();
    }
    if let Some(Extension(connection)) = connection {
        connection.set_user(&user);
    }
    let Ok(_permit) = proxy.usage.begin(user.account, RequestKind::Image) else {
        let text = "too many images are being fetched for you: try again in a moment\n";
        return (StatusCode::TOO_MANY_REQUESTS, text).into_response();
    };
    let fetched = Box::pin(proxy.fetcher.fetch(&query.url)).await;
    fetched.into_response()
}

impl IntoResponse for Image {
    fn into_response(self) -> Response {
        let headers = [
            (header::CONTENT_TYPE, self.media_type),
            // A message that is opened again tells its sender nothing new.
            (header::CACHE_CONTROL, "private, max-age=86400"),
            (
                header::CONTENT_SECURITY_POLICY,
                "default-src 'none'; sandbox",
            ),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (
                HeaderName::from_static("cross-origin-resource-policy"),
                "same-origin",
            ),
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
