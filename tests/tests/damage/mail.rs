//! The site's accounts, and the mail that it has acknowledged.

use std::io;

use mailrook_tests::client::{Imap, Smtp, dot_stuffed};
use rand::{RngExt, SeedableRng, distr::Alphanumeric, rngs::StdRng};

use crate::site::{PASSWORD, Port, Site, ensure};

/// Account whose mail is damaged.
pub const OWNER: &str = "owner@example.test";
/// Account on the same shard.
pub const NEIGHBOUR: &str = "neighbour@example.test";
/// Account on the other shard.
pub const STRANGER: &str = "stranger@example.test";
/// UID of [`long_text`] in the owner's INBOX.
pub const TEXT_UID: u32 = 1;
/// UID of [`with_attachment`] there.
pub const ATTACHMENT_UID: u32 = 2;
/// Times that the four short messages are doubled, so that their index entries fill several table
/// blocks. A message may have at most 1,000 copies.
const DOUBLINGS: u32 = 7;
const OWNER_MESSAGES: usize = 2 + (4 << DOUBLINGS);

/// Acknowledged state of the mailboxes.
#[derive(Default)]
pub struct Mail {
    /// The owner's INBOX, and its copies.
    pub mailboxes: Vec<String>,
    /// True if all of the owner's INBOX is flagged.
    pub is_flagged: bool,
    delivered: Vec<(&'static str, String)>,
}

impl Mail {
    /// Fills the owner's INBOX with the two large messages, and copies of short ones.
    pub fn fill(&mut self, site: &Site) -> io::Result<()> {
        for message in owner_messages() {
            send(site, OWNER, &message)?;
        }
        let mut imap = login(site, 0, OWNER)?;
        imap.ok("SELECT INBOX")?;
        for _ in 0..DOUBLINGS {
            imap.ok("COPY 3:* INBOX")?;
        }
        self.mailboxes.push("INBOX".to_owned());
        Ok(())
    }

    /// Delivers a message to another account than the owner's.
    pub fn deliver(&mut self, site: &Site, user: &'static str, message: String) -> io::Result<()> {
        send(site, user, &message)?;
        self.delivered.push((user, message));
        Ok(())
    }

    /// Checks that the site serves all that was delivered to `user`.
    pub fn check_delivered(&self, site: &Site, user: &str) -> io::Result<()> {
        let mut imap = login(site, 0, user)?;
        imap.ok("EXAMINE INBOX")?;
        let bodies = bodies(&mut imap, "1:*")?;
        for (_, message) in self.delivered.iter().filter(|(to, _)| *to == user) {
            let is_served = bodies.iter().any(|body| body.ends_with(message));
            ensure(is_served, format!("{user} lacks {message:.60}"))?;
        }
        Ok(())
    }

    /// Checks that a node serves the owner's mail, except for the body of the UID `lost`.
    pub fn check_owner(&self, site: &Site, node: usize, lost: Option<u32>) -> io::Result<()> {
        let mut imap = login(site, node, OWNER)?;
        for mailbox in &self.mailboxes {
            imap.ok(&format!("EXAMINE {mailbox}"))?;
            // Only the index entries have the dates.
            let entries = imap.uid_fetch("1:*", "INTERNALDATE")?.len();
            assert_eq!(entries, OWNER_MESSAGES, "{mailbox} on n{node}");
            if self.is_flagged {
                assert_eq!(imap.ok("SEARCH FLAGGED")?.search().len(), OWNER_MESSAGES);
            }
            for (uid, message) in (1..).zip(owner_messages()) {
                if Some(uid) != lost {
                    let body = bodies(&mut imap, &uid.to_string())?.concat();
                    assert!(
                        body.ends_with(&message),
                        "UID {uid} in {mailbox} is wrong: {body:.500}"
                    );
                }
            }
        }
        Ok(())
    }
}

pub fn login(site: &Site, node: usize, user: &str) -> io::Result<Imap> {
    Imap::login(site.port(node, Port::Imap), user, PASSWORD)
}

pub fn short_text(subject: &str) -> String {
    format!("{}\r\nHello\r\n", header(subject))
}

/// Message that is stored as one large chunk.
pub fn long_text() -> String {
    format!("{}\r\n{}", header("text"), noise(1, " "))
}

/// Message that is stored as a small chunk and one large part.
pub fn with_attachment() -> String {
    format!(
        "{}Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nHello\r\n--b\r\n\
         Content-Type: application/octet-stream\r\nContent-Transfer-Encoding: base64\r\n\r\n\
         {}--b--\r\n",
        header("attachment"),
        noise(2, "")
    )
}

fn owner_messages() -> impl Iterator<Item = String> {
    let short = ["a", "b", "c", "d"].map(short_text);
    [long_text(), with_attachment()].into_iter().chain(short)
}

fn header(subject: &str) -> String {
    format!(
        "Subject: {subject}\r\nMessage-ID: <{subject}@sender.test>\r\nFrom: a@sender.test\r\n\
         Date: Thu, 1 Jan 2026 00:00:00 +0000\r\nMIME-Version: 1.0\r\n"
    )
}

/// About 16 KB of random lines, which are base64 unless they are indented.
fn noise(seed: u64, indent: &str) -> String {
    let mut letters = StdRng::seed_from_u64(seed).sample_iter(Alphanumeric).map(char::from);
    let line = |_| format!("{indent}{}\r\n", String::from_iter(letters.by_ref().take(76)));
    (0..200).map(line).collect()
}

fn send(site: &Site, user: &str, message: &str) -> io::Result<()> {
    let mut lmtp = Smtp::connect_lmtp(site.port(0, Port::Lmtp))?;
    lmtp.lmtp_begin("a@sender.test", &[user], &dot_stuffed(message.as_bytes()))?;
    let reply = lmtp.reply()?;
    assert!(reply.code < 500, "mail for {user} bounces: {reply:?}");
    reply.expect(250)?;
    lmtp.quit()
}

fn bodies(imap: &mut Imap, uids: &str) -> io::Result<Vec<String>> {
    let fetched = imap.uid_fetch(uids, "BODY.PEEK[]")?;
    let bodies = fetched.iter().filter_map(|fetch| fetch.get("BODY[]"));
    Ok(bodies.map(|body| body.text()).collect())
}
