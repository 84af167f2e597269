//! A user's spam report, from the IMAP command to the next delivery.

use mailrook_test_wait::wait_until;

use crate::{
    by_hand::{Machines, Node, TIMEOUT},
    harness::{Session, failing_dns},
};

const USER: &str = "ann@a.test";
const PASSWORD: &str = "plum-tractor-violin";

/// Sends messages until one arrives in `mailbox`.
fn until_delivered_to(node: &Node, imap: &mut Session, mailbox: &str) {
    let status = format!("STATUS {mailbox} (UIDNEXT)");
    let before = imap.tagged("s", &status);
    let (mut smtp, _) = Session::open(node.port("smtp"));
    smtp.ask("EHLO client.test");
    let mut count = 0;
    wait_until(TIMEOUT, mailbox, || {
        count += 1;
        smtp.ask("MAIL FROM:<shop@b.test>");
        smtp.ask(&format!("RCPT TO:<{USER}>"));
        smtp.ask("DATA");
        let reply = smtp.ask(&format!("From: shop@b.test\r\n\r\n{before}{count}\r\n."));
        (imap.tagged("s", &status) != before).then_some(()).ok_or(reply)
    })
    .unwrap();
}

#[test]
fn report_sends_the_next_message_to_junk_until_it_is_undone() {
    let mut machines = Machines::new(1);
    machines.nodes[0].configure(crate::harness::UNTRUSTED);
    machines.nodes[0].configure("[filter]\ngreylist = \"never\"\n");
    machines.nodes[0].configure(&failing_dns());
    machines.start(1);
    let node = &machines.nodes[0];
    node.done(&["domain", "add", "a.test"]);
    let (code, _, error) = node.run_typing(&["account", "add", USER, "--password-stdin"], PASSWORD);
    assert_eq!(code, 0, "{error}");
    let (mut imap, _) = Session::open(node.port("imap"));
    imap.tagged("a", &format!("LOGIN {USER} {PASSWORD}"));
    until_delivered_to(node, &mut imap, "INBOX");
    for (from, to) in [("INBOX", "Junk"), ("Junk", "INBOX")] {
        for command in [format!("SELECT {from}"), format!("MOVE 1 {to}"), "CLOSE".to_owned()] {
            let response = imap.tagged("a", &command);
            assert!(response.contains("a OK"), "{response}");
        }
        until_delivered_to(node, &mut imap, to);
    }
}
