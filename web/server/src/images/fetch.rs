//! Fetches an image from an address that a stranger has written.
//!
//! Only hosts of the internet are asked, at the ports of the web. The address that is checked is the one that is
//! connected to, at each redirect anew, so no answer of the DNS leads into a private network.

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

/// Largest image: photographs in newsletters have a tenth of it.
pub(super) const IMAGE_BYTES_MAX: usize = 5 << 20;

/// Redirects that are followed: a counter of clicks, a shop, its network of caches, and one to spare.
const REDIRECTS_MAX: usize = 4;

/// Longest URL: the least that RFC 9110 §4.1 asks servers to take.
const URL_BYTES_MAX: usize = 8_000;

/// Time for an image, with its redirects and the wait for its turn.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(15);

/// Images that a node fetches at a time, for all users: 320 MiB if each is as large as it may be.
const FETCHES_MAX: usize = 64;

/// Client for the images of messages.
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

/// Reason why there is no image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(super) enum ImageError {
    #[error("an image's URL begins with http: or https:, and names a host, but no port or user")]
    BadUrl,
    /// Without the reason, which would tell what the names of the site's own network lead to.
    #[error("the image's site cannot be reached")]
    Unreachable,
    #[error("the image's site answers {0}")]
    Status(StatusCode),
    #[error("the image's site redirects more than {REDIRECTS_MAX} times, or to a bad URL")]
    BadRedirect,
    #[error("the image is larger than {} MiB, or incomplete", IMAGE_BYTES_MAX >> 20)]
    Incomplete,
    #[error("the file is no image in PNG, JPEG, GIF, WebP or AVIF")]
    NoRasterImage,
    #[error("the image's site does not answer in time")]
    Timeout,
}

impl ImageFetcher {
    /// Creates a client that looks names up by `resolver` and trusts `roots`.
    ///
    /// # Errors
    /// rustls's provider lacks a default protocol version.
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
            // RFC 9110 §10.2.2: it may be relative.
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
