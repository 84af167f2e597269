//! Posts reports over HTTPS (RFC 8460 §3, §5.4). The URL is untrusted: only public addresses are allowed, redirects are
//! not followed, and the response is not read.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_dns::{Resolve, https::HttpsClient};
use mailrook_net::is_internet_address;
use mailrook_routing::tlsrpt::TlsReportFile;
use reqwest::{Method, Url, header};
use rustls::RootCertStore;
use tokio::time::timeout;

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Posts reports to URLs.
pub(crate) trait ReportPoster: Send + Sync {
    /// Posts a report file to a URL.
    fn post<'a>(&'a self, url: &'a str, file: Bytes) -> BoxFuture<'a, Result<(), String>>;
}

/// Posts reports over HTTPS.
pub(crate) struct HttpsReportPoster(HttpsClient);

impl HttpsReportPoster {
    /// Creates a client that trusts `roots`.
    pub(crate) fn new(resolver: Arc<dyn Resolve>, roots: Arc<RootCertStore>) -> HttpsReportPoster {
        HttpsReportPoster(HttpsClient::new(resolver, roots, is_internet_address))
    }

    async fn send_post(&self, url: &str, file: Bytes) -> Result<(), String> {
        if !Url::parse(url).is_ok_and(|url| url.scheme() == "https") {
            return Err("not an https URL".to_owned());
        }
        let answer = self.0.send(Method::POST, url, |request| {
            request.header(header::CONTENT_TYPE, TlsReportFile::CONTENT_TYPE).body(file)
        });
        let answer = answer.await;
        let status = answer.map_err(|error| error.to_string())?.status();
        match status.is_success() {
            true => Ok(()),
            false => Err(format!("the server returned {status}")),
        }
    }
}

impl ReportPoster for HttpsReportPoster {
    fn post<'a>(&'a self, url: &'a str, file: Bytes) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let posted = timeout(TIMEOUT, self.send_post(url, file)).await;
            posted.unwrap_or_else(|_| Err("the request timed out".to_owned()))
        })
    }
}

#[cfg(test)]
mod tests {
    use mailrook_test_dns::FakeResolver;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn ip_literal_cannot_bypass_the_address_check() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let roots = Arc::new(RootCertStore::empty());
        let poster = HttpsReportPoster::new(Arc::new(FakeResolver::new()), roots);
        for host in ["127.0.0.1", "0x7f.1", "2130706433", "[::ffff:127.0.0.1]"] {
            let posted = poster.post(&format!("https://{host}:{port}/"), Bytes::new()).await;
            assert_eq!(posted, Err("the URL has no host name".to_owned()), "{host}");
        }
    }
}
