//! HTTP/1.1 client with one request per connection. It does not follow redirects. The caller
//! applies the timeout.

use std::{pin::Pin, sync::Arc};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    HeaderMap, Response, StatusCode, body::Incoming, client::conn::http1, header,
    http::request::Builder,
};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinSet,
};
use tokio_rustls::TlsConnector;

use crate::{
    TlsClock,
    tls_provider::{KX_GROUPS, tls_provider},
};

/// Maximum size of the response head, and of a single read.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The connection was closed, or the response is malformed or too long.
#[derive(Debug, Error)]
#[error("HTTP: {0}")]
pub struct HttpError(Box<dyn std::error::Error + Send + Sync>);

/// Response with an unread body. Dropping it closes the connection.
pub struct HttpResponse {
    response: Response<Incoming>,
    _connection: JoinSet<Result<(), hyper::Error>>,
}

/// Stream whose type is erased, so that hyper's client is compiled once.
trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

/// Sends a request over `stream`. The request must specify its host.
///
/// # Errors
/// Fails if no response is received. An HTTP error status is not an error.
pub async fn send_http_request(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Builder,
    body: Bytes,
) -> Result<HttpResponse, HttpError> {
    exchange(Box::new(stream), request, body).await
}

fn exchange(
    stream: Box<dyn ByteStream>,
    request: Builder,
    body: Bytes,
) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send>> {
    Box::pin(exchange_unboxed(stream, request, body))
}

async fn exchange_unboxed(
    stream: Box<dyn ByteStream>,
    request: Builder,
    body: Bytes,
) -> Result<HttpResponse, HttpError> {
    let request = request
        .header(header::CONNECTION, "close")
        .header(header::USER_AGENT, "Mailrook")
        .body(Full::new(body))
        .map_err(http_error)?;
    let mut http = http1::Builder::new();
    http.max_buf_size(BUFFER_BYTES_MAX);
    let (mut sender, connection) =
        http.handshake(TokioIo::new(stream)).await.map_err(http_error)?;
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);
    Ok(HttpResponse {
        response: sender.send_request(request).await.map_err(http_error)?,
        _connection: tasks,
    })
}

fn http_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HttpError {
    HttpError(error.into())
}

impl HttpResponse {
    /// Status of the response.
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Header fields of the response.
    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// Fails if the body exceeds `bytes_max` or the connection is closed.
    pub async fn body(self, bytes_max: usize) -> Result<Bytes, HttpError> {
        let body = Limited::new(self.response.into_body(), bytes_max);
        Ok(body.collect().await.map_err(http_error)?.to_bytes())
    }
}

/// Creates a TLS connector that verifies servers against these CAs.
///
/// # Errors
/// Fails if the rustls provider lacks a required feature.
pub fn new_tls_connector(
    roots: impl Into<Arc<RootCertStore>>,
) -> Result<TlsConnector, rustls::Error> {
    let provider = tls_provider(&KX_GROUPS);
    let config = ClientConfig::builder_with_details(provider, Arc::new(TlsClock))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}
