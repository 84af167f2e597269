//! Serves the webmail and the admin console, both built from `web/client`.
//!
//! The files are embedded in the binary, compressed. Files with a digest in their name are cached
//! permanently by browsers. The page that references them is revalidated on each load, usually with
//! a 304 response.
//!
//! A binary built without the client serves a page that explains how to add it.
//!
//! This module knows nothing of mail. It serves files.

use axum::{
    Router,
    http::{HeaderMap, HeaderName, StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};

/// Embedded file of the webmail or the console.
struct File {
    name: &'static str,
    media_type: &'static str,
    digest: &'static str,
    /// Value of `Cache-Control`.
    caching: &'static str,
    /// Value of `Content-Security-Policy`.
    policy: &'static str,
    plain: &'static [u8],
    /// Brotli-compressed contents. All browsers accept Brotli over HTTPS.
    compressed: Option<&'static [u8]>,
}

const FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/files.rs"));
const CONSOLE_FILES: &[File] = include!(concat!(env!("OUT_DIR"), "/console_files.rs"));

/// Name of the file that is served at `/`.
const START: &str = "index.html";

/// Routes for the client's page at `/` and its assets.
pub fn router() -> Router {
    router_for(FILES)
}

/// Routes for the admin console's page at `/` and its assets. Only admin listeners mount them.
pub fn console_router() -> Router {
    router_for(CONSOLE_FILES)
}

fn router_for(files: &'static [File]) -> Router {
    files.iter().fold(Router::new(), |router, file| {
        let path = match file.name {
            START => "/".to_owned(),
            name => format!("/{name}"),
        };
        let serve = move |headers: HeaderMap| async move { file_response(file, &headers) };
        router.route(&path, get(serve))
    })
}

/// True if a comma-separated header contains the item. Parameters are ignored: `br;q=0` would
/// refuse an encoding, but no browser sends that.
fn has_item(headers: &HeaderMap, name: HeaderName, wanted: &str) -> bool {
    headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|item| item.split(';').next().unwrap_or_default().trim() == wanted)
}

fn file_response(file: &'static File, headers: &HeaderMap) -> Response {
    // The ETag is weak, because it covers both encodings (RFC 9110 §8.8.3).
    let tag = format!("W/\"{}\"", file.digest);
    let takes_brotli = has_item(headers, header::ACCEPT_ENCODING, "br");
    let content = if has_item(headers, header::IF_NONE_MATCH, &tag) {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        match file.compressed.filter(|_| takes_brotli) {
            Some(compressed) => ([(header::CONTENT_ENCODING, "br")], compressed).into_response(),
            None => file.plain.into_response(),
        }
    };
    let headers = [
        (header::CONTENT_TYPE, file.media_type),
        (header::CACHE_CONTROL, file.caching),
        (header::CONTENT_SECURITY_POLICY, file.policy),
        (header::ETAG, tag.as_str()),
        (header::VARY, "Accept-Encoding"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ];
    (headers, content).into_response()
}

#[cfg(test)]
mod tests;
