//! A JMAP client that lists the inbox, reads the newest message, and searches.

use std::io;

use mailrook_tests::client::Jmap;
use serde_json::{Value, json};

use super::{INBOX, User, search_word};
use crate::soak::tier::Read;
use crate::soak::{HTTPS_PORT, ensure};

const PAGE: usize = 20;

impl User<'_> {
    pub(super) fn use_jmap(&mut self) -> io::Result<()> {
        let (user, password) = (&self.account.user, &self.account.password);
        let jmap = &mut Jmap::login(HTTPS_PORT, &self.site.certificate, user, password)?;
        let inbox = call(jmap, "Mailbox/query", json!({"filter": {"role": "inbox"}}), "ids")?;
        let page = first_page(jmap, json!({"inMailbox": inbox[0]}))?;
        let (Some(id), Some(blob)) = (page[0]["id"].as_str(), page[0]["blobId"].as_str()) else {
            return ensure(self.ledger.certain(INBOX).is_empty(), "the inbox seems empty");
        };
        let read = Read::begin(self.run, || {
            let request = json!({"ids": [id], "properties": ["header:Content-Type"]});
            Ok(call(jmap, "Email/get", request, "list")?.to_string())
        })?;
        let Some(bytes) = read.finish(jmap.download(blob))? else {
            return Ok(());
        };
        let Some(message) = self.check_read(INBOX, bytes) else {
            return Ok(());
        };
        let seen = vec!["\\Seen".to_owned()];
        self.ledger.flagging(&message.id, seen.clone());
        let update = json!({"update": {id: {"keywords": {"$seen": true}}}});
        let updated = call(jmap, "Email/set", update, "updated")?;
        ensure(updated.get(id).is_some(), format!("{id} was not updated"))?;
        self.ledger.flagged(&message.id, seen, None);
        let word = search_word(&message);
        let hits = first_page(jmap, json!({"text": word}))?;
        ensure(hits[0].is_object(), format!("no hit for {word}"))
    }
}

fn first_page(jmap: &mut Jmap, filter: Value) -> io::Result<Value> {
    let sort = json!([{"property": "receivedAt", "isAscending": false}]);
    let query = json!({"filter": filter, "sort": sort, "limit": PAGE});
    let ids = call(jmap, "Email/query", query, "ids")?;
    let properties = ["id", "blobId", "threadId", "from", "subject", "preview"];
    call(jmap, "Email/get", json!({"ids": ids, "properties": properties}), "list")
}

/// Calls a method, and returns a field that its response must have.
fn call(jmap: &mut Jmap, method: &str, arguments: Value, field: &str) -> io::Result<Value> {
    let mut response = jmap.call(&[(method, arguments)])?.pop().unwrap_or_default();
    match response[field].take() {
        Value::Null => Err(io::Error::other(format!("{method}: {response}"))),
        value => Ok(value),
    }
}
