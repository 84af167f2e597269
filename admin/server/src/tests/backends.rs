//! External back ends, and the homes of accounts.

use std::sync::Arc;

use mailrook_admin_api::AdminClient;
use mailrook_auth::LoginRecord;
use mailrook_migrate_mailbox::AccountMail;
use mailrook_sender::{mark_domains, record_backend_user, unfinished_domains};
use mailrook_shared_state::{Change, Codec, Table, table_ids::LOGIN_HISTORY};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, Mailstore, MailstoreCalls, PreparedMessage,
    meta::RecipientResolution,
    shard::{MailboxRef, adoption_query},
};
use mailrook_types::{Flags, MailboxName, Timestamp};
use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::{Value, json};

use super::start;

fn add(settings: Value) -> Value {
    json!({"command": "backend-add", "name": "old", "settings": settings})
}

fn imap(host: &str) -> Value {
    json!({"host": host, "port": 993, "security": "tls"})
}

#[tokio::test]
async fn a_change_keeps_other_settings_and_shows_no_secret() {
    let server = start();
    let master =
        json!({"master": {"user": "admin", "password": "s3cret", "format": "user*master"}});
    let settings =
        json!({"imap": imap("Old.Test."), "pop3": imap("old.test"), "credentials": master});
    server.ask(add(settings)).await;
    let settings = json!({"unset": ["pop3"], "delivery": {"lmtp": imap("old.test")}});
    let set = json!({"command": "backend-set", "name": "old", "settings": settings});
    let reply = server.ask(set).await;
    let backend = &reply["backend"];
    assert_eq!(backend["imap"], imap("old.test"), "{reply}");
    assert_eq!(backend["pop3"], Value::Null);
    assert_eq!(backend["verify_recipients"], true);
    assert_eq!(backend["credentials"], "master user admin (user*master)");
    assert!(!reply.to_string().contains("s3cret"));
}

#[tokio::test]
async fn unusable_settings_are_refused() {
    let server = start();
    let master = json!({"master": {"user": "admin", "password": "x", "format": "dovecot"}});
    let google = json!({"token_url": "https://a.test/", "client_email": "a", "private_key": "x"});
    for (mut settings, expected) in [
        (json!({"pop3": imap("a b")}), "neither a host name"),
        (json!({"ca": "text"}), "no certificate"),
        (json!({"verify_recipients": true}), "needs an LMTP"),
        (json!({"credentials": master}), "user*master"),
        (json!({"credentials": {"google": google}}), "not an RSA key"),
    ] {
        settings["imap"] = imap("old.test");
        let reply = server.ask(add(settings)).await.to_string();
        assert!(reply.contains(expected), "{reply}");
    }
    let list = server.ask(json!({"command": "backend-list"})).await;
    assert_eq!(list, json!({"backends": []}));
}

#[tokio::test]
async fn a_home_is_set_and_shown() {
    let server = start();
    server.ask(add(json!({"imap": imap("old.test")}))).await;
    let domain = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
    server.ask(domain).await;
    let home = |backend: Option<&str>| json!({"command": "account-home", "address": "u@a.test", "backend": backend});
    let missing = server.ask(home(None)).await;
    assert_eq!(missing, json!({"refused": "there is no account u@a.test"}));
    let typo = server.ask(home(Some("odl"))).await;
    assert_eq!(typo, json!({"refused": "there is no back end odl"}));
    let added = server.ask(home(Some("old"))).await;
    assert_eq!(added["note"], "u@a.test had no account, and one was added.");
    let list = server.ask(json!({"command": "account-list"})).await;
    assert_eq!(list["accounts"][0]["home"]["backend"], "old");
    let hidden = server.ask(home(None)).await;
    assert!(hidden["refused"].to_string().contains("migrate start u@a.test"), "{hidden}");
    let unassign = json!({"command": "account-home", "address": "u@a.test", "force": true});
    let here = server.ask(unassign.clone()).await;
    assert_eq!(here["account"]["user"], "u@a.test");
    assert_eq!(here["account"]["home"], Value::Null);

    // The shard defers late deliveries for as long as the account lives elsewhere.
    let user = mailrook_types::Address::parse("u@a.test").unwrap();
    let socket = server.folder.path().join("admin.sock");
    let import = AccountMail::connect(AdminClient::new(&socket), user.clone());
    server.ask(home(Some("old"))).await;
    let refused = import.folders().await.unwrap_err().to_string();
    assert!(refused.contains("is hosted on an external back end"), "{refused}");
    let copy = AccountMail::connect_to_local_copy(AdminClient::new(&socket), user.clone());
    let inbox = &copy.folders().await.unwrap().folders[0];
    let refused = copy.subscribe(&inbox.name, false).await.unwrap_err();
    assert!(refused.to_string().contains("is hosted on an external back end"), "{refused}");
    let id = server.twin.account_by_address(&user).await.unwrap().unwrap().id;
    let store: &dyn Mailstore = &server.twin;
    let fence = store.read_account(id, adoption_query::fence(id)).await.unwrap();
    assert!(matches!(fence, Some(Some(fence)) if fence.is_exclusive));
    server.ask(unassign).await;
    assert!(!import.fence().await.unwrap().unwrap().is_exclusive);
}

#[tokio::test]
async fn a_rename_never_changes_the_login_name_at_a_back_end() {
    let server = start();
    server.ask(add(json!({"imap": imap("old.test")}))).await;
    let domain = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
    server.ask(domain).await;
    for (from, backend, login, to, refusal) in [
        ("u@a.test", Some("old"), None, "v@a.test", Some("--login")),
        ("u@a.test", None, None, "v@a.test", Some("set a password")),
        ("u@a.test", Some("old"), Some("u"), "v@a.test", None),
        ("restoring-7@a.test", Some("old"), None, "w@a.test", None),
    ] {
        let home = json!({"command": "account-home", "address": from, "backend": backend, "login": login, "force": true});
        server.ask(home).await;
        let rename =
            json!({"command": "lifecycle", "operation": "account-rename", "from": from, "to": to});
        let reply = server.ask(rename).await;
        match refusal {
            Some(text) => assert!(reply["refused"].to_string().contains(text), "{reply}"),
            None => assert_eq!(reply["account"]["user"], to, "{reply}"),
        }
    }
}

#[tokio::test]
async fn an_import_reports_taking_an_address_over_from_a_back_end() {
    let server = start();
    server.ask(add(json!({"imap": imap("old.test")}))).await;
    let domain = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
    server.ask(domain).await;
    let assign = json!({"command": "domain-backend", "domain": "a.test", "backend": "old"});
    server.ask(assign).await;
    let accounts = json!([{"address": "u@a.test"}, {"address": "v@a.test", "backend": "old"}]);
    let import = json!({"command": "account-import", "accounts": accounts, "dry_run": true});
    let reply = server.ask(import).await;
    let note = "is hosted in this cluster, and no longer sees any mail at back end old";
    let outcomes = &reply["imported_accounts"];
    assert_eq!(outcomes[0]["notes"], json!([note]), "{reply}");
    assert_eq!(outcomes[1]["notes"], json!([]));
}

#[tokio::test]
async fn import_adopts_a_new_account_but_not_one_that_has_moved_here() {
    let server = start();
    server.ask(add(json!({"imap": imap("old.test")}))).await;
    let domain = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
    server.ask(domain).await;
    let import = |backend: Option<&str>| {
        let accounts = json!([{"address": "u@a.test", "backend": backend}]);
        json!({"command": "account-import", "accounts": accounts, "dry_run": false})
    };
    server.ask(import(None)).await;
    let reply = server.ask(import(Some("old"))).await.to_string();
    assert!(reply.contains("assigned to back end old"), "{reply}");
    server.ask(json!({"command": "account-home", "address": "u@a.test", "force": true})).await;
    let deferring = unfinished_domains(&server.twin).await.unwrap();
    assert_eq!(deferring.len(), 1);
    mark_domains(&server.twin, &deferring, false).await.unwrap();
    let reply = server.ask(import(Some("old"))).await.to_string();
    assert!(reply.contains("mailrook backend assign"), "{reply}");
    assert!(unfinished_domains(&server.twin).await.unwrap().is_empty());
}

#[tokio::test]
async fn import_adopts_no_account_that_has_mail_or_a_login() {
    for has_mail in [true, false] {
        let server = start();
        server.ask(add(json!({"imap": imap("old.test")}))).await;
        let domain = json!({"command": "domain-add", "domain": "a.test", "without_keys": true});
        server.ask(domain).await;
        let user = mailrook_types::Address::parse("u@a.test").unwrap();
        server.ask(json!({"command": "account-add", "address": user})).await;
        let id = server.twin.account_by_address(&user).await.unwrap().unwrap().id;
        if has_mail {
            let message = Arc::new(PreparedMessage::new(b"Subject: a\r\n\r\n").unwrap());
            let append = AppendRequest {
                mailbox: MailboxRef::Name(MailboxName::parse("INBOX").unwrap()),
                messages: vec![(message, Flags::default(), Timestamp(0))],
            };
            let store = &server.handler.mailstore;
            let mut sequence = store.open_operation_sequence().await.unwrap();
            store.append(&mut sequence, id, append).await.unwrap().unwrap();
        } else {
            let (protocol, detail) = ("pop3".to_owned(), String::new());
            let key = [id.0.to_be_bytes().as_slice(), protocol.as_bytes()].concat();
            let login = LoginRecord { at: Timestamp(0), protocol, client: None, detail, count: 1 };
            let logins: Table<Vec<LoginRecord>> = Table::new(LOGIN_HISTORY, Codec::VERSIONED);
            let put = logins.put(&key, &vec![login], None);
            Change::apply_all(&server.twin, vec![put]).await.unwrap();
        }
        let accounts = json!([{"address": user, "backend": "old"}]);
        let reply = server.ask(json!({"command": "account-import", "accounts": accounts})).await;
        assert!(reply.to_string().contains("stays in this cluster"), "{reply}");
    }
}

#[tokio::test]
async fn relay_domain_sends_nothing_until_it_has_an_account() {
    let server = start();
    server.ask(add(json!({"delivery": {"smtp": imap("old.test")}}))).await;
    let domain = mailrook_types::Domain::parse("a.test").unwrap();
    for (request, expected) in [
        (json!({"command": "domain-add", "domain": "a.test", "without_keys": true}), false),
        (json!({"command": "domain-backend", "domain": "a.test", "backend": "old"}), true),
        (json!({"command": "account-add", "address": "u@a.test"}), false),
    ] {
        let reply = server.ask(request).await;
        let is_relayed = server.handler.is_only_relayed(&domain).await.unwrap();
        assert_eq!(is_relayed, expected, "{reply}");
    }
}

/// The steps that put Mailrook in front of an old server, and that take the old server away.
#[tokio::test]
async fn migration_steps_in_any_order_and_twice_bounce_and_hide_no_mail() {
    let address = |name: &str| mailrook_types::Address::parse(&format!("{name}@a.test")).unwrap();
    let rows = ["ann", "bob"].map(|name| json!({"address": address(name), "backend": "old"}));
    let steps = [
        json!({"command": "account-import", "accounts": rows}),
        json!({"command": "alias-add", "address": "info@a.test", "targets": ["bob@a.test"]}),
        json!({"command": "domain-backend", "domain": "a.test", "backend": "old"}),
        json!({"command": "domain-backend", "domain": "a.test"}),
        json!({"command": "backend-remove", "name": "old"}),
    ];
    for seed in 0..24 {
        let server = start();
        let (twin, domain) = (&server.twin, address("ann").domain);
        server.ask(json!({"command": "domain-add", "domain": domain, "without_keys": true})).await;
        server.ask(json!({"command": "account-add", "address": "ann@a.test"})).await;
        server
            .ask(add(json!({"imap": imap("old.test"), "delivery": {"lmtp": imap("old.test")}})))
            .await;
        let mut order = steps.clone();
        order.shuffle(&mut StdRng::seed_from_u64(seed));
        // Those whose mail has gone to the old server. The import misses Eve.
        let mut routed = Vec::new();
        for step in order.iter().flat_map(|step| [step, step]) {
            let reply = server.ask(step.clone()).await;
            let is_imported = reply["imported_accounts"][1]["result"] == "added";
            let is_deferring = unfinished_domains(twin).await.unwrap().contains(&domain);
            for name in ["ann", "bob", "eve"] {
                let case = format!("seed {seed}: {name} after {step}: {reply}");
                match twin.resolve(&address(name)).await.unwrap() {
                    RecipientResolution::Local { external, .. } if !external.is_empty() => {
                        record_backend_user(twin, &address(name)).await.unwrap();
                        routed.push(name);
                    }
                    RecipientResolution::Local { .. } => {
                        assert!(!is_imported && !routed.contains(&name), "{case}");
                    }
                    _ => assert!(is_deferring && !routed.contains(&name), "{case}"),
                }
            }
            // Until the check passes, the alias may be missing.
            assert!(is_deferring, "seed {seed} after {step}");
        }
        let unassign = json!({"command": "domain-backend", "domain": "a.test", "force": true});
        assert_eq!(server.ask(unassign).await["done"], true);
    }
}
