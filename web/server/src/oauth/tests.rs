//! Single sign-on and metadata as browsers and mail clients request them.

use std::time::Duration;

use mailrook_auth::SingleSignOn;
use mailrook_oauth::OidcClient;
use mailrook_test_issuer::{TestIssuer, TestSigningKey};
use mailrook_types::percent_encode;
use serde_json::Value;

use super::*;
use crate::{
    SignedInUser,
    auth::tests::{Answer, OWN_PAGE, ask, cookies, log_in, logins},
    auth_router,
    routes::tests::ExampleSite,
};

const HOST: (&str, &str) = ("host", "node2.test:8443");

async fn site(issuer: &TestIssuer) -> Router {
    let logins = logins().await;
    let client = Arc::new(OidcClient::new(issuer.client_settings()).unwrap());
    let limit = Duration::from_secs(600);
    let sign_on = WebmailSignOn {
        service: SingleSignOn::new(Arc::clone(&logins), client, limit),
        name: "Example ID".to_owned(),
        origin: "https://mail.test".to_owned(),
    };
    let discovery = ProviderDiscovery::new(&issuer.url(""), None, limit).unwrap();
    let tokens = BearerTokenMetadata {
        issuer: issuer.url(""),
        scopes: vec!["openid".to_owned(), "mail".to_owned()],
        mail_client: Some(("a&b".to_owned(), discovery)),
    };
    let who = async |SignedInUser(user): SignedInUser| user.address.to_string();
    let site = Router::new()
        .route("/jmap/session", get(who))
        .with_state(Arc::clone(&logins))
        .merge(auth_router(logins))
        .merge(crate::router(Arc::new(ExampleSite)));
    with_oauth(site, Some(sign_on), Some(tokens))
}

fn location(answer: &Answer) -> &str {
    answer.headers["location"].to_str().unwrap()
}

/// Signs in, and returns the browser's cookies.
async fn sign_on(site: &Router, issuer: &TestIssuer, key: &TestSigningKey) -> String {
    cookies(&sign_on_with("GET /auth/oidc/start", site, issuer, key).await)
}

async fn sign_on_with(
    start: &str,
    site: &Router,
    issuer: &TestIssuer,
    key: &TestSigningKey,
) -> Answer {
    let started = ask(site, start, &[HOST], "").await;
    assert!(location(&started).contains("redirect_uri=https%3A%2F%2Fmail.test%2F"));
    let response = issuer.authorize(key, location(&started), &json!({}));
    let [code, state, iss] =
        [response.code, response.state, response.iss].map(|text| percent_encode(&text.unwrap()));
    let line = format!("GET /auth/oidc/callback?code={code}&state={state}&iss={iss}&next=//x.test");
    let other_browser = ask(site, &line, &[], "").await;
    assert_eq!(location(&other_browser), "/?signOn=expired");
    assert_eq!(cookies(&other_browser), "");
    let finished = ask(site, &line, &[("cookie", &cookies(&started))], "").await;
    assert_eq!((finished.status, location(&finished)), (303, "/"));
    finished
}

#[tokio::test]
async fn temporary_oidc_session_leaves_only_the_demand_for_credentials() {
    let key = TestSigningKey::es256("k");
    let issuer = TestIssuer::new(&[&key]).await;
    let site = site(&issuer).await;
    let finished = sign_on_with("GET /auth/oidc/start?temporary", &site, &issuer, &key).await;
    let all = finished.headers.get_all("set-cookie").into_iter();
    let all = all.map(|value| value.to_str().unwrap());
    let lasting: Vec<_> = all.filter(|text| text.contains("Max-Age=3")).collect();
    assert_eq!(lasting.len(), 1);
    assert!(lasting[0].starts_with("__Host-mailrook-signed-out=1"));
}

#[tokio::test]
async fn oidc_session_lasts_until_either_side_logs_out() {
    let key = TestSigningKey::es256("k");
    let issuer = TestIssuer::new(&[&key]).await;
    let site = site(&issuer).await;
    let offer = ask(&site, "GET /auth/single-sign-on", &[HOST], "").await;
    let url = "https://mail.test/auth/oidc/start";
    let offer: Value = serde_json::from_str(&offer.body).unwrap();
    assert_eq!(offer, json!({"name": "Example ID", "url": url}));

    let cookie = sign_on(&site, &issuer, &key).await;
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    let who = ask(&site, "GET /jmap/session", &page, "").await;
    assert_eq!(who.body, "u@a.test");
    let out = ask(&site, "POST /auth/logout", &page, "").await;
    assert!(out.body.contains("/logout?client_id=webmail&"));
    assert!(out.body.contains("&id_token_hint=ey"), "{}", out.body);
    let expected = "__Host-mailrook=; __Secure-mailrook-id=; __Host-mailrook-signed-out=1";
    assert_eq!(cookies(&out), expected);
    assert_eq!(ask(&site, "GET /jmap/session", &page, "").await.status, 401);

    let cookie = sign_on(&site, &issuer, &key).await;
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    let line = "POST /auth/oidc/backchannel-logout";
    assert_eq!(ask(&site, line, &[], "logout_token=x").await.status, 400);
    let form = format!("logout_token={}", issuer.logout_token(&key, &json!({})));
    assert_eq!(ask(&site, line, &[], &form).await.status, 200);
    assert_eq!(ask(&site, "GET /jmap/session", &page, "").await.status, 401);
}

#[tokio::test]
async fn oidc_asks_for_credentials_from_a_sign_out_until_the_next_sign_in() {
    let key = TestSigningKey::es256("k");
    let issuer = TestIssuer::new(&[&key]).await;
    let site = site(&issuer).await;
    let prompts = async |cookie: &str| {
        let started = ask(&site, "GET /auth/oidc/start", &[("cookie", cookie)], "").await;
        location(&started).contains("&prompt=login")
    };
    let signed_in = sign_on(&site, &issuer, &key).await;
    assert!(signed_in.ends_with("__Host-mailrook-signed-out="));
    assert!(!prompts(&signed_in).await);
    let (without_guard, _) = signed_in.split_once("; ").unwrap();
    assert!(prompts(without_guard).await);
    // The second sign-out is that of a session that has already ended.
    for _ in 0..2 {
        let page = [OWN_PAGE, ("cookie", &*signed_in)];
        let out = ask(&site, "POST /auth/logout", &page, "").await;
        assert!(prompts(&cookies(&out)).await);
    }
}

#[tokio::test]
async fn oidc_outage_leaves_passwords_working() {
    let issuer = TestIssuer::new(&[]).await;
    issuer.set_unreachable(true);
    let site = site(&issuer).await;
    let started = ask(&site, "GET /auth/oidc/start", &[], "").await;
    assert_eq!(location(&started), "/?signOn=unavailable");
    let cookie = log_in(&site).await;
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    assert_eq!(ask(&site, "POST /auth/logout", &page, "").await.status, 204);
    let line = "GET /mail/config-v1.1.xml?emailaddress=u@example.org";
    let settings = ask(&site, line, &[], "").await.body;
    assert!(settings.contains("password-cleartext") && !settings.contains("OAuth2"));
}

#[tokio::test]
async fn oidc_metadata_leads_mail_clients_to_the_provider() {
    let issuer = TestIssuer::new(&[]).await;
    let site = site(&issuer).await;
    let refused = ask(&site, "GET /jmap/session", &[HOST], "").await;
    let path = "/.well-known/oauth-protected-resource/jmap/session";
    let challenge = refused.headers["www-authenticate"].to_str().unwrap();
    let expected = format!(", Bearer resource_metadata=\"https://node2.test:8443{path}\"");
    assert!(challenge.ends_with(&expected), "{challenge}");
    let metadata = ask(&site, &format!("GET {path}"), &[HOST], "").await;
    let metadata: Value = serde_json::from_str(&metadata.body).unwrap();
    assert_eq!(metadata["resource"], "https://node2.test:8443/jmap/session");
    assert_eq!(metadata["authorization_servers"], json!([issuer.url("")]));

    let line = "GET /mail/config-v1.1.xml?emailaddress=u@example.org";
    let settings = ask(&site, line, &[], "").await.body;
    let order = [
        "<authentication>OAuth2<",
        "<authentication>password-cleartext<",
        "</emailProvider>",
        "/token</tokenURL>",
        "<scope>openid mail offline_access<",
        "<clientID>a&amp;b<",
    ];
    let found = order.map(|part| settings.find(part).expect(part));
    assert!(found.is_sorted(), "{settings}");
    // The site's fallback is still in place.
    let outlook = ask(&site, "GET /Autodiscover/Autodiscover.xml", &[], "").await;
    assert_eq!(outlook.status, 405);
}
