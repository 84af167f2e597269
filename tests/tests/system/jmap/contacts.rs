//! Contacts across nodes, account moves and restores.

use mailrook_tests::client::{Imap, Jmap};
use mailrook_tests::harness::{Account, Node, mail};
use serde_json::{Map, Value, json};

use super::nodes::Nodes;

const USING: [&str; 2] = ["urn:ietf:params:jmap:core", "urn:ietf:params:jmap:contacts"];

fn call(jmap: &mut Jmap, method: &str, arguments: Value) -> Value {
    jmap.set_using(&USING);
    jmap.call(&[(method, arguments)]).unwrap().remove(0)
}

/// Creates cards with the uids and creation ids `u0`, `u1` and so on. 500 of them are too large for
/// one Raft log entry.
fn create(jmap: &mut Jmap, count: usize) -> Value {
    let card = |uid: &str| json!({"uid": uid, "notes": {"n": {"note": "text ".repeat(200)}}});
    let uids = (0..count).map(|number| format!("u{number}"));
    let create = Map::from_iter(uids.map(|uid| (uid.clone(), card(&uid))));
    let mut set = call(jmap, "ContactCard/set", json!({"create": create}));
    assert_eq!(set["created"].as_object().map(Map::len), Some(count));
    set["created"].take()
}

fn count(jmap: &mut Jmap, filter: Value) -> usize {
    let found = call(jmap, "ContactCard/query", json!({"filter": filter}));
    assert!(found["ids"].is_array(), "{found}");
    found["ids"].as_array().unwrap().len()
}

pub fn cards_are_the_same_at_every_node_and_move_with_the_account(nodes: &Nodes) {
    const ACCOUNT: usize = 3;
    let [mut first, mut second] = [0, 1].map(|node| nodes.jmap(node, ACCOUNT));
    let mut pushes = nodes.jmap(2, ACCOUNT).follow("ContactCard").unwrap();
    let created = create(&mut first, 500);
    assert_eq!(count(&mut second, json!({})), 500);
    let state = call(&mut second, "ContactCard/get", json!({"ids": []}))["state"].take();
    while pushes.next_change().unwrap()["ContactCard"] != state {}

    let user = &nodes.account(ACCOUNT).user;
    let from = nodes.ask(0, &["mailbox", "where", user])["shard"].as_u64();
    let to = format!("shard:{}", from.unwrap() % 2 + 1);
    let moved = nodes.ask(0, &["cluster", "move", user, "--to", &to]);
    assert_eq!(moved["from"].as_u64(), from, "{moved}");

    let id = created["u7"]["id"].as_str().unwrap();
    let update = json!({"update": {id: {"kind": "org"}}});
    call(&mut first, "ContactCard/set", update);
    let since = json!({"sinceState": state});
    let changes = call(&mut second, "ContactCard/changes", since);
    assert_eq!(changes["updated"], json!([id]), "{changes}");
    assert_eq!(count(&mut second, json!({"kind": "individual"})), 499);
}

#[test]
fn restore_adds_missing_contact_cards_and_overwrites_none() {
    let node = Node::start(1).unwrap();
    let Account { user, password } = node.account(0);
    let login = || Jmap::login(node.ports().https, &node.info().ca, user, password).unwrap();
    let run = |arguments: &[&str]| {
        let output = node.command(arguments).unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let mut imap = Imap::login(node.ports().imap, user, password).unwrap();
    let message = mail(0);
    (imap.append_many("INBOX", &[("", message.as_bytes())])).unwrap();
    let mut jmap = login();
    let created = create(&mut jmap, 500);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let (key, to) = (path("backup.key"), path("backup"));
    run(&["backup", "key", &key]);
    run(&["backup", "create", "--to", &to, "--recipient", &key]);

    let id = |uid: &str| created[uid]["id"].as_str().unwrap();
    let set = json!({"update": {id("u1"): {"kind": "org"}}, "destroy": [id("u2"), id("u3")]});
    call(&mut jmap, "ContactCard/set", set);
    let restore = ["restore", "account", user, "--from", &to, "--key", &key];
    for (options, note, cards) in [
        (&["--dry-run"][..], "Missing: 2 contacts.", 498),
        (&["--mailbox", "INBOX"], "whole account: 2 contacts.", 498),
        (&[], "Restored: 2 contacts.", 500),
        (&[], "left unchanged: 1 contact.", 500),
    ] {
        let report = run(&[&restore[..], options].concat());
        assert!(report.contains(note), "{report}");
        assert_eq!(count(&mut login(), json!({})), cards);
    }
    assert_eq!(count(&mut login(), json!({"kind": "org"})), 1);

    run(&["account", "remove", user, "--yes"]);
    let report = run(&restore);
    assert!(report.contains("Restored: 500 contacts."), "{report}");
    assert_eq!(count(&mut login(), json!({"note": "text"})), 500);
}
