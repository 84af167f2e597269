//! Alias domains, renames and offboarding, as mail clients and a restore see them.

use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::Session,
};

const PASSWORD: &str = "correct horse";
/// `\0ann@b.test\0correct horse` in Base64.
const ANN_AT_ALIAS: &str = "AGFubkBiLnRlc3QAY29ycmVjdCBob3JzZQ==";

fn done(node: &Node, line: &str) -> String {
    node.done(&Vec::from_iter(line.split(' ')))
}

fn start(machines: &mut Machines) {
    machines.start(1);
    let node = &machines.nodes[0];
    done(node, "domain add a.test");
    for user in ["ann@a.test", "bob@a.test"] {
        let add = ["account", "add", user, "--password-stdin"];
        assert_eq!(node.run_typing(&add, PASSWORD).0, 0);
    }
    done(node, "domain alias add B.test. @a.test");
}

/// Submits a message as Ann, who logs in under the alias domain.
fn submit(node: &Node, from: &str, to: &str) {
    let (mut smtp, _) = Session::open(node.port("submission"));
    for (line, code) in [
        ("EHLO client.test".to_owned(), "250"),
        (format!("AUTH PLAIN {ANN_AT_ALIAS}"), "235"),
        (format!("MAIL FROM:<{from}>"), "250"),
        (format!("RCPT TO:<{to}>"), "250"),
        ("DATA".to_owned(), "354"),
        (format!("From: {from}\r\nTo: {to}\r\n\r\nHello\r\n."), "250"),
    ] {
        let reply = smtp.ask(&line);
        assert!(reply.starts_with(code), "{line}: {reply}");
    }
}

fn await_messages(node: &Node, user: &str, count: u64) {
    wait_until(TIMEOUT, "the mail", || {
        let shown = node.json(&["account", "show", user, "--json"])?;
        let has_arrived = shown["usage"]["messages"] == count;
        has_arrived.then_some(()).ok_or(shown.to_string())
    })
    .unwrap();
}

fn log_in(node: &Node, user: &str) -> Option<Session> {
    let (mut imap, _) = Session::open(node.port("imap"));
    let reply = imap.tagged("a", &format!("LOGIN {user} \"{PASSWORD}\""));
    reply.contains("a OK").then_some(imap)
}

#[test]
fn renamed_addresses_still_receive_mail_and_offboarding_forwards_it() {
    let mut machines = Machines::new(1);
    start(&mut machines);
    let node = &machines.nodes[0];
    assert!(done(node, "domain dns b.test").contains("._domainkey.b.test"));
    assert!(done(node, "domain list").contains("ALIAS OF"));
    submit(node, "ann@b.test", "bob+x@b.test");
    await_messages(node, "bob@a.test", 1);

    done(node, "share add bob@a.test anyone read --mailbox INBOX");
    let said = done(node, "domain rename a.test c.test --dry-run");
    assert!(said.starts_with("2 accounts and 1 alias would"), "{said}");
    done(node, "rule add --recipient old@a.test --action reject");
    let (code, _, said) = node.run(&["domain", "rename", "a.test", "c.test"]);
    assert!(code == 2 && said.contains("rules refer to a.test"), "{said}");
    let said = done(node, "domain rename a.test c.test --yes");
    assert!(said.contains("._domainkey.c.test"), "{said}");
    assert!(done(node, "domain rename a.test c.test").starts_with("Nothing changed"));
    let listed = log_in(node, "ann@a.test").unwrap().tagged("b", "LIST \"\" *");
    assert!(listed.contains("bob@c.test"), "{listed}");
    done(node, "account rename bob@c.test rob@c.test");
    submit(node, "ann@a.test", "bob@a.test");
    await_messages(node, "rob@c.test", 2);

    done(node, "account add eve@c.test --no-password");
    let said = done(
        node,
        "account offboard rob@c.test --forward-to eve@c.test --auto-reply Gone --hand-over-to ann@c.test --yes",
    );
    assert!(said.contains("the alias bob@c.test"), "{said}");
    assert!(log_in(node, "rob@c.test").is_none());
    submit(node, "ann@c.test", "bob@b.test");
    await_messages(node, "rob@c.test", 3);
    await_messages(node, "eve@c.test", 1);
    await_messages(node, "ann@c.test", 1);
    let listed = log_in(node, "ann@c.test").unwrap().tagged("b", "LIST \"\" *");
    assert!(listed.contains("rob@c.test/Sent"), "{listed}");
}

/// Creates a backup, and returns the arguments that select it.
fn back_up(machines: &Machines) -> [String; 6] {
    let [backup, key] = ["backup", "key"].map(|name| machines.data(name).display().to_string());
    let node = &machines.nodes[0];
    node.done(&["backup", "key", &key]);
    node.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    let list = node.json(&["backup", "list", "--from", &backup, "--json"]);
    let list = list.unwrap();
    let snapshot = list["snapshots"][0]["id"].as_str().unwrap();
    ["--from", &backup, "--key", &key, "--at", snapshot].map(str::to_owned)
}

#[test]
#[ignore = "needs --system"]
fn restore_uses_the_new_name_of_a_renamed_domain() {
    let mut machines = Machines::new(1);
    start(&mut machines);
    let node = &machines.nodes[0];
    submit(node, "ann@a.test", "bob@a.test");
    await_messages(node, "bob@a.test", 1);
    done(node, "alias add info@a.test bob@b.test");
    done(node, "alias senders info@a.test local");
    let from = back_up(&machines);
    let from = from.each_ref().map(String::as_str);

    done(node, "domain rename a.test c.test");
    for what in [["account", "bob@c.test"], ["domain", "a.test"]] {
        done(node, "account remove bob@c.test --yes");
        if what[0] == "domain" {
            done(node, "domain alias remove b.test --yes");
        }
        node.done(&[&["restore"][..], &what, &from].concat());
        await_messages(node, "bob@c.test", 1);
        let aliases = node.json(&["alias", "list", "--json"]).unwrap();
        let expected = serde_json::json!([
            {"alias": "info@c.test", "targets": ["bob@c.test"], "senders": ["local"]},
            {"alias": "postmaster@c.test", "targets": ["ann@c.test"], "is_default": true}
        ]);
        assert_eq!(aliases, expected, "{what:?}");
    }
    assert!(log_in(node, "bob@b.test").is_some());
}

#[test]
#[ignore = "needs --system"]
fn domain_restore_recreates_rules_before_accounts() {
    let mut machines = Machines::new(1);
    start(&mut machines);
    let node = &machines.nodes[0];
    for line in [
        "rule add --sender spam@far.test --action reject --domain a.test",
        "account send-as add ann@a.test bob@a.test",
        "alias add staff@a.test ann@a.test",
        "share add bob@a.test staff@a.test read --mailbox INBOX",
    ] {
        done(node, line);
    }
    let from = back_up(&machines);
    let from = from.each_ref().map(String::as_str);
    for line in [
        "account remove ann@a.test --yes",
        "account remove bob@a.test --yes",
        "domain alias remove b.test --yes",
        "domain remove a.test --yes",
    ] {
        done(node, line);
    }
    let said = node.done(&[&["restore", "domain", "a.test"][..], &from].concat());
    let (before, after) = said.split_once("Compared with the account").unwrap();
    assert!(before.contains("Restored: rule"), "{said}");
    assert!(!after.contains("rule"), "{said}");
    let grant = "Restored: send-as grant of bob@a.test for ann@a.test.";
    assert!(after.contains(grant), "{said}");
    let share = "Restored: share of INBOX of bob@a.test for staff@a.test";
    assert!(after.contains(share), "{said}");
    assert!(said.contains("account bob@a.test as it was"), "{said}");
    assert!(after.contains("\nTotal for a.test: "), "{said}");
}
