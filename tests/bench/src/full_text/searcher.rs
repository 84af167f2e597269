//! A client that searches for one word: by JMAP at Mailrook, and by IMAP at Dovecot.

use std::io;

use mailrook_tests::client::{Imap, wire_error};
use serde_json::{Value, json};

use crate::jmap::client::Jmap;
use crate::marked_mail::Word;
use crate::system::System;

/// Results that a client shows at once.
const PAGE: usize = 50;

/// A session of the first account. Each search must find the expected number of messages.
pub(super) struct Searcher {
    connection: Connection,
    messages: usize,
}

enum Connection {
    Imap(Imap),
    Jmap(Jmap),
}

impl Searcher {
    /// Logs in, and opens the mailbox, which has this many messages.
    pub(super) fn open(system: &System, messages: usize) -> io::Result<Self> {
        let connection = if let Some(node) = system.mailrook() {
            let mut jmap = Jmap::connect(
                node.ports().https,
                &node.info().ca,
                "/jmap/session",
                node.account(0),
            )?;
            jmap.call(&[query(Value::Null)])?.response(0)?;
            Connection::Jmap(jmap)
        } else {
            let mut imap = system.imap(0)?;
            imap.ok("EXAMINE INBOX")?;
            // Mailrook has listed the messages, and has opened its word index at startup.
            imap.ok("UID SEARCH ALL")?;
            imap.ok("UID SEARCH TEXT qqzzqqzz")?;
            Connection::Imap(imap)
        };
        Ok(Self { connection, messages })
    }

    /// Finds all messages with the word.
    pub(super) fn find_all(&mut self, word: Word) -> io::Result<()> {
        let found = match &mut self.connection {
            Connection::Imap(imap) => search(imap, word)?.len(),
            Connection::Jmap(jmap) => {
                let arguments = json!({"filter": {"text": word.text}, "calculateTotal": true});
                let answer = jmap.call(&[("Email/query", arguments)])?;
                answer.response(0)?["total"].as_u64().unwrap_or(0) as usize
            }
        };
        check(word, found, word.uids(self.messages).len())
    }

    /// Lists the newest messages with the word, without snippets.
    pub(super) fn first_page(&mut self, word: Word) -> io::Result<()> {
        let listed = match &mut self.connection {
            Connection::Imap(imap) => {
                let uids = search(imap, word)?;
                let page: Vec<_> = uids.iter().rev().take(PAGE).map(u32::to_string).collect();
                let set = page.join(",");
                imap.ok(&format!("UID FETCH {set} (FLAGS INTERNALDATE RFC822.SIZE ENVELOPE)"))?;
                page.len()
            }
            Connection::Jmap(jmap) => {
                let get = json!({
                    "#ids": {"resultOf": "0", "name": "Email/query", "path": "/ids"},
                    "properties": ["keywords", "receivedAt", "size", "from", "to", "cc", "subject"],
                });
                let answer = jmap.call(&[query(json!({"text": word.text})), ("Email/get", get)])?;
                answer.response(1)?["list"].as_array().map_or(0, Vec::len)
            }
        };
        check(word, listed, word.uids(self.messages).len().min(PAGE))
    }
}

fn query(filter: Value) -> (&'static str, Value) {
    let sort = json!([{"property": "receivedAt", "isAscending": false}]);
    let arguments = json!({"filter": filter, "sort": sort, "collapseThreads": true, "limit": PAGE});
    ("Email/query", arguments)
}

fn search(imap: &mut Imap, word: Word) -> io::Result<Vec<u32>> {
    Ok(imap.ok(&format!("UID SEARCH TEXT {}", word.text))?.search())
}

fn check(word: Word, found: usize, expected: usize) -> io::Result<()> {
    if found != expected {
        return Err(wire_error(format!("`{}` found {found} messages, not {expected}", word.text)));
    }
    Ok(())
}
