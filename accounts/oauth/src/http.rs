//! HTTP client for a token issuer: one request per connection, with size and time limits. Redirects
//! are not followed, because only the configured server is trusted.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use mailrook_net::{
    HttpError, new_http_client, new_tls_connector, read_ca_file, send_http_request,
};
use reqwest::{Client, StatusCode, header};
use rustls::RootCertStore;
use thiserror::Error;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::{HttpUrl, KEYS_BYTES_MAX, TokenVerifierSetupError};

/// Maximum size of a response body, for both key sets and claims.
const BODY_BYTES_MAX: usize = KEYS_BYTES_MAX;

/// Reason why a request produced no usable response.
#[derive(Debug, Error)]
pub(crate) enum FetchError {
    #[error("request timed out")]
    Timeout,
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("HTTP status {0}")]
    Status(StatusCode),
}

/// HTTP client for URLs of a single scheme, `http` or `https`.
pub(crate) struct HttpFetcher {
    client: Client,
    timeout: Duration,
}

/// Request to the issuer.
pub(crate) enum FetchRequest {
    /// GET request.
    Get,
    /// GET request with a bearer token.
    GetWithToken(String),
    /// POST request with a form body, and any client credentials for the `Authorization` header.
    Form { authorization: Option<String>, body: String },
}

impl HttpFetcher {
    /// Creates a client for the URL. CA certificates are loaded only for `https`.
    pub(crate) fn new(
        url: &HttpUrl,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> Result<HttpFetcher, TokenVerifierSetupError> {
        let tls = match url.is_tls() {
            true => Some(connector_from_ca_file(ca_file)?),
            false => None,
        };
        let client = new_http_client(tls.as_ref(), |client| client.https_only(url.is_tls()));
        Ok(HttpFetcher { client, timeout })
    }

    /// Sends a request, and returns the body of a successful response.
    pub(crate) async fn fetch(
        &self,
        url: &HttpUrl,
        question: FetchRequest,
    ) -> Result<Bytes, FetchError> {
        match self.exchange(url, question).await? {
            (StatusCode::OK, body) => Ok(body),
            (status, _) => Err(FetchError::Status(status)),
        }
    }

    /// Sends a request, and returns the status and body of any response.
    pub(crate) async fn exchange(
        &self,
        url: &HttpUrl,
        question: FetchRequest,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        match timeout(self.timeout, self.send(url, question)).await {
            Ok(answer) => answer,
            Err(_) => Err(FetchError::Timeout),
        }
    }

    async fn send(
        &self,
        url: &HttpUrl,
        question: FetchRequest,
    ) -> Result<(StatusCode, Bytes), FetchError> {
        let request = match question {
            FetchRequest::Get => self.client.get(url.as_str()),
            FetchRequest::GetWithToken(token) => self.client.get(url.as_str()).bearer_auth(token),
            FetchRequest::Form { authorization, body } => {
                let mut request = self.client.post(url.as_str());
                if let Some(authorization) = authorization {
                    request = request.header(header::AUTHORIZATION, authorization);
                }
                request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(body)
            }
        };
        let answer = send_http_request(request.header(header::ACCEPT, "application/json")).await?;
        let status = answer.status();
        match answer.body(BODY_BYTES_MAX).await {
            Ok(body) => Ok((status, body)),
            Err(_) if status != StatusCode::OK => Err(FetchError::Status(status)),
            Err(error) => Err(error.into()),
        }
    }
}

fn connector_from_ca_file(ca_file: Option<&Path>) -> Result<TlsConnector, TokenVerifierSetupError> {
    let roots = match ca_file {
        Some(path) => read_ca_file(path)
            .map_err(|error| TokenVerifierSetupError::CaFile { path: path.to_owned(), error })?,
        None => {
            let mut roots = RootCertStore::empty();
            // Certificates that cannot be parsed are skipped.
            let loaded = rustls_native_certs::load_native_certs();
            roots.add_parsable_certificates(loaded.certs);
            if roots.is_empty() {
                let why = loaded.errors.iter().map(ToString::to_string);
                return Err(TokenVerifierSetupError::NoSystemCas(
                    why.collect::<Vec<_>>().join(", "),
                ));
            }
            roots
        }
    };
    Ok(new_tls_connector(roots))
}
