//! Request bodies, limited in size and time.

use std::time::Duration;

use axum::{
    BoxError, Json,
    body::{Body, HttpBody},
    extract::Request,
    http::{StatusCode, header},
};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use mailrook_admin_api::RESTORE_BYTES_MAX;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::error::HttpError;

/// Size and time limits for one kind of request body.
#[derive(Clone, Copy)]
pub(super) struct BodyLimit {
    bytes_max: usize,
    timeout: Duration,
}

/// Limit for a sign-in, the only body that is read from an unauthenticated client.
pub(super) const SIGN_IN: BodyLimit =
    BodyLimit { bytes_max: 8 << 10, timeout: Duration::from_secs(10) };
/// Limit for a command. A Sieve script of 1 MiB takes 1.4 MB in Base64.
pub(super) const COMMAND: BodyLimit =
    BodyLimit { bytes_max: 2 << 20, timeout: Duration::from_secs(60) };
/// Limit for a batch of messages. The largest message arrives in time at 2.5 Mbit/s.
pub(super) const MESSAGES: BodyLimit =
    BodyLimit { bytes_max: RESTORE_BYTES_MAX, timeout: Duration::from_secs(3600) };

/// Maximum memory reserved for a body before it has arrived; enough for a batch of messages.
const RESERVED_BYTES_MAX: u64 = 4 << 20;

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
    match timeout(limit.timeout, collect(request.into_body(), limit.bytes_max)).await {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large()),
        Ok(Err(error)) => {
            Err(HttpError::bad_request(format!("cannot read the request body: {error}")))
        }
        Err(_) => {
            let text = format!("the request body did not arrive within {:?}", limit.timeout);
            Err(HttpError::new(StatusCode::REQUEST_TIMEOUT, text))
        }
    }
}

/// Copies each frame as it arrives, so that the connection reuses its read buffer.
async fn collect(body: Body, bytes_max: usize) -> Result<Bytes, BoxError> {
    let declared = body.size_hint().lower().min(RESERVED_BYTES_MAX) as usize;
    let mut content = Vec::with_capacity(declared.min(bytes_max));
    let mut body = Limited::new(body, bytes_max);
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame?.into_data() {
            content.extend_from_slice(&data);
        }
    }
    Ok(content.into())
}

/// Reads a body that is empty or declared as JSON.
pub(super) async fn read_json(request: Request, limit: BodyLimit) -> Result<Bytes, HttpError> {
    let declared = super::browser::header_text(request.headers(), "content-type");
    let media_type = declared.and_then(|value| value.split(';').next()).unwrap_or_default();
    let media_type = media_type.trim().to_ascii_lowercase();
    let body = read(request, limit).await?;
    match body.is_empty() || media_type == "application/json" || media_type.ends_with("+json") {
        true => Ok(body),
        false => {
            Err(HttpError::bad_request("expected a request with `Content-Type: application/json`"))
        }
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

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[tokio::test]
    async fn frames_are_joined_up_to_the_limit() {
        let body =
            || Body::from_stream(futures::stream::iter(["ab", "c", "de"].map(Ok::<_, Infallible>)));
        assert_eq!(collect(body(), 5).await.unwrap(), "abcde");
        let error = collect(body(), 4).await.unwrap_err();
        assert!(error.is::<LengthLimitError>());
    }
}
