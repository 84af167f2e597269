//! Sign-in to the console, and the life of its sessions.

use axum::http::Request;
use mailrook_admin_api::CONSOLE_COOKIE;
use mailrook_auth::BrowserLogin;
use mailrook_test_issuer::{TestIssuer, TestSigningKey};
use mailrook_types::percent_encode;
use serde_json::json;

use super::fixture::{ANN, Node, PASSWORD, domain_grant, request};

#[tokio::test(start_paused = true)]
async fn sign_in_needs_password_and_second_factor() {
    let node = Node::with_administrator().await;
    let remedy = "mailrook admin second-factor ann@a.test";
    node.sign_in(PASSWORD, None).await.assert_error(401, remedy);
    assert!(node.admin("list", json!({})).await.to_string().contains(remedy));

    let codes = node.enrol().await;
    let code = Some(codes[0].as_str());
    node.sign_in("wrong", code).await.assert_error(401, "incorrect address");
    assert_eq!(node.sign_in(PASSWORD, None).await.body["needs_code"], true);
    let cookie = node.sign_in(PASSWORD, code).await.cookie();
    node.sign_in(PASSWORD, code).await.assert_error(401, "already been used");

    let other = Node::join(&node.store, None);
    assert_eq!(other.get("/v1/session", &cookie).await.body["name"], ANN);
    node.send(request("DELETE", "/v1/session").header(cookie.0, &cookie.1), "").await;
    other.get("/v1/session", &cookie).await.assert_error(401, "has ended");

    let refused = "anonymous from 192.0.2.7, sign-in, refused";
    let signed_in = "ann@a.test from 192.0.2.7, sign-in, done";
    let signed_out = "ann@a.test from 192.0.2.7, sign-out, done";
    assert_eq!(node.audit_lines().await, [refused, refused, signed_in, refused, signed_out]);
}

#[tokio::test(start_paused = true)]
async fn failed_sign_out_keeps_the_cookie_for_a_retry() {
    let node = Node::with_administrator().await;
    let cookie = node.new_session().await;
    let sign_out = || request("DELETE", "/v1/session").header(cookie.0, &cookie.1);

    node.store.set_reachable(false);
    let failed = node.send(sign_out(), "").await;
    failed.assert_error(503, "cannot be verified");
    assert!(!failed.headers.contains_key("set-cookie"));

    node.store.set_reachable(true);
    let (_, removal) = node.send(sign_out(), "").await.cookie();
    assert_eq!(removal, format!("{CONSOLE_COOKIE}="));
    assert_eq!(node.get("/v1/session", &cookie).await.status, 401);
}

#[tokio::test(start_paused = true)]
async fn repeated_wrong_passwords_are_delayed() {
    let node = Node::with_administrator().await;
    let start = tokio::time::Instant::now();
    let free = mailrook_net::LoginThrottleSettings::default().failures_without_delay;
    for attempt in 0..free + 2 {
        node.sign_in(&format!("wrong {attempt}"), None).await;
    }
    assert!(!start.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn mail_credentials_and_console_sessions_are_separate() {
    let node = Node::with_administrator().await;
    let codes = node.enrol().await;
    let code = Some(codes[0].as_str());
    let added = node.root("app-password-add", json!({"address": ANN, "name": "phone"})).await;
    let app_password = added["app_password"].as_str().unwrap();
    node.sign_in(app_password, code).await.assert_error(401, "incorrect address");

    node.root("account-add", json!({"address": "master@a.test", "password": PASSWORD})).await;
    let form = json!({"address": "ann@a.test*master@a.test", "password": PASSWORD, "code": code});
    node.send(request("POST", "/v1/session"), form.to_string())
        .await
        .assert_error(401, "incorrect address");

    let form = BrowserLogin { username: ANN, password: PASSWORD, code, device: "", address: None };
    let webmail = node.logins.log_in(form).await.unwrap();
    let webmail = ("cookie", format!("{CONSOLE_COOKIE}={webmail}"));
    assert_eq!(node.get("/v1/session", &webmail).await.status, 401);

    let console = node.sign_in(PASSWORD, Some(&codes[1])).await.cookie();
    let (_, value) = console.1.split_once('=').unwrap();
    assert!(node.logins.user_of_cookie(value).await.is_err());
    assert_eq!(node.get("/v1/session", &console).await.status, 200);

    node.admin("remove", json!({"address": ANN})).await;
    node.sign_in(PASSWORD, Some(&codes[2])).await.assert_error(401, "not an administrator");
}

#[tokio::test(start_paused = true)]
async fn revocation_ends_a_session_at_once_and_for_good() {
    let new = "another long password";
    for (id, fields) in [
        ("administrator/remove", json!({"address": ANN})),
        ("account-enable", json!({"address": ANN, "enabled": false})),
        ("password-set", json!({"address": ANN, "name": "main", "password": new})),
        ("account-lockout", json!({"address": ANN, "password": new})),
        ("second-factor-off", json!({"address": ANN})),
        ("session-kill", json!({"user": ANN})),
    ] {
        let node = Node::with_administrator().await;
        let (cookie, other) = (node.new_session().await, Node::join(&node.store, None));
        assert_eq!(other.get("/v1/session", &cookie).await.status, 200);
        node.root(id, fields).await;
        assert_eq!(other.get("/v1/session", &cookie).await.status, 401, "{id}");

        node.set_grant(domain_grant(&["a.test"])).await;
        node.root("account-enable", json!({"address": ANN, "enabled": true})).await;
        if id == "second-factor-off" {
            node.enrol().await;
        }
        assert_eq!(other.get("/v1/session", &cookie).await.status, 401, "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn leaving_stops_an_administrators_session_and_tokens() {
    for (id, fields) in [
        ("account-enable", json!({"address": ANN, "enabled": false})),
        ("lifecycle/account-offboard", json!({"address": ANN})),
        ("account-remove", json!({"address": ANN})),
    ] {
        let node = Node::with_administrator().await;
        let site = json!({"role": "site"});
        node.set_grant(site.clone()).await;
        // The session creates the first token, and that token the second.
        let mut own = vec![node.new_session().await];
        for (at, name) in ["first", "second"].into_iter().enumerate() {
            let add = json!({"name": name, "grant": site});
            let reply = node.call("administrator/token-add", add, &own[at]).await;
            let reply = &reply.body["administrator_reply"];
            assert_eq!(reply["tokens"][0]["owner"], ANN, "{reply}");
            let token = reply["token"].as_str().unwrap();
            own.push(("authorization", format!("Bearer {token}")));
        }
        let ownerless = node.add_token("ownerless", site).await;
        let status = async |of| node.call("domain-list", json!({}), of).await.status;
        assert_eq!(status(&own[2]).await, 200);

        node.root(id, fields).await;
        for credential in &own {
            assert_eq!(status(credential).await, 401, "{id}");
        }
        assert_eq!(status(&ownerless).await, 200, "{id}");
        let listed = node.admin("token-list", json!({})).await;
        let tokens = listed["tokens"].as_array().unwrap().iter();
        // Offboarding deletes the tokens.
        let kept = if id.ends_with("offboard") { 0 } else { 2 };
        assert_eq!(tokens.len(), kept + 1, "{id}");
        assert_eq!(tokens.filter(|of| of["suspended"] == true).count(), kept);
    }
}

#[tokio::test(start_paused = true)]
async fn domain_suspension_stops_a_console_session() {
    let node = Node::with_administrator().await;
    let cookie = node.new_session().await;
    assert_eq!(node.get("/v1/session", &cookie).await.status, 200);
    node.root("hosting/suspend", json!({"domain": "a.test"})).await;
    assert_eq!(node.get("/v1/session", &cookie).await.status, 401);
}

#[tokio::test(start_paused = true)]
async fn other_origins_cannot_use_the_cookie() {
    let mut node = Node::with_administrator().await;
    let (_, cookie) = node.new_session().await;
    for (name, value, status) in [
        ("sec-fetch-site", "same-origin", 200),
        ("sec-fetch-site", "same-site", 403),
        ("origin", "https://m.test:8443", 200),
        ("origin", "https://m.test", 403),
        ("origin", "null", 403),
    ] {
        let post = |path| request("POST", path).header("cookie", &cookie).header(name, value);
        let command = node.send(post("/v1/commands/domain-list"), "").await;
        assert_eq!(command.status, status, "{value}");
        let sign_in = node.send(post("/v1/session"), "").await;
        assert_eq!(sign_in.status == 403, status == 403, "{value}");
    }
    node.is_tls = false;
    for (host, status) in [("localhost:1", 200), ("[::1]:1", 200), ("other.test:1", 403)] {
        let request = Request::get("/v1/session").header("host", host).header("cookie", &cookie);
        assert_eq!(node.send(request, "").await.status, status, "{host}");
    }
}

#[tokio::test]
async fn single_sign_on_admits_only_administrators() {
    let key = TestSigningKey::es256("k");
    let issuer = TestIssuer::new(&[&key]).await;
    let site = Node::with_administrator().await;
    site.root("account-add", json!({"address": "bob@a.test"})).await;
    site.root("alias-add", json!({"address": "alias@a.test", "targets": [ANN]})).await;
    let [first, second] = [(); 2].map(|()| Node::join(&site.store, Some(&issuer)));
    let authorize = async |email: &str| {
        let start = first.send(request("GET", "/v1/single-sign-on"), "").await;
        let back = issuer.authorize(&key, start.header("location"), &json!({"email": email}));
        let fields = [("code", back.code), ("state", back.state), ("iss", back.iss)];
        let encode = |(name, value): (&str, Option<String>)| {
            Some(format!("{name}={}", percent_encode(&value?)))
        };
        let query = Vec::from_iter(fields.into_iter().filter_map(encode)).join("&");
        (format!("/v1/single-sign-on/callback?{query}"), start.cookie())
    };
    for email in ["bob@a.test", "alias@a.test", "ann+x@a.test"] {
        let (callback, flow) = authorize(email).await;
        let reply = second.get(&callback, &flow).await;
        assert_eq!(reply.header("location"), "/?sign-on=not-administrator", "{email}");
    }

    let (callback, flow) = authorize(ANN).await;
    let other_browser = second.get(&callback, &authorize(ANN).await.1).await;
    assert_eq!(other_browser.header("location"), "/?sign-on=expired");
    let cookie = second.get(&callback, &flow).await.cookie();
    assert_eq!(site.get("/v1/session", &cookie).await.body["name"], ANN);
    let replayed = first.get(&callback, &flow).await;
    assert_eq!(replayed.header("location"), "/?sign-on=expired");

    let change = json!({"address": ANN, "name": "main", "password": "another long password"});
    site.root("password-set", change).await;
    assert_eq!(site.get("/v1/session", &cookie).await.status, 401);
}

#[tokio::test]
async fn console_sign_out_makes_single_sign_on_ask_for_credentials() {
    let issuer = TestIssuer::new(&[]).await;
    let site = Node::with_administrator().await;
    let node = Node::join(&site.store, Some(&issuer));
    let start = node.send(request("GET", "/v1/single-sign-on"), "").await;
    assert!(!start.header("location").contains("prompt"));
    let out = node.send(request("DELETE", "/v1/session"), "").await;
    let set = out.headers.get_all("set-cookie").iter().next_back().unwrap();
    let (pair, _) = set.to_str().unwrap().split_once(';').unwrap();
    let cookie = ("cookie", pair.to_owned());
    let start = node.get("/v1/single-sign-on", &cookie).await;
    assert!(start.header("location").contains("&prompt=login"));
}

#[tokio::test]
async fn console_admits_another_subject_only_after_a_rebind() {
    let key = TestSigningKey::es256("k");
    let issuer = TestIssuer::new(&[&key]).await;
    let site = Node::with_administrator().await;
    let node = Node::join(&site.store, Some(&issuer));
    let sign_in = async |subject: &str| {
        let start = node.send(request("GET", "/v1/single-sign-on"), "").await;
        let claims = json!({"email": ANN, "sub": subject});
        let back = issuer.authorize(&key, start.header("location"), &claims);
        let [code, state, iss] =
            [back.code, back.state, back.iss].map(|text| percent_encode(&text.unwrap()));
        let path = format!("/v1/single-sign-on/callback?code={code}&state={state}&iss={iss}");
        node.get(&path, &start.cookie()).await
    };
    let is_admitted = async |subject: &str| match sign_in(subject).await.header("location") {
        "/" => true,
        "/?sign-on=other-subject" => false,
        other => panic!("{other}"),
    };
    let session = sign_in("old").await.cookie();
    assert!(!is_admitted("new").await);

    let previous = site.root("sso-rebind", json!({"address": ANN})).await;
    assert_eq!(previous["sso_binding"]["id_token_subject"], "old");
    assert_eq!(site.get("/v1/session", &session).await.status, 401);
    assert!(!is_admitted("old").await && is_admitted("new").await);

    let back_to_old = json!({"address": ANN, "subjects": ["old"]});
    site.root("sso-rebind", back_to_old).await;
    assert!(!is_admitted("third").await && is_admitted("old").await);
    let shown = site.root("sso-show", json!({"address": ANN})).await;
    assert_eq!(shown["sso_binding"]["issuer"], issuer.url("").as_str());

    let all = site.root("sso-rebind-all", json!({})).await;
    assert_eq!(all["unbound_accounts"], 1);
    assert!(is_admitted("new").await);
}
