//! Fetches an image from an untrusted URL.
//!
//! To prevent SSRF, only public hosts on the standard web ports are contacted. The IP address that
//! is checked is the one that is connected to, again for each redirect, so no DNS answer can point
//! into a private network.

use std::{net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use hyper::{Request, StatusCode, header};
use mailrook_dns::{
    DnsName, Resolve,
    https::{HTTP_PORT, HTTPS_PORT, HttpsClient},
};
use mailrook_net::{HttpResponse, is_internet_address};
use rustls::RootCertStore;
use thiserror::Error;
use tokio::{sync::Semaphore, time::timeout};
use url::{Host, Position, Url};

use super::raster::raster_media_type;

/// Maximum image size; ten times a typical newsletter photograph.
pub(super) const IMAGE_BYTES_MAX: usize = 5 << 20;

/// Maximum redirects: a click tracker, a shop, its CDN, and one to spare.
const REDIRECTS_MAX: usize = 4;

/// Maximum URL length: the minimum that RFC 9110 §4.1 recommends supporting.
const URL_BYTES_MAX: usize = 8_000;

/// Timeout for an image, including redirects and queueing.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum concurrent fetches per node, for all users: 320 MiB in the worst case.
const FETCHES_MAX: usize = 64;

/// HTTP client for remote images in messages.
pub struct ImageFetcher {
    client: HttpsClient,
    is_port_allowed: fn(u16) -> bool,
    turns: Semaphore,
}

/// Raster image.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Image {
    pub(super) media_type: &'static str,
    pub(super) content: Bytes,
}

/// Failure to fetch an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(super) enum ImageError {
    #[error("an image URL must start with http: or https:, and have a host but no port or user")]
    BadUrl,
    /// The host is unreachable. The cause is withheld, because it would reveal how internal names
    /// resolve.
    #[error("the image host cannot be reached")]
    Unreachable,
    #[error("the image host responded with {0}")]
    Status(StatusCode),
    #[error("the image host redirected more than {REDIRECTS_MAX} times, or to an invalid URL")]
    BadRedirect,
    #[error("the image is larger than {} MiB, or incomplete", IMAGE_BYTES_MAX >> 20)]
    Incomplete,
    #[error("the file is not a PNG, JPEG, GIF, WebP or AVIF image")]
    NoRasterImage,
    #[error("the image request timed out")]
    Timeout,
}

impl ImageFetcher {
    /// Creates a client that resolves names with `resolver` and trusts `roots`.
    ///
    /// # Errors
    /// Fails if rustls's provider lacks a default protocol version.
    pub fn new(
        resolver: Arc<dyn Resolve>,
        roots: Arc<RootCertStore>,
    ) -> Result<ImageFetcher, rustls::Error> {
        let is_web_port = |port| port == HTTP_PORT || port == HTTPS_PORT;
        ImageFetcher::restricted_to(resolver, roots, is_internet_address, is_web_port)
    }

    pub(super) fn restricted_to(
        resolver: Arc<dyn Resolve>,
        roots: Arc<RootCertStore>,
        is_address_allowed: fn(IpAddr) -> bool,
        is_port_allowed: fn(u16) -> bool,
    ) -> Result<ImageFetcher, rustls::Error> {
        Ok(ImageFetcher {
            client: HttpsClient::new(resolver, roots, is_address_allowed)?,
            is_port_allowed,
            turns: Semaphore::new(FETCHES_MAX),
        })
    }

    pub(super) async fn fetch(&self, url: &str) -> Result<Image, ImageError> {
        let url = Url::parse(url).map_err(|_| ImageError::BadUrl)?;
        let fetching = async {
            // The semaphore is never closed.
            let _turn = self.turns.acquire().await;
            read_image(self.follow_redirects(url).await?).await
        };
        let fetched = timeout(FETCH_TIMEOUT, fetching).await;
        fetched.unwrap_or(Err(ImageError::Timeout))
    }

    async fn follow_redirects(&self, mut url: Url) -> Result<HttpResponse, ImageError> {
        for redirects in 0..=REDIRECTS_MAX {
            let response = match self.request(&url).await {
                Err(ImageError::BadUrl) if redirects > 0 => break,
                response => response?,
            };
            if !response.status().is_redirection() {
                return Ok(response);
            }
            // RFC 9110 §10.2.2: the location may be relative.
            let location = response.headers().get(header::LOCATION);
            let next = location.and_then(|to| url.join(str::from_utf8(to.as_bytes()).ok()?).ok());
            url = next.ok_or(ImageError::BadRedirect)?;
        }
        Err(ImageError::BadRedirect)
    }

    async fn request(&self, url: &Url) -> Result<HttpResponse, ImageError> {
        let (host, port) = self.destination(url).ok_or(ImageError::BadUrl)?;
        let request = Request::get(&url[Position::BeforePath..Position::AfterQuery])
            .header(header::ACCEPT, "image/webp,image/png,image/jpeg,image/gif");
        let (client, body) = (&self.client, Bytes::new());
        let response = match url.scheme() {
            "https" => client.send_request(&host, port, request, body).await,
            _ => client.send_plain_request(&host, port, request, body).await,
        };
        response.map_err(|error| {
            tracing::debug!(%host, %error, "cannot fetch an image for the webmail");
            ImageError::Unreachable
        })
    }

    /// Host and port of a URL that may be fetched.
    fn destination(&self, url: &Url) -> Option<(DnsName, u16)> {
        let Host::Domain(host) = url.host()? else {
            return None;
        };
        let port = url.port_or_known_default()?;
        let is_allowed = matches!(url.scheme(), "http" | "https")
            && (self.is_port_allowed)(port)
            && url.username().is_empty()
            && url.password().is_none()
            && url.as_str().len() <= URL_BYTES_MAX;
        is_allowed.then_some((DnsName::parse(host).ok()?, port))
    }
}

async fn read_image(response: HttpResponse) -> Result<Image, ImageError> {
    if response.status() != StatusCode::OK {
        return Err(ImageError::Status(response.status()));
    }
    let content = response.body(IMAGE_BYTES_MAX).await;
    let content = content.map_err(|_| ImageError::Incomplete)?;
    Ok(Image {
        media_type: raster_media_type(&content).ok_or(ImageError::NoRasterImage)?,
        content,
    })
}
