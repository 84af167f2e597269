//! Single sign-on for the webmail, and the OAuth metadata for mail clients.

use std::sync::Arc;

use axum::Router;
use mailrook_auth::{BrowserLogins, SingleSignOn};
use mailrook_config::{Config, OauthConfig, WebmailSignOnConfig};
use mailrook_oauth::{OidcClient, OidcClientSettings, ProviderDiscovery};
use mailrook_web::{BearerTokenMetadata, SIGN_ON_CALLBACK_PATH, WebmailSignOn, with_oauth};

use super::{running_server::RunningServer, web::mail_host};

/// Adds the HTTP routes that `[oauth]` requires to the site.
pub(super) fn extend_site(
    site: Router,
    running: &RunningServer,
    browsers: Arc<BrowserLogins>,
) -> Result<Router, String> {
    let config = running.config.read();
    let Some(oauth) = (config.oauth.as_ref()).filter(|_| config.listen.serves_site()) else {
        return Ok(site);
    };
    let mut sign_on = None;
    if let (Some(webmail), Some(client)) = (&oauth.webmail, sign_on_client(&config)?) {
        let client = Arc::new(client);
        let _ = running.oauth_health.webmail.set(Arc::clone(&client));
        let name = webmail.name.as_deref().unwrap_or(oauth.issuer.host());
        sign_on = Some(WebmailSignOn {
            service: SingleSignOn::new(browsers, client, webmail.session_lifetime.0),
            name: name.to_owned(),
            origin: origin(&config, webmail),
        });
    }
    let tokens = oauth.accepts_tokens().then(|| token_metadata(oauth));
    Ok(with_oauth(site, sign_on, tokens.transpose()?))
}

/// Creates the webmail's OpenID Connect client, which reads its files; `None` if this node needs
/// none.
pub fn sign_on_client(config: &Config) -> Result<Option<OidcClient>, String> {
    let oauth = (config.oauth.as_ref()).filter(|_| config.listen.serves_site());
    let Some((oauth, Some(webmail))) = oauth.map(|oauth| (oauth, &oauth.webmail)) else {
        return Ok(None);
    };
    let origin = origin(config, webmail);
    oidc_client(oauth, webmail, &origin, SIGN_ON_CALLBACK_PATH).map(Some)
}

/// Creates the client of `[oauth.webmail]` for one redirect URI.
pub(super) fn oidc_client(
    oauth: &OauthConfig,
    webmail: &WebmailSignOnConfig,
    origin: &str,
    callback_path: &str,
) -> Result<OidcClient, String> {
    let client = OidcClient::new(OidcClientSettings {
        oauth: oauth.clone(),
        webmail: webmail.clone(),
        redirect_uri: format!("{origin}{callback_path}"),
        post_logout_redirect_uri: webmail.provider_logout.then(|| format!("{origin}/")),
    });
    client.map_err(|error| error.to_string())
}

fn origin(config: &Config, webmail: &WebmailSignOnConfig) -> String {
    let default = || format!("https://{}", mail_host(config));
    webmail.url.clone().unwrap_or_else(default)
}

fn token_metadata(oauth: &OauthConfig) -> Result<BearerTokenMetadata, String> {
    let mut scopes = vec!["openid".to_owned()];
    scopes.push(match oauth.account_claim.as_str() {
        "email" => "email".to_owned(),
        _ => "profile".to_owned(),
    });
    let required = oauth.scope.clone().filter(|scope| !scopes.contains(scope));
    scopes.extend(required);
    let mail_client = oauth.mail_client_id.clone().map(|id| {
        let ca_file = oauth.ca_file.as_deref();
        ProviderDiscovery::new(&oauth.issuer, ca_file, oauth.timeout.0).map(|found| (id, found))
    });
    Ok(BearerTokenMetadata {
        issuer: oauth.issuer.clone(),
        scopes,
        mail_client: mail_client.transpose().map_err(|error| error.to_string())?,
    })
}
