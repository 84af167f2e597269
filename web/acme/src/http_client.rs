//! HTTP client for the CA: one request per connection, with size and time limits. Redirects are not
//! followed.

use std::{future::Future, pin::Pin, str::FromStr, sync::Arc, time::Duration, time::SystemTime};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{HeaderMap, Request, Response, StatusCode, header, http::uri::Scheme};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use mailrook_net::{new_http_client, new_tls_connector, send_http_request};
use parking_lot::Mutex;
use reqwest::Client;
use rustls::RootCertStore;
use tokio::time::timeout;

/// Request timeout. CAs respond within seconds, even under load.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum response size. A certificate chain is a few kilobytes, and a directory is smaller.
const BODY_BYTES_MAX: usize = 1 << 20;

/// HTTP client that talks to the CA for one certificate order.
#[derive(Clone)]
pub(crate) struct AuthorityClient {
    http: Client,
    retry_after: Arc<Mutex<Option<SystemTime>>>,
    /// Status of the last request; `None` if it got no response.
    status: Arc<Mutex<Option<StatusCode>>>,
}

impl AuthorityClient {
    /// Creates a client that trusts the CAs in `roots`.
    pub(crate) fn new(roots: &Arc<RootCertStore>) -> AuthorityClient {
        AuthorityClient {
            http: new_http_client(Some(&new_tls_connector(Arc::clone(roots))), |client| client),
            retry_after: Arc::default(),
            status: Arc::default(),
        }
    }

    /// Delay that the CA requested in its last error response, if any.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        let at = (*self.retry_after.lock())?;
        at.duration_since(SystemTime::now()).ok()
    }

    /// True if the last response says that the resource is gone or belongs to another account, with
    /// or without a problem document.
    pub(crate) fn is_resource_gone(&self) -> bool {
        (*self.status.lock()).is_some_and(|status| matches!(status.as_u16(), 401 | 403 | 404 | 410))
    }

    /// Fetches a public resource: its body, and its `Retry-After`.
    pub(crate) async fn get(&self, url: &str) -> Result<(Bytes, Option<Duration>), String> {
        let request = Request::get(url).body(BodyWrapper::default());
        let response = self.request(request.map_err(|error| error.to_string())?).await;
        let mut response = response.map_err(|error| error.to_string())?;
        if !response.parts.status.is_success() {
            return Err(format!("{url}: {}", response.parts.status));
        }
        let retry_at = retry_after(&response.parts.headers);
        let body = response.body.into_bytes().await.map_err(|error| error.to_string())?;
        Ok((body, retry_at.and_then(|at| at.duration_since(SystemTime::now()).ok())))
    }

    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, String> {
        *self.status.lock() = None;
        let (parts, body) = request.into_parts();
        let uri = parts.uri;
        // RFC 8555 §6.1.
        if uri.scheme() != Some(&Scheme::HTTPS) {
            return Err(format!("{uri} is not an https URL"));
        }
        let host = uri.host().unwrap_or_default();
        let mut builder = self.http.request(parts.method, uri.to_string());
        if let Some(kind) = parts.headers.get(header::CONTENT_TYPE) {
            builder = builder.header(header::CONTENT_TYPE, kind);
        }
        let body = match body.collect().await {
            Ok(body) => body.to_bytes(),
            Err(never) => match never {},
        };
        let answer = send_http_request(builder.body(body)).await;
        let answer = answer.map_err(|error| format!("no response from {host}: {error}"))?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        *self.status.lock() = Some(status);
        let body = answer.body(BODY_BYTES_MAX).await;
        let body = body.map_err(|error| format!("incomplete response from {host}: {error}"))?;
        if !status.is_success() {
            *self.retry_after.lock() = retry_after(&headers);
            // An ACME error would be JSON (RFC 7807), so this response comes from a proxy in front
            // of the CA.
            if !body.trim_ascii_start().starts_with(b"{") {
                return Err(format!("{host} responded with {status}"));
            }
        }
        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(BytesResponse::from(response))
    }
}

/// Time in a response's `Retry-After`: seconds or a date (RFC 9110 §10.2.3).
fn retry_after(headers: &HeaderMap) -> Option<SystemTime> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    match u64::from_str(value) {
        Ok(seconds) => SystemTime::now().checked_add(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(value).ok(),
    }
}

impl HttpClient for AuthorityClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            let host = request.uri().host().unwrap_or_default().to_owned();
            let answer = timeout(REQUEST_TIMEOUT, client.send(request)).await;
            answer
                .unwrap_or_else(|_| Err(format!("request to {host} timed out")))
                .map_err(|error| Error::Other(error.into()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        let read = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::RETRY_AFTER, value.parse().unwrap());
            retry_after(&headers)
        };
        let soon = read("120").unwrap().duration_since(SystemTime::now());
        assert!((100..=120).contains(&soon.unwrap().as_secs()));
        let date = SystemTime::UNIX_EPOCH + Duration::from_secs(1_445_412_480);
        assert_eq!(read("Wed, 21 Oct 2015 07:28:00 GMT"), Some(date));
        assert_eq!(read("soon"), None);
        assert_eq!(read("99999999999999999999"), None);
    }
}
