//! HTTP client for URLs that users or senders choose: remote images, unsubscribe links and push
//! endpoints.
//!
//! To prevent SSRF, only public hosts on the standard web ports are contacted. The IP address that
//! is checked is the one that is connected to, so no DNS answer can point into a private network.
//! The client keeps no cookies, uses no proxy and follows no redirects.

use std::{net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use hyper::{HeaderMap, Method};
use mailrook_dns::{
    DnsName, Resolve,
    https::{HTTP_PORT, HTTPS_PORT, HttpsClient},
};
use mailrook_net::{HttpResponse, is_internet_address};
use rustls::RootCertStore;
use thiserror::Error;
use tokio::time::timeout;
use url::{Host, Url};

/// Maximum URL length: the minimum that RFC 9110 §4.1 recommends supporting.
const URL_BYTES_MAX: usize = 8_000;

/// Timeout for a POST, from the DNS lookup to the head of the response.
const POST_TIMEOUT: Duration = Duration::from_secs(15);

/// HTTP client that contacts only public hosts. Clones are cheap.
#[derive(Clone)]
pub struct GuardedClient {
    client: HttpsClient,
    is_port_allowed: fn(u16) -> bool,
}

/// Failure of a request to an untrusted URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OutboundError {
    /// The URL is malformed or too long, has a disallowed scheme, or contains an IP address, a port
    /// or a user name.
    #[error("the URL must have a host name, but no port or user")]
    BadUrl,
    /// The host is unreachable. The cause is withheld, because it would reveal how internal names
    /// resolve.
    #[error("the host cannot be reached")]
    Unreachable,
    /// The host did not respond in time.
    #[error("the request timed out")]
    Timeout,
}

impl GuardedClient {
    /// Creates a client that resolves names with `resolver` and trusts `roots`.
    pub fn new(resolver: Arc<dyn Resolve>, roots: Arc<RootCertStore>) -> GuardedClient {
        let is_web_port = |port| port == HTTP_PORT || port == HTTPS_PORT;
        GuardedClient::restricted_to(resolver, roots, is_internet_address, is_web_port)
    }

    /// Creates a client with custom address and port checks, for tests with a server on loopback.
    pub fn restricted_to(
        resolver: Arc<dyn Resolve>,
        roots: Arc<RootCertStore>,
        is_address_allowed: fn(IpAddr) -> bool,
        is_port_allowed: fn(u16) -> bool,
    ) -> GuardedClient {
        GuardedClient {
            client: HttpsClient::new(resolver, roots, is_address_allowed),
            is_port_allowed,
        }
    }

    /// Parses a URL that [`GuardedClient::post`] would accept. The host is not looked up.
    ///
    /// # Errors
    /// [`OutboundError::BadUrl`] for any other URL.
    pub fn check_https_url(&self, url: &str) -> Result<Url, OutboundError> {
        let is_allowed = |url: &Url| url.scheme() == "https" && self.destination(url).is_some();
        let url = Url::parse(url).ok().filter(is_allowed);
        url.ok_or(OutboundError::BadUrl)
    }

    /// Posts to an `https` URL. The caller limits concurrency, and the time for reading the body.
    ///
    /// # Errors
    /// Fails if no response is received. An error status or a redirect is returned as a response.
    pub async fn post(
        &self,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<HttpResponse, OutboundError> {
        let url = self.check_https_url(url)?;
        let sending = timeout(POST_TIMEOUT, self.send(Method::POST, &url, headers, body));
        sending.await.unwrap_or(Err(OutboundError::Timeout))
    }

    /// Sends a request to an `http` or `https` URL. The caller applies the timeout.
    pub(crate) async fn send(
        &self,
        method: Method,
        url: &Url,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<HttpResponse, OutboundError> {
        let host = self.destination(url).ok_or(OutboundError::BadUrl)?;
        let response =
            self.client.send(method, url.as_str(), |request| request.headers(headers).body(body));
        response.await.map_err(|error| {
            // Only the host is logged: the rest of the URL may be a secret.
            tracing::debug!(%host, %error, "outbound HTTP request failed");
            OutboundError::Unreachable
        })
    }

    /// Host of a URL that may be requested.
    fn destination(&self, url: &Url) -> Option<DnsName> {
        let Host::Domain(host) = url.host()? else {
            return None;
        };
        let port = url.port_or_known_default()?;
        let is_allowed = matches!(url.scheme(), "http" | "https")
            && (self.is_port_allowed)(port)
            && url.username().is_empty()
            && url.password().is_none()
            && url.as_str().len() <= URL_BYTES_MAX;
        is_allowed.then_some(DnsName::parse(host).ok()?)
    }
}
