//! Fetches a policy over HTTPS (RFC 8461 §3.3), bounded in size and time. Redirects are not followed, and the
//! certificate must be for `mta-sts.DOMAIN`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_dns::{
    DnsName,
    https::{HTTPS_PORT, HttpsClient, HttpsError},
    resolve::Resolve,
};
use reqwest::{Method, StatusCode, header};
use rustls::RootCertStore;
use tokio::time::timeout;

/// Maximum policy size (RFC 8461 §3.3 suggests 64 kilobytes).
pub const POLICY_BYTES_MAX: usize = 64 << 10;

/// Timeout for a policy fetch. Shorter than the minute that RFC 8461 §3.3 suggests, because a
/// delivery is waiting.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

const PATH: &str = "/.well-known/mta-sts.txt";

/// Source of MTA-STS policies.
pub trait MtaStsPolicyFetcher: Send + Sync {
    /// Fetches the text of a domain's policy.
    fn fetch<'a>(&'a self, domain: &'a DnsName) -> BoxFuture<'a, Result<Bytes, HttpsError>>;
}

/// Fetches policies over HTTPS.
pub struct HttpsPolicyFetcher {
    client: HttpsClient,
    port: u16,
}

impl HttpsPolicyFetcher {
    /// Creates a fetcher that trusts `roots`.
    pub fn new(resolver: Arc<dyn Resolve>, roots: Arc<RootCertStore>) -> HttpsPolicyFetcher {
        HttpsPolicyFetcher {
            // All addresses are allowed: a site may host its own policies internally.
            client: HttpsClient::new(resolver, roots, |_| true),
            port: HTTPS_PORT,
        }
    }

    /// Overrides the HTTPS port, for tests.
    #[cfg(test)]
    fn with_port(mut self, port: u16) -> HttpsPolicyFetcher {
        self.port = port;
        self
    }

    async fn fetch_policy(&self, domain: &DnsName) -> Result<Bytes, HttpsError> {
        let broken = |what: &str| HttpsError::Failed(what.to_owned());
        let host =
            domain.with_prefix("mta-sts").map_err(|_| broken("the domain name is too long"))?;
        let url = format!("https://{host}:{}{PATH}", self.port);
        let answer = self.client.send(Method::GET, &url, |request| request).await?;
        if answer.status() != StatusCode::OK {
            return Err(HttpsError::Status(answer.status().as_u16()));
        }
        let kind = answer.headers().get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        let kind = kind.split(';').next().unwrap_or_default().trim();
        // Required media type: RFC 8461 §3.3.
        if !kind.eq_ignore_ascii_case("text/plain") {
            return Err(broken("the content type is not text/plain"));
        }
        Ok(answer.body(POLICY_BYTES_MAX).await?)
    }
}

impl MtaStsPolicyFetcher for HttpsPolicyFetcher {
    fn fetch<'a>(&'a self, domain: &'a DnsName) -> BoxFuture<'a, Result<Bytes, HttpsError>> {
        Box::pin(async move {
            let fetched = timeout(FETCH_TIMEOUT, self.fetch_policy(domain)).await;
            fetched.unwrap_or(Err(HttpsError::Timeout))
        })
    }
}

#[cfg(test)]
mod tests;
