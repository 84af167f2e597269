//! The client against the test issuer.

use mailrook_config::JwksSourceConfig;
use mailrook_oauth::{
    AuthorizationResponse, FlowSecret, JwtAlgorithm, OidcClient, OidcClientSettings, OidcError,
    TokenRefusal, TokenVerifier,
};
use serde_json::{Value, json};

use super::jwks_config;
use crate::{TestIssuer, TestSigningKey, unix_now};

struct Rig {
    issuer: TestIssuer,
    key: TestSigningKey,
    client: OidcClient,
}

impl Rig {
    async fn new() -> Rig {
        let key = TestSigningKey::es256("k");
        let issuer = TestIssuer::new(&[&key]).await;
        let client = OidcClient::new(issuer.client_settings()).unwrap();
        Rig { issuer, key, client }
    }

    fn reconfigure(&mut self, change: impl FnOnce(&mut OidcClientSettings)) {
        let mut settings = self.issuer.client_settings();
        change(&mut settings);
        self.client = OidcClient::new(settings).unwrap();
    }

    async fn authorize(&self, changes: Value) -> (FlowSecret, AuthorizationResponse) {
        let flow = FlowSecret::random().unwrap();
        let url = self.client.authorization_url(&flow, false).await.unwrap();
        (flow, self.issuer.authorize(&self.key, &url, &changes))
    }

    async fn finish(
        &self,
        flow: &FlowSecret,
        response: &AuthorizationResponse,
    ) -> Result<String, OidcError> {
        Ok(self.client.finish(flow, response, None).await?.account)
    }

    async fn sign_in(&self, changes: Value) -> Result<String, OidcError> {
        let (flow, response) = self.authorize(changes).await;
        self.finish(&flow, &response).await
    }
}

#[tokio::test]
async fn oidc_authorization_url_reveals_neither_secret_nor_verifier() {
    let rig = Rig::new().await;
    let flow = FlowSecret::random().unwrap();
    let url = rig.client.authorization_url(&flow, true).await.unwrap();
    for part in [
        "/authorize?tenant=1&response_type=code&client_id=webmail&",
        "&scope=openid%20email&",
        "&code_challenge_method=S256&prompt=login",
    ] {
        assert!(url.contains(part), "{url}");
    }
    assert!(!url.contains(&flow.reveal()) && !url.contains(&flow.code_verifier()));
}

#[tokio::test]
async fn oidc_id_token_is_validated() {
    let mut rig = Rig::new().await;
    let shared = json!({"aud": ["project", "webmail"], "azp": "webmail"});
    assert_eq!(rig.sign_in(shared).await.unwrap(), "u@a.test");
    let now = unix_now();
    for (changes, refusal) in [
        (json!({"iss": "https://other.test"}), TokenRefusal::Issuer),
        (json!({"aud": "other"}), TokenRefusal::Audience),
        (json!({"aud": ["webmail", "x"]}), TokenRefusal::Audience),
        (json!({"azp": "other"}), TokenRefusal::Audience),
        (json!({"exp": now - 61.0}), TokenRefusal::Expired),
        (json!({"exp": null}), TokenRefusal::Expired),
        (json!({"iat": now - 700.0}), TokenRefusal::Expired),
        (json!({"iat": now + 700.0}), TokenRefusal::NotYetValid),
        (json!({"nonce": "other"}), TokenRefusal::Nonce),
        (json!({"nonce": null}), TokenRefusal::Nonce),
        (json!({"sub": null}), TokenRefusal::NoSubject),
    ] {
        let result = rig.sign_in(changes.clone()).await;
        assert_eq!(result, Err(refusal.into()), "{changes}");
    }
    rig.key = TestSigningKey::es256("k");
    let forged = rig.sign_in(json!({})).await;
    assert_eq!(forged, Err(TokenRefusal::WrongSignature.into()));
    rig.reconfigure(|settings| {
        jwks_config(&mut settings.oauth).algorithms = vec![JwtAlgorithm::Rs256]
    });
    let other_algorithm = rig.sign_in(json!({})).await;
    assert_eq!(other_algorithm, Err(TokenRefusal::Algorithm.into()));
}

#[tokio::test]
async fn oidc_response_is_bound_to_its_browser_and_issuer() {
    let rig = Rig::new().await;
    let (flow, response) = rig.authorize(json!({})).await;
    let (other_flow, mut other) = rig.authorize(json!({})).await;
    let result = rig.finish(&other_flow, &response).await;
    assert_eq!(result, Err(OidcError::WrongState));
    other.code.clone_from(&response.code);
    let result = rig.finish(&other_flow, &other).await;
    assert_eq!(result, Err(OidcError::CodeRefused("invalid_grant".into())));
    for iss in [None, Some("https://other.test".to_owned())] {
        let changed = AuthorizationResponse { iss, ..response.clone() };
        let result = rig.finish(&flow, &changed).await;
        assert_eq!(result, Err(TokenRefusal::ResponseIssuer.into()));
    }
    let denied = AuthorizationResponse {
        error: Some("access_denied".to_owned()),
        error_description: Some("two\nlines".to_owned()),
        ..response.clone()
    };
    let error = rig.finish(&flow, &denied).await.unwrap_err();
    assert!(matches!(error, OidcError::Denied(_)) && !error.to_string().contains('\n'));
    assert_eq!(rig.finish(&flow, &response).await.unwrap(), "u@a.test");
}

#[tokio::test]
async fn oidc_userinfo_supplies_a_missing_claim() {
    let mut rig = Rig::new().await;
    let info =
        |sub, is_verified| json!({"sub": sub, "email": "i@a.test", "email_verified": is_verified});
    let without = || json!({"email": null});
    rig.issuer.set_userinfo(info("4711", true));
    assert_eq!(rig.sign_in(without()).await.unwrap(), "i@a.test");
    rig.issuer.set_userinfo(info("other", true));
    let result = rig.sign_in(without()).await;
    assert_eq!(result, Err(TokenRefusal::OtherSubject.into()));
    rig.issuer.set_userinfo(json!({"sub": "4711"}));
    let result = rig.sign_in(without()).await;
    assert_eq!(result, Err(TokenRefusal::NoAccount.into()));
    // The ID token's `email_verified` does not vouch for an address from elsewhere.
    rig.issuer.set_userinfo(info("4711", false));
    let result = rig.sign_in(without()).await;
    assert_eq!(result, Err(OidcError::Unverified("i@a.test".to_owned())));
    rig.reconfigure(|settings| settings.oauth.trust_email = true);
    let result = rig.sign_in(without()).await;
    assert_eq!(result, Err(OidcError::Unverified("i@a.test".to_owned())));
    rig.issuer.set_userinfo(json!({"sub": "4711", "email": "i@a.test"}));
    assert_eq!(rig.sign_in(without()).await.unwrap(), "i@a.test");
}

#[tokio::test]
async fn oidc_trust_email_refuses_an_explicit_false() {
    let mut rig = Rig::new().await;
    rig.reconfigure(|settings| settings.oauth.trust_email = true);
    rig.issuer.set_userinfo(json!({"sub": "4711", "email": "u@a.test"}));
    assert!(rig.sign_in(json!({"email_verified": null})).await.is_ok());
    let result = rig.sign_in(json!({"email_verified": false})).await;
    assert_eq!(result, Err(OidcError::Unverified("u@a.test".to_owned())));
}

#[tokio::test]
async fn oidc_provider_that_verifies_no_address_is_reported() {
    let rig = Rig::new().await;
    for user in ["a", "b", "c", "d", "e"] {
        assert_eq!(rig.client.problem(), None);
        rig.issuer.set_userinfo(json!({"sub": user}));
        let claims = json!({"sub": user, "email_verified": false});
        let result = rig.sign_in(claims).await;
        assert_eq!(result, Err(OidcError::Unverified("u@a.test".to_owned())));
    }
    assert!(rig.client.problem().unwrap().contains("email_verified"));
    assert!(rig.sign_in(json!({})).await.is_ok());
    assert_eq!(rig.client.problem(), None);
}

#[tokio::test]
async fn oidc_id_token_needs_the_required_and_subject_claims() {
    let mut rig = Rig::new().await;
    rig.reconfigure(|settings| {
        settings.oauth.required_claims = vec!["xms_edov=true".to_owned()];
        settings.oauth.subject_claim = Some("oid".to_owned());
    });
    for (claims, refusal) in [
        (json!({"oid": "o"}), TokenRefusal::RequiredClaim),
        (json!({"xms_edov": true}), TokenRefusal::NoSubject),
    ] {
        assert_eq!(rig.sign_in(claims).await, Err(refusal.into()));
    }
    // The user above is the first of five.
    for user in 1..5 {
        assert_eq!(rig.client.problem(), None);
        assert!(rig.sign_in(json!({"sub": format!("s{user}")})).await.is_err());
    }
    assert!(rig.client.problem().unwrap().contains("required_claims"));
    let (flow, response) = rig.authorize(json!({"xms_edov": true, "oid": "o"})).await;
    let identity = rig.client.finish(&flow, &response, None).await.unwrap();
    assert_eq!(identity.subject, "o");
    assert_eq!(rig.client.problem(), None);
}

#[tokio::test]
async fn oidc_client_secret_is_sent_as_the_provider_wants_it() {
    let mut rig = Rig::new().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secret");
    std::fs::write(&file, "s3cret \n").unwrap();
    rig.reconfigure(|settings| settings.webmail.client_secret_file = Some(file.clone()));
    rig.issuer.require_client_secret("another");
    let result = rig.sign_in(json!({})).await;
    assert!(matches!(result, Err(OidcError::Unavailable(_))));
    let problem = rig.client.problem().unwrap();
    assert!(problem.contains("invalid_client") && !problem.contains("s3cret"));
    rig.issuer.require_client_secret("s3cret");
    assert!(rig.sign_in(json!({})).await.is_ok());
    assert_eq!(rig.client.problem(), None);
    let methods = json!({"token_endpoint_auth_methods_supported": ["client_secret_post"]});
    rig.issuer.change_metadata(methods);
    rig.reconfigure(|settings| settings.webmail.client_secret_file = Some(file.clone()));
    assert!(rig.sign_in(json!({})).await.is_ok());
}

#[tokio::test]
async fn oidc_outage_is_reported_and_not_retried_for_each_request() {
    let rig = Rig::new().await;
    rig.issuer.set_fixed_response(503, "");
    rig.client.probe().await;
    assert!(rig.client.problem().unwrap().contains("503"));
    let flow = FlowSecret::random().unwrap();
    let url = rig.client.authorization_url(&flow, false).await;
    assert!(matches!(url, Err(OidcError::Unavailable(_))));
    assert_eq!(rig.client.logout_url(None).await, None);
    assert_eq!(rig.issuer.requests(), 1);
}

#[tokio::test]
async fn oidc_logout_token_is_validated() {
    let rig = Rig::new().await;
    let verify = async |key, changes: Value| {
        let token = rig.issuer.logout_token(key, &changes);
        rig.client.verify_logout_token(&token).await
    };
    let session = verify(&rig.key, json!({"exp": null, "sub": null})).await;
    assert_eq!(session.unwrap().id.as_deref(), Some("first"));
    for (changes, refusal) in [
        (json!({"events": {}}), TokenRefusal::NotLogoutToken),
        (json!({"nonce": "n"}), TokenRefusal::NotLogoutToken),
        (json!({"sub": null, "sid": null}), TokenRefusal::NoSubject),
        (json!({"aud": "other"}), TokenRefusal::Audience),
        (json!({"iat": 1}), TokenRefusal::Expired),
    ] {
        assert_eq!(verify(&rig.key, changes).await, Err(refusal.into()));
    }
    let other_key = TestSigningKey::es256("k");
    let forged = verify(&other_key, json!({})).await;
    assert_eq!(forged, Err(TokenRefusal::WrongSignature.into()));
}

#[tokio::test]
async fn oidc_discovery_finds_the_keys_for_bearer_tokens() {
    let rig = Rig::new().await;
    let mut settings = rig.issuer.settings();
    jwks_config(&mut settings).source = JwksSourceConfig::Discovery {};
    let token = rig.key.sign(&rig.issuer.claims("u@a.test"));
    let verifier = TokenVerifier::new(settings).unwrap();
    let account = verifier.verify_token(&token, None).await;
    assert_eq!(account.unwrap().account, "u@a.test");
}

#[tokio::test]
async fn oidc_unusable_id_tokens_of_five_users_are_reported() {
    let mut rig = Rig::new().await;
    for (algorithm, age, step) in
        [(JwtAlgorithm::Rs256, 0.0, "oauth.algorithms"), (JwtAlgorithm::Es256, 900.0, "clocks")]
    {
        rig.reconfigure(|settings| jwks_config(&mut settings.oauth).algorithms = vec![algorithm]);
        for user in ["a", "a", "b", "c", "d", "e"] {
            assert_eq!(rig.client.problem(), None);
            let claims = json!({"sub": user, "iat": unix_now() - age});
            assert!(rig.sign_in(claims).await.is_err());
        }
        assert!(rig.client.problem().unwrap().contains(step), "{step}");
    }
    assert!(rig.sign_in(json!({})).await.is_ok());
    assert_eq!(rig.client.problem(), None);
}

#[tokio::test]
async fn oidc_failing_token_endpoint_is_reported_once_a_probe_confirms_it() {
    let rig = Rig::new().await;
    let url = rig.issuer.url("/missing");
    rig.issuer.change_metadata(json!({"token_endpoint": url.as_str()}));
    rig.client.probe().await;
    assert!(rig.sign_in(json!({})).await.is_err());
    assert_eq!(rig.client.problem(), None);
    for _ in 0..2 {
        rig.client.probe().await;
        assert!(rig.client.problem().unwrap().contains("no ID token"));
    }
}
