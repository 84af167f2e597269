//! Mail that has disappeared from the old server, of which the mirror may have the last copy.
//!
//! A pass moves such mail from a folder `X` to `Removed during migration/X`, where it stays until
//! the migration is finished. Each retained message gets an origin that derives from its new UID,
//! which tells it from mail that the user files there after the cutover. Mail that the migration may
//! not have copied itself, such as that of a forced rollback, gets another origin and stays for good.

use std::collections::{HashMap, HashSet};

use mailrook_migrate_mailbox::{
    AccountMail, AddOutcome, Folder, ForeignMessage, MailError, MessageOrigin, UidChoice,
};
use mailrook_sieve_store::ScriptRef;
use mailrook_types::{AccountId, Flags, MailboxId, MailboxName, Timestamp, Uid, UidSet};

use crate::{
    Exceptions, Finding, SyncError, SyncItem, SyncStores,
    error::Fault,
    exceptions::is_within,
    pass::Pass,
    removal_guard::{is_large_loss, is_routinely_emptied},
};

/// Top-level folder of the retained mail.
pub const RETAINED: &str = "Removed during migration";

/// Name of [`RETAINED`] on the old server after a rollback. It differs so that the next migration
/// can copy that folder like any other.
pub(crate) const RETURNED: &str = "Kept during migration";

/// Returns the name under which a rollback creates a local folder on the old server.
pub(crate) fn returned_name(name: &MailboxName) -> MailboxName {
    let rest = name.as_str().strip_prefix(RETAINED).filter(|_| is_retained(name));
    let renamed = rest.and_then(|rest| MailboxName::parse(&format!("{RETURNED}{rest}")).ok());
    renamed.unwrap_or_else(|| name.clone())
}

/// True for [`RETAINED`] and its subfolders.
pub(crate) fn is_retained(name: &MailboxName) -> bool {
    is_within(name.as_str(), RETAINED, Some(b'/'))
}

/// Amount of retained mail in an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetainedMail {
    /// Folders with retained messages.
    pub folders: u64,
    /// Size of these folders.
    pub bytes: u64,
    /// Messages that [`purge_retained`] would delete.
    pub messages: u64,
    /// Those of the messages that came from neither Trash nor Junk.
    pub lost: u64,
}

impl RetainedMail {
    /// Counts the mail that all passes together have retained.
    pub async fn count(stores: &SyncStores, account: AccountId) -> Result<RetainedMail, SyncError> {
        let mail = AccountMail::open(stores.for_mail(), account);
        let folders = mail.folders().await?.folders;
        let routine: Vec<String> = folders
            .iter()
            .filter(|folder| is_routinely_emptied(folder.special_use))
            .map(|folder| format!("{RETAINED}/{}", folder.name))
            .collect();
        let mut retained = RetainedMail::default();
        for folder in &folders {
            if !is_retained(&folder.name) {
                continue;
            }
            let messages = retained_uids(&mail, folder).await?.len();
            if messages > 0 {
                retained.folders += 1;
                retained.bytes += folder.size_bytes;
                retained.messages += messages;
            }
            if !routine.contains(&folder.name.to_string()) {
                retained.lost += messages;
            }
        }
        Ok(retained)
    }

    /// True if too much is lost to purge it unasked. The old server had `remaining` messages at the
    /// cutover. Losing most of an account counts however small it is.
    pub fn needs_consent(&self, remaining: u64, exceptions: &Exceptions) -> bool {
        let lost = self.lost.saturating_sub(exceptions.accepted_loss());
        lost > remaining || is_large_loss(lost, lost + remaining)
    }
}

/// Deletes the mail that the passes of a finished migration have retained. Idempotent.
pub async fn purge_retained(stores: &SyncStores, account: AccountId) -> Result<(), SyncError> {
    match purge(&AccountMail::open(stores.for_mail(), account)).await {
        Err(error @ (MailError::Unavailable(_) | MailError::NoSuchFolder)) => Err(error.into()),
        // A lasting refusal leaves the folder to its user, and must not keep the migration open.
        _ => Ok(()),
    }
}

async fn purge(mail: &AccountMail) -> Result<(), MailError> {
    for folder in mail.folders().await?.folders {
        if is_retained(&folder.name) {
            let uids = retained_uids(mail, &folder).await?;
            mail.expunge(&folder, uids).await?;
        }
    }
    delete_empty_folders(mail).await
}

impl Pass<'_> {
    /// Moves messages to the retained mail, one batch at a time. A crash may duplicate one batch.
    pub async fn retain_messages(
        &mut self,
        folder: &Folder,
        mut uids: UidSet,
    ) -> Result<(), Fault> {
        if uids.is_empty() {
            return Ok(());
        }
        self.has_retained = true;
        let origin = if self.is_copy(folder) { origin } else { kept_origin };
        // The prefix can make a name too long.
        let name = MailboxName::parse(&format!("{RETAINED}/{}", folder.name))
            .or_else(|_| MailboxName::parse(RETAINED))
            .expect("letters and spaces are a valid name");
        let target = self.mail.open_folder(&name, None, None).await?.folder;
        let mut next = target.uid_next.get();
        while !uids.is_empty() {
            let (mut originals, mut copies) = (Vec::new(), Vec::new());
            for message in self.mail.read_messages(folder, uids.clone()).await? {
                if let Some(damage) = message.damage {
                    return Err(cannot_retain(&damage));
                }
                originals.push(message.entry.uid);
                copies.push(ForeignMessage {
                    uid: UidChoice::New(origin(next)),
                    flags: message.entry.flags,
                    date: Some(message.entry.internal_date),
                    content: message.content,
                });
                next = next.wrapping_add(1);
            }
            if copies.is_empty() {
                break;
            }
            let outcomes = self.mail.add_messages(&target, copies).await?.outcomes;
            let mut copied = UidSet::new();
            for (uid, outcome) in originals.into_iter().zip(outcomes) {
                match outcome {
                    AddOutcome::Added(_) => copied.insert(uid),
                    // Another message has this origin. The next batch uses a new one.
                    AddOutcome::Present(_) => {}
                    AddOutcome::Failed(reason) => return Err(cannot_retain(&reason)),
                }
            }
            uids = uids.difference(&copied);
            self.mail.expunge(folder, copied).await?;
        }
        Ok(())
    }

    /// True if a pass has mirrored all of the folder, so that it holds no mail from elsewhere.
    fn is_copy(&self, folder: &Folder) -> bool {
        let mut links = self.checkpoint.links.iter();
        links.any(|link| link.mailbox == Some(folder.id) && link.marks.is_some())
    }

    /// Empties a folder that is about to be deleted or replaced.
    pub async fn retain_folder(&mut self, folder: &Folder) -> Result<(), Fault> {
        let uids = self.mail.uids(folder).await?;
        self.retain_messages(folder, uids).await
    }

    /// Keeps a script that is about to be deleted as a retained message. In that form it cannot run,
    /// and does not count towards the limits on scripts.
    pub async fn retain_script(&mut self, name: &str) -> Result<(), Fault> {
        let script = ScriptRef::Name(name.to_owned());
        let text = self.stores.sieve.get(self.account, script).await?.text;
        let mut content = format!(
            "Subject: Sieve script {name:?}\r\nMIME-Version: 1.0\r\n\
             Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: 8bit\r\n\r\n"
        )
        .into_bytes();
        for line in text.trim_ascii_end().split(|byte| *byte == b'\n') {
            content.extend_from_slice(line.strip_suffix(b"\r").unwrap_or(line));
            content.extend_from_slice(b"\r\n");
        }
        let top = MailboxName::parse(RETAINED).expect("letters and spaces are a valid name");
        let target = self.mail.open_folder(&top, None, None).await?.folder;
        let is_copy = self.checkpoint.scripts.iter().any(|(copied, _)| copied == name);
        let origin = if is_copy { origin } else { kept_origin };
        let mut next = target.uid_next.get();
        loop {
            let message = ForeignMessage {
                uid: UidChoice::New(origin(next)),
                flags: Flags::default(),
                date: Some(Timestamp::now()),
                content: content.clone(),
            };
            let mut added = self.mail.add_messages(&target, vec![message]).await?;
            match added.outcomes.pop() {
                Some(AddOutcome::Added(_)) => break,
                Some(AddOutcome::Present(_)) => next = next.wrapping_add(1),
                Some(AddOutcome::Failed(reason)) => return Err(cannot_retain(&reason)),
                None => return Err(cannot_retain("the store reported no outcome")),
            }
        }
        self.report.add_note(Finding::retained_script(name));
        Ok(())
    }

    /// Drops the retained messages that were only moved, or have returned, and reports the rest.
    /// Folders in `first_new` are searched only from that UID on.
    pub async fn prune_retained(
        &mut self,
        first_new: &HashMap<MailboxId, Uid>,
    ) -> Result<(), Fault> {
        let folders = self.mail.folders().await?.folders.into_iter();
        let (retained, live): (Vec<_>, Vec<_>) = folders.partition(|it| is_retained(&it.name));
        if retained.is_empty() {
            return Ok(());
        }
        let mut present = HashSet::new();
        for folder in &live {
            let first = first_new.get(&folder.id).copied().unwrap_or(Uid::MIN);
            if first < folder.uid_next {
                present.extend(self.body_digests(folder, first).await?.into_values());
            }
        }
        if !present.is_empty() {
            for folder in &retained {
                let mut digests = self.body_digests(folder, Uid::MIN).await?;
                digests.retain(|_, digest| present.contains(digest));
                if !digests.is_empty() {
                    let uids: UidSet = digests.into_keys().collect();
                    self.mail.expunge(folder, uids).await?;
                }
            }
        }
        delete_empty_folders(&self.mail).await?;
        self.report_retained().await
    }

    /// Notes that there is retained mail.
    async fn report_retained(&mut self) -> Result<(), Fault> {
        let folders = self.mail.folders().await?.folders;
        if !folders.iter().any(|folder| is_retained(&folder.name)) {
            return Ok(());
        }
        let reason =
            "mail that was deleted on the old server stays here until the migration is finished";
        self.report.note(SyncItem::Folder(RETAINED.to_owned()), reason);
        Ok(())
    }

    /// True if a rollback must leave the folder out, because the user has put nothing into it.
    pub async fn holds_only_retained(&mut self, folder: &Folder) -> Result<bool, SyncError> {
        let is_linked = self.checkpoint.links.iter().any(|link| link.mailbox == Some(folder.id));
        if is_linked || !is_retained(&folder.name) {
            return Ok(false);
        }
        Ok(retained_uids(&self.mail, folder).await?.len() == folder.messages)
    }
}

/// Returns the messages of a folder that a pass has put there.
async fn retained_uids(mail: &AccountMail, folder: &Folder) -> Result<UidSet, MailError> {
    let uids = mail.uids(folder).await?;
    let origins: Vec<_> = uids.iter().map(|uid| origin(uid.get())).collect();
    let found = mail.find_origins(folder, origins).await?;
    Ok(uids.intersection(&found.into_iter().flatten().collect()))
}

/// Deletes the retained folders that have no mail in or below them, children first.
async fn delete_empty_folders(mail: &AccountMail) -> Result<(), MailError> {
    let mut folders = mail.folders().await?.folders;
    folders.retain(|folder| is_retained(&folder.name));
    let mut used: Vec<MailboxName> = Vec::new();
    while let Some(folder) = folders.pop() {
        if folder.messages > 0 || used.iter().any(|name| name.is_below(&folder.name)) {
            used.push(folder.name);
        } else {
            mail.delete_folder(&folder).await?;
        }
    }
    Ok(())
}

fn origin(uid: u32) -> MessageOrigin {
    MessageOrigin::new(format!("retained {uid}").as_bytes())
}

fn kept_origin(uid: u32) -> MessageOrigin {
    MessageOrigin::new(format!("kept {uid}").as_bytes())
}

fn cannot_retain(reason: &str) -> Fault {
    Fault::Item(format!("a deleted item cannot be moved to {RETAINED:?}: {reason}"))
}
