//! HTTP client for `object_store`, built on the libraries that the rest of the program uses.

use std::{fmt::Display, path::Path, sync::Arc, time::Duration};

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector as TcpConnector},
    rt::TokioExecutor,
};
use mailrook_net::{new_tls_connector, trusted_roots};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
        HttpResponse, HttpResponseBody, HttpService,
    },
};
use tokio::time::timeout;

use crate::BackupError;

/// TCP connect timeout, excluding the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Base timeout of a request; transfer time is added to it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum transfer rate assumed for timeouts. At this rate a pack takes several minutes.
const BYTES_PER_SECOND_MIN: u64 = 64 * 1024;
/// Maximum response size. No file is larger, because a pack ends with the object that fills it.
const RESPONSE_BYTES_MAX: usize = 2 << 30;

/// HTTP connector for the S3-compatible store.
#[derive(Clone, Debug)]
pub(super) struct BucketConnector(Client<HttpsConnector<TcpConnector>, HttpRequestBody>);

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
        let tls = new_tls_connector(roots).map_err(|error| refused(&error))?;
        let mut tcp = TcpConnector::new();
        tcp.enforce_http(false);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_nodelay(true);
        let connector = HttpsConnector::from((tcp, Arc::clone(tls.config())));
        Ok(BucketConnector(Client::builder(TokioExecutor::new()).build(connector)))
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
        let response = timeout(time_for(sent), self.0.request(request))
            .await
            .map_err(late)?
            .map_err(|error| {
                let kind = if error.is_connect() {
                    HttpErrorKind::Connect
                } else {
                    HttpErrorKind::Interrupted
                };
                HttpError::new(kind, error)
            })?;
        let (head, body) = response.into_parts();
        let received = hyper::body::Body::size_hint(&body).lower();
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
