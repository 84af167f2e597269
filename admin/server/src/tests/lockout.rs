//! Browser sessions, password hashes, and the lockout of an intruder.

use mailrook_auth::{BrowserLogin, BrowserLogins, LoginServices};
use mailrook_net::{LoginThrottle, LoginThrottleSettings};
use mailrook_sasl::{FakeSaltKey, PasswordCache};
use mailrook_store_api::meta::{Credential, CredentialScope, MetaCommand, SecondFactor, TotpKey};
use mailrook_types::Timestamp;

use super::{queue::enqueue, *};

const USER: &str = "one@example.test";

async fn server_with_user() -> Server {
    let server = start();
    server
        .ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .await;
    server.ask(json!({"command": "account-add", "address": USER, "password": "stolen"})).await;
    server
}

/// Front end that has cached nothing.
fn site(server: &Server) -> Arc<BrowserLogins> {
    browser_logins(&server.twin)
}

pub(super) fn browser_logins(store: &MemoryCluster) -> Arc<BrowserLogins> {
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
    let twin = Arc::new(store.clone());
    BrowserLogins::new(services, Arc::clone(&twin) as _, twin, Arc::default())
}

async fn log_in(server: &Server, password: &str) -> Option<String> {
    let form =
        BrowserLogin { username: USER, password, code: None, device: "Firefox", address: None };
    site(server).log_in(form).await.ok()
}

async fn is_valid(server: &Server, cookie: &str) -> bool {
    site(server).user_of_cookie(cookie).await.is_ok()
}

#[tokio::test]
async fn browser_sessions_are_listed_and_killed() {
    let server = server_with_user().await;
    let browsers = async |mut request: Value| {
        request["command"] = "session-list".into();
        server.ask(request).await["browsers"].as_array().unwrap().clone()
    };
    let first = log_in(&server, "stolen").await.unwrap();
    let listed = browsers(json!({})).await;
    assert_eq!((&listed[0]["user"], &listed[0]["device"]), (&json!(USER), &json!("Firefox")));
    assert!(browsers(json!({"user": "two@example.test"})).await.is_empty());
    assert!(browsers(json!({"protocol": "imap"})).await.is_empty());

    let second = log_in(&server, "stolen").await.unwrap();
    let kill = json!({"command": "session-kill", "id": listed[0]["id"]});
    assert_eq!(server.ask(kill.clone()).await["ended"], 1);
    assert!(server.ask(kill).await["refused"].is_string());
    assert!(!is_valid(&server, &first).await && is_valid(&server, &second).await);

    let ended = server.ask(json!({"command": "session-kill", "user": USER})).await;
    assert_eq!(ended["ended"], 2, "the connection and the browser");
    assert!(browsers(json!({"user": USER})).await.is_empty());
    assert!(!is_valid(&server, &second).await);
    assert!(log_in(&server, "stolen").await.is_some());
}

#[tokio::test]
async fn session_kill_reports_browsers_that_it_cannot_end() {
    let server = server_with_user().await;
    server.twin.set_reachable(false);
    let ended = server.ask(json!({"command": "session-kill", "user": USER})).await;
    assert_eq!(ended["unreached"][1]["node"], "the webmail", "{ended}");
    let list = server.ask(json!({"command": "session-list"})).await;
    assert!(list["browsers_incomplete"].is_string(), "{list}");
}

#[tokio::test]
async fn hash_never_becomes_the_password() {
    let server = server_with_user().await;
    for request in [
        json!({"command": "account-add", "address": "two@example.test", "password": "{SSHA}c2FsdGVk"}),
        json!({"command": "password-set", "address": USER, "name": "main", "password": "{SHA512-CRYPT}$6$a$b"}),
    ] {
        let refused = server.ask(request).await["refused"].to_string();
        assert!(refused.contains("password hash"), "{refused}");
    }
}

#[tokio::test]
async fn lockout_leaves_the_intruder_nothing() {
    let server = server_with_user().await;
    let cookie = log_in(&server, "stolen").await.unwrap();
    let added = server
        .ask(json!({"command": "app-password-add", "address": USER, "name": "Backdoor"}))
        .await;
    let factor = SecondFactor {
        totp_key: TotpKey::new([7; 20]),
        recovery_codes: Vec::new(),
        created: Timestamp(0),
    };
    let set_factor = MetaCommand::SetSecondFactor {
        address: Address::parse(USER).unwrap(),
        factor: Some(factor),
    };
    server.twin.command(set_factor).await.unwrap();
    enqueue(&server.twin, USER, &["a@far.test"], 0, b"spam").await;
    enqueue(&server.twin, "two@example.test", &["b@far.test"], 0, b"ham").await;

    for request in [
        json!({"command": "forward-set", "address": USER, "targets": ["spy@else.test"], "keep_copy": true}),
        json!({"command": "sieve-put", "owner": USER, "name": "hide", "script": "ZGlzY2FyZDs="}),
        json!({"command": "sieve-activate", "address": USER, "name": "hide"}),
        json!({"command": "vacation-set", "address": USER, "vacation": {"enabled": true}}),
    ] {
        server.ask(request).await;
    }
    let request = json!({"command": "account-lockout", "address": USER, "password": "brand new"});
    let reply = server.ask(request).await;
    let lockout = &reply["lockout"];
    assert_eq!(lockout["failures"], json!([]), "{reply}");
    assert_eq!(lockout["removed_passwords"], json!(["Backdoor"]));
    assert_eq!(lockout["second_factor_removed"], true);
    assert_eq!(lockout["sessions"]["ended"], 2);
    assert_eq!(lockout["account"]["enabled"], true);
    assert_eq!(lockout["held_jobs"], 1);
    assert_eq!(
        lockout["turned_off"],
        json!([
            "forwarding to spy@else.test, keeping a copy",
            "Sieve script \"hide\"",
            "vacation reply"
        ])
    );
    let shown = server.ask(json!({"command": "sieve-show", "address": USER})).await;
    assert_eq!(shown["sieve"]["forwarding"]["targets"], json!([]));
    assert_eq!(shown["sieve"]["scripts"][0]["active"], false);
    assert_eq!(shown["sieve"]["vacation"]["enabled"], false);
    let held = server.ask(json!({"command": "queue-list", "filter": {"state": "held"}})).await;
    assert_eq!(held["queued"].as_array().unwrap().len(), 1);
    assert_eq!(held["queued"][0]["hold"]["reason"], "administrator");

    assert!(!is_valid(&server, &cookie).await);
    assert_eq!(log_in(&server, "stolen").await, None);
    let app_password = added["app_password"].as_str().unwrap();
    assert!(site(&server).user_of_password(USER, app_password, None).await.is_err());
    assert!(log_in(&server, "brand new").await.is_some());
}

#[tokio::test]
async fn lockout_widens_no_access() {
    let server = server_with_user().await;
    let restrict = async |name: &str| {
        let credential = Credential {
            name: name.to_owned(),
            scopes: vec![CredentialScope::Smtp],
            verifier: vec![1],
            version: 0,
            created: Timestamp(0),
        };
        let address = Address::parse(USER).unwrap();
        let command = MetaCommand::PutCredential { address, credential };
        server.twin.command(command).await.unwrap();
    };
    let passwords_after_lockout = async || {
        let request =
            json!({"command": "account-lockout", "address": USER, "password": "brand new"});
        let reply = server.ask(request).await;
        assert_eq!(reply["lockout"]["failures"], json!([]), "{reply}");
        let list = json!({"command": "password-list", "address": USER});
        server.ask(list).await["passwords"].clone()
    };
    restrict("main").await;
    assert_eq!(passwords_after_lockout().await[0]["scopes"], json!(["smtp"]));
    assert_eq!(log_in(&server, "brand new").await, None);

    restrict("Printer").await;
    server.ask(json!({"command": "password-remove", "address": USER, "name": "main"})).await;
    assert_eq!(passwords_after_lockout().await, json!([]));
}

#[tokio::test]
async fn interrupted_lockout_says_that_the_account_is_disabled() {
    let server = server_with_user().await;
    let request = json!({"command": "account-lockout", "address": USER, "password": "brand new"});
    let outage = async {
        let address = Address::parse(USER).unwrap();
        while server.twin.account_by_address(&address).await.unwrap().unwrap().enabled {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        server.twin.set_reachable(false);
    };
    let (reply, ()) = tokio::join!(server.ask(request), outage);
    let reply = reply.to_string();
    assert!(reply.contains("is disabled") && reply.contains("account enable"), "{reply}");
}
