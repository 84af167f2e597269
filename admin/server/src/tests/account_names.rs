//! Display names, the search within names and addresses, and the aliases of an account.

use mailrook_admin_api::RoleGrant;

use super::*;

const BOB: &str = "bob.stone@a.test";

/// Starts a server with the domains `a.test`, `b.test` and `c.test`, and these accounts.
async fn start_with_accounts(users: &[&str]) -> Server {
    let server = start();
    for domain in ["a.test", "b.test", "c.test"] {
        let add = json!({"command": "domain-add", "domain": domain, "without_keys": true});
        server.ask(add).await;
    }
    for user in users {
        let add = json!({"command": "account-add", "address": user});
        server.ask(add).await;
    }
    server
}

async fn set_name(server: &Server, user: &str, name: &str) -> Value {
    let set = json!({"command": "account-name", "address": user, "name": name});
    server.ask(set).await
}

async fn show(server: &Server, user: &str) -> Value {
    let show = json!({"command": "account-show", "address": user});
    server.ask(show).await["account"].take()
}

/// Handles a request for a read-only role, which `domains` limits unless it is null.
async fn ask_as(server: &Server, domains: &Value, request: &Value) -> Value {
    let grant = json!({"role": mailrook_admin_api::Role::ReadOnly, "domains": domains});
    let grant: RoleGrant = serde_json::from_value(grant).unwrap();
    let request: AdminRequest = serde_json::from_value(request.clone()).unwrap();
    let reply = Box::pin(server.handler.handle_as(&grant, request)).await;
    reply.unwrap().to_json_value().unwrap()
}

#[tokio::test]
async fn display_name_is_listed_follows_a_rename_and_goes_with_the_account() {
    let server = start_with_accounts(&[BOB]).await;
    let set = set_name(&server, BOB, " Bob  Stone ").await;
    assert_eq!(set["account"]["name"], "Bob Stone");
    let list = server.ask(json!({"command": "account-list"})).await;
    assert_eq!(list["accounts"][0]["name"], "Bob Stone");
    let usage = json!({"command": "quota", "operation": "usage"});
    let usage = server.ask(usage).await["quota_reply"]["usage"].take();
    assert_eq!(usage["accounts"][0]["name"], "Bob Stone");

    let refused = set_name(&server, BOB, "Bob\u{1b}[2J").await;
    assert!(refused["refused"].as_str().unwrap().contains("U+001B"));
    let rename = json!({"command": "lifecycle", "operation": "account-rename", "from": BOB, "to": "rob@a.test"});
    server.ask(rename).await;
    assert_eq!(show(&server, "rob@a.test").await["name"], "Bob Stone");
    for command in ["account-remove", "account-add"] {
        let request = json!({"command": command, "address": "rob@a.test"});
        server.ask(request).await;
    }
    assert_eq!(show(&server, "rob@a.test").await["name"], Value::Null);
    set_name(&server, "rob@a.test", "Rob").await;
    set_name(&server, "rob@a.test", "").await;
    assert_eq!(show(&server, "rob@a.test").await["name"], Value::Null);
}

#[tokio::test]
async fn import_sets_names_and_reports_what_it_adjusts() {
    let server = start_with_accounts(&[BOB]).await;
    let import = async |dry_run: bool| {
        let accounts = json!([{"address": BOB, "name": "Bob"},
            {"address": "ann@a.test", "name": "Ann\nBerg"}]);
        let import = json!({"command": "account-import", "accounts": accounts, "dry_run": dry_run});
        server.ask(import).await["imported_accounts"].take()
    };
    let note = "the name was adjusted: a display name cannot contain the control character U+000A";
    let expected = json!([{"result": "updated", "notes": ["name changed"]},
        {"result": "added", "notes": [note]}]);
    assert_eq!(import(true).await, expected);
    assert_eq!(show(&server, BOB).await["name"], Value::Null);
    assert_eq!(import(false).await, expected);
    assert_eq!(show(&server, "ann@a.test").await["name"], "Ann Berg");
    let unchanged = json!({"result": "unchanged", "notes": []});
    assert_eq!(import(false).await, json!([unchanged, unchanged]));
}

#[tokio::test]
async fn import_drops_colour_codes_from_a_name() {
    let server = start_with_accounts(&[BOB]).await;
    let accounts = json!([{"address": BOB, "name": "\u{1b}[1;32mJosé\u{1b}Müller\u{1b}[0m"}]);
    let import = json!({"command": "account-import", "accounts": accounts});
    server.ask(import).await;
    assert_eq!(show(&server, BOB).await["name"], "José Müller");
}

#[tokio::test]
async fn search_pages_through_names_and_addresses_of_the_permitted_domains() {
    let users = [BOB, "eve@a.test", "stone@b.test", "x@c.test", "y@c.test"];
    let server = start_with_accounts(&users).await;
    set_name(&server, "x@c.test", "Xia Stoné").await;
    set_name(&server, "y@c.test", "Yan Livingstone").await;
    let pages = async |domains: Value, only: Value| {
        let mut search =
            json!({"command": "account-search", "text": "Stone", "limit": 2, "domain": only});
        let mut pages = Vec::new();
        loop {
            let page = ask_as(&server, &domains, &search).await;
            let found = page["found_accounts"].as_array().unwrap().iter();
            pages.push(Vec::from_iter(found.map(|of| of["user"].clone())));
            if page["next"].is_null() {
                return json!(pages);
            }
            search["after"] = page["next"].clone();
        }
    };
    let all = json!([[BOB, "stone@b.test"], ["x@c.test", "y@c.test"]]);
    assert_eq!(pages(Value::Null, Value::Null).await, all);
    let own = json!(["c.test", "a.test"]);
    let of_own = json!([[BOB, "x@c.test"], ["y@c.test"]]);
    assert_eq!(pages(own.clone(), Value::Null).await, of_own);
    assert_eq!(pages(own, json!("a.test")).await, json!([[BOB]]));
}

#[tokio::test]
async fn account_lists_its_aliases_and_groups_in_the_permitted_domains() {
    let server = start_with_accounts(&[BOB, "eve@a.test"]).await;
    for (alias, targets) in [
        ("bob@a.test", vec![BOB]),
        ("bob@b.test", vec!["bob@a.test"]),
        ("team@a.test", vec!["bob@a.test", "eve@a.test"]),
        ("all@b.test", vec!["team@a.test"]),
        ("other@a.test", vec!["eve@a.test"]),
    ] {
        let add = json!({"command": "alias-add", "address": alias, "targets": targets});
        server.ask(add).await;
    }
    let account = show(&server, BOB).await;
    assert_eq!(account["aliases"], json!(["bob@a.test", "bob@b.test"]));
    assert_eq!(account["groups"], json!(["all@b.test", "team@a.test"]));
    let show = json!({"command": "account-show", "address": BOB});
    let account = ask_as(&server, &json!(["a.test"]), &show).await["account"].take();
    assert_eq!(account["aliases"], json!(["bob@a.test"]));
    assert_eq!(account["groups"], json!(["team@a.test"]));
}
