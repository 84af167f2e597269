//! Request bodies, limited in size and time.

use std::time::Duration;

use axum::{
    Json,
    body::HttpBody,
    extract::Request,
    http::{StatusCode, header},
};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use mailrook_admin_api::RESTORE_BYTES_MAX;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::error::HttpError;

/// Limits of one kind of body.
#[derive(Clone, Copy)]
pub(super) struct BodyLimit {
    bytes_max: usize,
    timeout: Duration,
}

/// The only body that is read from an unauthenticated client.
pub(super) const SIGN_IN: BodyLimit = BodyLimit {
    bytes_max: 8 << 10,
    timeout: Duration::from_secs(10),
};
/// A Sieve script of 1 MiB takes 1.4 MB in Base64.
pub(super) const COMMAND: BodyLimit = BodyLimit {
    bytes_max: 2 << 20,
    timeout: Duration::from_secs(60),
};
/// The largest message arrives in time at 2.5 Mbit/s.
pub(super) const MESSAGES: BodyLimit = BodyLimit {
    bytes_max: RESTORE_BYTES_MAX,
    timeout: Duration::from_secs(3600),
};

pub(super) async fn read(request: Request, limit: BodyLimit) -> Result<Bytes, HttpError> {
    let too_large = || {
        let text = format!("the request body exceeds {} bytes", limit.bytes_max);
        HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    };
    // A client that waits for permission is spared the upload. Others may not read the response
    // until they have sent their body.
    if request.headers().contains_key(header::EXPECT)
        && request.body().size_hint().lower() > limit.bytes_max as u64
    {
        return Err(too_large());
    }
    let body = Limited::new(request.into_body(), limit.bytes_max);
    match timeout(limit.timeout, body.collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Ok(Err(error)) => Err(HttpError::bad_request(format!(
            "cannot read the request body: {error}"
        ))),
        Err(_) => {
            let text = format!("the request body did not arrive within {:?}", limit.timeout);
            Err(HttpError::new(StatusCode::REQUEST_TIMEOUT, text))
        }
    }
}

/// Reads a body that is empty or declared as JSON.
pub(super) async fn read_json(request: Request, limit: BodyLimit) -> Result<Bytes, HttpError> {
    let declared = super::browser::header_text(request.headers(), "content-type");
    let media_type = declared
        .and_then(|value| value.split(';').next())
        .unwrap_or_default();
    let media_type = media_type.trim().to_ascii_lowercase();
    let body = read(request, limit).await?;
    match body.is_empty() || media_type == "application/json" || media_type.ends_with("+json") {
        true => Ok(body),
        false => Err(HttpError::bad_request(
            "expected a request with `Content-Type: application/json`",
        )),
    }
}

pub(super) async fn parse_json<T: DeserializeOwned>(
    request: Request,
    limit: BodyLimit,
) -> Result<T, HttpError> {
    match Json::from_bytes(&read_json(request, limit).await?) {
        Ok(Json(value)) => Ok(value),
        Err(rejection) => Err(HttpError::bad_request(rejection.body_text())),
    }
}
