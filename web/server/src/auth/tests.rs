//! Requests as browsers and JMAP clients send them, over the in-memory store.

use std::time::Duration;

use axum::{body::Body, extract::FromRef, http::Request};
use http_body_util::BodyExt;
use mailrook_auth::LoginServices;
use mailrook_net::{BlockingPool, LoginThrottle, LoginThrottleSettings};
use mailrook_sasl::{FakeSaltKey, Password, PasswordCache, PasswordSalt, PasswordVerifier};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{Credential, MetaCommand, NewAccount, meta_command},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Domain, Timestamp};
use tower::ServiceExt;

use super::*;

/// Logins of the user `u@a.test`, whose password is `secret`.
pub(crate) async fn logins() -> Arc<BrowserLogins> {
    let cluster = MemoryCluster::new();
    let password = Password::prepare(b"secret").unwrap();
    let verifier = PasswordVerifier::new(&password, PasswordSalt::random().unwrap());
    let account = NewAccount {
        address: Address::parse("u@a.test").unwrap(),
        credential: Some(Credential {
            name: "main".to_owned(),
            scopes: Vec::new(),
            verifier: verifier.to_bytes(),
            version: 0,
            created: Timestamp(0),
        }),
        quota_storage_bytes: None,
        quota_messages: None,
    };
    for command in
        [MetaCommand::AddDomain(Domain::parse("a.test").unwrap()), MetaCommand::AddAccount(account)]
    {
        cluster.write(meta_command::any(command)).await.unwrap().unwrap();
    }
    let services = LoginServices {
        cache: Arc::new(PasswordCache::new(10, Duration::from_secs(60)).unwrap()),
        fake_salts: FakeSaltKey::new([7; 32]),
        throttle: Arc::new(LoginThrottle::new(LoginThrottleSettings::default())),
        hashing: BlockingPool::new(1, 10),
        tokens: None,
        config: Arc::default(),
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords: Arc::default(),
    };
    let (directory, tables) = (Arc::new(cluster.clone()), Arc::new(cluster));
    BrowserLogins::new(services, directory, tables, Arc::default())
}

/// Site with that user, and a path `/who` that needs a user.
async fn site() -> Router {
    let logins = logins().await;
    let who = async |SignedInUser(user): SignedInUser| user.address.to_string();
    Router::new()
        .route("/who", get(who))
        .with_state(OtherState(Arc::clone(&logins)))
        .merge(auth_router(logins))
}

/// State of a router that has more than logins.
#[derive(Clone)]
struct OtherState(Arc<BrowserLogins>);

impl FromRef<OtherState> for Arc<BrowserLogins> {
    fn from_ref(state: &OtherState) -> Arc<BrowserLogins> {
        Arc::clone(&state.0)
    }
}

pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

pub(crate) async fn ask(site: &Router, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(path);
    request = request.header("content-type", "application/json");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::from(body.to_owned())).unwrap();
    let response = site.clone().oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    Answer {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: String::from_utf8(body.to_vec()).unwrap(),
    }
}

pub(crate) const OWN_PAGE: (&str, &str) = ("x-mailrook", "1");
const FORM: &str = r#"{"username":"u@a.test","password":"secret"}"#;

/// The `Cookie` header that a browser makes of an answer.
pub(crate) fn cookies(answer: &Answer) -> String {
    let all = answer.headers.get_all("set-cookie").into_iter();
    let pairs = all.map(|value| value.to_str().unwrap().split(';').next().unwrap());
    pairs.collect::<Vec<_>>().join("; ")
}

/// Logs in, and returns the cookie.
pub(crate) async fn log_in(site: &Router) -> String {
    let answer = ask(site, "POST /auth/login", &[OWN_PAGE], FORM).await;
    assert_eq!(answer.status, 204, "{}", answer.body);
    let cookie = answer.headers["set-cookie"].to_str().unwrap();
    let (pair, rest) = cookie.split_once("; ").unwrap();
    assert_eq!(rest, "Path=/; Max-Age=34560000; Secure; HttpOnly; SameSite=Strict");
    assert!(pair.starts_with("__Host-mailrook="));
    pair.to_owned()
}

#[tokio::test]
async fn session_lasts_from_login_to_logout() {
    let site = site().await;
    let wrong = FORM.replace("secret", "wrong");
    let answer = ask(&site, "POST /auth/login", &[OWN_PAGE], &wrong).await;
    assert_eq!((answer.status, answer.body.as_str()), (401, r#"{"type":"credentials"}"#));
    // A browser must not ask by a dialog of its own.
    assert!(!answer.headers.contains_key("www-authenticate"));

    let cookie = log_in(&site).await;
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    let who = ask(&site, "GET /who", &page, "").await;
    assert_eq!((who.status, who.body.as_str()), (200, "u@a.test"));
    let sessions = ask(&site, "GET /auth/sessions", &page, "").await;
    assert!(sessions.body.contains(r#""current":true"#), "{}", sessions.body);
    let out = ask(&site, "POST /auth/logout", &page, "").await;
    assert_eq!(out.status, 204);
    assert!(out.headers["set-cookie"].to_str().unwrap().contains("Max-Age=0"));
    assert_eq!(ask(&site, "GET /who", &page, "").await.status, 401);
}

#[tokio::test]
async fn other_sites_get_nothing_by_the_cookie() {
    let site = site().await;
    assert_eq!(ask(&site, "POST /auth/login", &[], FORM).await.status, 403);
    let cookie = log_in(&site).await;
    let cookie = ("cookie", &*cookie);
    assert_eq!(ask(&site, "GET /who", &[cookie], "").await.status, 403);
    for (from, status) in [("cross-site", 403), ("same-site", 403), ("same-origin", 200)] {
        let headers = [cookie, ("sec-fetch-site", from)];
        assert_eq!(ask(&site, "GET /who", &headers, "").await.status, status);
    }
    // Whatever changes something needs the header.
    let headers = [cookie, ("sec-fetch-site", "same-origin")];
    let add = ask(&site, "POST /auth/app-passwords", &headers, r#"{"name":"x"}"#).await;
    assert_eq!(add.status, 403);
    assert_eq!(ask(&site, "POST /auth/logout", &headers, "").await.status, 403);
}

#[tokio::test]
async fn jmap_clients_log_in_with_each_request() {
    let site = site().await;
    let answer = ask(&site, "GET /who", &[], "").await;
    assert_eq!(answer.status, 401);
    let schemes = answer.headers["www-authenticate"].to_str().unwrap();
    assert!(schemes.starts_with("Basic "));

    let cookie = log_in(&site).await;
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    let new = r#"{"name":"Client","scopes":["jmap"]}"#;
    let added = ask(&site, "POST /auth/app-passwords", &page, new).await;
    let password = added.body.strip_prefix(r#"{"password":""#).unwrap();
    let password = password.strip_suffix(r#""}"#).unwrap();
    use base64::{Engine, engine::general_purpose::STANDARD};
    for (password, status) in [("secret", 200), (password, 200), ("wrong", 401)] {
        let basic = format!("Basic {}", STANDARD.encode(format!("u@a.test:{password}")));
        let headers = [("authorization", &*basic)];
        assert_eq!(ask(&site, "GET /who", &headers, "").await.status, status);
        // Passwords of devices change nothing about logins.
        let list = ask(&site, "GET /auth/app-passwords", &headers, "").await;
        assert_eq!(list.status, 401);
    }
    let token = [("authorization", "Bearer abc")];
    assert_eq!(ask(&site, "GET /who", &token, "").await.status, 401);

    let list = ask(&site, "GET /auth/app-passwords", &page, "").await;
    assert!(list.body.contains(r#""name":"Client","scopes":["jmap"]"#), "{}", list.body);
    let remove = ask(&site, "DELETE /auth/app-passwords/Client", &page, "").await;
    assert_eq!(remove.status, 204);
    let again = ask(&site, "DELETE /auth/app-passwords/Client", &page, "").await;
    assert_eq!(again.status, 409);
}

#[tokio::test]
async fn second_factor_is_offered_and_needs_a_code() {
    let site = site().await;
    let cookie = log_in(&site).await;
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    let status = ask(&site, "GET /auth/second-factor", &page, "").await;
    assert_eq!(status.body, r#"{"enabled":false,"recoveryCodesLeft":0}"#);
    let key = ask(&site, "POST /auth/second-factor/key", &page, "").await;
    assert!(key.body.contains("otpauth://totp/a.test:u%40a.test?secret="), "{}", key.body);
    let wrong = r#"{"key":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA","code":"12345"}"#;
    let refused = ask(&site, "POST /auth/second-factor", &page, wrong).await;
    assert_eq!(refused.status, 409);
    assert!(refused.body.contains(r#""reason":"wrongCode""#));
    assert!(refused.body.contains("the code is incorrect"), "{}", refused.body);
}

#[tokio::test]
async fn wrong_password_adds_no_credential() {
    let site = site().await;
    let cookie = log_in(&site).await;
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    let form = r#"{"name":"x","key":"","code":"","password":"wrong"}"#;
    for line in ["POST /auth/app-passwords", "POST /auth/second-factor"] {
        let refused = ask(&site, line, &page, form).await;
        assert_eq!(refused.status, 409);
        assert!(refused.body.contains("password is incorrect"), "{}", refused.body);
    }
    let form = form.replace("wrong", "secret");
    let added = ask(&site, "POST /auth/app-passwords", &page, &form).await;
    assert_eq!(added.status, 200);
}

async fn status_with(site: &Router, line: &str, cookie: &str) -> u16 {
    ask(site, line, &[OWN_PAGE, ("cookie", cookie)], "").await.status
}

#[tokio::test]
async fn session_without_its_guard_can_only_sign_out() {
    let site = site().await;
    let form = FORM.replace('}', r#","staySignedIn":true}"#);
    let both = cookies(&ask(&site, "POST /auth/login", &[OWN_PAGE], &form).await);
    let other = cookies(&ask(&site, "POST /auth/login", &[OWN_PAGE], &form).await);
    let (session, _) = both.split_once("; ").unwrap();
    let (_, other_guard) = other.split_once("; ").unwrap();
    assert_eq!(status_with(&site, "GET /who", &both).await, 200);
    let unmarked = session.replace(".Z", ".A");
    assert_ne!(unmarked, session);
    for edited in [session.to_owned(), unmarked, format!("{session}; {other_guard}")] {
        for line in ["GET /who", "POST /auth/stay-signed-in"] {
            assert_eq!(status_with(&site, line, &edited).await, 401, "{edited}");
        }
    }
    assert_eq!(status_with(&site, "POST /auth/logout", session).await, 204);
    assert_eq!(status_with(&site, "GET /who", &both).await, 401);
    let unguarded = format!("{}; {other_guard}", log_in(&site).await);
    assert_eq!(status_with(&site, "GET /who", &unguarded).await, 200);
}

#[tokio::test]
async fn temporary_cookie_ends_with_the_browser_until_the_user_stays() {
    let site = site().await;
    let cookie_of = |answer: Answer| {
        assert_eq!(answer.status, 204, "{}", answer.body);
        let all = answer.headers.get_all("set-cookie").into_iter();
        let lasting = all.filter(|value| value.to_str().unwrap().contains("Max-Age")).count();
        (cookies(&answer), lasting)
    };
    let form = FORM.replace('}', r#","staySignedIn":false}"#);
    let (cookie, lasts) = cookie_of(ask(&site, "POST /auth/login", &[OWN_PAGE], &form).await);
    assert_eq!(lasts, 0);
    let (_, guard) = cookie.split_once("; ").unwrap();
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    let form = r#"{"password":"secret","newPassword":"long enough"}"#;
    let (cookie, lasts) = cookie_of(ask(&site, "POST /auth/password", &page, form).await);
    assert_eq!(lasts, 0);
    assert_eq!(status_with(&site, "GET /who", &cookie).await, 401);
    let cookie = format!("{cookie}; {guard}");
    let page = [OWN_PAGE, ("cookie", &*cookie)];
    assert_eq!(ask(&site, "POST /auth/activity", &page, "").await.status, 204);
    let listed = ask(&site, "GET /auth/sessions", &page, "").await;
    assert!(listed.body.contains("Temporary"));
    let stayed = ask(&site, "POST /auth/stay-signed-in", &page, "").await;
    assert_eq!(cookie_of(stayed), (cookie.clone(), 2));
    let listed = ask(&site, "GET /auth/sessions", &page, "").await;
    assert!(listed.status == 200 && !listed.body.contains("Temporary"));
}
