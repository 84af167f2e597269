//! Keys that sign a domain's mail, and what it publishes.

use serde_json::{Value, json};

use super::{Server, start};

async fn keys(server: &Server) -> Vec<(String, String)> {
    let list = json!({"command": "dkim-list", "domain": "example.test"});
    let list = server.ask(list).await;
    let text = |key: &Value, name: &str| key[name].as_str().unwrap().to_owned();
    let keys = list["dkim_keys"].as_array().unwrap().iter();
    keys.map(|key| (text(key, "selector"), text(key, "state"))).collect()
}

#[tokio::test]
async fn a_domain_has_keys_from_its_beginning_to_its_end() {
    let server = start();
    let done = json!({"done": true});
    let domain = |command: &str| json!({"command": command, "domain": "example.test"});
    let none = server.ask(domain("dkim-list")).await;
    assert_eq!(none, json!({"refused": "example.test is not a local domain"}));
    assert_eq!(server.ask(domain("domain-add")).await, done);
    let first = keys(&server).await;
    assert!(first.len() == 2 && first.iter().all(|(_, state)| state == "active"));
    server.ask(domain("domain-add")).await;
    assert_eq!(keys(&server).await, first, "added again");

    // The next one waits until it is published.
    let make = json!({"command": "dkim-create", "domain": "example.test", "algorithms": ["ed25519"], "selector": "next"});
    let made = server.ask(make.clone()).await;
    assert_eq!(made["dkim_keys"].as_array().map(Vec::len), Some(1));
    assert_eq!(made["dkim_keys"][0]["state"], "next");
    assert_eq!(made["dkim_keys"][0]["name"], "next._domainkey.example.test");
    let again = server.ask(make).await;
    assert_eq!(again, json!({"refused": "a key with selector next already exists"}));
    let change = |command: &str, selector: &str| json!({"command": command, "domain": "example.test", "selector": selector});
    // Nobody knows whether it is.
    let unseen = server.ask(change("dkim-activate", "next")).await;
    assert!(unseen["unavailable"].is_string(), "{unseen}");
    let mut anyway = change("dkim-activate", "next");
    anyway["unseen"] = json!(true);
    assert_eq!(server.ask(anyway).await, done);
    let states: Vec<_> = keys(&server).await.into_iter().map(|key| key.1).collect();
    assert_eq!(states, ["active", "retired", "active"]);

    let records = server.ask(domain("domain-dns")).await;
    let names: Vec<_> = records["records"].as_array().unwrap().iter().collect();
    let has = |name: &str| names.iter().any(|record| record["name"] == name);
    assert!(has("next._domainkey.example.test") && has("_dmarc.example.test"));
    // Mail that it signed is still on its way.
    assert!(has(&format!("{}._domainkey.example.test", first[1].0)));

    assert_eq!(server.ask(change("dkim-remove", &first[1].0)).await, done);
    assert!(server.ask(change("dkim-remove", "next")).await["refused"].is_string());
    assert_eq!(server.ask(domain("domain-remove")).await, done);
    assert_eq!(server.ask(domain("domain-add")).await, done);
    assert_eq!(keys(&server).await.len(), 2, "others than before");
}

#[tokio::test]
async fn imported_key_signs_under_its_published_record() {
    let server = start();
    server
        .ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .await;
    let import = |key: &str, unseen: bool| {
        json!({"command": "dkim-import", "domain": "example.test", "selector": "Mail_1",
               "private_key": key, "unseen": unseen})
    };
    // RFC 8463 §A.1 and §A.2.
    let key = "nWGxne/9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A=";
    let record = "v=DKIM1; k=ed25519; p=11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=";
    server.ask(import(key, false)).await;
    assert!(keys(&server).await.is_empty(), "DNS has not confirmed it");
    for _ in 0..2 {
        let reply = server.ask(import(key, true)).await;
        assert_eq!(reply["dkim_keys"][0]["record"], record);
    }
    let other = server.ask(import(&"A".repeat(43), true)).await;
    assert!(other["refused"].is_string(), "{other}");
    assert_eq!(keys(&server).await, [("mail_1".to_owned(), "active".to_owned())]);
}
