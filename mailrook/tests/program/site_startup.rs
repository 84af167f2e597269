//! Site settings at a node's start: a stored value that prevents the start, and a restore.

use std::fs;

use crate::{
    by_hand::{Machines, Node},
    harness::Session,
};

fn start(node: &mut Node) {
    node.serve();
    node.until_started();
}

fn shows(node: &Node, setting: &str) -> bool {
    node.done(&["config", "show"]).lines().any(|line| line.starts_with(setting))
}

#[test]
fn restored_site_starts_with_its_settings_once_it_has_their_files() {
    let mut machines = Machines::new(2);
    let [backup, key, secret] =
        ["backup", "key", "secret"].map(|name| machines.data(name).display().to_string());
    let [old, new] = &mut machines.nodes[..] else { panic!("two nodes") };
    old.done(&["cluster", "init"]);
    start(old);
    assert!(shows(old, "search_visible_text = true"));
    assert!(!old.run(&["status"]).1.contains("overrides"));

    fs::write(&secret, "password").unwrap();
    let route =
        format!("[{{ domain = '*', host = 'a.test', user = 'u', password_file = '{secret}' }}]");
    let set = |name, value| old.run(&["config", "set", "--yes", name, value]);
    set("outgoing.route", &route);
    set("connections.exempt", "[]");
    set("smtp.client_connections_max", "1");
    let status = old.run(&["status"]).1;
    assert!(status.contains("n1 needs a restart to apply the site settings"), "{status}");
    old.done(&["config", "set", "--yes", "imap.search_visible_text", "false"]);
    old.done(&["backup", "key", &key]);
    old.done(&["backup", "create", "--to", &backup, "--recipient", &key]);
    old.kill();

    fs::remove_file(&secret).unwrap();
    let said = new.done(&["restore", "cluster", "--from", &backup, "--key", &key]);
    assert!(said.contains(&format!("{secret} (outgoing.route.password_file)")), "{said}");
    new.serve();
    assert_eq!(new.end(), Some(1));
    assert!(new.log().contains("The cluster stores outgoing.route."), "{}", new.log());

    fs::write(&secret, "password").unwrap();
    start(new);
    assert!(shows(new, "search_visible_text = false"));
    let (_first, greeting) = Session::open(new.port("smtp"));
    assert!(greeting.starts_with("220 "), "{greeting}");
    let (_, refusal) = Session::open(new.port("smtp"));
    assert!(refusal.starts_with("421 "), "{refusal}");
}
