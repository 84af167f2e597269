//! Mistakes that the API refuses, as the command line does.

use serde_json::json;

use super::lifecycle::{done, server_with_users};

#[tokio::test]
async fn new_address_with_an_invisible_character_is_refused() {
    let server = server_with_users().await;
    let (ann, bad) = ("ann@a.test", "e\u{200b}ve@a.test");
    for request in [
        json!({"command": "account-add", "address": bad, "password": null}),
        json!({"command": "account-import", "accounts": [{"address": bad}], "dry_run": false}),
        json!({"command": "lifecycle", "operation": "account-rename", "from": ann, "to": bad, "keep_old_address": true}),
        json!({"command": "alias-add", "address": bad, "targets": [ann]}),
        json!({"command": "alias-add", "address": "all@a.test", "targets": [ann, bad]}),
        json!({"command": "delegation", "operation": "team-add", "address": bad, "members": [ann]}),
        json!({"command": "journal", "operation": "add", "to": bad}),
    ] {
        let reply = server.ask(request.clone()).await.to_string();
        assert!(reply.contains("U+200B"), "{request}: {reply}");
    }
}

#[tokio::test]
async fn wildcard_alias_is_refused() {
    let server = server_with_users().await;
    let request = json!({"command": "alias-add", "address": "*@a.test", "targets": ["ann@a.test"]});
    let reply = server.ask(request).await;
    assert!(reply["refused"].to_string().contains("catch-all"), "{reply}");
}

#[tokio::test]
async fn blank_or_expired_vacation_needs_force() {
    let server = server_with_users().await;
    for vacation in [
        json!({"enabled": true, "text": " \n"}),
        json!({"enabled": true, "text": "Away", "until": "2001-01-01T00:00:00Z"}),
    ] {
        let mut request =
            json!({"command": "vacation-set", "address": "ann@a.test", "vacation": vacation});
        assert!(server.ask(request.clone()).await["refused"].is_string());
        request["force"] = json!(true);
        done(&server, request).await;
    }
}
