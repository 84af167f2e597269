//! Upload of files (RFC 8620 §6.1).

use std::time::Duration;

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt, stream};
use mailrook_jmap::RequestError;
use mailrook_jmap::uploads::UploadError;
use mailrook_store_api::StoreError;
use serde_json::json;
use tokio::time::timeout;

use super::{JmapState, JmapUser, Problem, blobs::upload_id_text};
use crate::usage::RequestKind;

/// Idle timeout for an upload.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Stores a file, and returns its blob id. A file for a shared account is kept with the user's own
/// uploads, where neither the owner nor other guests find it.
pub(super) async fn upload(
    State(JmapState(server)): State<JmapState>,
    JmapUser { user, .. }: JmapUser,
    Path(account): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    if !server.can_reach(&user, &account).await? {
        return Err(Problem::new(404, "there is no such account"));
    }
    let _permit = server.usage.begin(user.account, RequestKind::Upload)?;
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let size = text(header::CONTENT_LENGTH).and_then(|size| size.parse().ok());
    let pieces = stream::unfold(body.into_data_stream(), |mut pieces| async move {
        let piece = match timeout(PAUSE_MAX, pieces.next()).await {
            Ok(piece) => piece?.map_err(|error| error.to_string()),
            Err(_) => Err("the client sent no data for a minute".to_owned()),
        };
        Some((piece, pieces))
    });
    let file = match server.uploads.store(user.account, size, pieces).await {
        Ok(file) => file,
        Err(UploadError::Store(StoreError::Full(why))) => {
            let detail = format!("the server has no space for the file: {why}");
            return Err(Problem::new(507, &detail));
        }
        Err(UploadError::Store(error)) => return Err(Problem::unavailable(&error)),
        Err(UploadError::Interrupted(why)) => return Err(Problem::new(400, &why)),
        Err(error @ UploadError::TooLarge(_)) => {
            return Err(
                RequestError::Limit { limit: "maxSizeUpload", detail: error.to_string() }.into()
            );
        }
    };
    // The Python client jmapc sends an empty content type for unrecognized files.
    let media_type = text(header::CONTENT_TYPE).filter(|media_type| !media_type.is_empty());
    let answer = json!({
        "accountId": account,
        "blobId": upload_id_text(file.id),
        "type": media_type.unwrap_or("application/octet-stream"),
        "size": file.size,
    });
    let no_store = [(header::CACHE_CONTROL, "no-store")];
    // RFC 8620 §6.1 specifies no status, and aerc treats 201 as a failure.
    Ok((no_store, Json(answer)).into_response())
}
