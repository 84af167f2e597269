//! HTTP client for `object_store`, with our CAs, a limit on responses, and timeouts that grow with
//! the size of a transfer.

use std::{fmt::Display, path::Path, time::Duration};

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use mailrook_net::{http_client_builder, new_tls_connector, trusted_roots};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use reqwest::{Client, header::CONTENT_LENGTH};
use tokio::time::timeout;

use crate::BackupError;

/// Timeout for the TCP connection and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Base timeout of a request; transfer time is added to it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum transfer rate assumed for timeouts. At this rate a pack takes several minutes.
const BYTES_PER_SECOND_MIN: u64 = 64 * 1024;
/// Maximum response size. No file is larger, because a pack ends with the object that fills it.
const RESPONSE_BYTES_MAX: usize = 2 << 30;

/// HTTP connector for the S3-compatible store.
#[derive(Clone, Debug)]
pub(super) struct BucketConnector(Client);

impl BucketConnector {
    /// Creates a connector that trusts the CAs in `ca_file`, or else the system CAs. `target` names
    /// the repository in errors.
    pub(super) fn new(
        target: &str,
        ca_file: Option<&Path>,
    ) -> Result<BucketConnector, BackupError> {
        let refused = |reason: &dyn Display| BackupError::Refused {
            target: target.to_owned(),
            reason: reason.to_string(),
        };
        let roots = trusted_roots(ca_file).map_err(|error| refused(&error))?;
        let tls = new_tls_connector(roots);
        let client = http_client_builder(Some(&tls)).connect_timeout(CONNECT_TIMEOUT).build();
        Ok(BucketConnector(client.map_err(|error| refused(&error))?))
    }
}

impl HttpConnector for BucketConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for BucketConnector {
    /// Buffers the entire response body, so that a truncated response is retried.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let late = |_| HttpError::new(HttpErrorKind::Timeout, TooSlow);
        let sent = request.body().content_length() as u64;
        let response = timeout(time_for(sent), HttpService::call(&self.0, request)).await;
        let response = response.map_err(late)?.map_err(|error| match error.kind() {
            HttpErrorKind::Connect | HttpErrorKind::Timeout => error,
            // The store may have acted, so only idempotent requests are retried.
            _ => HttpError::new(HttpErrorKind::Interrupted, error),
        })?;
        let (head, body) = response.into_parts();
        let length = head.headers.get(CONTENT_LENGTH);
        let received = length.and_then(|length| length.to_str().ok()?.parse().ok()).unwrap_or(0);
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect();
        let body = timeout(time_for(received), body)
            .await
            .map_err(late)?
            .map_err(|error| HttpError::new_boxed(HttpErrorKind::Interrupted, error))?;
        Ok(HttpResponse::from_parts(head, HttpResponseBody::from(body.to_bytes())))
    }
}

fn time_for(bytes: u64) -> Duration {
    REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

/// The S3 request timed out.
#[derive(Debug, thiserror::Error)]
#[error("the request timed out")]
struct TooSlow;
