//! Access tokens for all users of a site at Google Workspace or Microsoft 365.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{RSA_PKCS1_SHA256, RsaKeyPair},
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use futures::future::BoxFuture;
use mailrook_net::{HttpError, HttpUrl, new_http_client, send_http_request};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use reqwest::{Client, StatusCode, header};
use rustls::pki_types::{PrivatePkcs8KeyDer, pem::PemObject};
use serde_json::{Value, json};
use tokio::time::Instant;
use url::form_urlencoded::Serializer;

use crate::{
    ClientError, Endpoint, Result, Secret, Security, Trust,
    connection::establish,
    error::{BACKOFF_DEFAULT, printable},
};

/// A token is renewed this long before it expires, so that a session has time to use it.
const RENEWAL_MARGIN: Duration = Duration::from_secs(300);

/// Longest time for which a token is cached, and the maximum lifetime of a Google assertion.
const LIFETIME_SECONDS_MAX: u64 = 3600;

/// Largest response of a token endpoint. Microsoft's tokens have about 2 KiB.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

const GOOGLE_SCOPE: &str = "https://mail.google.com/";
/// Adds the scope that shows all labels and messages over IMAP, whatever the user's settings hide
/// (<https://developers.google.com/workspace/gmail/imap/xoauth2-protocol>).
const GOOGLE_ADMIN_SCOPES: &str =
    "https://mail.google.com/ https://www.googleapis.com/auth/gmail.imap_admin";
const MICROSOFT_SCOPE: &str = "https://outlook.office365.com/.default";

/// A site's OAuth credentials, with a cache of the tokens that they obtained.
pub struct TokenSource {
    grant: Grant,
    url: HttpUrl,
    client: OnceLock<Client>,
    /// Tokens with their renewal times, by [`TokenSource::cache_key`].
    cache: Mutex<HashMap<String, (Secret, Instant)>>,
}

enum Grant {
    /// RFC 7523 §2.1, with one token for each user.
    Google { issuer: String, key: Arc<RsaKeyPair> },
    /// RFC 6749 §4.4, with one token for the tenant.
    Microsoft { client_id: String, secret: Secret },
}

impl TokenSource {
    /// Uses a Google service account with domain-wide delegation, from its JSON key file. Tokens
    /// come from the file's `token_uri`.
    ///
    /// # Errors
    /// Fails if the text is not such a file. The error does not quote it.
    pub fn google(key_file: &str) -> std::result::Result<TokenSource, String> {
        let wrong = |why: &str| format!("not the JSON key of a Google service account: {why}");
        let file: Value = serde_json::from_str(key_file).map_err(|_| wrong("invalid JSON"))?;
        let field = |name: &str| {
            let value = file[name].as_str();
            value.ok_or_else(|| wrong(&format!("\"{name}\" is missing")))
        };
        let key = PrivatePkcs8KeyDer::from_pem_slice(field("private_key")?.as_bytes()).ok();
        let key = key.and_then(|key| RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).ok());
        let grant = Grant::Google {
            issuer: field("client_email")?.to_owned(),
            key: Arc::new(key.ok_or_else(|| wrong("\"private_key\" is not an RSA key"))?),
        };
        TokenSource::new(grant, field("token_uri")?)
    }

    /// Uses a Microsoft Entra application with the permission `IMAP.AccessAsApp`. `tenant` is the
    /// directory's id or one of its domains.
    ///
    /// # Errors
    /// Fails if `tenant` is neither.
    pub fn microsoft(
        tenant: &str,
        client_id: &str,
        client_secret: Secret,
    ) -> std::result::Result<TokenSource, String> {
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
        if tenant.is_empty() || !tenant.chars().all(allowed) {
            return Err(format!(
                "invalid tenant {tenant:?}; expected a directory id, or a domain such as \
                 \"example.onmicrosoft.com\""
            ));
        }
        let grant = Grant::Microsoft { client_id: client_id.to_owned(), secret: client_secret };
        let url = format!("https://login.microsoftonline.com/{tenant}/oauth2/v2.0/token");
        TokenSource::new(grant, &url)
    }

    /// Replaces the token endpoint.
    ///
    /// # Errors
    /// Fails unless the URL is `https`, or `http` with a loopback address.
    pub fn with_token_url(self, url: &str) -> std::result::Result<TokenSource, String> {
        TokenSource::new(self.grant, url)
    }

    fn new(grant: Grant, url: &str) -> std::result::Result<TokenSource, String> {
        Ok(TokenSource {
            grant,
            url: HttpUrl::parse(url)?,
            client: OnceLock::new(),
            cache: Mutex::default(),
        })
    }

    /// Returns a token for the user, from the cache unless it expires soon.
    pub(crate) fn token<'a>(&'a self, user: &'a str) -> BoxFuture<'a, Result<Secret>> {
        Box::pin(async move {
            let (key, now) = (self.cache_key(user), Instant::now());
            let cached = self.cache.lock().get(key).cloned();
            if let Some((token, _)) = cached.filter(|(_, renew_at)| now < *renew_at) {
                return Ok(token);
            }
            let (token, lifetime) = match self.grant {
                Grant::Google { .. } => match self.request(user, GOOGLE_ADMIN_SCOPES).await {
                    // The domain may have delegated only the ordinary scope.
                    Err(ClientError::LoginRefused(_)) => self.request(user, GOOGLE_SCOPE).await?,
                    result => result?,
                },
                Grant::Microsoft { .. } => self.request(user, MICROSOFT_SCOPE).await?,
            };
            let renew_at = now + lifetime.saturating_sub(RENEWAL_MARGIN);
            let mut cache = self.cache.lock();
            cache.retain(|_, (_, renew_at)| now < *renew_at);
            cache.insert(key.to_owned(), (token.clone(), renew_at));
            Ok(token)
        })
    }

    /// Forgets the user's token. Returns false if there was none.
    pub(crate) fn discard(&self, user: &str) -> bool {
        self.cache.lock().remove(self.cache_key(user)).is_some()
    }

    fn cache_key<'a>(&self, user: &'a str) -> &'a str {
        match self.grant {
            Grant::Google { .. } => user,
            Grant::Microsoft { .. } => "",
        }
    }

    async fn request(&self, user: &str, scope: &str) -> Result<(Secret, Duration)> {
        let client = self.client.get_or_init(|| {
            let tls = self.url.is_tls().then(|| Trust::system().connector());
            new_http_client(tls.as_ref(), |client| client)
        });
        let request = (client.post(self.url.as_str()))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(self.form(user, scope)?);
        let failed = |error: HttpError| match error.find::<rustls::Error>() {
            Some(rustls::Error::InvalidCertificate(_)) => {
                ClientError::InvalidCertificate(error.to_string())
            }
            _ => ClientError::Temporary(error.root_cause()),
        };
        // Supplies the timeout, and the server's name in errors.
        let endpoint = Endpoint::new(self.url.host(), self.url.port(), Security::Plaintext);
        let (status, body) = establish(&endpoint, async {
            let response = send_http_request(request).await.map_err(failed)?;
            let status = response.status();
            let body = response.body(RESPONSE_BYTES_MAX).await.map_err(failed)?;
            Ok((status, body))
        })
        .await?;

        // RFC 6749 §5.1, §5.2.
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if let (StatusCode::OK, Some(token)) = (status, body["access_token"].as_str()) {
            let seconds = body["expires_in"].as_u64().unwrap_or(0);
            let lifetime = Duration::from_secs(seconds.min(LIFETIME_SECONDS_MAX));
            return Ok((token.into(), lifetime));
        }
        let field = |name: &str| printable(body[name].as_str().unwrap_or("").as_bytes());
        let (error, description) = (field("error"), field("error_description"));
        let text = format!("no token from {}: {status} {error} {description}", self.url);
        let text = text.trim_end().to_owned();
        Err(match status.as_u16() {
            429 => ClientError::Throttled { wait: BACKOFF_DEFAULT, text },
            400 | 401 | 403 if !error.is_empty() && error != "temporarily_unavailable" => {
                ClientError::LoginRefused(text)
            }
            _ => ClientError::Temporary(text),
        })
    }

    fn form(&self, user: &str, scope: &str) -> Result<String> {
        let mut form = Serializer::new(String::new());
        match &self.grant {
            Grant::Google { issuer, key } => form
                .append_pair("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer")
                .append_pair("assertion", &self.assertion(issuer, key, user, scope)?),
            Grant::Microsoft { client_id, secret } => form
                .append_pair("grant_type", "client_credentials")
                .append_pair("client_id", client_id)
                .append_pair("client_secret", secret.expose())
                .append_pair("scope", scope),
        };
        Ok(form.finish())
    }

    /// <https://developers.google.com/identity/protocols/oauth2/service-account#authorizingrequests>
    fn assertion(&self, issuer: &str, key: &RsaKeyPair, user: &str, scope: &str) -> Result<String> {
        let now = Timestamp::now().since_epoch().as_secs();
        let claims = json!({
            "iss": issuer,
            "sub": user,
            "scope": scope,
            "aud": self.url.as_str(),
            "iat": now,
            "exp": now + LIFETIME_SECONDS_MAX,
        });
        let head = BASE64_URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256","typ":"JWT"}"#);
        let claims = BASE64_URL_SAFE_NO_PAD.encode(claims.to_string());
        let message = format!("{head}.{claims}");
        let mut signature = vec![0; key.public_modulus_len()];
        let random = SystemRandom::new();
        key.sign(&RSA_PKCS1_SHA256, &random, message.as_bytes(), &mut signature)
            .map_err(|_| ClientError::Temporary("cannot sign the token request".to_owned()))?;
        let signature = BASE64_URL_SAFE_NO_PAD.encode(signature);
        Ok(format!("{message}.{signature}"))
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenSource({})", self.url)
    }
}
