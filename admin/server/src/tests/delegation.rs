//! Send-as grants, shares of whole accounts, groups, and team mailboxes.

use mailrook_store_api::meta::{MetaCommand, MetaReply};

use super::*;

/// Server with the accounts `ann`, `bob` and `cy`, the group `sales` (`ann`, `bob`), and the group
/// `staff` (`sales`).
async fn site() -> Server {
    let server = start();
    let domain = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
    server.ask(domain).await;
    for name in ["ann", "bob", "cy"] {
        let account = json!({"command": "account-add", "address": at(name)});
        server.ask(account).await;
    }
    alias(&server, "alias-add", "sales", &["ann", "bob"]).await;
    alias(&server, "alias-add", "staff", &["sales"]).await;
    server
}

fn at(name: &str) -> Address {
    Address::parse(&format!("{name}@a.test")).unwrap()
}

async fn alias(server: &Server, command: &str, name: &str, targets: &[&str]) {
    let targets: Vec<Address> = targets.iter().map(|name| at(name)).collect();
    let request = json!({"command": command, "address": at(name), "targets": targets});
    assert_eq!(server.ask(request).await, json!({"done": true}));
}

async fn delegate(server: &Server, operation: &str, mut request: Value) -> Value {
    request["command"] = "delegation".into();
    request["operation"] = operation.into();
    let reply = server.ask(request).await;
    reply.get("delegation_reply").unwrap_or(&reply).clone()
}

async fn send_as(server: &Server, operation: &str, grantee: &str, address: &str) -> Value {
    let request = json!({"grantee": at(grantee), "address": at(address)});
    delegate(server, operation, request).await
}

async fn senders(server: &Server, name: &str) -> Vec<String> {
    let login = server.twin.login_account(&at(name).to_string()).await;
    let senders = login.unwrap().unwrap().senders;
    let locals = senders.iter().map(|sender| sender.local.as_str().to_owned());
    locals.collect()
}

fn refusal(reply: &Value) -> &str {
    let text = reply["refused"].as_str();
    text.unwrap_or_else(|| panic!("not refused: {reply}"))
}

#[tokio::test]
async fn send_as_follows_group_membership() {
    let server = site().await;
    assert_eq!(senders(&server, "bob").await, ["bob"]);
    let reply = send_as(&server, "send-as-add", "Staff", "SALES").await;
    let grant = json!({"address": "sales@a.test", "grantee": "staff@a.test", "is_group": true,
                       "permission": "send-as"});
    assert_eq!(reply["added"], json!([grant]));
    let again = send_as(&server, "send-as-add", "staff", "sales").await;
    assert_eq!(again["added"], json!([]));
    assert_eq!(senders(&server, "bob").await, ["bob", "sales"]);
    assert_eq!(senders(&server, "cy").await, ["cy"]);
    let listed = delegate(&server, "send-as-list", json!({"address": at("bob")})).await;
    assert_eq!(listed["grants"], json!([grant]));

    let inherited = send_as(&server, "send-as-remove", "bob", "sales").await;
    assert!(refusal(&inherited).contains("the group staff@a.test may send as sales@a.test"));
    send_as(&server, "send-as-add", "bob", "sales").await;
    let reply = send_as(&server, "send-as-remove", "bob", "sales").await;
    assert_eq!(reply["removed"][0]["grantee"], "bob@a.test");
    assert_eq!(reply["grants"], json!([grant]));

    alias(&server, "alias-add", "sales", &["cy+leads"]).await;
    alias(&server, "alias-remove", "sales", &["bob"]).await;
    assert_eq!(senders(&server, "cy").await, ["cy", "sales"]);
    assert_eq!(senders(&server, "bob").await, ["bob"]);
}

#[tokio::test]
async fn a_catch_all_makes_nobody_a_member() {
    let server = site().await;
    send_as(&server, "send-as-add", "staff", "ann").await;
    let catch_all = json!({"command": "domain-catch-all", "domain": "a.test", "target": at("cy")});
    assert_eq!(server.ask(catch_all).await, json!({"done": true}));
    alias(&server, "alias-add", "staff", &["nobody"]).await;
    assert!(!senders(&server, "cy").await.contains(&"ann".to_owned()));
}

#[tokio::test]
async fn send_as_covers_one_address_through_its_rename_and_removal() {
    let server = site().await;
    alias(&server, "alias-add", "boss", &["cy"]).await;
    send_as(&server, "send-as-add", "cy", "ann").await;
    send_as(&server, "send-as-add", "bob", "cy").await;
    assert_eq!(senders(&server, "cy").await, ["cy", "boss", "ann"]);
    assert_eq!(senders(&server, "bob").await, ["bob", "cy"]);
    let (from, to) = (at("cy"), at("cyrus"));
    let renamed = server.twin.command(MetaCommand::RenameAccount { from, to });
    assert!(matches!(renamed.await.unwrap(), MetaReply::Account(_)));
    assert_eq!(senders(&server, "bob").await, ["bob", "cyrus"]);
    for command in ["account-remove", "account-add"] {
        let request = json!({"command": command, "address": at("cyrus")});
        assert_eq!(server.ask(request).await["account"]["user"], "cyrus@a.test");
    }
    assert_eq!(senders(&server, "bob").await, ["bob"]);
    let listed = delegate(&server, "send-as-list", json!({})).await;
    assert_eq!(listed["grants"], json!([]));

    let unknown = send_as(&server, "send-as-add", "bob", "typo").await;
    assert_eq!(refusal(&unknown), "there is no account or alias typo@a.test");
    let own = send_as(&server, "send-as-add", "bob", "Bob").await;
    assert!(refusal(&own).contains("its own address"));
    let absent = send_as(&server, "send-as-remove", "bob", "ann").await;
    assert!(refusal(&absent).starts_with("nothing changed"));
}

#[tokio::test]
async fn a_team_mailbox_has_no_login_and_is_shared_with_its_members() {
    let server = site().await;
    let team = async |operation: &str, name: &str, members: &[&str]| {
        let members: Vec<Address> = members.iter().map(|name| at(name)).collect();
        let request = json!({"address": at(name), "members": members});
        delegate(&server, operation, request).await
    };
    let account = async || server.twin.account_by_address(&at("info")).await.unwrap();
    assert!(refusal(&team("team-add", "info", &["cy", "typo"]).await).contains("typo@a.test"));
    assert_eq!(account().await, None);
    assert!(refusal(&team("team-add", "ann", &["cy"]).await).contains("can log in"));

    assert!(refusal(&team("team-add", "sales", &["cy"]).await).contains("is an alias"));
    let reply = team("team-add", "info", &["cy", "sales", "Cy"]).await;
    assert_eq!(reply["account_created"], true);
    assert_eq!(reply["added"].as_array().unwrap().len(), 4);
    assert!(!account().await.unwrap().enabled);
    assert_eq!(senders(&server, "ann").await, ["ann", "info"]);
    let usage = json!({"command": "quota", "operation": "usage", "domain": "a.test"});
    let usage = server.ask(usage).await;
    let rows = usage["quota_reply"]["usage"]["accounts"].as_array().unwrap();
    assert!(rows.iter().any(|row| row["team"] == true));
    for row in rows {
        assert_eq!(row["team"] == true, row["user"] == "info@a.test");
    }
    let again = team("team-add", "info", &["cy"]).await;
    assert_eq!((&again["account_created"], &again["added"]), (&json!(false), &json!([])));

    let subscribed = async |name: &str| {
        let id = server.twin.account_by_address(&at(name)).await.unwrap().unwrap().id;
        let names = server.handler.shared_subscriptions(id).list(None).await.unwrap();
        names.iter().any(|name| name.as_str() == "Other Users/info@a.test/INBOX")
    };
    assert!(subscribed("cy").await);
    let reply = team("team-remove", "info", &["cy"]).await;
    assert_eq!((subscribed("ann").await, subscribed("cy").await), (true, false));
    assert_eq!(reply["removed"].as_array().unwrap().len(), 2);
    assert_eq!(senders(&server, "cy").await, ["cy"]);
    let shares = json!({"command": "mailbox-shares", "owner": at("info")});
    assert_eq!(
        server.ask(shares).await["shares"],
        json!([{"mailbox": "*", "with": "sales@a.test", "rights": "lrswipkxte"}])
    );
}

#[tokio::test]
async fn unsharing_a_mailbox_reports_the_rights_that_remain() {
    let server = site().await;
    let owner = server.twin.account_by_address(&at("cy")).await.unwrap();
    server.twin.create_account(&owner.unwrap()).unwrap();
    let share = async |with: &str, rights: &str| {
        let request = json!({"command": "mailbox-share", "owner": at("cy"), "mailbox": "INBOX",
                             "with": at(with), "rights": rights});
        server.ask(request).await
    };
    let shares = json!({"command": "mailbox-shares", "owner": at("cy")});
    assert_eq!(share("staff", "lrs").await, json!({"done": true}));
    assert_eq!(
        server.ask(shares.clone()).await["shares"],
        json!([{"mailbox": "INBOX", "with": "staff@a.test", "rights": "lrs"}])
    );
    let reply = share("bob", "").await;
    let note = reply["note"].as_str().unwrap();
    assert!(note.contains("bob@a.test has the rights lrs"), "{note}");
    assert_eq!(share("staff", "").await, json!({"done": true}));
    assert_eq!(share("bob", "").await, json!({"done": true}));
    assert_eq!(server.ask(shares).await["shares"], json!([]));
    let listed = delegate(&server, "shares", json!({})).await;
    assert_eq!(listed["grants"], json!([]));
}
