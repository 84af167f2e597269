//! Provider metadata (OpenID Connect Discovery §3, §4): the endpoints and keys of an issuer.

use std::{path::Path, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;

use crate::{
    HttpUrl, TokenVerifierSetupError,
    http::{FetchRequest, HttpFetcher},
    json_error::{describe_json_error, excerpt},
};

/// Time for which fetched provider metadata, or a fetch error, is reused. Short, so that a browser
/// is not sent to a provider that is down; long enough that unauthenticated requests cannot flood
/// the provider.
const RESULT_KEPT_FOR: Duration = Duration::from_secs(5);

/// Validated metadata of a provider.
#[derive(Clone, Debug)]
pub struct ProviderMetadata {
    /// URL at which users sign in.
    pub authorization_endpoint: HttpUrl,
    /// URL at which codes are exchanged for tokens.
    pub token_endpoint: HttpUrl,
    pub(crate) jwks_uri: HttpUrl,
    pub(crate) userinfo_endpoint: Option<HttpUrl>,
    pub(crate) end_session_endpoint: Option<HttpUrl>,
    /// True if authorization responses name the issuer (RFC 9207 §3).
    pub(crate) sends_issuer: bool,
    /// True if the client secret must be sent in the form, not by HTTP Basic authentication.
    pub(crate) wants_secret_in_form: bool,
}

/// Fetches and caches one issuer's metadata.
pub struct ProviderDiscovery {
    issuer: HttpUrl,
    pub(crate) fetcher: HttpFetcher,
    last_fetch: Mutex<Option<(Instant, FetchResult)>>,
    /// Lock held while the metadata is being fetched.
    fetch_lock: tokio::sync::Mutex<()>,
}

type FetchResult = Result<Arc<ProviderMetadata>, String>;

#[derive(Deserialize)]
struct Document {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    end_session_endpoint: Option<String>,
    authorization_response_iss_parameter_supported: Option<bool>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl ProviderDiscovery {
    /// Creates the metadata fetcher without contacting the issuer.
    pub fn new(
        issuer: &HttpUrl,
        ca_file: Option<&Path>,
        timeout: Duration,
    ) -> Result<ProviderDiscovery, TokenVerifierSetupError> {
        Ok(ProviderDiscovery {
            issuer: issuer.clone(),
            fetcher: HttpFetcher::new(issuer, ca_file, timeout)?,
            last_fetch: Mutex::default(),
            fetch_lock: tokio::sync::Mutex::default(),
        })
    }

    /// Returns metadata that is at most a few seconds old, or the reason why it cannot be fetched.
    pub async fn current(&self) -> Result<Arc<ProviderMetadata>, String> {
        let _fetching = self.fetch_lock.lock().await;
        let last = self.last_fetch.lock().clone();
        if let Some((at, result)) = last
            && at.elapsed() < RESULT_KEPT_FOR
        {
            return result;
        }
        let url = discovery_url(&self.issuer);
        let result = self.fetch(&url).await;
        let result = result.map(Arc::new).map_err(|error| format!("{url}: {error}"));
        *self.last_fetch.lock() = Some((Instant::now(), result.clone()));
        result
    }

    async fn fetch(&self, url: &str) -> Result<ProviderMetadata, String> {
        let url = HttpUrl::parse(url)?;
        let json = self.fetcher.fetch(&url, FetchRequest::Get).await;
        parse(&json.map_err(|error| error.to_string())?, &self.issuer)
    }
}

/// URL of an issuer's metadata (OpenID Connect Discovery §4).
pub(crate) fn discovery_url(issuer: &HttpUrl) -> String {
    let issuer = issuer.as_str().trim_end_matches('/');
    format!("{issuer}/.well-known/openid-configuration")
}

fn parse(json: &[u8], issuer: &HttpUrl) -> Result<ProviderMetadata, String> {
    let document: Document = serde_json::from_slice(json).map_err(|error| {
        let error = describe_json_error(&error);
        format!("not an OpenID Connect discovery document: {error}")
    })?;
    // OpenID Connect Discovery §4.3
    if document.issuer != issuer.as_str() {
        return Err(format!(
            "the provider's issuer is {:?}, but oauth.issuer is {issuer:?}; they must be identical",
            excerpt(&document.issuer)
        ));
    }
    // A remote provider must not direct requests to a plaintext service on this host.
    let endpoint = |text: &str| match HttpUrl::parse(text) {
        Ok(url) if url.is_tls() == issuer.is_tls() => Ok(url),
        _ => Err(format!(
            "the endpoint {:?} is not a URL with the same scheme as the issuer",
            excerpt(text)
        )),
    };
    let optional = |text: &Option<String>| {
        let text = text.as_deref().filter(|text| !text.is_empty());
        text.map(endpoint).transpose()
    };
    let methods = document.token_endpoint_auth_methods_supported;
    let supports = |name: &str| methods.iter().flatten().any(|method| method == name);
    Ok(ProviderMetadata {
        authorization_endpoint: endpoint(&document.authorization_endpoint)?,
        token_endpoint: endpoint(&document.token_endpoint)?,
        jwks_uri: endpoint(&document.jwks_uri)?,
        userinfo_endpoint: optional(&document.userinfo_endpoint)?,
        end_session_endpoint: optional(&document.end_session_endpoint)?,
        sends_issuer: document.authorization_response_iss_parameter_supported == Some(true),
        wants_secret_in_form: supports("client_secret_post") && !supports("client_secret_basic"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse_with(name: &str, value: &str) -> Result<ProviderMetadata, String> {
        let mut document = json!({
            "issuer": "https://id.test",
            "authorization_endpoint": "https://id.test/auth",
            "token_endpoint": "https://tokens.id.test/token",
            "jwks_uri": "https://id.test/keys",
        });
        document[name] = json!(value);
        let issuer = HttpUrl::parse("https://id.test").unwrap();
        parse(document.to_string().as_bytes(), &issuer)
    }

    #[test]
    fn metadata_needs_the_exact_issuer_and_https_endpoints() {
        let metadata = parse_with("userinfo_endpoint", "").unwrap();
        assert_eq!(metadata.token_endpoint.host(), "tokens.id.test");
        let error = parse_with("issuer", "https://id.test/").unwrap_err();
        assert!(error.contains("issuer is \"https://id.test/\""), "{error}");
        for (name, url) in [
            ("token_endpoint", "http://127.0.0.1/token"),
            ("end_session_endpoint", "javascript:void(0)"),
        ] {
            let error = parse_with(name, url).unwrap_err();
            assert!(error.contains("same scheme"), "{error}");
        }
    }
}
