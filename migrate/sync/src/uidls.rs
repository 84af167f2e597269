//! POP3 UIDLs. If they change, a client downloads the whole maildrop again.
//!
//! The old server's POP3 list is matched with INBOX: by the UIDL itself if it has a known format,
//! and otherwise by header and size.

use std::collections::HashMap;

use mailrook_imap_client::{ClientError, Pop3Client, Pop3Message};
use mailrook_migrate_mailbox::{Folder, StoredUidl, Uidl};
use mailrook_types::{Uid, UidSet, UidValidity};

use crate::{SyncItem, error::Fault, pass::Pass, remote::Remote};

/// Batch size for requesting headers and for storing UIDLs.
const BATCH: usize = 1_000;

/// Header fields that Dovecot hides, or rewrites, for one of the protocols.
const VOLATILE_FIELDS: [&str; 8] = [
    "content-length:",
    "status:",
    "x-imap:",
    "x-imapbase:",
    "x-keywords:",
    "x-status:",
    "x-uid:",
    "x-uidl:",
];

impl Pass<'_> {
    pub async fn mirror_uidls(&mut self) -> Result<(), Fault> {
        let folders = self.mail.folders().await?.folders;
        let inbox = folders.into_iter().find(|folder| folder.name.is_inbox());
        let Some(inbox) = inbox.filter(|inbox| inbox.messages > 0) else {
            return Ok(());
        };
        let state = Some((inbox.id, inbox.uid_next, inbox.messages));
        if self.checkpoint.uidls_done == state {
            return Ok(());
        }
        let mut client = match self.remote.pop3().await {
            Ok(Some(client)) => client,
            Ok(None) => {
                self.report.note(SyncItem::Uidls, "not copied: the back end has no POP3 endpoint");
                return Ok(());
            }
            Err(error @ ClientError::LoginRefused(_)) => {
                return Err(Fault::Item(login_problem(&error)));
            }
            Err(error) => return Err(Fault::Remote(error)),
        };
        let result = self.match_uidls(&mut client, &inbox).await;
        // The session locks the maildrop.
        client.quit().await;
        match result? {
            0 => {}
            count => {
                // Messages that were expunged since the copy have no match either.
                let now = self.remote.status(b"INBOX").await?;
                if now.messages.is_some_and(|messages| u64::from(messages) < inbox.messages) {
                    return Ok(());
                }
                let reason = format!(
                    "POP3 has no match for {count} of the messages in INBOX, so their UIDLs change"
                );
                self.report.note(SyncItem::Uidls, reason);
            }
        }
        self.checkpoint.uidls_done = state;
        Ok(())
    }

    /// Stores the UIDLs that are missing. Returns the number of messages that are left without one.
    async fn match_uidls(&mut self, client: &mut Pop3Client, inbox: &Folder) -> Result<u64, Fault> {
        let mut listed = client.list().await.map_err(Fault::Remote)?;
        let mut lacking = self.mail.uids(inbox).await?;
        let (mut stored, mut after, mut order_max) = (HashMap::<String, u32>::new(), None, 0);
        loop {
            let page = self.mail.uidls(inbox, after).await?;
            let Some(last) = page.last() else {
                break;
            };
            after = Some(last.uid);
            for entry in page {
                if lacking.remove(entry.uid) {
                    order_max = order_max.max(entry.order);
                    *stored.entry(entry.uidl.into()).or_default() += 1;
                }
            }
        }
        // Old servers give the same UIDL to several messages.
        listed.retain(|message| match stored.get_mut(&message.uidl) {
            Some(count) if *count > 0 => {
                *count -= 1;
                false
            }
            _ => true,
        });
        let mut found = Vec::new();
        listed.retain(|message| match embedded_uid(&message.uidl, inbox.uid_validity) {
            Some(uid) => {
                found.extend(lacking.remove(uid).then(|| (uid, message.clone())));
                false
            }
            None => true,
        });
        if !listed.is_empty() && !lacking.is_empty() {
            let by_header = self.match_headers(client, inbox, &listed, lacking.clone()).await?;
            found.extend(by_header.into_iter().filter(|(uid, _)| lacking.remove(*uid)));
        }
        // Message numbers change with every session, so new messages follow the stored ones.
        let uidls = found.into_iter().filter_map(|(uid, message)| {
            Some(StoredUidl {
                uid,
                order: order_max.saturating_add(message.number),
                uidl: Uidl::parse(message.uidl.as_bytes()).or_else(|| {
                    lacking.insert(uid);
                    None
                })?,
            })
        });
        let mut uidls: Vec<_> = uidls.collect();
        uidls.sort_by_key(|uidl| uidl.order);
        for batch in uidls.chunks(BATCH) {
            self.mail.set_uidls(inbox, batch.to_vec()).await?;
        }
        Ok(lacking.len())
    }

    /// Matches messages by their header. Messages with identical headers are matched by size, and
    /// then by order.
    async fn match_headers(
        &mut self,
        client: &mut Pop3Client,
        inbox: &Folder,
        listed: &[Pop3Message],
        mut lacking: UidSet,
    ) -> Result<Vec<(Uid, Pop3Message)>, Fault> {
        let mut candidates: HashMap<[u8; 32], Vec<(Uid, u64)>> = HashMap::new();
        while !lacking.is_empty() {
            let page = self.mail.read_messages(inbox, lacking.clone()).await?;
            let last = page.last().map_or(Uid::MAX, |last| last.entry.uid);
            lacking = lacking.difference(&UidSet::from_range(Uid::MIN..=last));
            for message in page {
                let size = u64::from(message.entry.size) + u64::from(message.entry.crlf_growth);
                let same = candidates.entry(header_digest(&message.content)).or_default();
                same.push((message.entry.uid, size));
            }
        }
        let mut found = Vec::new();
        for batch in listed.chunks(BATCH) {
            let numbers: Vec<_> = batch.iter().map(|message| message.number).collect();
            let headers = client.headers(&numbers).await.map_err(Fault::Remote)?;
            for (message, header) in batch.iter().zip(headers) {
                let same =
                    header.ok().and_then(|header| candidates.get_mut(&header_digest(&header)));
                if let Some(same) = same.filter(|same| !same.is_empty()) {
                    let at = same.iter().position(|(_, size)| Some(*size) == message.size);
                    found.push((same.remove(at.unwrap_or(0)).0, message.clone()));
                }
            }
        }
        Ok(found)
    }
}

/// Tries the POP3 login, and describes its failure.
pub(crate) async fn survey_uidls(remote: &mut Remote) -> Option<String> {
    match remote.pop3().await {
        Ok(client) => {
            client?.quit().await;
            None
        }
        Err(error) => Some(login_problem(&error)),
    }
}

fn login_problem(error: &ClientError) -> String {
    format!(
        "without them, POP3 clients download all mail again; repair the POP3 login, or run `mailrook \
         migrate start ADDRESS --accept 'POP3 UIDLs'`: {error}"
    )
}

/// Returns the UID in a UIDL of Dovecot, of Cyrus, or of Mailrook. The UIDVALIDITY in it proves
/// that the UID belongs to this folder.
fn embedded_uid(uidl: &str, validity: UidValidity) -> Option<Uid> {
    let hex = format!("{:08x}", validity.get());
    let number = match uidl.strip_prefix(&format!("{}.", validity.get())) {
        Some(decimal) => decimal.parse().ok()?,
        None => {
            let digits = uidl.strip_suffix(&hex).or_else(|| uidl.strip_prefix(&hex));
            u32::from_str_radix(digits.filter(|digits| digits.len() == 8)?, 16).ok()?
        }
    };
    Uid::new(number)
}

/// Hashes the visible ASCII characters of a header: servers differ in line endings and 8-bit bytes.
fn header_digest(message: &[u8]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    let lines = message.split(|byte| *byte == b'\n');
    for line in lines.take_while(|line| !matches!(line, [] | [b'\r'])) {
        let is_field = |name: &&str| {
            line.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
        };
        if !VOLATILE_FIELDS.iter().any(is_field) {
            for piece in line.split(|byte| !byte.is_ascii_graphic()) {
                hasher.update(piece);
            }
        }
    }
    *hasher.finalize().as_bytes()
}
