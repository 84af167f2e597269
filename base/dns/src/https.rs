//! HTTPS client for servers designated by a remote domain. Sends one request per connection and
//! verifies the certificate.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use hyper::{header, http::request::Builder};
use mailrook_net::{HttpError, HttpResponse, new_tls_connector, send_http_request};
use rustls::{RootCertStore, pki_types::ServerName};
use thiserror::Error;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;

use crate::{
    DnsName,
    resolve::{LookupError, QueryType, Resolve},
};

/// Default port of `https` URLs (RFC 9110 §4.2.2).
pub const HTTPS_PORT: u16 = 443;

/// Default port of `http` URLs (RFC 9110 §4.2.1).
pub const HTTP_PORT: u16 = 80;

/// Connect timeout per address, short enough to leave time for the next address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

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
        HttpsError::Failed(error.to_string())
    }
}

/// HTTPS client that resolves names with DNSSEC and can restrict the addresses it connects to.
pub struct HttpsClient {
    resolver: Arc<dyn Resolve>,
    tls: TlsConnector,
    is_address_allowed: fn(IpAddr) -> bool,
}

impl HttpsClient {
    /// Creates a client that trusts `roots` and connects only to addresses for which `is_address_allowed` is true.
    ///
    /// # Errors
    /// Fails if rustls's provider lacks a default protocol version.
    pub fn new(
        resolver: Arc<dyn Resolve>,
        roots: Arc<RootCertStore>,
        may_go_to: fn(IpAddr) -> bool,
    ) -> Result<HttpsClient, rustls::Error> {
        Ok(HttpsClient { resolver, tls: new_tls_connector(roots)?, is_address_allowed: may_go_to })
    }

    /// Sends a request to a host. The caller applies the timeout.
    ///
    /// # Errors
    /// Fails if no response is received. An HTTP error status is returned as a response.
    pub async fn send_request(
        &self,
        host: &DnsName,
        port: u16,
        request: Builder,
        body: Bytes,
    ) -> Result<HttpResponse, HttpsError> {
        let request = request.header(header::HOST, authority(host, port, HTTPS_PORT));
        let name = ServerName::try_from(host.as_str().to_owned());
        let name =
            name.map_err(|_| HttpsError::Failed("the name is not a valid host name".to_owned()))?;
        let stream = self.connect(host, port).await?;
        let stream = self.tls.connect(name, stream).await.map_err(|error| {
            let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
            match inner {
                Some(rustls::Error::InvalidCertificate(why)) => {
                    HttpsError::Certificate(format!("{why:?}").chars().take(200).collect())
                }
                _ => HttpsError::Failed(format!("TLS: {error}")),
            }
        })?;
        Ok(send_http_request(stream, request, body).await?)
    }

    /// Sends a request without TLS, for `http:` URLs. The caller applies the timeout.
    ///
    /// # Errors
    /// Fails if no response is received. An HTTP error status is returned as a response.
    pub async fn send_plain_request(
        &self,
        host: &DnsName,
        port: u16,
        request: Builder,
        body: Bytes,
    ) -> Result<HttpResponse, HttpsError> {
        let request = request.header(header::HOST, authority(host, port, HTTP_PORT));
        let stream = self.connect(host, port).await?;
        Ok(send_http_request(stream, request, body).await?)
    }

    async fn connect(&self, host: &DnsName, port: u16) -> Result<TcpStream, HttpsError> {
        let (v6, v4) = tokio::join!(
            self.resolver.lookup(host, QueryType::Aaaa),
            self.resolver.lookup(host, QueryType::A)
        );
        let mut why = HttpsError::Failed(
            "the host has no address to which connections are allowed".to_owned(),
        );
        let mut addresses = Vec::new();
        for lookup in [v4, v6] {
            match lookup {
                Ok(answer) => {
                    let allowed = answer.addresses().filter(|ip| (self.is_address_allowed)(*ip));
                    addresses.extend(allowed.take(ADDRESSES_MAX));
                }
                Err(error) if error.is_not_found() => {}
                Err(error) => why = HttpsError::Lookup(error),
            }
        }
        for address in addresses {
            let connect = TcpStream::connect(SocketAddr::new(address, port));
            match timeout(CONNECT_TIMEOUT, connect).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => why = HttpsError::Failed(format!("cannot connect: {error}")),
                Err(_) => why = HttpsError::Timeout,
            }
        }
        Err(why)
    }
}

/// Returns the `Host` header value, omitting the default port (RFC 9110 §7.2).
fn authority(host: &DnsName, port: u16, default_port: u16) -> String {
    match port == default_port {
        true => host.as_str().to_owned(),
        false => format!("{host}:{port}"),
    }
}
