//! OpenID Connect client: the authorization code flow with PKCE (OpenID Connect Core §3.1,
//! RFC 7636), RP-initiated logout and back-channel logout.

pub(crate) mod flow;
mod tokens;

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use mailrook_config::{JwksConfig, OauthConfig, TokenVerificationConfig, WebmailSignOnConfig};
use mailrook_types::{Timestamp, percent_encode};
use parking_lot::Mutex;
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use thiserror::Error;
use tokio::time::{Instant, timeout};

use self::{
    flow::{FlowSecret, code_challenge},
    tokens::{Claims, text},
};
use crate::{
    HttpUrl, ProviderDiscovery, ProviderMetadata, TokenRefusal, TokenVerificationError,
    TokenVerifierSetupError,
    claim_refusals::{BindingOutcome, ClaimRefusals},
    claims::{check_required_claims, email_verified, is_account_verified, subject},
    http::FetchRequest,
    introspection::{ClientSecret, basic_authorization},
    json_error::{describe_json_error, excerpt},
    jwt::UnverifiedJwt,
    key_cache::KeyCache,
    request_slots::RequestSlots,
    verifier::unix_now,
};

/// Time for which the provider's rejection of the client credentials is reported as a problem,
/// unless a sign-in succeeds sooner.
const REJECTION_REPORTED_FOR: Duration = Duration::from_secs(3600);

/// Settings of an [`OidcClient`].
#[derive(Clone, Debug)]
pub struct OidcClientSettings {
    /// Table `[oauth]`: the provider.
    pub oauth: OauthConfig,
    /// Table `[oauth.webmail]`: this client.
    pub webmail: WebmailSignOnConfig,
    /// URL to which the provider sends the browser after a sign-in.
    pub redirect_uri: String,
    /// URL to which the provider sends the browser after a logout; `None` disables RP-initiated
    /// logout.
    pub post_logout_redirect_uri: Option<String>,
}

/// Client of one OpenID provider.
pub struct OidcClient {
    settings: OidcClientSettings,
    secret: Option<ClientSecret>,
    discovery: ProviderDiscovery,
    keys: Arc<KeyCache>,
    request_slots: RequestSlots,
    /// Last error in reaching the provider; cleared when a probe succeeds.
    outage: Mutex<Option<String>>,
    /// The provider's most recent rejection of this client's credentials.
    rejection: Mutex<Option<(Instant, String)>>,
    /// True if the token endpoint has failed, so that the next probe must test it.
    has_token_endpoint_failed: AtomicBool,
    refusals: ClaimRefusals,
    /// Kept apart from `refusals`, which each valid token clears.
    binding_refusals: ClaimRefusals,
}

/// Query parameters of the provider's redirect back to this client (RFC 6749 §4.1.2, RFC 9207 §2).
#[derive(Clone, Default, Deserialize)]
pub struct AuthorizationResponse {
    /// Authorization code.
    pub code: Option<String>,
    /// Value of `state` from the authorization request, echoed by the provider.
    pub state: Option<String>,
    /// Issuer that sent the response.
    pub iss: Option<String>,
    /// Error code.
    pub error: Option<String>,
    /// The provider's description of the error.
    pub error_description: Option<String>,
}

/// User whom the provider has authenticated.
pub struct OidcIdentity {
    /// Value of the claim that identifies the account (`account_claim`).
    pub account: String,
    /// The provider's permanent ID of the user (`subject_claim`).
    pub subject: String,
    /// The user's session at the provider.
    pub session: ProviderSession,
    /// Time at which the user last entered credentials, if the provider states it.
    pub authenticated_at: Option<Timestamp>,
    /// ID token, for [`OidcClient::logout_url`].
    pub id_token: String,
}

/// Session at the provider. At least one of the fields is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderSession {
    /// The provider's id of the user (`sub`).
    pub subject: Option<String>,
    /// The provider's id of the session (`sid`).
    pub id: Option<String>,
}

/// Reason why a sign-in or a logout request failed. It contains no token.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OidcError {
    /// The response does not belong to the sign-in that the browser started last.
    #[error("the response belongs to another sign-in")]
    WrongState,
    /// The user cancelled, or the provider denied access.
    #[error("the identity provider denied access: {0:?}")]
    Denied(String),
    /// The provider answered the authorization request with another error.
    #[error("the identity provider reported an error: {0:?}")]
    Provider(String),
    /// The authorization code is unknown, has expired or has already been used.
    #[error("the identity provider refused the authorization code: {0:?}")]
    CodeRefused(String),
    /// A token or the response is not valid for this client.
    #[error("{0}")]
    Refused(#[from] TokenRefusal),
    /// The provider has not marked the user's email address as verified.
    #[error(
        "the identity provider has not verified the address: email_verified is false, or is missing without oauth.trust_email"
    )]
    Unverified(String),
    /// The provider does not respond, or rejects this client.
    #[error("single sign-on is unavailable: {0}")]
    Unavailable(String),
}

/// Response of the token endpoint, successful or not (RFC 6749 §5.1, §5.2).
#[derive(Default, Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    access_token: Option<String>,
    error: Option<String>,
}

impl OidcClient {
    /// Loads the configured files. Does not contact the provider.
    pub fn new(settings: OidcClientSettings) -> Result<OidcClient, TokenVerifierSetupError> {
        let secret = settings.webmail.client_secret_file.as_deref().map(|path| {
            ClientSecret::open(path).map_err(|error| TokenVerifierSetupError::WebmailSecretFile {
                path: path.to_owned(),
                error,
            })
        });
        let (ca_file, limit) = (settings.oauth.ca_file.as_deref(), settings.oauth.timeout.0);
        let jwks = match &settings.oauth.source {
            TokenVerificationConfig::Keys(config) => config.clone(),
            // ID tokens are verified by signature even if bearer tokens are introspected.
            TokenVerificationConfig::Introspection(_) => JwksConfig::default(),
        };
        let keys = KeyCache::new(&settings.oauth, jwks)?;
        Ok(OidcClient {
            secret: secret.transpose()?,
            discovery: ProviderDiscovery::new(&settings.oauth.issuer, ca_file, limit)?,
            keys: Arc::new(keys),
            request_slots: RequestSlots::new(),
            outage: Mutex::default(),
            rejection: Mutex::default(),
            has_token_endpoint_failed: AtomicBool::new(false),
            refusals: ClaimRefusals::default(),
            binding_refusals: ClaimRefusals::default(),
            settings,
        })
    }

    /// Table `[oauth]`.
    pub fn oauth_settings(&self) -> &OauthConfig {
        &self.settings.oauth
    }

    /// Checks that the provider's endpoints and keys are available, for [`OidcClient::problem`].
    pub fn probe(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let failure = match self.discovery.current().await {
                Ok(metadata) => {
                    let failure = self.keys.probe().await;
                    failure.or(self.probe_token_endpoint(&metadata).await)
                }
                Err(error) => Some(error),
            };
            *self.outage.lock() = failure;
        })
    }

    /// Returns the reason why all sign-ins currently fail, if one is known.
    pub fn problem(&self) -> Option<String> {
        let rejection = self.rejection.lock().clone();
        let rejection = rejection.filter(|(at, _)| at.elapsed() < REJECTION_REPORTED_FOR);
        let failure = self.outage.lock().clone();
        let failure = failure.or(rejection.map(|(_, text)| text));
        let failure = failure.or_else(|| self.refusals.problem());
        failure.or_else(|| self.binding_refusals.problem())
    }

    /// Records whether an account's binding has admitted the user of a verified token.
    pub fn record_binding(&self, user: &str, outcome: BindingOutcome) {
        self.binding_refusals.record_binding(user, outcome);
    }

    /// Returns the URL at which the user signs in (OpenID Connect Core §3.1.2.1). With
    /// `reauthenticate`, the provider asks for credentials even if the user has a session there.
    pub async fn authorization_url(
        &self,
        flow: &FlowSecret,
        reauthenticate: bool,
    ) -> Result<String, OidcError> {
        let metadata = self.metadata().await?;
        let (scope, challenge) =
            (self.settings.webmail.scopes.join(" "), code_challenge(&flow.code_verifier()));
        let (state, nonce) = (flow.state(), flow.nonce());
        let mut fields = vec![
            ("response_type", "code"),
            ("client_id", self.settings.webmail.client_id.as_str()),
            ("redirect_uri", self.settings.redirect_uri.as_str()),
            ("scope", scope.as_str()),
            ("state", state.as_str()),
            ("nonce", nonce.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ];
        if reauthenticate {
            // `max_age` obliges the provider to state `auth_time`.
            fields.extend([("prompt", "login"), ("max_age", "60")]);
        }
        Ok(with_query(&metadata.authorization_endpoint, &fields))
    }

    /// Validates the provider's response, redeems its code, and returns the user. `from` is the
    /// browser's network, used to limit concurrent requests to the provider.
    pub async fn finish(
        &self,
        flow: &FlowSecret,
        response: &AuthorizationResponse,
        from: Option<IpAddr>,
    ) -> Result<OidcIdentity, OidcError> {
        if response.state != Some(flow.state()) {
            return Err(OidcError::WrongState);
        }
        let metadata = self.metadata().await?;
        let code = self.code_of(response, &metadata)?;
        let redeemed = self.request_slots.run(from, async {
            let (id_token, access_token) = self.redeem(code, flow, &metadata).await?;
            let identity = self.verify_id_token(&id_token, access_token, flow, &metadata).await;
            self.refusals.record_sign_in(&id_token, identity.as_ref().err());
            identity
        });
        // The wait for a slot, and the requests for tokens, keys and claims.
        let redeemed = timeout(4 * self.settings.oauth.timeout.0, redeemed).await;
        redeemed.map_err(|_| OidcError::Unavailable("too many pending sign-ins".to_owned()))?
    }

    /// Returns the URL that ends the user's session at the provider (OpenID Connect RP-Initiated
    /// Logout §2); `None` if that is disabled or unsupported, or the provider is down.
    pub async fn logout_url(&self, id_token: Option<&str>) -> Option<String> {
        let return_to = self.settings.post_logout_redirect_uri.as_deref()?;
        let metadata = self.metadata().await.ok()?;
        let mut fields = vec![
            ("client_id", self.settings.webmail.client_id.as_str()),
            ("post_logout_redirect_uri", return_to),
        ];
        fields.extend(id_token.map(|token| ("id_token_hint", token)));
        Some(with_query(metadata.end_session_endpoint.as_ref()?, &fields))
    }

    /// Validates a logout token, and returns the session that has ended at the provider.
    pub async fn verify_logout_token(&self, token: &str) -> Result<ProviderSession, OidcError> {
        let jwt = UnverifiedJwt::parse_with_type(token, Some("logout+jwt"))?;
        let claims = jwt.claims()?;
        // Claims first, so that foreign tokens do not use up the allowance of key fetches.
        tokens::check_logout_token(&claims, &self.settings, unix_now())?;
        self.verify_signature(&jwt).await?;
        Ok(tokens::provider_session(&claims))
    }

    async fn metadata(&self) -> Result<Arc<ProviderMetadata>, OidcError> {
        let metadata = self.discovery.current().await;
        metadata.map_err(|error| {
            *self.outage.lock() = Some(error.clone());
            OidcError::Unavailable(error)
        })
    }

    fn code_of<'r>(
        &self,
        response: &'r AuthorizationResponse,
        metadata: &ProviderMetadata,
    ) -> Result<&'r str, OidcError> {
        // RFC 9207 §2.4. Some providers omit `iss` from errors, which grant nothing.
        let is_from_issuer = match &response.iss {
            Some(issuer) => issuer == self.settings.oauth.issuer.as_str(),
            None => !metadata.sends_issuer || response.error.is_some(),
        };
        if !is_from_issuer {
            return Err(TokenRefusal::ResponseIssuer.into());
        }
        if let Some(error) = &response.error {
            let description = response.error_description.as_deref().unwrap_or_default();
            let text = excerpt(format!("{error} {description}").trim_end());
            return Err(match error.as_str() {
                "access_denied" => OidcError::Denied(text),
                _ => OidcError::Provider(text),
            });
        }
        let code = response.code.as_deref();
        code.ok_or_else(|| OidcError::Provider("the response has no code".to_owned()))
    }

    /// Exchanges the authorization code for an ID token and an access token (OpenID Connect Core
    /// §3.1.3.1).
    async fn redeem(
        &self,
        code: &str,
        flow: &FlowSecret,
        metadata: &ProviderMetadata,
    ) -> Result<(String, Option<String>), OidcError> {
        let (client_id, verifier) =
            (self.settings.webmail.client_id.as_str(), flow.code_verifier());
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.settings.redirect_uri.as_str()),
            ("code_verifier", verifier.as_str()),
        ];
        let mut authorization = None;
        let secret = self.secret.as_ref().map(ClientSecret::current);
        // Providers generate secrets without spaces, so any around it come from pasting.
        match secret.as_ref().map(|secret| secret.trim()) {
            None => fields.push(("client_id", client_id)),
            Some(secret) if metadata.wants_secret_in_form => {
                fields.extend([("client_id", client_id), ("client_secret", secret)]);
            }
            Some(secret) => {
                authorization = Some(basic_authorization(client_id, secret).to_string());
            }
        }
        let (url, body) = (&metadata.token_endpoint, form(&fields));
        let unavailable = |why: String| {
            self.has_token_endpoint_failed.store(true, Ordering::Relaxed);
            OidcError::Unavailable(format!("{url}: {why}"))
        };
        let request = FetchRequest::Form { authorization, body };
        let answer = self.discovery.fetcher.exchange(url, request).await;
        let (status, body) = answer.map_err(|error| unavailable(error.to_string()))?;
        let answer: TokenResponse = serde_json::from_slice(&body).unwrap_or_default();
        let error = excerpt(answer.error.as_deref().unwrap_or(status.as_str()));
        if status == StatusCode::UNAUTHORIZED
            || matches!(error.as_str(), "invalid_client" | "unauthorized_client")
        {
            let text = format!(
                "the provider rejects the client {client_id:?} with {error:?}; check client_id \
                 and client_secret_file in [oauth.webmail]"
            );
            *self.rejection.lock() = Some((Instant::now(), text.clone()));
            return Err(OidcError::Unavailable(text));
        }
        match (status, answer.id_token) {
            (StatusCode::OK, Some(id_token)) => {
                *self.rejection.lock() = None;
                self.has_token_endpoint_failed.store(false, Ordering::Relaxed);
                Ok((id_token, answer.access_token))
            }
            (StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN, _) => {
                Err(OidcError::CodeRefused(error))
            }
            _ => Err(unavailable(format!("HTTP status {status}, no ID token"))),
        }
    }

    /// Confirms a failure of the token endpoint with a made-up code, which it should refuse. A failed
    /// sign-in proves nothing, because anybody can choose its code.
    async fn probe_token_endpoint(&self, metadata: &ProviderMetadata) -> Option<String> {
        if !self.has_token_endpoint_failed.swap(false, Ordering::Relaxed) {
            return None;
        }
        let flow = FlowSecret::random()?;
        match self.redeem("mailrook-probe", &flow, metadata).await {
            Err(OidcError::Unavailable(why)) => Some(why),
            _ => None,
        }
    }

    async fn verify_id_token(
        &self,
        id_token: &str,
        access_token: Option<String>,
        flow: &FlowSecret,
        metadata: &ProviderMetadata,
    ) -> Result<OidcIdentity, OidcError> {
        let jwt = UnverifiedJwt::parse(id_token)?;
        if jwt.is_access_token {
            return Err(OidcError::Refused(TokenRefusal::NotIdToken));
        }
        let claims = jwt.claims()?;
        tokens::check_id_token(&claims, &self.settings, &flow.nonce(), unix_now())?;
        self.verify_signature(&jwt).await?;
        let (account, subject) = self.identify(&claims, access_token, metadata).await?;
        let authenticated_at = claims.get("auth_time").and_then(Value::as_f64);
        // Glewlwyd sends 0 if it does not know the time.
        let authenticated_at = authenticated_at.filter(|time| *time > 0.0);
        Ok(OidcIdentity {
            account,
            subject,
            session: tokens::provider_session(&claims),
            authenticated_at: authenticated_at.map(|time| Timestamp::from_secs(time as i64)),
            id_token: id_token.to_owned(),
        })
    }

    async fn verify_signature(&self, jwt: &UnverifiedJwt<'_>) -> Result<(), OidcError> {
        if !self.keys.accepts(jwt.algorithm) {
            return Err(TokenRefusal::Algorithm.into());
        }
        self.keys.verify(jwt).await.map_err(|error| match error {
            TokenVerificationError::Refused(refusal) => refusal.into(),
            TokenVerificationError::Unavailable(why) => OidcError::Unavailable(why),
        })
    }

    /// Reads the account claim from the ID token, or else from the UserInfo endpoint, which returns
    /// the claims requested by scopes in the code flow (OpenID Connect Core §5.4).
    async fn find_account(
        &self,
        claims: &Claims,
        access_token: Option<String>,
        metadata: &ProviderMetadata,
    ) -> Result<String, OidcError> {
        let found = self.account_in(claims, email_verified(claims));
        let (Err(_), Some(url), Some(token)) = (&found, &metadata.userinfo_endpoint, access_token)
        else {
            return found;
        };
        let unavailable = |why: String| OidcError::Unavailable(format!("{url}: {why}"));
        let fetcher = &self.discovery.fetcher;
        let json = fetcher.fetch(url, FetchRequest::GetWithToken(token)).await;
        let json = json.map_err(|error| unavailable(error.to_string()))?;
        let info: Claims = serde_json::from_slice(&json)
            .map_err(|error| unavailable(describe_json_error(&error)))?;
        // OpenID Connect Core §5.3.2
        if text(&info, "sub") != text(claims, "sub") {
            return Err(TokenRefusal::OtherSubject.into());
        }
        match text(&info, &self.settings.oauth.account_claim) {
            Some(_) => {
                // Silence here does not lift the ID token's denial.
                let denial = email_verified(claims).filter(|is_verified| !is_verified);
                self.account_in(&info, email_verified(&info).or(denial))
            }
            None => found,
        }
    }

    /// Returns the account and the subject of a verified ID token.
    async fn identify(
        &self,
        claims: &Claims,
        access_token: Option<String>,
        metadata: &ProviderMetadata,
    ) -> Result<(String, String), OidcError> {
        check_required_claims(claims, &self.settings.oauth)?;
        let subject = subject(claims, &self.settings.oauth)?.ok_or(TokenRefusal::NoSubject)?;
        let account = self.find_account(claims, access_token, metadata).await?;
        Ok((account, subject))
    }

    fn account_in(&self, claims: &Claims, verified: Option<bool>) -> Result<String, OidcError> {
        let name = &self.settings.oauth.account_claim;
        let account = text(claims, name).ok_or(TokenRefusal::NoAccount)?;
        match is_account_verified(verified, &self.settings.oauth) {
            true => Ok(account.to_owned()),
            false => Err(OidcError::Unverified(account.to_owned())),
        }
    }
}

fn form(fields: &[(&str, &str)]) -> String {
    let field = |(name, value): &(&str, &str)| format!("{name}={}", percent_encode(value));
    fields.iter().map(field).collect::<Vec<_>>().join("&")
}

/// Appends query parameters to a URL, preserving its existing query (RFC 6749 §3.1).
fn with_query(url: &HttpUrl, fields: &[(&str, &str)]) -> String {
    let separator = if url.has_query() { '&' } else { '?' };
    format!("{url}{separator}{}", form(fields))
}
