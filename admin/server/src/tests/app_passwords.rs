//! App passwords and second factors.

use serde_json::json;

use super::start;

#[tokio::test]
async fn an_app_password_is_shown_once_and_ends_its_sessions() {
    let server = start();
    let about = |command: &str| json!({"command": command, "address": "u@example.test"});
    let named = |command: &str| {
        let mut request = about(command);
        request["name"] = "Old phone".into();
        request
    };
    server
        .ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .await;
    let mut account = about("account-add");
    account["password"] = "correct horse".into();
    server.ask(account).await;

    let mut add = named("app-password-add");
    add["scopes"] = json!(["imap"]);
    let added = server.ask(add.clone()).await;
    assert_eq!(added["app_password"].as_str().map(str::len), Some(23));
    assert!(server.ask(add).await["refused"].is_string());
    let list = server.ask(about("app-password-list")).await;
    let phone = &list["app_passwords"][0];
    assert_eq!(phone["name"], "Old phone");
    assert_eq!(phone["scopes"], json!(["imap", "pop3"]));
    assert!(phone["last_use"].is_null());

    let ended = server.ask(named("app-password-remove")).await;
    assert_eq!(
        ended["ids"][0],
        "u@example.test, account a1, \"Old phone\": your app password was removed"
    );
    assert_eq!(ended["ended"], 1);
    assert!(server.ask(named("app-password-remove")).await["refused"].is_string());
    let off = server.ask(about("second-factor-off")).await;
    assert_eq!(off, json!({"done": true}));
    let shown = server.ask(about("account-show")).await;
    assert_eq!(shown["account"]["second_factor"], false);
}

#[tokio::test]
async fn sso_rebind_checks_its_subjects() {
    let server = start();
    let domain = json!({"command": "domain-add", "domain": "example.test", "without_keys": true});
    server.ask(domain).await;
    let address = "u@example.test";
    let account = json!({"command": "account-add", "address": address});
    server.ask(account).await;
    let rebind = async |subjects: &[&str]| {
        let request = json!({"command": "sso-rebind", "address": address, "subjects": subjects});
        server.ask(request).await.to_string()
    };
    for subjects in [&[""][..], &["two\nlines"], &["a", "b", "c"]] {
        assert!(rebind(subjects).await.contains("at most 2 subjects"));
    }
    assert!(rebind(&["a", "b"]).await.contains("sso_binding"));
}
