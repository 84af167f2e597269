//! Clients leave a node before it is serviced.

use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, http},
};

const USER: &str = "user@example.test";

/// Opens an IMAP and an SMTP session.
fn connect(node: &Node) -> (Session, Session) {
    let (mut imap, _) = Session::open(node.port("imap"));
    let said = imap.tagged("a", &format!("LOGIN {USER} secret-of-the-user"));
    assert!(said.contains("a OK"), "{said}");
    let (mut smtp, _) = Session::open(node.port("smtp"));
    assert!(smtp.ask("EHLO client.example").starts_with("250 "));
    (imap, smtp)
}

#[test]
fn sessions_of_a_drained_node_are_closed_after_the_grace_period() {
    let mut machines = Machines::new(2);
    let nodes = &mut machines.nodes;
    nodes[0].done(&["cluster", "init"]);
    nodes[0].serve();
    machines.join(1, 0);
    let nodes = &mut machines.nodes;
    nodes[1].until_ready();
    nodes[0].done(&["domain", "add", "example.test"]);
    let add = ["account", "add", USER, "--password-stdin"];
    let (code, _, said) = nodes[0].run_typing(&add, "secret-of-the-user");
    assert_eq!(code, 0, "{said}");

    let (mut imap, mut smtp) = connect(&nodes[1]);
    nodes[0].done(&["node", "drain", "n2", "--keep-replicas"]);
    nodes[1].until_not_ready("draining");
    let of_imap = || http(nodes[1].port("http"), "/readyz/imap");
    assert_eq!(of_imap(), (404, "not ready: draining\n".to_owned()));
    assert!(imap.tagged("b", "NOOP").contains("b OK"));
    assert!(smtp.ask("NOOP").starts_with("250 "));
    let listed = nodes[0].done(&["node", "list"]);
    assert!(listed.contains("active, no new clients"), "{listed}");
    let shown = nodes[1].done(&["status", "--ready"]);
    assert!(shown.contains("being drained"), "{shown}");

    // A restart changes nothing.
    nodes[1].stop();
    nodes[1].serve();
    wait_until(TIMEOUT, "drained from its start on", || match nodes[1].readiness() {
        Some((503, said)) if said.contains("draining") => Ok(()),
        Some((200, said)) => panic!("{said}"),
        other => Err(format!("{other:?}")),
    })
    .unwrap();

    let (mut imap, mut smtp) = connect(&nodes[1]);
    let drain = ["node", "drain", "n2", "--keep-replicas"];
    nodes[0].done(&[&drain[..], &["--end-sessions-after", "1s"]].concat());
    let (bye, closing) = (imap.line(), smtp.line());
    assert!(bye.starts_with("* BYE ") && bye.contains("please reconnect"), "{bye}");
    assert!(closing.starts_with("421 "), "{closing}");
    // Whoever comes all the same stays.
    let (mut imap, _smtp) = connect(&nodes[1]);
    std::thread::sleep(std::time::Duration::from_millis(2_500));
    assert!(imap.tagged("c", "NOOP").contains("c OK"));

    nodes[1].done(&["node", "undrain", "n2"]);
    nodes[1].until_ready();
    assert!(imap.tagged("d", "NOOP").contains("d OK"));
}
