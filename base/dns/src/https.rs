//! HTTPS client for servers designated by a remote domain. Sends one request per connection and
//! verifies the certificate.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use mailrook_net::{
    HttpError, HttpResponse, new_http_client, new_tls_connector, send_http_request,
};
use reqwest::{
    Client, Method, RequestBuilder, Url,
    dns::{Addrs, Name, Resolving},
};
use rustls::RootCertStore;
use thiserror::Error;

use crate::{
    DnsName,
    resolve::{LookupError, QueryType, Resolve},
};

/// Default port of `https` URLs (RFC 9110 §4.2.2).
pub const HTTPS_PORT: u16 = 443;

/// Default port of `http` URLs (RFC 9110 §4.2.1).
pub const HTTP_PORT: u16 = 80;

/// Timeout for the lookup, the connection and TLS. The addresses of a family share it, so that a
/// dead one leaves time for the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);

/// Maximum number of addresses tried per address family.
const ADDRESSES_MAX: usize = 2;

/// Failure of a request.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HttpsError {
    /// The host name could not be looked up.
    #[error("cannot resolve the host: {0}")]
    Lookup(LookupError),
    /// The request timed out.
    #[error("timed out")]
    Timeout,
    /// The certificate is not valid (RFC 8460 §4.3.2.2: `sts-webpki-invalid`).
    #[error("invalid certificate: {0}")]
    Certificate(String),
    /// The connection, TLS or HTTP failed.
    #[error("{0}")]
    Failed(String),
    /// The server answered with an error status.
    #[error("HTTP status {0}")]
    Status(u16),
}

impl From<HttpError> for HttpsError {
    fn from(error: HttpError) -> HttpsError {
        if let Some(lookup_error) = error.find::<HttpsError>() {
            return lookup_error.clone();
        }
        match error.find::<rustls::Error>() {
            Some(rustls::Error::InvalidCertificate(why)) => {
                HttpsError::Certificate(format!("{why:?}").chars().take(200).collect())
            }
            _ if error.is_timeout() => HttpsError::Timeout,
            _ => HttpsError::Failed(error.to_string()),
        }
    }
}

/// HTTPS client that resolves names with DNSSEC and can restrict the addresses it connects to.
#[derive(Clone)]
pub struct HttpsClient(Client);

impl HttpsClient {
    /// Creates a client that trusts `roots` and connects only to addresses for which `is_address_allowed` is true.
    pub fn new(
        resolver: Arc<dyn Resolve>,
        roots: Arc<RootCertStore>,
        is_address_allowed: fn(IpAddr) -> bool,
    ) -> HttpsClient {
        let resolver = FilteringResolver { resolver, is_address_allowed };
        HttpsClient(new_http_client(Some(&new_tls_connector(roots)), |client| {
            client.dns_resolver(resolver).connect_timeout(CONNECT_TIMEOUT)
        }))
    }

    /// Sends a request, to which `build` may add header fields and a body. The caller checks the
    /// scheme, and applies the timeout.
    ///
    /// # Errors
    /// Fails if no response is received. An HTTP error status is returned as a response.
    pub async fn send(
        &self,
        method: Method,
        url: &str,
        build: impl FnOnce(RequestBuilder) -> RequestBuilder,
    ) -> Result<HttpResponse, HttpsError> {
        // An IP address would bypass the resolver, and with it the check of addresses.
        let url = Url::parse(url).ok().filter(|url| url.domain().is_some());
        let url = url.ok_or_else(|| HttpsError::Failed("the URL has no host name".to_owned()))?;
        Ok(send_http_request(build(self.0.request(method, url))).await?)
    }
}

/// Resolver that returns only allowed addresses.
#[derive(Clone)]
struct FilteringResolver {
    resolver: Arc<dyn Resolve>,
    is_address_allowed: fn(IpAddr) -> bool,
}

impl FilteringResolver {
    async fn addresses(&self, host: &str) -> Result<Vec<SocketAddr>, HttpsError> {
        let host = DnsName::parse(host).map_err(|error| HttpsError::Failed(error.to_string()))?;
        let (v6, v4) = tokio::join!(
            self.resolver.lookup(&host, QueryType::Aaaa),
            self.resolver.lookup(&host, QueryType::A)
        );
        let mut why = HttpsError::Failed(
            "the host has no address to which connections are allowed".to_owned(),
        );
        let mut addresses = Vec::new();
        for lookup in [v4, v6] {
            match lookup {
                Ok(answer) => {
                    let allowed = answer.addresses().filter(|ip| (self.is_address_allowed)(*ip));
                    // The port comes from the URL.
                    addresses.extend(allowed.take(ADDRESSES_MAX).map(|ip| SocketAddr::new(ip, 0)));
                }
                Err(error) if error.is_not_found() => {}
                Err(error) => why = HttpsError::Lookup(error),
            }
        }
        if addresses.is_empty() { Err(why) } else { Ok(addresses) }
    }
}

impl reqwest::dns::Resolve for FilteringResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            let addresses: Addrs = Box::new(resolver.addresses(name.as_str()).await?.into_iter());
            Ok(addresses)
        })
    }
}
