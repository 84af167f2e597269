//! Fetches an image from an untrusted URL.
//!
//! The [`GuardedClient`] checks the host again for each redirect.

use std::time::Duration;

use bytes::Bytes;
use hyper::{HeaderMap, Method, StatusCode, header, header::HeaderValue};
use mailrook_budget::sizing::MemoryShare;
use mailrook_net::HttpResponse;
use thiserror::Error;
use tokio::{sync::Semaphore, time::timeout};
use url::Url;

use crate::{GuardedClient, OutboundError};
use mailrook_mime::raster_media_type;

/// Maximum image size; ten times a typical newsletter photograph.
pub(super) const IMAGE_BYTES_MAX: usize = 5 << 20;

/// Maximum redirects: a click tracker, a shop, its CDN, and one to spare.
const REDIRECTS_MAX: usize = 4;

/// Timeout for an image, including redirects and queueing.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum concurrent fetches per node, for all users.
const FETCHES_MAX: usize = 64;

/// HTTP client for remote images in messages.
pub struct ImageFetcher {
    client: GuardedClient,
    turns: Semaphore,
    /// Memory for bodies, with one permit per byte. A host that has not responded holds none.
    pub(super) memory: Semaphore,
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
    /// Creates a fetcher that sends its requests with `client`.
    pub fn new(client: GuardedClient) -> ImageFetcher {
        ImageFetcher {
            client,
            turns: Semaphore::new(FETCHES_MAX),
            memory: Semaphore::new(MemoryShare::RemoteImages.as_usize()),
        }
    }

    pub(super) async fn fetch(&self, url: &str) -> Result<Image, ImageError> {
        let url = Url::parse(url).map_err(|_| ImageError::BadUrl)?;
        let fetching = async {
            // The semaphore is never closed.
            let _turn = self.turns.acquire().await;
            self.read_image(self.follow_redirects(url).await?).await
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
        let formats = HeaderValue::from_static("image/webp,image/png,image/jpeg,image/gif");
        let headers = HeaderMap::from_iter([(header::ACCEPT, formats)]);
        let response = self.client.send(Method::GET, url, headers, Bytes::new());
        response.await.map_err(|error| match error {
            OutboundError::BadUrl => ImageError::BadUrl,
            OutboundError::Unreachable => ImageError::Unreachable,
            OutboundError::Timeout => ImageError::Timeout,
        })
    }

    async fn read_image(&self, response: HttpResponse) -> Result<Image, ImageError> {
        if response.status() != StatusCode::OK {
            return Err(ImageError::Status(response.status()));
        }
        let length = response.headers().get(header::CONTENT_LENGTH);
        let length = length.and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
        let bytes_max = length.unwrap_or(IMAGE_BYTES_MAX).min(IMAGE_BYTES_MAX);
        // The semaphore is never closed.
        let _memory = self.memory.acquire_many(bytes_max as u32).await;
        let content = response.body(bytes_max).await;
        let content = content.map_err(|_| ImageError::Incomplete)?;
        Ok(Image {
            media_type: raster_media_type(&content).ok_or(ImageError::NoRasterImage)?,
            content,
        })
    }
}
