//! HTTP/1.1 clients. They follow no redirects, and ignore proxies in the environment. The caller
//! applies the timeout.

use std::{error::Error, fmt, io, iter, sync::Arc};

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use reqwest::{
    Body, Client, ClientBuilder, RequestBuilder, Response, StatusCode,
    header::{CONNECTION, HeaderMap, HeaderValue},
    redirect,
};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::{
    TlsClock,
    tls_provider::{KX_GROUPS, tls_provider},
};

/// Returns the builder of a client that keeps its connections. Without `tls`, it trusts no server.
pub fn http_client_builder(tls: Option<&TlsConnector>) -> ClientBuilder {
    let no_trust = || new_tls_connector(RootCertStore::empty());
    let tls = tls.cloned().unwrap_or_else(no_trust);
    Client::builder()
        .tls_backend_preconfigured(ClientConfig::clone(tls.config()))
        .no_proxy()
        .redirect(redirect::Policy::none())
        .user_agent("Mailrook")
        // A busy server may take longer than the default to read a large request.
        .tcp_user_timeout(None)
}

/// Creates a client that sends one request per connection. `configure` may add a resolver, a Unix
/// socket or timeouts.
pub fn new_http_client(
    tls: Option<&TlsConnector>,
    configure: impl FnOnce(ClientBuilder) -> ClientBuilder,
) -> Client {
    let close = HeaderMap::from_iter([(CONNECTION, HeaderValue::from_static("close"))]);
    let builder = http_client_builder(tls).pool_max_idle_per_host(0).default_headers(close);
    configure(builder).build().expect("only a TLS configuration or a header can be invalid")
}

/// Sends a request.
///
/// # Errors
/// Fails if no response is received. An HTTP error status is not an error.
pub async fn send_http_request(request: RequestBuilder) -> Result<HttpResponse, HttpError> {
    let response = request.send().await;
    response.map(HttpResponse).map_err(|error| HttpError(error.without_url().into()))
}

/// Response with an unread body. Dropping it closes the connection.
pub struct HttpResponse(Response);

impl HttpResponse {
    /// Status of the response.
    pub fn status(&self) -> StatusCode {
        self.0.status()
    }

    /// Header fields of the response.
    pub fn headers(&self) -> &HeaderMap {
        self.0.headers()
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// Fails if the body exceeds `bytes_max` or the connection is closed.
    pub async fn body(self, bytes_max: usize) -> Result<Bytes, HttpError> {
        let body = Limited::new(Body::from(self.0), bytes_max);
        Ok(body.collect().await.map_err(HttpError)?.to_bytes())
    }
}

/// Failure of a request. Its text names the root cause, and never the URL, which may be a secret.
#[derive(Debug)]
pub struct HttpError(Box<dyn Error + Send + Sync>);

impl HttpError {
    /// True if the request was not sent, because the lookup, the connection or TLS failed.
    pub fn is_connect(&self) -> bool {
        self.find::<reqwest::Error>().is_some_and(reqwest::Error::is_connect)
    }

    /// True if a timeout of the client or the kernel expired.
    pub fn is_timeout(&self) -> bool {
        self.find::<reqwest::Error>().is_some_and(reqwest::Error::is_timeout)
    }

    /// Returns the outermost cause of this type.
    pub fn find<E: Error + 'static>(&self) -> Option<&E> {
        self.causes().find_map(|cause| cause.downcast_ref())
    }

    /// Returns the text of the innermost cause.
    pub fn root_cause(&self) -> String {
        self.causes().last().map(ToString::to_string).unwrap_or_default()
    }

    fn causes(&self) -> impl Iterator<Item = &(dyn Error + 'static)> {
        let outermost: &(dyn Error + 'static) = &*self.0;
        iter::successors(Some(outermost), |&error| {
            // The source of an `io::Error` skips the error that it wraps.
            match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
                Some(wrapped) => Some(wrapped as &(dyn Error + 'static)),
                None => error.source(),
            }
        })
    }
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = match self.find::<rustls::Error>() {
            Some(_) => "TLS",
            None if self.is_connect() => "cannot connect",
            None => "HTTP",
        };
        write!(f, "{step}: {}", self.root_cause())
    }
}

impl Error for HttpError {}

/// Creates a TLS connector that verifies servers against these CAs.
pub fn new_tls_connector(roots: impl Into<Arc<RootCertStore>>) -> TlsConnector {
    let provider = tls_provider(&KX_GROUPS);
    let config = ClientConfig::builder_with_details(provider, Arc::new(TlsClock))
        .with_safe_default_protocol_versions()
        .expect("AWS-LC supports TLS 1.2 and 1.3")
        .with_root_certificates(roots)
        .with_no_client_auth();
    TlsConnector::from(Arc::new(config))
}
