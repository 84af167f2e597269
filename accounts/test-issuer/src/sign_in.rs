//! OpenID Connect endpoints of the test issuer.

use std::{collections::HashMap, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http_body_util::BodyExt;
use hyper::{Request, body::Incoming, header};
use mailrook_config::{
    JwksConfig, OauthConfig, TimeSpan, TokenVerificationConfig, WebmailSignOnConfig,
};
use mailrook_oauth::{AuthorizationResponse, OidcClientSettings};
use mailrook_types::percent_decode;
use serde_json::{Value, json};

use super::{TestIssuer, TestSigningKey, subject_of, unix_now};

const CLIENT_ID: &str = "webmail";

/// State of the endpoints.
#[derive(Default)]
pub(super) struct SignInState {
    metadata_changes: Value,
    client_secret: Option<String>,
    userinfo: Value,
    /// PKCE challenge and ID token of each code. A code stays valid, as at a careless provider.
    codes: HashMap<String, (String, String)>,
}

impl TestIssuer {
    /// Settings of a public client of this issuer, at `https://mail.test`.
    pub fn client_settings(&self) -> OidcClientSettings {
        OidcClientSettings {
            oauth: OauthConfig {
                source: TokenVerificationConfig::Keys(JwksConfig {
                    jwks_retry: TimeSpan(Duration::ZERO),
                    ..JwksConfig::default()
                }),
                ..OauthConfig::new(self.url(""))
            },
            webmail: WebmailSignOnConfig::new(CLIENT_ID.to_owned()),
            redirect_uri: "https://mail.test/auth/oidc/callback".to_owned(),
            post_logout_redirect_uri: Some("https://mail.test/".to_owned()),
        }
    }

    /// Replaces members of the discovery document.
    pub fn change_metadata(&self, changes: Value) {
        self.state.sign_in.lock().metadata_changes = changes;
    }

    /// Makes the client confidential.
    pub fn require_client_secret(&self, secret: &str) {
        self.state.sign_in.lock().client_secret = Some(secret.to_owned());
    }

    /// Sets the response of the UserInfo endpoint.
    pub fn set_userinfo(&self, claims: Value) {
        self.state.sign_in.lock().userinfo = claims;
    }

    /// Signs in `u@a.test` at an authorization URL. `changes` replace claims of the ID token; null
    /// removes one.
    pub fn authorize(
        &self,
        key: &TestSigningKey,
        url: &str,
        changes: &Value,
    ) -> AuthorizationResponse {
        let query = fields(url.split_once('?').unwrap_or_default().1);
        let claims = json!({"nonce": query["nonce"], "email": "u@a.test", "email_verified": true});
        let id_token = self.sign_for_client(key, "JWT", claims, changes);
        let mut state = self.state.sign_in.lock();
        let code = format!("code/{}", state.codes.len());
        let challenge = query["code_challenge"].clone();
        state.codes.insert(code.clone(), (challenge, id_token));
        AuthorizationResponse {
            code: Some(code),
            state: query.get("state").cloned(),
            iss: Some(self.url("").to_string()),
            ..AuthorizationResponse::default()
        }
    }

    /// Signs a logout token for the session that [`TestIssuer::authorize`] starts.
    pub fn logout_token(&self, key: &TestSigningKey, changes: &Value) -> String {
        let claims = json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
        self.sign_for_client(key, "logout+jwt", claims, changes)
    }

    fn sign_for_client(
        &self,
        key: &TestSigningKey,
        kind: &str,
        mut claims: Value,
        changes: &Value,
    ) -> String {
        let common = json!({
            "iss": self.url("").as_str(),
            "aud": CLIENT_ID,
            "iat": unix_now(),
            "exp": unix_now() + 300.0,
            "sub": subject_of(changes["email"].as_str().unwrap_or("u@a.test")),
            "sid": "first",
        });
        merge(&mut claims, &common);
        merge(&mut claims, changes);
        let mut header = key.header();
        header["typ"] = json!(kind);
        key.sign_with(&header, &claims)
    }
}

pub(super) async fn answer(
    state: &parking_lot::Mutex<SignInState>,
    request: Request<Incoming>,
) -> (u16, Vec<u8>) {
    let (head, body) = request.into_parts();
    let body = body.collect().await.expect("the client sends all");
    let form = fields(&String::from_utf8_lossy(&body.to_bytes()));
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    let state = state.lock();
    let (status, body) = match head.uri.path() {
        "/.well-known/openid-configuration" => {
            let base = format!("http://{}", header(header::HOST).unwrap_or_default());
            let mut metadata = json!({
                "issuer": base,
                "authorization_endpoint": format!("{base}/authorize?tenant=1"),
                "token_endpoint": format!("{base}/token"),
                "jwks_uri": format!("{base}/keys"),
                "userinfo_endpoint": format!("{base}/userinfo"),
                "end_session_endpoint": format!("{base}/logout"),
                "authorization_response_iss_parameter_supported": true,
            });
            merge(&mut metadata, &state.metadata_changes);
            (200, metadata)
        }
        "/token" => state.redeem(&form, header(header::AUTHORIZATION)),
        "/userinfo" if header(header::AUTHORIZATION) == Some("Bearer access") => {
            (200, state.userinfo.clone())
        }
        _ => (404, Value::Null),
    };
    (status, body.to_string().into_bytes())
}

impl SignInState {
    fn redeem(&self, form: &HashMap<String, String>, authorization: Option<&str>) -> (u16, Value) {
        let field = |name: &str| form.get(name).map_or("", String::as_str);
        let methods = &self.metadata_changes["token_endpoint_auth_methods_supported"];
        let is_client = match &self.client_secret {
            Some(secret) if methods.is_null() => {
                let pair = STANDARD.encode(format!("{CLIENT_ID}:{secret}"));
                authorization == Some(&format!("Basic {pair}"))
            }
            secret => {
                field("client_id") == CLIENT_ID && form.get("client_secret") == secret.as_ref()
            }
        };
        match self.codes.get(field("code")) {
            _ if !is_client => (401, json!({"error": "invalid_client"})),
            Some((challenge, id_token)) if *challenge == code_challenge(field("code_verifier")) => {
                (200, json!({"id_token": id_token, "access_token": "access"}))
            }
            _ => (400, json!({"error": "invalid_grant"})),
        }
    }
}

/// PKCE challenge of the method S256 (RFC 7636 §4.2).
fn code_challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()))
}

fn fields(form: &str) -> HashMap<String, String> {
    let pairs = form.split('&').filter_map(|field| field.split_once('='));
    let pairs = pairs.filter_map(|(name, value)| Some((name.to_owned(), percent_decode(value)?)));
    pairs.collect()
}

fn merge(object: &mut Value, changes: &Value) {
    if let (Value::Object(object), Value::Object(changes)) = (object, changes) {
        object.extend(changes.clone());
        object.retain(|_, value| !value.is_null());
    }
}
