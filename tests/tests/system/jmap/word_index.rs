//! The word index in a cluster. A front end has none of its own.

use std::{fs, time::Duration};

use mailrook_tests::{
    client::{Imap, Jmap},
    cluster::View,
    harness::{Account, Node, NodeOptions, http_get, wait_until},
};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(120);
const MESSAGE: &str = "Subject: offer\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
                       --b\r\n\r\nTen towels.\r\n\
                       --b\r\nContent-Type: application/rtf; name=terms.rtf\r\n\r\n\
                       {\\rtf1 Invoices are payable monthly}\r\n--b--\r\n";

/// Starts `nodes` replicas and then a front end, with one message.
fn start(nodes: u16) -> Node {
    let options = NodeOptions { nodes, fronts: 1, accounts: 1, ..NodeOptions::default() };
    let site = Node::start_with(options).unwrap();
    let Account { user, password } = site.account(0);
    let mut imap = Imap::login(site.ports().imap, user, password).unwrap();
    imap.append("INBOX", "", MESSAGE.as_bytes()).unwrap();
    site
}

/// Returns the number of results, and whether they are complete.
fn search(site: &Node, node: usize, text: &str) -> Option<(usize, bool)> {
    let Account { user, password } = site.account(0);
    let port = site.info().nodes[node].ports.https;
    let mut jmap = Jmap::login(port, &site.info().ca, user, password).ok()?;
    let query = ("Email/query", json!({"filter": {"text": text}}));
    let found = jmap.call(&[query]).ok()?.remove(0);
    Some((found["ids"].as_array()?.len(), found.get("isIndexing").is_none()))
}

/// Checks the first result of each search that claims to be complete.
fn assert_attachment_is_found(site: &Node, node: usize) {
    for (text, count) in
        [("towel invoice", 1), ("\"payable monthly\"", 1), ("\"monthly payable\"", 0)]
    {
        let mut found = None;
        wait_until(TIMEOUT, "a complete result", || {
            found = search(site, node, text);
            matches!(found, Some((_, true)))
        })
        .unwrap();
        assert_eq!(found, Some((count, true)), "{text} at node {node}");
    }
}

/// Waits until a node has indexed the message exactly once.
fn await_index(site: &Node, node: usize) {
    wait_until(TIMEOUT, "the word index", || {
        http_get(site.info().nodes[node].ports.http, "/metrics").is_ok_and(|page| {
            page.contains("\nmailrook_word_index_messages_total 1\n")
                && page.contains("\nmailrook_word_index_backlog 0\n")
        })
    })
    .unwrap();
}

/// Checks that IMAP's `BODY` and `TEXT` have the results of JMAP's quoted search, in the commands of
/// iOS Mail, Thunderbird and Roundcube.
fn assert_imap_agrees_with_jmap(site: &Node, node: usize) {
    let Account { user, password } = site.account(0);
    let mut imap = Imap::login(site.info().nodes[node].ports.imap, user, password).unwrap();
    imap.ok("EXAMINE INBOX").unwrap();
    for (text, count) in [
        ("invoices", 1),
        ("invoice", 0),
        ("päyable monthly", 1),
        ("monthly payable", 0),
        ("ten-towels", 1),
    ] {
        let text = format!("\"{text}\"");
        assert_eq!(search(site, node, &text), Some((count, true)), "{text}");
        for (keys, expected) in [
            (format!("1:* OR FROM {text} OR SUBJECT {text} BODY {text} NOT DELETED"), count),
            (format!("UNDELETED BODY {text}"), count),
            (format!("ALL UNDELETED TEXT {text}"), count),
            (format!("NOT BODY {text}"), 1 - count),
        ] {
            let reply = imap.ok(&format!("UID SEARCH CHARSET UTF-8 {keys}")).unwrap();
            assert_eq!(reply.search().len(), expected, "{keys} at node {node}");
        }
    }
}

#[test]
fn new_attachment_is_found_at_a_front_end() {
    let site = start(1);
    assert_attachment_is_found(&site, 1);
    for node in [1, 0] {
        assert_imap_agrees_with_jmap(&site, node);
    }
}

#[test]
#[ignore = "needs --long"]
fn failover_needs_no_indexing() {
    let mut site = start(3);
    for node in 0..3 {
        await_index(&site, node);
    }
    let place = site.json_at(0, &["mailbox", "where", &site.account(0).user]);
    let shard = u32::try_from(place.unwrap()["shard"].as_u64().unwrap()).unwrap();
    let view = View::of(&site.json_at(0, &["status"]).unwrap()).unwrap();
    let number = view.leader_of(shard).unwrap().trim_start_matches("node");
    let leader = number.parse::<usize>().unwrap() - 1;
    site.kill_node(leader).unwrap();
    assert_attachment_is_found(&site, 3);
    for node in (0..3).filter(|node| *node != leader) {
        assert_attachment_is_found(&site, node);
        assert_imap_agrees_with_jmap(&site, node);
        await_index(&site, node);
    }
}

#[test]
#[ignore = "needs --long"]
fn deleted_replica_takes_its_word_index_along() {
    let site = start(3);
    for node in 0..3 {
        await_index(&site, node);
    }
    let has_index = |node: &usize| {
        let dir = site.info().config[*node].with_file_name("store").join("words");
        fs::read_dir(dir).unwrap().next().is_some()
    };
    assert_eq!((0..3).filter(has_index).count(), 3);
    let output = site.command(&["cluster", "set", "--replicas", "1", "--yes"]).unwrap();
    assert!(output.status.success(), "{output:?}");
    wait_until(TIMEOUT, "a single index", || (0..3).filter(has_index).count() == 1).unwrap();
    for node in 0..4 {
        assert_attachment_is_found(&site, node);
    }
}
