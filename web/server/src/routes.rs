//! Routes of the site.

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{DefaultBodyLimit, Query, Request, State},
    handler::Handler,
    http::{HeaderMap, Method, StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use mailrook_types::{Address, Domain};
use serde::Deserialize;

use crate::{
    BearerTokenMetadata, Site,
    client_settings::{apple_profile, autoconfig, autodiscover},
    mta_sts,
};

type SharedSite = State<Arc<dyn Site>>;

/// Media types of the documents that the site serves.
const XML: &str = "text/xml; charset=utf-8";
const APPLE_PROFILE: &str = "application/x-apple-aspen-config";
const TEXT: &str = "text/plain; charset=utf-8";

/// Builds the router for the site.
pub fn router(site: Arc<dyn Site>) -> Router {
    Router::new()
        .route("/mail/config-v1.1.xml", get(thunderbird_settings))
        .route("/.well-known/autoconfig/mail/config-v1.1.xml", get(thunderbird_settings))
        .route("/apple.mobileconfig", get(apple_settings))
        .route("/.well-known/mta-sts.txt", get(mta_sts_policy))
        .fallback(match_ignoring_case)
        .layer(DefaultBodyLimit::max(autodiscover::REQUEST_BYTES_MAX))
        .with_state(site)
        .merge(crate::assets::router())
}

/// Reason why a document is not served.
enum Refusal {
    /// The request specifies no address, or a domain that this site does not host.
    UnknownUser,
    /// The site does not serve this document.
    NotOffered,
    /// The directory cannot be reached.
    Unavailable,
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        match self {
            Refusal::UnknownUser => {
                (StatusCode::NOT_FOUND, "this server does not host mail for that domain\n")
            }
            Refusal::NotOffered => (StatusCode::NOT_FOUND, "not found\n"),
            Refusal::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "try again later\n"),
        }
        .into_response()
    }
}

fn document(kind: &'static str, text: String) -> Response {
    ([(header::CONTENT_TYPE, kind)], text).into_response()
}

async fn require_domain(site: &dyn Site, domain: &Domain) -> Result<(), Refusal> {
    match site.has_domain(domain).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Refusal::UnknownUser),
        Err(_) => Err(Refusal::Unavailable),
    }
}

/// Host that a request is for, without its port.
pub(crate) fn requested_host(headers: &HeaderMap) -> Option<Domain> {
    let host = headers.get(header::HOST)?.to_str().ok()?;
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    Domain::parse(name).ok()
}

/// Extracts the mail domain from a host name with this prefix.
fn domain_behind(headers: &HeaderMap, prefix: &str) -> Option<Domain> {
    let host = requested_host(headers)?;
    Domain::parse(host.as_str().strip_prefix(prefix)?).ok()
}

#[derive(Deserialize)]
struct ThunderbirdQuery {
    emailaddress: Option<String>,
}

async fn thunderbird_settings(
    State(site): SharedSite,
    Query(query): Query<ThunderbirdQuery>,
    tokens: Option<Extension<Arc<BearerTokenMetadata>>>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let address = query.emailaddress.and_then(|text| Address::parse(&text).ok());
    let domain = address
        .map(|address| address.domain)
        .or_else(|| domain_behind(&headers, "autoconfig."))
        .or_else(|| requested_host(&headers))
        .ok_or(Refusal::UnknownUser)?;
    require_domain(&*site, &domain).await?;
    let oauth = match &tokens {
        Some(tokens) => tokens.autoconfig().await,
        None => None,
    };
    Ok(document(XML, autoconfig::document(&domain, &site.mail_servers(), oauth.as_ref())))
}

/// Serves Autodiscover. Clients spell its path in any letter case, as Exchange allows, and a route
/// would match only one spelling.
async fn match_ignoring_case(State(site): SharedSite, request: Request) -> Response {
    let path = request.uri().path();
    if !path.eq_ignore_ascii_case("/autodiscover/autodiscover.xml") {
        StatusCode::NOT_FOUND.into_response()
    } else if request.method() == Method::POST {
        outlook_settings.call(request, site).await
    } else {
        (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "POST")]).into_response()
    }
}

async fn outlook_settings(State(site): SharedSite, request: String) -> Result<Response, Refusal> {
    let address = autodiscover::requested_address(&request).ok_or(Refusal::UnknownUser)?;
    require_domain(&*site, &address.domain).await?;
    Ok(document(XML, autodiscover::document(&address, &site.mail_servers())))
}

#[derive(Deserialize)]
struct AppleQuery {
    email: String,
}

async fn apple_settings(
    State(site): SharedSite,
    Query(query): Query<AppleQuery>,
) -> Result<Response, Refusal> {
    let address = Address::parse(&query.email).map_err(|_| Refusal::UnknownUser)?;
    require_domain(&*site, &address.domain).await?;
    let profile = apple_profile::document(&address, &site.mail_servers());
    let profile = profile.ok_or(Refusal::NotOffered)?;
    let name = "attachment; filename=\"mail.mobileconfig\"";
    Ok(([(header::CONTENT_TYPE, APPLE_PROFILE), (header::CONTENT_DISPOSITION, name)], profile)
        .into_response())
}

async fn mta_sts_policy(State(site): SharedSite, headers: HeaderMap) -> Result<Response, Refusal> {
    let policy = mta_sts::Policy::from_config(site.config().mta_sts).ok_or(Refusal::NotOffered)?;
    let domain = domain_behind(&headers, mta_sts::HOST_PREFIX).ok_or(Refusal::NotOffered)?;
    require_domain(&*site, &domain).await?;
    let hosts = site.mx_hosts().await;
    // A policy without MX hosts would block all mail.
    if hosts.is_empty() {
        return Err(Refusal::NotOffered);
    }
    Ok(document(TEXT, policy.text(&hosts)))
}

#[cfg(test)]
pub(crate) mod tests;
