//! Posts reports over HTTPS (RFC 8460 §3, §5.4). The URL is untrusted: only public addresses are allowed, redirects are
//! not followed, and the response is not read.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::{Request, Uri, header};
use mailrook_dns::{
    DnsName, Resolve,
    https::{HTTPS_PORT, HttpsClient},
};
use mailrook_net::is_internet_address;
use mailrook_routing::tlsrpt::TlsReportFile;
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
    pub(crate) fn new(
        resolver: Arc<dyn Resolve>,
        roots: Arc<RootCertStore>,
    ) -> Result<HttpsReportPoster, rustls::Error> {
        HttpsClient::new(resolver, roots, is_internet_address).map(HttpsReportPoster)
    }

    async fn send_post(&self, url: &str, file: Bytes) -> Result<(), String> {
        let url: Uri = url.parse().map_err(|error| format!("{error}"))?;
        let host = url.host().ok_or("the URL has no host")?;
        let host = DnsName::parse(host).map_err(|error| error.to_string())?;
        let port = url.port_u16().unwrap_or(HTTPS_PORT);
        let path = url.path_and_query().map_or("/", |path| path.as_str());
        let request = Request::post(path).header(header::CONTENT_TYPE, TlsReportFile::CONTENT_TYPE);
        let answer = self.0.send_request(&host, port, request, file).await;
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
