//! A mailbox that is shared at one node, used at a second, and revoked by IMAP at a third.

use std::time::Duration;

use mailrook_tests::{
    client::{Imap, Jmap},
    harness::wait_until,
};
use serde_json::{Value, json};

use super::nodes::Nodes;

const MAIL: &str = "urn:ietf:params:jmap:mail";
const SUBMISSION: &str = "urn:ietf:params:jmap:submission";
const OWNER: &str = "urn:ietf:params:jmap:principals:owner";
const USING: [&str; 5] = [
    "urn:ietf:params:jmap:core",
    MAIL,
    SUBMISSION,
    "urn:ietf:params:jmap:mail:share",
    "urn:ietf:params:jmap:sieve",
];
const MESSAGE: &str = "Subject: offer\r\n\r\nTen towels.\r\n";

fn call(jmap: &mut Jmap, method: &str, arguments: Value) -> Value {
    jmap.call(&[(method, arguments)]).unwrap().remove(0)
}

/// Reads the session object until it has this many accounts. A slow node serves an earlier list.
fn session_with(jmap: &mut Jmap, accounts: usize) -> Value {
    let mut session = Value::Null;
    let listed = wait_until(Duration::from_secs(60), "the list of accounts", || {
        session = jmap.session().unwrap();
        session["accounts"].as_object().unwrap().len() == accounts
    });
    listed.unwrap();
    session
}

pub fn a_guest_sees_only_the_shared_mailbox_until_it_is_revoked(nodes: &Nodes) {
    let (alice, bob) = (nodes.account(3), nodes.account(2));
    let (mut owner, mut guest) = (nodes.jmap(0, 3), nodes.jmap(1, 2));
    owner.set_using(&USING);
    guest.set_using(&USING);
    let unshared = guest.session().unwrap();
    let own = unshared["primaryAccounts"][MAIL].as_str().unwrap();
    let principal = &unshared["accounts"][own]["accountCapabilities"][OWNER]["principalId"];
    let shared = owner.session().unwrap()["primaryAccounts"][MAIL].take();
    let shared = shared.as_str().unwrap();

    let rights = json!({"mayReadItems": true, "mayAddItems": true, "maySetSeen": true});
    let offers = json!({"name": "Offers", "shareWith": {principal.as_str().unwrap(): rights}});
    let create = json!({"create": {"offers": offers, "private": {"name": "Private"}}});
    let mailboxes = call(&mut owner, "Mailbox/set", create)["created"].take();
    let import = |jmap: &mut Jmap, mailbox: &str| {
        let blob = jmap.upload("message/rfc822", MESSAGE.as_bytes()).unwrap();
        let email = json!({"blobId": blob, "mailboxIds": [mailboxes[mailbox]["id"]]});
        let imported = call(jmap, "Email/import", json!({"emails": {"k": email}}));
        let id = imported["created"]["k"]["id"].as_str();
        id.unwrap_or_else(|| panic!("{imported}")).to_owned()
    };
    let private = import(&mut owner, "private");

    let session = session_with(&mut guest, 2);
    assert_ne!(session["state"], unshared["state"]);
    let account = &session["accounts"][shared];
    assert_eq!(account["name"], alice.user);
    assert_eq!(account["isPersonal"], false);
    assert_eq!(account["accountCapabilities"].get(SUBMISSION), None);
    guest.set_account(shared);
    let offer = import(&mut guest, "offers");
    let found = call(&mut guest, "Email/query", json!({}));
    assert_eq!(found["ids"], json!([offer]));
    // Both messages have the word, and they share an index.
    let filter = json!({"text": "towel"});
    let found = call(&mut guest, "Email/query", json!({"filter": filter}));
    assert_eq!(found["ids"], json!([offer]));
    let snippets =
        call(&mut guest, "SearchSnippet/get", json!({"filter": filter, "emailIds": [private]}));
    assert_eq!(snippets["notFound"], json!([private]));
    assert_eq!(guest.download(&offer).unwrap(), MESSAGE.as_bytes());
    let refusal = guest.download(&private).unwrap_err().to_string();
    assert!(refusal.contains("404"), "{refusal}");
    for method in ["Identity/get", "EmailSubmission/get", "SieveScript/get"] {
        let refusal = call(&mut guest, method, json!({}));
        assert_eq!(refusal["type"], "accountNotSupportedByMethod", "{method}");
    }

    let mut imap = Imap::login(nodes.ports(2).imap, &alice.user, &alice.password).unwrap();
    let acl = imap.ok("GETACL Offers").unwrap().lines().concat().replace('"', "");
    assert!(acl.contains(&format!("{} lrsi", bob.user)), "{acl}");
    imap.ok(&format!("DELETEACL Offers {}", bob.user)).unwrap();
    let refusal = call(&mut guest, "Email/get", json!({"ids": [offer]}));
    assert_eq!(refusal["type"], "accountNotFound");
    let refusal = guest.download(&offer).unwrap_err().to_string();
    assert!(refusal.contains("404"), "{refusal}");
    assert_eq!(session_with(&mut guest, 1)["state"], unshared["state"]);

    // The other tests find the account as it was.
    let destroy = ["offers", "private"].map(|mailbox| &mailboxes[mailbox]["id"]);
    let destroy = json!({"destroy": destroy, "onDestroyRemoveEmails": true});
    let destroyed = call(&mut owner, "Mailbox/set", destroy);
    assert_eq!(destroyed["notDestroyed"], Value::Null);
}
