//! The public HTTPS site of a front end.
//!
//! | path | used by |
//! |---|---|
//! | `/` | browsers: the webmail |
//! | `/mail/config-v1.1.xml`, `/.well-known/autoconfig/mail/config-v1.1.xml` | Thunderbird and other clients that support its autoconfig |
//! | `/autodiscover/autodiscover.xml` | Outlook |
//! | `/apple.mobileconfig?email=…` | Apple's devices: a profile to install |
//! | `/.well-known/mta-sts.txt` at `mta-sts.DOMAIN` | mail servers that send to the domain (RFC 8461) |
//! | `/jmap/…`, `/.well-known/jmap` | JMAP clients ([`jmap_router`]) |
//! | `/auth/…` | users who log in in a browser ([`auth_router`]) |
//! | `/auth/oidc/…`, `/.well-known/oauth-protected-resource` | single sign-on, and JMAP clients that look for the identity provider ([`with_oauth`]) |
//! | `/image?url=…` | the webmail: proxy for remote images in messages ([`image_router`]) |
//! | `/unsubscribe/…` | the webmail: one-click unsubscribing ([`unsubscribe_router`]) |
//!
//! A second port, for plain HTTP, serves ACME challenges and redirects browsers to the site. A
//! third serves load balancers and Prometheus ([`serve_probes`]).
//!
//! The other paths need no login: they reveal nothing beyond what a DNS lookup and a port scan
//! would.
//!
//! *Architecture Invariant:* this crate opens no port and starts no store. The process provides a [`Site`], and the
//! [`BrowserLogins`](mailrook_auth::BrowserLogins).

pub mod assets;
mod auth;
mod client_settings;
mod connection;
mod guarded_client;
mod hsts;
mod images;
mod jmap;
mod mta_sts;
mod oauth;
mod plain_http;
mod probes;
mod proxy_watch;
mod request_connection;
mod routes;
mod site;
mod unsubscribe;
mod usage;

pub use auth::{
    AuthRefusal, ClientAddress, SignedInUser, auth_router,
    single_sign_on::{SIGN_ON_CALLBACK_PATH, WebmailSignOn},
};
pub use client_settings::{ConnectionSecurity, MailServer, MailServerProtocol};
pub use connection::{connection_refusal_reply, serve_connection, unlisted_proxy_router};
pub use guarded_client::{GuardedClient, OutboundError};
pub use images::{ImageFetcher, image_router};
pub use jmap::{
    BlobContent, BlobSource, JmapCapability, JmapServices, UploadedBlobs, WebPushCounters,
    WebPushServices, jmap_router,
};
pub use oauth::{BearerTokenMetadata, with_oauth};
pub use plain_http::{ChallengeAnswers, plain_http_router};
pub use probes::{HealthSource, Readiness, serve_probes};
pub use proxy_watch::{PROXY_WATCH, ProxyWatch};
pub use routes::router;
pub use site::{Site, SiteUnavailable};
pub use unsubscribe::unsubscribe_router;
