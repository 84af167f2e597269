//! A site with a cold tier in a shared directory, its mail, and its clients.

use std::{
    collections::BTreeMap, fs, ops::Range, os::unix::fs::PermissionsExt, path::PathBuf,
    process::Command,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use chrono::{TimeDelta, Timelike, Utc};
use mailrook_test_wait::wait_until;
use serde_json::{Value, json};

use crate::{
    backup_kills::PASSWORD,
    by_hand::{Machines, TIMEOUT},
    harness::{HeldPorts, Session, files_below, http, try_http},
    recover::site::{Site, USERS},
};

/// Length of an attachment that spans three chunks.
pub const LARGE_LEN: usize = 400_000;
/// A PDF with the word "garcia".
const DOCUMENT: &str = "../store/extract/tests/documents/letter.pdf";
const MAIL: &str = "urn:ietf:params:jmap:mail";

pub struct ColdSite {
    pub site: Site,
    /// Inbox of each user, in order.
    pub mail: BTreeMap<&'static str, Vec<Letter>>,
    /// Ports of JMAP, by node.
    web: HeldPorts,
}

/// A message of plain text, base64 text, and an attachment.
pub struct Letter {
    pub text: String,
    pub file: Vec<u8>,
}

/// JMAP client that acts as a reverse proxy, and so needs no TLS.
pub struct Jmap {
    port: u16,
    login: String,
    account: String,
}

impl ColdSite {
    /// Configures so many machines, and starts none.
    pub fn new(machines: u16, delete_after: &str) -> ColdSite {
        let (site, web) = (Site::new(Machines::new(machines), true), HeldPorts::take(machines));
        let mut cold = ColdSite { site, mail: BTreeMap::new(), web };
        let to = cold.tier();
        fs::create_dir(&to).unwrap();
        fs::set_permissions(&to, fs::Permissions::from_mode(0o777)).unwrap();
        // The last table is `[backup]`. No scheduled snapshot may fall into the test.
        let hour = (Utc::now() + TimeDelta::hours(12)).hour();
        let settings = format!(
            "at = \"{hour:02}:00\"\n[connections]\nhttp_proxies = [\"127.0.0.1\"]\n\
             [imap]\nsearch_visible_text = true\nbody_cache = \"0B\"\n\
             [cold]\nto = {to:?}\nafter = \"1s\"\ndelete_after = \"{delete_after}\"\n"
        );
        for (port, node) in (cold.web.base..).zip(&mut cold.site.machines.nodes) {
            node.keeps_root = true;
            let listen = format!("[listen]\nweb = [\"127.0.0.1:{port}\"]");
            let config = fs::read_to_string(node.config()).unwrap().replace("[listen]", &listen);
            fs::write(node.config(), config + &settings).unwrap();
        }
        cold
    }

    /// Creates both accounts, each with a small and a large attachment, and the first with a
    /// document. No snapshot holds them yet.
    pub fn store_mail(&mut self) {
        let node = self.site.node();
        node.until_ready();
        node.done(&["domain", "add", "example.test"]);
        for user in USERS {
            let added = node.run_typing(&["account", "add", user, "--password-stdin"], PASSWORD);
            assert_eq!(added.0, 0, "{added:?}");
        }
        // A new site takes its first snapshot by itself.
        node.retry(&["backup", "create"]);
        for user in USERS {
            self.append(user, Letter::new(&noise(&format!("small {user}"), 6_000)));
            self.append(user, Letter::new(&noise(&format!("large {user}"), LARGE_LEN)));
        }
        self.append(USERS[0], Letter::new(&fs::read(DOCUMENT).unwrap()));
    }

    /// Adds a message to an inbox, and returns its number.
    pub fn append(&mut self, user: &'static str, letter: Letter) -> usize {
        let text = &letter.text;
        ok(&mut self.imap(user), &format!("APPEND INBOX {{{}+}}\r\n{text}", text.len()));
        let inbox = self.mail.entry(user).or_default();
        inbox.push(letter);
        inbox.len()
    }

    pub fn tier(&self) -> PathBuf {
        self.site.machines.data("cold")
    }

    /// Key file of the backup.
    pub fn key(&self) -> String {
        self.site.machines.data("backup.key").display().to_string()
    }

    /// Lists the packs, without unfinished uploads.
    pub fn packs(&self) -> Vec<PathBuf> {
        let folder = self.tier().join("packs");
        let mut packs = if folder.exists() { files_below(&folder) } else { Vec::new() };
        packs.retain(|pack| !pack.file_name().unwrap().to_string_lossy().contains('.'));
        packs
    }

    /// Runs `work` while the directory is renamed away.
    pub fn without_tier(&mut self, work: impl FnOnce(&mut ColdSite)) {
        let (tier, away) = (self.tier(), self.site.machines.data("away"));
        fs::rename(&tier, &away).unwrap();
        work(self);
        assert!(!tier.exists(), "a node has created the tier anew");
        fs::rename(away, tier).unwrap();
    }

    /// Waits until a complete `cold status` meets the condition, and returns it.
    #[track_caller]
    pub fn until(&self, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
        wait_until(TIMEOUT, what, || {
            let (_, printed, said) = self.site.node().run(&["cold", "status", "--json"]);
            let status: Value = serde_json::from_str(&printed).unwrap_or_default();
            let is_done = status["is_complete"] == true && is_reached(&status);
            is_done.then_some(status).ok_or(printed + &said)
        })
        .unwrap()
    }

    /// Waits until all attachments of [`ColdSite::store_mail`] are cold.
    pub fn until_moved(&self) {
        let bytes = incompressible_bytes(self.mail.values().flat_map(|inbox| inbox.iter().take(3)));
        self.until("the move", |status| status["cold_bytes"].as_u64() >= Some(bytes));
    }

    /// Lower bound of the stored size of all attachments.
    pub fn attachment_bytes(&self) -> u64 {
        incompressible_bytes(self.mail.values().flatten())
    }

    /// Problems in `status`, as JSON.
    pub fn problems(&self) -> String {
        let printed = self.site.node().run(&["status", "--json"]).1;
        serde_json::from_str::<Value>(&printed).unwrap_or_default()["problems"].to_string()
    }

    /// Value of a metric on the node that has the clients.
    pub fn metric(&self, name: &str) -> f64 {
        let page = http(self.site.node().port("http"), "/metrics").1;
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect(name).parse().unwrap()
    }

    /// Waits until these nodes have indexed all mail and its documents.
    pub fn until_indexed(&self, nodes: Range<usize>) {
        for node in &self.site.machines.nodes[nodes] {
            // A new replica's backlog appears a moment after its mail.
            let mut streak = 0;
            wait_until(TIMEOUT, "an empty index backlog", || {
                let page = try_http(node.port("http"), "/metrics").unwrap_or_default().1;
                let is_empty = page.contains("\nmailrook_word_index_backlog 0\n")
                    && !page.contains("\nmailrook_word_index_messages_total 0\n");
                streak = if is_empty { streak + 1 } else { 0 };
                let lines = page.lines().filter(|line| line.starts_with("mailrook_word_index"));
                (streak >= 20).then_some(()).ok_or_else(|| format!("{:?}", Vec::from_iter(lines)))
            })
            .unwrap();
        }
    }

    /// Waits until JMAP and IMAP find a word that only the document has.
    pub fn until_document_is_found(&self) {
        let (jmap, mut imap) = (self.jmap(USERS[0]), self.imap(USERS[0]));
        wait_until(TIMEOUT, "the document's word", || {
            let found = jmap.call("Email/query", json!({"filter": {"text": "garcia"}}));
            let searched = ok(&mut imap, "SEARCH BODY garcia");
            let is_found = found["ids"][0].is_string() && searched.contains("* SEARCH 3\r\n");
            is_found.then_some(()).ok_or(format!("{found} {searched}"))
        })
        .unwrap();
    }

    /// Compression leaves noise as it is, so an unencrypted pack would contain its bytes.
    pub fn assert_packs_are_encrypted(&self) {
        let packs: Vec<u8> = self.packs().iter().flat_map(|pack| fs::read(pack).unwrap()).collect();
        assert!(packs.len() > 2 * LARGE_LEN);
        for letter in &self.mail[USERS[0]][..2] {
            let sample = &letter.file[1_000..1_016];
            assert!(!packs.windows(sample.len()).any(|window| window == sample));
        }
    }

    /// Reads each message by IMAP, POP3 and JMAP, and its attachment by JMAP.
    pub fn assert_mail_is_exact(&self, user: &str) {
        let (mut imap, mut pop3, jmap) = (self.imap(user), self.pop3(user), self.jmap(user));
        let ids = jmap.ids_of(&self.mail[user]);
        let request = json!({"ids": ids, "properties": ["blobId", "attachments"]});
        let emails = jmap.call("Email/get", request);
        for (index, Letter { text, file }) in self.mail[user].iter().enumerate() {
            let (number, email) = (index + 1, &emails["list"][index]);
            let fetched = ok(&mut imap, &format!("FETCH {number} BODY.PEEK[]"));
            assert!(fetched.contains(&format!("{{{}}}\r\n{text})", text.len())), "{number}");
            assert!(pop3_text(&mut pop3, &format!("RETR {number}")) == *text, "{number}");
            assert!(jmap.download(&email["blobId"]).1 == text.as_bytes(), "{email}");
            assert!(jmap.download(&email["attachments"][0]["blobId"]).1 == *file, "{email}");
        }
        assert!(pop3.ask("QUIT").starts_with("+OK"));
    }

    /// Logs in, and selects the inbox.
    pub fn imap(&self, user: &str) -> Session {
        let (mut imap, _) = Session::open(self.site.node().port("imap"));
        ok(&mut imap, &format!("LOGIN {user} \"{PASSWORD}\""));
        ok(&mut imap, "SELECT INBOX");
        imap
    }

    pub fn pop3(&self, user: &str) -> Session {
        let (mut pop3, _) = Session::open(self.site.node().port("pop3"));
        pop3.ask(&format!("USER {user}"));
        let reply = pop3.ask(&format!("PASS {PASSWORD}"));
        assert!(reply.starts_with("+OK"), "{reply}");
        pop3
    }

    pub fn jmap(&self, user: &str) -> Jmap {
        let port = self.web.base + u16::try_from(self.site.at).unwrap();
        let mut jmap = Jmap { port, login: format!("{user}:{PASSWORD}"), account: String::new() };
        let session = jmap.json("session", &[]);
        session["primaryAccounts"][MAIL].as_str().unwrap().clone_into(&mut jmap.account);
        jmap
    }
}

impl Letter {
    pub const GREETING: &str = "Here is the parcel.";
    pub const ENCODED_LINE: &str = "It has marmalade from the garden.";

    pub fn new(file: &[u8]) -> Letter {
        let part = |media_type: &str, content: &[u8]| {
            let lines = content.chunks(57).map(|line| BASE64_STANDARD.encode(line) + "\r\n");
            format!(
                "--b\r\nContent-Type: {media_type}\r\nContent-Transfer-Encoding: base64\r\n\r\n{}",
                String::from_iter(lines)
            )
        };
        // Long enough to be stored as a part.
        let encoded = format!("{}\r\n", Letter::ENCODED_LINE).repeat(200);
        let text = format!(
            "Subject: parcel\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n\
             --b\r\n\r\n{}\r\n{}{}--b--\r\n",
            Letter::GREETING,
            part("text/plain", encoded.as_bytes()),
            part("application/octet-stream", file)
        );
        Letter { text, file: file.to_vec() }
    }

    /// The message without its header.
    pub fn body(&self) -> &str {
        self.text.split_once("\r\n\r\n").unwrap().1
    }
}

impl Jmap {
    /// Calls a method, and returns the arguments of its response.
    pub fn call(&self, method: &str, mut arguments: Value) -> Value {
        arguments["accountId"] = json!(self.account);
        let using = ["urn:ietf:params:jmap:core", MAIL];
        let body = json!({"using": using, "methodCalls": [[method, arguments, "a"]]}).to_string();
        let options = ["--header", "Content-Type: application/json", "--data-binary", &body];
        let mut response = self.json("api", &options)["methodResponses"][0].take();
        assert_eq!(response[0], method, "{response}");
        response[1].take()
    }

    /// Finds messages in the inbox. They may have arrived in one second, so their sizes identify them.
    pub fn ids_of(&self, letters: &[Letter]) -> Vec<Value> {
        let inbox = self.call("Mailbox/query", json!({"filter": {"role": "inbox"}}));
        let found = self.call("Email/query", json!({"filter": {"inMailbox": inbox["ids"][0]}}));
        let emails = self.call("Email/get", json!({"ids": found["ids"], "properties": ["size"]}));
        let emails = emails["list"].as_array().unwrap();
        let id_of = |letter: &Letter| {
            emails.iter().find(|email| email["size"] == letter.text.len()).unwrap()["id"].clone()
        };
        letters.iter().map(id_of).collect()
    }

    /// Returns the HTTP status and the content of a blob.
    pub fn download(&self, blob: &Value) -> (String, Vec<u8>) {
        self.request(&format!("download/{}/{}/file", self.account, blob.as_str().unwrap()), &[])
    }

    fn json(&self, path: &str, options: &[&str]) -> Value {
        let (status, body) = self.request(path, options);
        assert_eq!(status, "200", "{}", String::from_utf8_lossy(&body));
        serde_json::from_slice(&body).unwrap()
    }

    fn request(&self, path: &str, options: &[&str]) -> (String, Vec<u8>) {
        let output = Command::new("curl")
            .args(["--silent", "--noproxy", "*", "--max-time", "60", "--user", &self.login])
            .args(["--header", "X-Forwarded-For: 127.0.0.1"])
            .args(["--write-out", "%{stderr}%{http_code}"])
            .args(options)
            .arg(format!("http://127.0.0.1:{}/jmap/{path}", self.port))
            .output()
            .unwrap();
        (String::from_utf8_lossy(&output.stderr).into_owned(), output.stdout)
    }
}

/// Sends an IMAP command that must succeed.
pub fn ok(imap: &mut Session, command: &str) -> String {
    let reply = imap.tagged("a", command);
    let last = reply.lines().next_back().unwrap_or_default();
    assert!(last.starts_with("a OK"), "{command:.60}: {last}");
    reply
}

/// Sends a POP3 command that must succeed, and returns its lines, none of which may begin with a dot.
pub fn pop3_text(pop3: &mut Session, command: &str) -> String {
    pop3.send(command);
    let reply = pop3.line();
    assert!(reply.starts_with("+OK"), "{command}: {reply}");
    let lines = std::iter::repeat_with(|| pop3.line());
    lines.take_while(|line| !line.is_empty() && line != ".\r\n").collect()
}

/// Incompressible bytes.
pub fn noise(seed: &str, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(seed.as_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

/// Size of the attachments, with only half of the document's, which compresses a little.
fn incompressible_bytes<'a>(letters: impl Iterator<Item = &'a Letter>) -> u64 {
    let len = |file: &[u8]| if file.starts_with(b"%PDF") { file.len() / 2 } else { file.len() };
    letters.map(|letter| len(&letter.file) as u64).sum()
}
