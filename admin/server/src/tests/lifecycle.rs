//! Domain renames, account renames and offboarding.

use mailrook_directory::restored as restored_accounts;
use mailrook_sharing::{ShareAudience, SharingOwners};
use mailrook_store_api::{
    MailQueue, OutgoingMessage, PreparedMessage,
    shard::{
        AccountOperation, Forwarding, LocalTarget, NewDeliveryJob, QueuedMessageOrigin,
        SieveChange, SieveOperation,
    },
};

use super::*;

/// Server with the accounts `ann` and `bob` in `a.test`.
pub(super) async fn server_with_users() -> Server {
    let server = start();
    for request in [
        json!({"command": "domain-add", "domain": "a.test", "without_keys": true}),
        json!({"command": "account-add", "address": "ann@a.test", "password": "secret"}),
        json!({"command": "account-add", "address": "bob@a.test", "password": null}),
    ] {
        done(&server, request).await;
    }
    server
}

pub(super) async fn done(server: &Server, request: Value) -> Value {
    let reply = server.ask(request).await;
    let has_failed = reply.get("refused").or(reply.get("unavailable")).is_some();
    assert!(!has_failed, "{reply}");
    reply
}

fn lifecycle(operation: &str, mut fields: Value) -> Value {
    fields["command"] = "lifecycle".into();
    fields["operation"] = operation.into();
    fields
}

async fn show_ann(server: &Server) -> Value {
    let show = json!({"command": "account-show", "address": "ann@a.test"});
    done(server, show).await
}

fn outcomes(reply: &Value) -> Vec<&str> {
    let steps = reply["lifecycle_reply"]["offboarding"]["steps"].as_array();
    let steps = steps.unwrap().iter();
    steps.map(|step| step["outcome"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn domain_rename_names_all_conflicts_and_keeps_domain_shares() {
    let server = server_with_users().await;
    for request in [
        json!({"command": "domain-add", "domain": "b.test", "without_keys": true}),
        json!({"command": "account-add", "address": "ann@b.test", "password": null}),
        json!({"command": "alias-add", "address": "info@a.test", "targets": ["ann@b.test"]}),
        json!({"command": "mailbox-share", "owner": "ann@a.test", "mailbox": "INBOX",
               "with": "anyone", "rights": "lr"}),
    ] {
        done(&server, request).await;
    }
    let rename = lifecycle("domain-rename", json!({"from": "a.test", "to": "b.test"}));
    let refused = server.ask(rename.clone()).await["refused"].to_string();
    for conflict in ["account ann@b.test exists", "alias info@a.test points to"] {
        assert!(refused.contains(conflict), "{refused}");
    }
    let remove = json!({"command": "account-remove", "address": "ann@b.test"});
    done(&server, remove).await;
    let reply = done(&server, rename).await;
    let progress = &reply["lifecycle_reply"]["domain_rename"];
    assert_eq!(progress["moved"]["accounts"], 2, "{reply}");
    assert_eq!(progress["complete"], true);

    let audience = ShareAudience::Domain(Domain::parse("b.test").unwrap());
    let owners = SharingOwners::read(&server.twin, &audience).await.unwrap();
    assert_eq!(owners.owners().count(), 1);
    let shares = json!({"command": "mailbox-shares", "owner": "ann@b.test"});
    assert_eq!(done(&server, shares).await["shares"][0]["with"], "anyone");
    let keys = done(&server, json!({"command": "dkim-list", "domain": "b.test"})).await;
    assert_eq!(keys["dkim_keys"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn rename_leaves_an_alias_only_on_request() {
    let server = server_with_users().await;
    let keep = json!({"from": "ann@a.test", "to": "anna@a.test", "keep_old_address": true});
    done(&server, lifecycle("account-rename", keep)).await;
    // By default, a rename leaves no alias.
    let plain = json!({"command": "lifecycle", "operation": "account-rename", "from": "bob@a.test", "to": "rob@a.test"});
    done(&server, plain).await;
    assert_eq!(
        done(&server, json!({"command": "alias-list"})).await["aliases"],
        json!([{"alias": "ann@a.test", "targets": ["anna@a.test"]},
            {"alias": "postmaster@a.test", "targets": ["anna@a.test"], "is_default": true}])
    );
}

#[tokio::test]
async fn invalid_offboarding_changes_nothing() {
    let server = server_with_users().await;
    let before = show_ann(&server).await;
    for (field, value, expected) in [
        ("forward_to", json!(["typo@a.test"]), "does not exist"),
        ("forward_to", json!(["ann@a.test"]), "own address"),
        ("hand_over_to", json!("typo@a.test"), "no account"),
        ("hand_over_to", json!("Ann@a.test"), "being offboarded"),
        ("auto_reply", json!(" "), "empty"),
        ("auto_reply", json!("a\0"), "no NUL"),
    ] {
        let mut request = lifecycle("account-offboard", json!({"address": "ann@a.test"}));
        request[field] = value;
        let refused = server.ask(request).await["refused"].to_string();
        assert!(refused.contains(expected), "{field}: {refused}");
    }
    assert_eq!(show_ann(&server).await, before);
}

#[tokio::test]
async fn offboarding_replaces_the_users_rules_and_can_be_repeated() {
    let server = server_with_users().await;
    for request in [
        json!({"command": "forward-set", "address": "ann@a.test", "targets": ["ann@home.test"],
               "keep_copy": true}),
        json!({"command": "sieve-put", "owner": "ann@a.test", "name": "own", "script": "a2VlcDs="}),
        json!({"command": "sieve-activate", "address": "ann@a.test", "name": "own"}),
        json!({"command": "mailbox-share", "owner": "bob@a.test", "mailbox": "INBOX",
               "with": "ann@a.test", "rights": "lr"}),
    ] {
        done(&server, request).await;
    }
    let offboard = |dry_run: bool| {
        let fields = json!({"address": "ann@a.test", "forward_to": ["bob@a.test"],
            "auto_reply": "Gone.", "hand_over_to": "bob@a.test", "dry_run": dry_run});
        done(&server, lifecycle("account-offboard", fields))
    };
    let before = show_ann(&server).await;
    assert_eq!(outcomes(&offboard(true).await), ["planned"; 5]);
    assert_eq!(show_ann(&server).await, before);

    let reply = offboard(false).await;
    assert_eq!(outcomes(&reply), ["changed"; 5]);
    assert!(reply.to_string().contains("before: to ann@home.test"));
    assert_eq!(
        reply["lifecycle_reply"]["offboarding"]["references"],
        json!([
            "bob@a.test has access to all mailboxes of ann@a.test",
            "bob@a.test shares mailboxes with ann@a.test"
        ])
    );
    let after = show_ann(&server).await;
    assert_eq!(after["account"]["enabled"], false);
    assert_eq!(after["account"]["passwords"], 0);
    assert_eq!(after["sieve"]["scripts"][0]["active"], false);
    assert_eq!(after["sieve"]["vacation"]["text"], "Gone.");
    let forwarding = json!({"targets": ["bob@a.test"], "keep_copy": true});
    assert_eq!(after["sieve"]["forwarding"], forwarding);
    for dry_run in [true, false] {
        assert_eq!(outcomes(&offboard(dry_run).await), ["unchanged"; 5]);
    }
    for mut fields in
        [json!({}), json!({"forward_to": ["bob@a.test"]}), json!({"auto_reply": "Gone."})]
    {
        fields["address"] = "ann@a.test".into();
        let reply = done(&server, lifecycle("account-offboard", fields)).await;
        assert_eq!(outcomes(&reply), ["unchanged"; 4]);
        assert_eq!(show_ann(&server).await["sieve"], after["sieve"]);
    }
}

#[tokio::test]
async fn unsharing_by_a_former_address_is_no_success() {
    let server = server_with_users().await;
    let share = |with: &str, rights: &str| {
        json!({"command": "mailbox-share", "owner": "ann@a.test", "mailbox": "INBOX",
               "with": with, "rights": rights})
    };
    done(&server, share("bob@a.test", "lr")).await;
    let rename = json!({"from": "bob@a.test", "to": "rob@a.test", "keep_old_address": true});
    done(&server, lifecycle("account-rename", rename)).await;
    let reply = server.ask(share("bob@a.test", "")).await;
    assert!(reply["refused"].to_string().contains("is an alias"), "{reply}");
    done(&server, share("rob@a.test", "")).await;
}

#[tokio::test]
async fn commands_lead_from_an_alias_domain_to_its_primary() {
    let server = server_with_users().await;
    let add = json!({"alias": "b.test", "domain": "a.test"});
    done(&server, lifecycle("domain-alias-add", add)).await;
    for command in ["account-show", "account-remove"] {
        let request = json!({"command": command, "address": "ann@b.test"});
        let refused = server.ask(request).await["refused"].to_string();
        assert!(refused.contains("so use ann@a.test"), "{refused}");
    }
    let limits = |owner: &str, changes: Value| json!({"command": "sending", "operation": "limits", "owner": owner, "changes": changes});
    done(&server, limits("a.test", json!({"messages": {"per_hour": 7}}))).await;
    let shown = done(&server, limits("b.test", json!({}))).await;
    assert_eq!(shown["sending_reply"]["limits"]["messages"]["per_hour"], 7);
}

#[tokio::test]
async fn import_and_its_dry_run_refuse_accounts_in_an_alias_domain() {
    let server = server_with_users().await;
    let add = json!({"alias": "b.test", "domain": "a.test"});
    done(&server, lifecycle("domain-alias-add", add)).await;
    let refusal = "b.test is an alias of the domain a.test: use a.test instead";
    let failed = json!({"result": "failed", "notes": [refusal]});
    let accounts = ["ann@b.test", "cy@b.test", "cy@a.test"].map(|it| json!({"address": it}));
    for dry_run in [true, false] {
        let import = json!({"command": "account-import", "accounts": accounts, "dry_run": dry_run});
        assert_eq!(
            done(&server, import).await["imported_accounts"],
            json!([failed, failed, {"result": "added", "notes": []}]),
            "dry_run: {dry_run}"
        );
    }
}

fn forward(user: &str, target: &str) -> Value {
    json!({"command": "forward-set", "address": user, "targets": [target]})
}

#[tokio::test]
async fn removing_an_alias_domain_keeps_forwarded_mail_in_the_cluster() {
    let server = server_with_users().await;
    for removal in [
        lifecycle("domain-alias-remove", json!({"alias": "b.test"})),
        json!({"command": "domain-remove", "domain": "b.test"}),
    ] {
        let (alias, primary) = (Domain::parse("b.test").unwrap(), Domain::parse("a.test").unwrap());
        let add = mailrook_store_api::meta::MetaCommand::AddDomainAlias { alias, primary };
        server.twin.command(add).await.unwrap();
        done(&server, forward("ann@a.test", "bob+x@b.test")).await;
        let settings = json!({"addresses": ["bob@a.test"], "forwardings": true});
        let reply = done(&server, lifecycle("address-settings", settings)).await;
        assert_eq!(
            reply["lifecycle_reply"]["settings"]["mentions"],
            json!(["ann@a.test forwards to bob+x@b.test"])
        );
        done(&server, removal).await;
        let shown = show_ann(&server).await;
        assert_eq!(shown["sieve"]["forwarding"]["targets"], json!(["bob+x@a.test"]));
    }
}

#[tokio::test]
async fn offboarding_refuses_a_forwarding_that_reaches_nobody() {
    let server = server_with_users().await;
    for request in [
        json!({"command": "alias-add", "address": "board@a.test", "targets": ["cy@far.test"]}),
        json!({"command": "rule", "operation": "alias-senders", "alias": "board@a.test",
               "senders": ["members"]}),
        forward("bob@a.test", "ann@a.test"),
    ] {
        done(&server, request).await;
    }
    let offboard = |target: &str| {
        let fields = json!({"address": "ann@a.test", "forward_to": [target], "dry_run": true});
        lifecycle("account-offboard", fields)
    };
    for (request, cause) in [
        (offboard("board@a.test"), "may not send mail"),
        (forward("ann@a.test", "board@a.test"), "may not send mail"),
        (offboard("bob@a.test"), "back to ann@a.test"),
    ] {
        let reply = server.ask(request).await;
        assert!(reply["refused"].to_string().contains(cause), "{reply}");
    }
    let reply = done(&server, offboard("cy@far.test")).await;
    assert!(reply.to_string().contains("bob@a.test forwards to ann@a.test"), "{reply}");
}

/// Renames Bob to Rob, and gives his address to a new account.
async fn replace_bob(server: &Server) {
    for request in [
        json!({"command": "lifecycle", "operation": "account-rename", "from": "bob@a.test", "to": "rob@a.test"}),
        lifecycle("address-release", json!({"address": "bob@a.test"})),
        json!({"command": "account-add", "address": "bob@a.test", "password": null}),
    ] {
        done(server, request).await;
    }
}

/// Builds a message with the null sender that is held for Bob's account.
pub(super) async fn held_for_bob(server: &Server, lifetime: Duration) -> OutgoingMessage {
    let bob = Address::parse("bob@a.test").unwrap();
    let record = server.twin.account_by_address(&bob).await.unwrap().unwrap();
    let message = Arc::new(PreparedMessage::new(b"Subject: x\r\n\r\ntext\r\n").unwrap());
    let now = mailrook_types::Timestamp::now();
    let mut mail = OutgoingMessage::new_dsn(bob, message, Default::default(), "1", now, lifetime);
    mail.jobs[0].due = Some(NewDeliveryJob::ON_HOLD);
    mail.jobs[0].recipients[0].target = Some(LocalTarget { account: record.id, filing: None });
    mail
}

#[tokio::test]
async fn sweep_binds_forwarding_of_an_earlier_release() {
    let server = server_with_users().await;
    let [ann, bob] = ["ann@a.test", "bob@a.test"].map(|text| Address::parse(text).unwrap());
    let ann = server.twin.account_by_address(&ann).await.unwrap().unwrap();
    let change =
        SieveChange::SetForwarding(Forwarding { targets: vec![bob], ..Forwarding::default() });
    let unbound = AccountOperation::Sieve(SieveOperation { if_in_state: None, change });
    let store: &dyn Mailstore = &server.twin;
    let mut sequence = store.open_operation_sequence().await.unwrap();
    store.execute_operation(&mut sequence, ann.id, unbound).await.unwrap().unwrap();
    server.handler.sieve.bind_forwardings(&*server.handler.directory).await.unwrap();
    replace_bob(&server).await;
    let targets = async || show_ann(&server).await["sieve"]["forwarding"]["targets"].clone();
    assert_eq!(targets().await, json!(["rob@a.test"]));

    let remove = json!({"command": "account-remove", "address": "rob@a.test"});
    done(&server, remove).await;
    assert_eq!(targets().await, json!([]));
    assert_eq!(
        show_ann(&server).await["sieve"]["forwarding_problems"],
        json!(["the target account bob@a.test was removed"])
    );
}

#[tokio::test]
async fn removal_names_forwarding_redirects_and_held_mail_by_account() {
    let server = server_with_users().await;
    let mail = held_for_bob(&server, Duration::from_secs(3600)).await;
    let queued = server.twin.enqueue(mail, None, None).await.unwrap();
    // redirect "bob@a.test";
    let script = "cmVkaXJlY3QgImJvYkBhLnRlc3QiOw==";
    for request in [
        forward("ann@a.test", "bob@a.test"),
        json!({"command": "sieve-put", "owner": "ann@a.test", "name": "s", "script": script}),
        json!({"command": "sieve-activate", "address": "ann@a.test", "name": "s"}),
    ] {
        done(&server, request).await;
    }
    replace_bob(&server).await;
    let settings = async |operation: &str, fields: Value| {
        let reply = done(&server, lifecycle(operation, fields)).await;
        reply["lifecycle_reply"]["settings"].clone()
    };
    let of = |address: &str| json!({"addresses": [address], "forwardings": true});
    let name =
        mailrook_admin_api::QueuedMessageName { shard: queued.shard, id: queued.message.unwrap() };
    let rob = settings("address-settings", of("rob@a.test")).await;
    let held = format!("1 queued message for rob@a.test, 1 on hold: {name}");
    let expected = json!(["ann@a.test forwards to rob@a.test", held]);
    assert_eq!([&rob["mentions"], &rob["following"]], [&expected; 2]);

    let successor = settings("address-settings", of("bob@a.test")).await;
    let redirect = "the Sieve script \"s\" of ann@a.test redirects to bob@a.test";
    assert_eq!(successor, json!({"attached": [], "mentions": [redirect]}));

    let domain = settings("domain-settings", json!({"domain": "a.test"})).await;
    let held = format!("1 queued message for a.test, 1 on hold: {name}");
    assert!(domain["mentions"].to_string().contains(&held), "{domain}");
}

#[tokio::test]
async fn removal_names_mail_that_was_queued_before_a_restore() {
    let server = server_with_users().await;
    let mail = held_for_bob(&server, Duration::from_secs(3600)).await;
    server.twin.enqueue(mail, None, None).await.unwrap();
    let bob = Address::parse("bob@a.test").unwrap();
    let original = server.twin.account_by_address(&bob).await.unwrap().unwrap();
    for _ in 0..2 {
        for request in [
            json!({"command": "account-remove", "address": bob}),
            json!({"command": "account-add", "address": bob, "password": null}),
        ] {
            done(&server, request).await;
        }
        let restored = server.twin.account_by_address(&bob).await.unwrap().unwrap();
        restored_accounts::link(&server.twin, original.id, restored.id).await.unwrap();
        let fields = json!({"addresses": [bob], "forwardings": true});
        let reply = done(&server, lifecycle("address-settings", fields)).await;
        let text = reply.to_string();
        assert!(text.contains("1 queued message for bob@a.test"), "{text}");
    }
}

#[tokio::test]
async fn stuck_journal_report_is_shown_after_its_archive_is_renamed_or_removed() {
    let server = server_with_users().await;
    let journal = |operation, to| json!({"command": "journal", "operation": operation, "to": to});
    done(&server, journal("add", "bob@a.test")).await;
    let day = Duration::from_secs(86_400);
    let mut report = held_for_bob(&server, day * 36_500).await;
    report.envelope.origin = QueuedMessageOrigin::Journal;
    for mail in [report, held_for_bob(&server, day).await] {
        server.twin.enqueue(mail, None, None).await.unwrap();
    }
    for request in [
        json!({"command": "lifecycle", "operation": "account-rename", "from": "bob@a.test", "to": "rob@a.test"}),
        journal("remove", "rob@a.test"),
        json!({"command": "account-remove", "address": "rob@a.test"}),
    ] {
        done(&server, request).await;
        let backlog = crate::journal_backlog(&server.twin, &server.twin).await;
        assert_eq!(Vec::from_iter(backlog.iter().map(|of| of.reports)), [1]);
    }
}

#[tokio::test]
async fn account_renamed_before_the_last_sweep_is_a_doubtful_owner() {
    use mailrook_account_sync::AddressGuard;
    use mailrook_namespaces::BindingWindow;

    let server = server_with_users().await;
    let (directory, holds) = (&*server.handler.directory, server.handler.address_holds());
    mailrook_sieve_store::prepare_name_sweep(directory, 14).await.unwrap();
    let [ann, bob] = ["ann@a.test", "bob@a.test"].map(|it| Address::parse(it).unwrap());
    // The LDAP sync does this before a rename, before its sweep.
    holds.record_owners(vec![bob.clone()]).await.unwrap();
    let window = BindingWindow::read(directory).await.unwrap().unwrap();
    for (address, is_doubtful) in [(&ann, false), (&bob, true)] {
        let record = directory.account_by_address(address).await.unwrap();
        assert_eq!(window.is_doubtful(record.as_deref()), is_doubtful);
    }
    server.handler.name_sweep().run().await.unwrap();
    holds.record_owners(vec![ann]).await.unwrap();
    assert!(BindingWindow::read(directory).await.unwrap().is_none());
}

#[tokio::test]
async fn ldap_guard_sweeps_only_during_an_upgrade() {
    use mailrook_account_sync::AddressGuard;
    use mailrook_namespaces::ScriptNames;
    use mailrook_shared_state::policies;

    let server = server_with_users().await;
    let (directory, sieve) = (&*server.handler.directory, &server.handler.sieve);
    let script = br#"require "fileinto"; fileinto "Other Users/gone@a.test/A";"#;
    sieve.put_shared(None, "before", script).await.unwrap();
    for (level, count) in [(15, 0), (14, 1)] {
        mailrook_sieve_store::prepare_name_sweep(directory, level).await.unwrap();
        server.handler.address_holds().bind_names().await.unwrap();
        let records = policies::list::<ScriptNames>(directory, None).await;
        assert_eq!(records.unwrap().len(), count);
    }
}

#[tokio::test]
async fn raise_from_level_14_opens_the_binding_window_which_doubts_a_renamed_domain() {
    use mailrook_namespaces::BindingWindow;

    let server = server_with_users().await;
    let directory = &*server.handler.directory;
    mailrook_sieve_store::prepare_name_sweep(directory, 13).await.unwrap();
    assert!(BindingWindow::read(directory).await.unwrap().is_none());
    mailrook_sieve_store::prepare_name_sweep(directory, 14).await.unwrap();
    let ann = Address::parse("ann@a.test").unwrap();
    BindingWindow::record_domain_rename(directory, &ann.domain).await.unwrap();
    let window = BindingWindow::read(directory).await.unwrap().unwrap();
    let record = directory.account_by_address(&ann).await.unwrap();
    assert!(window.is_doubtful(record.as_deref()));
}

#[tokio::test]
async fn rename_binds_names_stored_after_a_sweep_in_a_mixed_cluster() {
    use mailrook_store_api::meta::{MetaCommand, PolicySubject};

    let server = server_with_users().await;
    let (directory, sieve) = (&server.handler.directory, &server.handler.sieve);
    let address = |local: &str| Address::parse(&format!("{local}@a.test")).unwrap();
    let rename =
        |from: &str, to: &str| MetaCommand::RenameAccount { from: address(from), to: address(to) };
    let ann = server.twin.account_by_address(&address("ann")).await.unwrap().unwrap().id;
    let script = br#"require "fileinto";
        fileinto "Other Users/ann@a.test/A"; fileinto "Other Users/bob@a.test/B";"#;
    // Bob's name stays unbound, as if an earlier release had added it.
    directory.command(rename("bob", "away")).await.unwrap();
    sieve.put(ann, "s", script, None).await.unwrap();
    directory.command(rename("away", "bob")).await.unwrap();
    let (name, value) = ("subscription-sweep".to_owned(), Some(b"false".to_vec()));
    directory.command(MetaCommand::PutSetting { name, value }).await.unwrap();
    replace_bob(&server).await;
    let warnings = sieve.record_names(PolicySubject::Account(ann), script).await.unwrap();
    assert!(format!("{warnings:?}").contains("still means the account"));
}
