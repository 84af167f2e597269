//! Download of blobs (RFC 8620 §6.2).

use axum::{
    body::Body,
    extract::{Path, Query, State},
    http::{HeaderMap, HeaderName, HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap::Id;
use mailrook_types::AccountId;
use serde::Deserialize;

use super::{JmapState, JmapUser, Problem, media_type::safe_media_type};

/// Content security policy that blocks all scripts and subresources, in case a browser renders a
/// download.
const POLICY: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";

#[derive(Deserialize)]
pub(super) struct DownloadQuery {
    /// Requested media type.
    accept: Option<String>,
}

/// Sends a blob as a file.
pub(super) async fn download(
    State(JmapState(server)): State<JmapState>,
    JmapUser { user, .. }: JmapUser,
    Path((account, blob, name)): Path<(String, String, String)>,
    Query(query): Query<DownloadQuery>,
) -> Result<Response, Problem> {
    let unknown = || Problem::new(404, "there is no such blob in this account");
    let account = AccountId::parse(&account).ok_or_else(unknown)?;
    let id = Id::parse(&blob).map_err(|_| unknown())?;
    let found = match account == user.account {
        true => server.blobs.find(account, &id).await,
        false => server.blobs.find_shared(user.account, account, &id).await,
    };
    let found = found.map_err(|error| Problem::unavailable(&error))?;
    let content = found.ok_or_else(unknown)?;
    // Read before the status is sent. A message's first piece has only the fields added at delivery.
    let mut pieces = content.pieces.fuse();
    let head = pieces.by_ref().take(2).try_collect::<Vec<_>>().await;
    let head = head.map_err(|error| Problem::unavailable(&error))?;

    let media_type = safe_media_type(query.accept.as_deref().unwrap_or_default());
    let mut headers = HeaderMap::new();
    let mut add = |name: HeaderName, value: &str| {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(name, value);
        }
    };
    add(header::CONTENT_TYPE, media_type);
    add(header::CONTENT_DISPOSITION, &content_disposition(&name));
    add(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
    add(header::CONTENT_SECURITY_POLICY, POLICY);
    // A blob never changes (RFC 8620 §6.2), but a browser's cache outlives the session.
    let caching = match user.session {
        Some(_) => "no-store",
        None => "private, immutable, max-age=31536000",
    };
    add(header::CACHE_CONTROL, caching);
    if let Some(size) = content.size {
        headers.insert(header::CONTENT_LENGTH, size.into());
    }
    Ok((headers, Body::from_stream(stream::iter(head).map(Ok).chain(pieces))).into_response())
}

/// `Content-Disposition` value that makes a browser save the file under this name (RFC 6266). The
/// extended form is for non-ASCII names.
fn content_disposition(name: &str) -> String {
    let plain = |character: char| match character {
        '"' | '\\' | '/' => '_',
        ' '..='~' => character,
        _ => '_',
    };
    let plain: String = name.chars().map(plain).collect();
    let mut value = format!("attachment; filename=\"{plain}\"");
    if plain != name {
        value.push_str("; filename*=UTF-8''");
        value.push_str(&mailrook_types::percent_encode(name));
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_files_stay_names() {
        assert_eq!(content_disposition("a b.pdf"), "attachment; filename=\"a b.pdf\"");
        assert_eq!(
            content_disposition("é\"\r\n.txt"),
            "attachment; filename=\"____.txt\"; filename*=UTF-8''%C3%A9%22%0D%0A.txt"
        );
    }
}
