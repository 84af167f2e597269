//! A node is killed after each call of a client: the one that it speaks to, or the one that leads the shard of its account.

use mailrook_tests::client::Jmap;
use serde_json::{Value, json};

use super::nodes::{COUNT, Nodes};

const ACCOUNT: usize = 2;

/// Sends, files and removes mail, and loses a node after each step. All states stay what they were, and what was created
/// exists once.
pub fn between_all_calls(nodes: &mut Nodes) {
    let mut client = Client { jmap: nodes.jmap(0, ACCOUNT), node: 0, nodes, losses: 0 };
    let mailboxes = client.call("Mailbox/get", json!({"ids": null}));
    let mailboxes = mailboxes["list"].as_array().unwrap();
    let mailbox = |role: &str| {
        let mut found = mailboxes.iter().filter(|mailbox| mailbox["role"] == role);
        found.next().unwrap()["id"].as_str().unwrap()
    };
    let identities = client.call("Identity/get", json!({"ids": null}));
    let begun = client.call("Email/get", json!({"ids": []}))["state"].clone();

    let name = json!({"create": {"k": {"name": "Projects"}}});
    let projects = client.create("Mailbox/set", name);
    let file = b"Subject: imported\r\n\r\ntext\r\n";
    let blob = client.jmap.upload("message/rfc822", file).unwrap();
    client.lose_a_node();
    let import = json!({"blobId": blob, "mailboxIds": {&*projects: true}});
    let imported = client.create("Email/import", json!({"emails": {"k": import}}));
    let user = client.nodes.account(ACCOUNT).user.clone();
    let draft = json!({
        "mailboxIds": {mailbox("drafts"): true},
        "keywords": {"$draft": true},
        "from": [{"email": user}],
        "to": [{"email": user}],
        "subject": "sent",
        "attachments": [{"blobId": blob, "type": "message/rfc822"}],
        "textBody": [{"partId": "t", "type": "text/plain"}],
        "bodyValues": {"t": {"value": "text"}},
    });
    let sent = client.create("Email/set", json!({"create": {"k": draft}}));
    let submission = json!({"emailId": sent, "identityId": identities["list"][0]["id"]});
    let as_sent = json!({"keywords/$draft": null, "mailboxIds": {mailbox("sent"): true}});
    let submit = json!({"create": {"k": submission}, "onSuccessUpdateEmail": {"#k": as_sent}});
    client.create("EmailSubmission/set", submit);
    let update = json!({"update": {&*imported: {"keywords/$seen": true}}});
    let updated = client.call("Email/set", update);
    assert!(updated["updated"].get(&imported).is_some(), "{updated}");

    // The delivered copy is the third email.
    let changes = client.call("Email/changes", json!({"sinceState": begun}));
    assert_eq!(changes["created"].as_array().unwrap().len(), 3, "{changes}");
    let destroyed = client.call("Email/set", json!({"destroy": [imported]}));
    assert_eq!(destroyed["destroyed"], json!([imported]));
    let emails = client.call("Email/get", json!({"ids": null, "properties": ["subject"]}));
    assert_eq!(emails["list"].as_array().unwrap().len(), 2, "{emails}");
    let after = client.call("Mailbox/get", json!({"ids": null}));
    let after = after["list"].as_array().unwrap();
    assert_eq!(after.len(), mailboxes.len() + 1);

    // Without a key, a request that was answered is new: each of these sends the message again.
    let alarm = [("EmailSubmission/set", json!({"create": {"k": submission}}))];
    client.nodes.leader(ACCOUNT);
    let mut pool = [0, 0, 1].map(|node| client.nodes.jmap(node, ACCOUNT));
    for jmap in &mut pool {
        let answers = jmap.call(&alarm).unwrap();
        assert!(answers[0]["created"]["k"].is_object(), "{answers:?}");
    }
    let all = json!({"ids": null, "properties": ["subject"]});
    let emails = pool[0].call(&[("Email/get", all)]).unwrap().remove(0);
    assert_eq!(emails["list"].as_array().unwrap().len(), 5, "{emails}");
}

struct Client<'n> {
    nodes: &'n mut Nodes,
    jmap: Jmap,
    /// Node that it speaks to.
    node: usize,
    losses: usize,
}

impl Client<'_> {
    /// Calls a method that creates nothing.
    fn call(&mut self, method: &str, arguments: Value) -> Value {
        let mut answers = self.jmap.call(&[(method, arguments)]).unwrap();
        self.lose_a_node();
        answers.remove(0)
    }

    /// Creates the object `k`; returns its id. If the node is lost that has answered, the client does not trust the answer
    /// and asks again.
    fn create(&mut self, method: &str, arguments: Value) -> String {
        let calls = [(method, arguments)];
        let key = self.losses.to_string();
        let answers = self.jmap.call_with_key(&key, &calls).unwrap();
        if self.lose_a_node() {
            assert_eq!(self.jmap.call_with_key(&key, &calls).unwrap(), answers);
        }
        let id = answers[0]["created"]["k"]["id"].as_str();
        id.unwrap_or_else(|| panic!("{answers:?}")).to_owned()
    }

    /// Kills the node that the client speaks to, and the next time the one that leads the account's shard. Returns true if
    /// the client had to go to another one.
    fn lose_a_node(&mut self) -> bool {
        let leader = self.nodes.leader(ACCOUNT);
        let elsewhere = (self.node + 1) % COUNT;
        let before = states(&mut self.nodes.jmap(elsewhere, ACCOUNT));
        self.losses += 1;
        let lost = match self.losses % 2 {
            0 => leader,
            _ => self.node,
        };
        self.nodes.lose(lost);
        let is_cut_off = lost == self.node;
        if is_cut_off {
            self.node = elsewhere;
            self.jmap = self.nodes.jmap(elsewhere, ACCOUNT);
        }
        let after = states(&mut self.nodes.jmap(self.node, ACCOUNT));
        assert_eq!(after, before, "after node {} was lost", lost + 1);
        is_cut_off
    }
}

/// States of all data types.
fn states(jmap: &mut Jmap) -> Vec<Value> {
    let types = [
        "Mailbox/get",
        "Thread/get",
        "Email/get",
        "Identity/get",
        "EmailSubmission/get",
        "Quota/get",
    ];
    let answers = jmap.call(&types.map(|method| (method, json!({"ids": []}))));
    let states = answers.unwrap().into_iter().map(|answer| answer["state"].clone());
    states.inspect(|state| assert!(state.is_string())).collect()
}
