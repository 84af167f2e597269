//! State of one operation, which starts by claiming (fencing) the local account.
//!
//! The caller's token fences the checkpoint. The shard's fence needs tokens that increase over the
//! account's lifetime, so each one is reserved in the checkpoint first: a deposed worker cannot
//! reserve another, and no two workers get the same.

use std::sync::Arc;

use mailrook_imap_client::FetchedMessage;
use mailrook_migrate_mailbox::{
    AccountMail, AddOutcome, Folder, ForeignMessage, MigrationFence, UidChoice, map_flags,
};
use mailrook_pacing::BytePacer;
use mailrook_types::{AccountId, Flags, Keyword, Uid, UidSet};

use crate::{
    Finding, ProgressHandle, SyncError, SyncItem, SyncReport, SyncStores,
    checkpoint::{Checkpoint, CheckpointEntry, Stage},
    error::Fault,
    plan::{folder_item, readable},
    remote::Remote,
    retention::is_retained,
    rollback_rescue::Digests,
};

/// Operation for which a worker claims the local account.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Mirror,
    Release,
    Stragglers,
    Rollback,
}

/// The local account, claimed by this worker.
pub(crate) struct Claim {
    pub mail: AccountMail,
    pub checkpoint: Checkpoint,
    pub entry: CheckpointEntry,
}

impl Claim {
    pub async fn take(
        stores: &SyncStores,
        account: AccountId,
        token: u64,
        purpose: Purpose,
    ) -> Result<Claim, SyncError> {
        // The fence is read first: a successor that claims after this also changes the checkpoint.
        let reader = AccountMail::open(stores.for_mail(), account);
        let fence = reader.fence().await?;
        let (mut entry, mut checkpoint) = CheckpointEntry::load(&*stores.tables, account).await?;
        if checkpoint.lease_token > token {
            return Err(SyncError::Fenced);
        }
        // A restore that rebuilds the shard drops its fence, and gives the folders' IDs to others.
        // Without links, folders are matched by name, and messages by content.
        if fence.is_none() {
            checkpoint.links.clear();
            checkpoint.placeholders.clear();
            checkpoint.uidls_done = None;
        }
        checkpoint.stage = match (purpose, checkpoint.stage) {
            (Purpose::Release, stage) => stage,
            (Purpose::Mirror, Stage::Live) => {
                return Err(SyncError::Refused(
                    "cannot sync from the old server: the account has been cut over".to_owned(),
                ));
            }
            (Purpose::Mirror, _) => Stage::Mirror,
            (_, Stage::Mirror) => {
                return Err(SyncError::Refused(
                    "this operation requires a cutover, but none is recorded for the \
                     account"
                        .to_owned(),
                ));
            }
            _ => Stage::Live,
        };
        // Mail in a folder without a link is retained for good.
        if purpose == Purpose::Mirror
            && !checkpoint.links.is_empty()
            && !fence.is_some_and(|fence| fence.is_exclusive)
        {
            require_only_copies(&reader, &checkpoint).await?;
        }
        let mut wanted = MigrationFence {
            token: checkpoint.shard_token,
            is_exclusive: matches!(purpose, Purpose::Mirror | Purpose::Rollback),
        };
        if fence != Some(wanted) || checkpoint.lease_token != token {
            wanted.token = wanted.token.max(fence.map_or(0, |fence| fence.token)) + 1;
        }
        (checkpoint.lease_token, checkpoint.shard_token) = (token, wanted.token);
        entry.save(&*stores.tables, &checkpoint).await?;
        let mail = AccountMail::claim(stores.for_mail(), account, wanted).await?;
        Ok(Claim { mail, checkpoint, entry })
    }
}

/// Refuses to mirror over mail that may exist only in the local account.
async fn require_only_copies(mail: &AccountMail, checkpoint: &Checkpoint) -> Result<(), SyncError> {
    let is_copy = |folder: &Folder| {
        let mut links = checkpoint.links.iter();
        folder.messages == 0
            || is_retained(&folder.name)
            || links.any(|link| {
                link.mailbox == Some(folder.id) && link.local_modseq == folder.highest_modseq
            })
    };
    match mail.folders().await?.folders.iter().find(|folder| !is_copy(folder)) {
        None => Ok(()),
        Some(folder) => Err(SyncError::Refused(format!(
            "the account already has mail here, in {:?}, which the migration would replace; export that mail, delete it, and import it after the cutover",
            folder.name.as_str()
        ))),
    }
}

/// One operation on an account.
pub(crate) struct Pass<'a> {
    pub remote: &'a mut Remote,
    pub stores: &'a SyncStores,
    pub account: AccountId,
    pub login: &'a str,
    pub rate: Arc<BytePacer>,
    pub progress: &'a ProgressHandle,
    pub mail: AccountMail,
    pub checkpoint: Checkpoint,
    pub entry: CheckpointEntry,
    pub report: SyncReport,
    /// Reason why a straggler has no private folder. The report may omit it.
    pub failed_diversion: Option<String>,
    /// Notes about the stragglers that went to a private folder.
    pub diversions: Vec<Finding>,
    /// Digests of the account's mail, once a folder has had to be matched by content.
    pub account_digests: Option<Digests>,
    /// True once messages have been moved to the retained mail.
    pub has_retained: bool,
}

impl Pass<'_> {
    pub async fn save(&mut self) -> Result<(), SyncError> {
        self.entry.save(&*self.stores.tables, &self.checkpoint).await
    }

    /// Reports the failure of an item, unless that failure ends the whole operation.
    pub fn settle<T>(
        &mut self,
        item: SyncItem,
        result: Result<T, Fault>,
    ) -> Result<Option<T>, SyncError> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(fault) => {
                self.report.fail(item, fault.into_reason()?);
                Ok(None)
            }
        }
    }

    /// Puts the account's totals into the report.
    pub async fn finish(mut self) -> Result<SyncReport, SyncError> {
        self.save().await?;
        let folders = self.mail.folders().await?.folders;
        let is_linked = |folder: &&Folder| {
            self.checkpoint.links.iter().any(|link| link.mailbox == Some(folder.id))
        };
        for folder in folders.iter().filter(is_linked) {
            self.report.folders += 1;
            self.report.messages += folder.messages;
        }
        Ok(self.report)
    }
}

/// Writer of one folder's downloaded messages.
pub(crate) struct Writer<'a> {
    pub mail: &'a AccountMail,
    pub folder: &'a Folder,
    pub source: &'a [u8],
    pub report: &'a mut SyncReport,
    pub progress: &'a ProgressHandle,
}

impl Writer<'_> {
    /// Stores messages. Returns the old server's UIDs of those that are now stored locally.
    pub async fn write(
        &mut self,
        messages: Vec<FetchedMessage>,
        choose: impl Fn(Uid) -> UidChoice,
    ) -> Result<UidSet, Fault> {
        let (mut foreign, mut sizes, mut written) = (Vec::new(), Vec::new(), UidSet::new());
        for message in messages {
            let content = message.body.unwrap_or_default();
            sizes.push((message.uid, content.len() as u64));
            foreign.push(ForeignMessage {
                uid: choose(message.uid),
                flags: local_flags(&message.flags.unwrap_or_default(), self.source, self.report),
                date: message.date.map(|date| date.time),
                content,
            });
        }
        if foreign.is_empty() {
            return Ok(written);
        }
        let added = self.mail.add_messages(self.folder, foreign).await?;
        note_dropped(&added.dropped_keywords, self.source, self.report);
        let (mut count, mut bytes) = (0, 0);
        for ((uid, size), outcome) in sizes.into_iter().zip(added.outcomes) {
            match outcome {
                AddOutcome::Added(_) => {
                    (count, bytes) = (count + 1, bytes + size);
                    written.insert(uid);
                }
                AddOutcome::Present(_) => written.insert(uid),
                AddOutcome::Failed(reason) => self.fail(uid, &reason),
            }
        }
        self.report.copied += count;
        self.report.copied_bytes += bytes;
        self.progress.update(|progress| {
            progress.messages_done += count;
            progress.messages_total = progress.messages_total.max(progress.messages_done);
            progress.copied += count;
            progress.copied_bytes += bytes;
        });
        Ok(written)
    }

    pub fn fail(&mut self, uid: Uid, reason: &str) {
        self.report.fail(message_item(readable(self.source), uid), reason);
    }
}

pub(crate) fn message_item(folder: String, uid: Uid) -> SyncItem {
    let uid = uid.get();
    SyncItem::Message { folder, uid }
}

/// Maps a message's flags, and notes those that change.
pub(crate) fn local_flags(flags: &[String], source: &[u8], report: &mut SyncReport) -> Flags {
    let mapped = map_flags(flags);
    for (flag, keyword) in mapped.renamed {
        report.note(folder_item(source), format!("the flag {flag} becomes the keyword {keyword}"));
    }
    mapped.flags
}

pub(crate) fn note_dropped(keywords: &[Keyword], source: &[u8], report: &mut SyncReport) {
    for keyword in keywords {
        let reason = format!("the keyword {keyword} is left out: the folder has too many keywords");
        report.note(folder_item(source), reason);
    }
}
