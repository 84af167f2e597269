//! Search through a front end, which has no index of its own.

use mailrook_tests::{
    client::{Imap, Jmap},
    harness::{Account, Node, NodeOptions},
};
use serde_json::json;

const MESSAGE: &str = "Subject: offer\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
                       --b\r\n\r\nTen towels.\r\n\
                       --b\r\nContent-Type: application/rtf; name=terms.rtf\r\n\r\n\
                       {\\rtf1 Invoices are payable monthly}\r\n--b--\r\n";

#[test]
fn new_attachment_is_found_at_a_front_end_at_feature_level_14() {
    let level = ("MAILROOK_FEATURE_LEVEL_MAX".to_owned(), "14".to_owned());
    let options = NodeOptions {
        fronts: 1,
        accounts: 1,
        environment: [level].into(),
        ..NodeOptions::default()
    };
    let site = Node::start_with(options).unwrap();
    let Account { user, password } = site.account(0);
    let mut imap = Imap::login(site.ports().imap, user, password).unwrap();
    imap.append("INBOX", "", MESSAGE.as_bytes()).unwrap();
    // The front end is first, so that its search does the indexing.
    for node in [1, 0] {
        let port = site.info().nodes[node].ports.https;
        let mut jmap = Jmap::login(port, &site.info().ca, user, password).unwrap();
        for (text, count) in [
            ("towel invoice", 1),
            ("\"payable monthly\"", 1),
            ("\"monthly payable\"", 0),
        ] {
            let query = ("Email/query", json!({"filter": {"text": text}}));
            let found = jmap.call(&[query]).unwrap().remove(0);
            assert_eq!(
                found["ids"].as_array().map(Vec::len),
                Some(count),
                "{text}: {found}"
            );
            assert_eq!(found.get("isIndexing"), None);
        }
    }
}
