//! Routes that are added if an identity provider is configured: single sign-on, and the metadata by
//! which mail clients find the provider.
//!
//! JMAP clients follow `WWW-Authenticate` to the protected resource metadata (RFC 9728). Other
//! clients read the `oAuth2` element of autoconfig, or the error of a SASL exchange (RFC 7628).

use std::sync::Arc;

use axum::{
    Extension, Json, Router,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header, uri::Authority},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::get,
};
use mailrook_oauth::{HttpUrl, ProviderDiscovery};
use serde_json::json;

use crate::{WebmailSignOn, auth::single_sign_on, client_settings::autoconfig::OauthSettings};

/// Path of the metadata, which is followed by the path of the resource (RFC 9728 §3.1).
const METADATA_PATH: &str = "/.well-known/oauth-protected-resource";
/// Paths at which a JMAP client starts.
const SESSION_PATHS: [&str; 2] = ["/jmap/session", "/.well-known/jmap"];

/// Description of the bearer tokens that the server accepts.
pub struct BearerTokenMetadata {
    /// Issuer of the tokens.
    pub issuer: HttpUrl,
    /// Scopes that a client should request.
    pub scopes: Vec<String>,
    /// Id of the public OAuth client for mail clients, with the source of the provider's endpoints.
    pub mail_client: Option<(String, ProviderDiscovery)>,
}

impl BearerTokenMetadata {
    /// Returns the settings for autoconfig; `None` without an OAuth client for mail clients, and
    /// while the provider is down, so that accounts can still be set up with a password.
    pub(crate) async fn autoconfig(&self) -> Option<OauthSettings<'_>> {
        let (client_id, discovery) = self.mail_client.as_ref()?;
        Some(OauthSettings {
            issuer: self.issuer.host(),
            client_id,
            scopes: &self.scopes,
            provider: discovery.current().await.ok()?,
        })
    }
}

/// Adds single sign-on and OAuth metadata to a site that has all its other routes.
pub fn with_oauth(
    mut site: Router,
    sign_on: Option<WebmailSignOn>,
    tokens: Option<BearerTokenMetadata>,
) -> Router {
    if let Some(sign_on) = sign_on.map(Arc::new) {
        let routes = single_sign_on::router(Arc::clone(&sign_on));
        site = site.layer(Extension(sign_on)).merge(routes);
    }
    if let Some(tokens) = tokens.map(Arc::new) {
        let mut routes = Router::new().route(METADATA_PATH, get(resource_metadata));
        for path in SESSION_PATHS {
            routes = routes.route(&format!("{METADATA_PATH}{path}"), get(resource_metadata));
        }
        site = site
            .layer(middleware::from_fn(name_metadata_in_challenge))
            .layer(Extension(Arc::clone(&tokens)))
            .merge(routes.with_state(tokens));
    }
    site
}

/// Origin that the client requested. The client compares it with `resource` (RFC 9728 §3.3).
fn requested_origin(headers: &HeaderMap) -> Option<String> {
    let host = Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok()?;
    Some(format!("https://{host}"))
}

async fn resource_metadata(
    State(tokens): State<Arc<BearerTokenMetadata>>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let Some(origin) = requested_origin(&headers) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    let path = uri.path().strip_prefix(METADATA_PATH).unwrap_or_default();
    let metadata = json!({
        "resource": format!("{origin}{path}"),
        "authorization_servers": [tokens.issuer],
        "scopes_supported": tokens.scopes,
        "bearer_methods_supported": ["header"],
    });
    ([(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*")], Json(metadata)).into_response()
}

/// Adds `resource_metadata` to the bearer challenge of the JMAP session (RFC 9728 §5.1).
async fn name_metadata_in_challenge(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let path = SESSION_PATHS.into_iter().find(|known| *known == path);
    let url = path.and_then(|path| {
        let origin = requested_origin(request.headers())?;
        Some(format!("{origin}{METADATA_PATH}{path}"))
    });
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    if let Some(url) = url
        && let Some(Ok(schemes)) = (headers.get(header::WWW_AUTHENTICATE)).map(HeaderValue::to_str)
        && schemes.ends_with("Bearer")
        && let Ok(value) = HeaderValue::try_from(format!("{schemes} resource_metadata=\"{url}\""))
    {
        headers.insert(header::WWW_AUTHENTICATE, value);
    }
    response
}

#[cfg(test)]
mod tests;
