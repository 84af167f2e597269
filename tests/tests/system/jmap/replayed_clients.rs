//! Requests by which aerc 0.20, meli 0.8.11 and Bulwark 1.6 send mail. Debian 12 and conda-forge have no such versions.

use mailrook_tests::client::Jmap;
use serde_json::{Value, json};

use super::nodes::Nodes;

const ACCOUNT: usize = 0;

/// Each client sends a message to the user, who then has it in the inbox and in Sent.
pub fn send_mail(nodes: &Nodes) {
    let mut user = User::new(nodes);
    let address = json!({"email": user.address});

    // aerc imports and submits in one request.
    let import = user.import("aerc");
    let envelope = json!({"mailfrom": address, "rcptTo": [address]});
    let submit = user.submit(json!({"emailId": "#draft", "envelope": envelope}));
    let responses = user.jmap.call(&[import, submit]).unwrap();
    user.assert_sent("aerc", &responses);

    // meli panics without the old state, and ignores the response to its submission.
    let import = user.import("meli");
    let imported = user.jmap.call(&[import]).unwrap().remove(0);
    assert!(imported["oldState"].is_string(), "{imported}");
    let email = &imported["created"]["draft"]["id"];
    let submit = user.submit(json!({"emailId": email, "envelope": null, "undoStatus": "final"}));
    let responses = user.jmap.call(&[submit]).unwrap();
    user.assert_sent("meli", &responses);

    // Bulwark leaves submission out of `using`.
    user.jmap.set_using(&["urn:ietf:params:jmap:core", "urn:ietf:params:jmap:mail"]);
    let import = user.import("bulwark");
    let submit = user.submit(json!({"emailId": "#draft"}));
    let responses = user.jmap.call(&[import, submit]).unwrap();
    user.assert_sent("bulwark", &responses);
}

type Call = (&'static str, Value);

struct User {
    jmap: Jmap,
    address: String,
    identity: Value,
    mailboxes: Value,
}

impl User {
    fn new(nodes: &Nodes) -> User {
        let mut jmap = nodes.jmap(1, ACCOUNT);
        let calls = [("Identity/get", json!({})), ("Mailbox/get", json!({}))];
        let mut responses = jmap.call(&calls).unwrap();
        User {
            jmap,
            address: nodes.account(ACCOUNT).user.clone(),
            identity: responses[0]["list"][0]["id"].take(),
            mailboxes: responses[1]["list"].take(),
        }
    }

    fn mailbox(&self, role: &str) -> &str {
        let mut all = self.mailboxes.as_array().unwrap().iter();
        let found = all.find(|mailbox| mailbox["role"] == role);
        found.unwrap()["id"].as_str().unwrap()
    }

    /// Uploads a message, and returns the call that makes it a draft.
    fn import(&mut self, subject: &str) -> Call {
        let to = &self.address;
        let message = format!("From: {to}\r\nTo: {to}\r\nSubject: {subject}\r\n\r\ntext\r\n");
        let blob = self.jmap.upload("application/json", message.as_bytes());
        let draft = json!({
            "blobId": blob.unwrap(),
            "mailboxIds": {self.mailbox("drafts"): true},
            "keywords": {"$draft": true, "$seen": true},
        });
        ("Email/import", json!({"emails": {"draft": draft}}))
    }

    fn submit(&self, mut submission: Value) -> Call {
        submission["identityId"] = self.identity.clone();
        let as_sent = json!({
            "keywords/$draft": null,
            (format!("mailboxIds/{}", self.mailbox("drafts"))): null,
            (format!("mailboxIds/{}", self.mailbox("sent"))): true,
        });
        let set = json!({"create": {"s": submission}, "onSuccessUpdateEmail": {"#s": as_sent}});
        ("EmailSubmission/set", set)
    }

    fn assert_sent(&mut self, subject: &str, responses: &[Value]) {
        for (role, count) in [("inbox", 1), ("sent", 1), ("drafts", 0)] {
            let filter = json!({"inMailbox": self.mailbox(role), "subject": subject});
            let query = ("Email/query", json!({"filter": filter}));
            let found = self.jmap.call(&[query]).unwrap();
            let found = found[0]["ids"].as_array().unwrap().len();
            assert_eq!(found, count, "{subject} in {role}: {responses:?}");
        }
    }
}
