//! Index of an account's emails: their copies by message, and a history of those that were removed.
//!
//! The copies are listed in the message's own record, which is rewritten for each new copy anyway.
//! Expunged copies stay listed until they are purged, so that expunging many messages touches none
//! of their records.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, MailboxId, ModSeq, SystemFlags, Uid, UidSet};

use crate::{
    field_reader::{Damage, FieldReader},
    key::{self, account_table},
    limits::REMOVED_EMAIL_RECORDS_MAX,
    record::{
        BlockRecord, DeletedMailboxes, EmailFields, EmailIndex, IndexRecord, MessageRecord,
        PRESENT, RemovedEmail, RemovedEmails,
    },
    scan::{all_key_values, first_keys, scan, scan_prefix},
    transaction::AccountEdit,
    uid_bitmap::{UidBitmap, block_of},
};

/// Maximum number of history records of removed emails. Unit tests use a smaller limit.
const HISTORY_MAX: u32 = if cfg!(test) { 16 } else { REMOVED_EMAIL_RECORDS_MAX };

/// Version of a mailbox's tombstone with which earlier expunges are purged first, each with its own
/// note, instead of as a part of the deletion.
pub(crate) const DELETED_AFTER_EXPUNGES: u8 = 3;

/// Copy of an email in a mailbox.
#[derive(Clone, Debug)]
pub(crate) struct EmailCopy {
    pub mailbox: MailboxId,
    pub uid: u32,
    pub entry: IndexRecord,
}

/// Reads emails by ID, and caches the mailbox records that it reads.
pub(crate) struct EmailReader<'a> {
    view: &'a dyn ReadView,
    account: AccountId,
    mailboxes: BTreeMap<MailboxId, bool>,
    blocks: BTreeMap<(MailboxId, u32), UidBitmap>,
}

impl<'a> EmailReader<'a> {
    pub(crate) fn new(view: &'a dyn ReadView, account: AccountId) -> EmailReader<'a> {
        EmailReader { view, account, mailboxes: BTreeMap::new(), blocks: BTreeMap::new() }
    }

    /// Returns the fields of an email, even if it has already been expunged.
    pub(crate) fn fields(&self, message: u64) -> Result<Option<EmailFields>, KvError> {
        let key = key::message(self.account, message);
        Ok(match self.view.get(KeySpace::Index, &key)? {
            Some(stored) => MessageRecord::decode(&stored)?.email,
            None => None,
        })
    }

    /// Returns the copies that exist, ascending by mailbox and UID.
    pub(crate) fn copies(&mut self, email: &EmailFields) -> Result<Vec<EmailCopy>, KvError> {
        let mut found = Vec::with_capacity(email.copies.len());
        for (mailbox, uid) in &email.copies {
            if !self.is_there(*mailbox, *uid)? {
                continue;
            }
            let key = key::index(self.account, *mailbox, *uid);
            let stored = self.view.get(KeySpace::Index, &key)?;
            let stored = stored.ok_or(Damage("a mailbox's index lacks a message"))?;
            found.push(EmailCopy {
                mailbox: *mailbox,
                uid: *uid,
                entry: IndexRecord::decode(&stored)?,
            });
        }
        Ok(found)
    }

    /// True if at least one mailbox contains the email.
    pub(crate) fn exists(&mut self, email: &EmailFields) -> Result<bool, KvError> {
        for (mailbox, uid) in &email.copies {
            if self.is_there(*mailbox, *uid)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// True if the mailbox exists and has the message.
    fn is_there(&mut self, mailbox: MailboxId, uid: u32) -> Result<bool, KvError> {
        let (view, account) = (self.view, self.account);
        let is_live = match self.mailboxes.get(&mailbox) {
            Some(is_live) => *is_live,
            None => {
                let key = key::mailbox_entry(account, account_table::MAILBOX, mailbox);
                let is_live = view.get(KeySpace::Index, &key)?.is_some();
                self.mailboxes.insert(mailbox, is_live);
                is_live
            }
        };
        if !is_live {
            return Ok(false);
        }
        let block = block_of(uid);
        if let Some(uids) = self.blocks.get(&(mailbox, block)) {
            return Ok(uids.contains(uid));
        }
        let stored = view.get(KeySpace::Index, &key::block(account, mailbox, block))?;
        let uids = match stored {
            Some(stored) => BlockRecord::decode(&stored)?.uids,
            None => UidBitmap::EMPTY,
        };
        self.blocks.insert((mailbox, block), uids);
        Ok(uids.contains(uid))
    }
}

/// Returns the copies of each of these emails, ascending by mailbox and UID, by scanning every
/// mailbox's index. Used for accounts whose email index is incomplete.
pub(crate) fn find_copies(
    view: &dyn ReadView,
    account: AccountId,
    wanted: &BTreeSet<u64>,
) -> Result<BTreeMap<u64, Vec<EmailCopy>>, KvError> {
    let mut found: BTreeMap<u64, Vec<EmailCopy>> = BTreeMap::new();
    let mut reader = EmailReader::new(view, account);
    let prefix = key::account_table_prefix(account, account_table::INDEX);
    scan_prefix(view, KeySpace::Index, &prefix, |key, stored| {
        let entry = IndexRecord::decode(stored)?;
        let (mailbox, uid) = key::mailbox_and_uid(account, key)?;
        if wanted.contains(&entry.message) && reader.is_there(mailbox, uid)? {
            let copies = found.entry(entry.message).or_default();
            copies.push(EmailCopy { mailbox, uid, entry });
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Returns the UIDs of the copies in one mailbox.
pub(crate) fn uids_in(copies: &[EmailCopy], mailbox: MailboxId) -> UidSet {
    let of_mailbox = copies.iter().filter(|copy| copy.mailbox == mailbox);
    of_mailbox.filter_map(|copy| Uid::new(copy.uid)).collect()
}

/// Starts the email index of an account that has never had a message, so that the index is complete
/// from the outset.
pub(crate) fn begin_if_new(account: &mut AccountEdit<'_>) {
    let record = &mut account.record;
    if record.emails.is_none() && record.next_message == 1 {
        record.emails = Some(EmailIndex { copies_after: None, ..EmailIndex::new(record.modseq) });
    }
}

/// Marks each of `messages` as newly created if all its copies have `\Deleted`. The caller then
/// removes that flag from one copy of each.
pub(crate) fn mark_undeleted(
    account: &mut AccountEdit<'_>,
    messages: &[u64],
) -> Result<(), KvError> {
    for message in messages {
        let key = key::message(account.id, *message);
        let stored =
            account.get(&key)?.ok_or(Damage("an index entry refers to a missing message"))?;
        let mut record = MessageRecord::decode(&stored)?;
        let Some(email) = &mut record.email else {
            continue;
        };
        let copies = EmailReader::new(account.view.as_read_view(), account.id).copies(email)?;
        let is_deleted = |copy: &EmailCopy| copy.entry.system.contains(SystemFlags::DELETED);
        if copies.iter().all(is_deleted) {
            email.created = account.modseq().0;
            account.put(key, Some(&stored), record.encode());
        }
    }
    Ok(())
}

/// Records in the history that emails which were removed from a mailbox at `modseq` are being
/// purged. The given UID belongs to the first of these emails.
pub(crate) fn note_removed(
    account: &mut AccountEdit<'_>,
    modseq: u64,
    (mailbox, uid): (MailboxId, u32),
    removed: Vec<RemovedEmail>,
) -> Result<(), KvError> {
    let Some(emails) = &mut account.record.emails else {
        return Ok(());
    };
    if removed.is_empty() || modseq <= emails.floor.0 {
        return Ok(());
    }
    emails.history_records += 1;
    let surplus = emails.history_records.saturating_sub(HISTORY_MAX);
    let history_start = account.record.skips.history_start(emails.floor);
    let key = key::removed_emails(account.id, modseq, mailbox, uid);
    account.put(key, None, RemovedEmails(removed).encode());
    let start = key::removed_emails_from(account.id, history_start);
    let end = prefix_end(&key::account_table_prefix(account.id, account_table::REMOVED_EMAILS));
    let oldest = first_keys(account.view.as_read_view(), &start, &end, surplus as usize)?;
    for key in oldest {
        let forgotten = ModSeq(key::modseq_of_removed(account.id, &key)?);
        if let Some(stored) = account.get(&key)? {
            account.delete(key, &stored);
        }
        if let Some(emails) = &mut account.record.emails {
            emails.history_records -= 1;
            emails.floor = emails.floor.max(forgotten);
        }
    }
    Ok(())
}

/// Calls `visit` with the emails that were removed after `since`, and the MODSEQ.
pub(crate) fn for_each_removed(
    view: &dyn ReadView,
    account: AccountId,
    since: u64,
    mut visit: impl FnMut(u64, RemovedEmail) -> ControlFlow<()>,
) -> Result<(), KvError> {
    let start = key::removed_emails_from(account, since.saturating_add(1));
    let end = prefix_end(&key::account_table_prefix(account, account_table::REMOVED_EMAILS));
    scan(view, KeySpace::Index, &start, &end, |key, stored| {
        let modseq = key::modseq_of_removed(account, key)?;
        let mut removed = RemovedEmails::decode(stored)?.0.into_iter();
        Ok(match removed.any(|email| visit(modseq, email).is_break()) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        })
    })
}

/// Reads the list of deleted mailboxes.
pub(crate) fn deleted_mailboxes(
    view: &dyn ReadView,
    account: AccountId,
) -> Result<DeletedMailboxes, KvError> {
    Ok(match view.get(KeySpace::Index, &key::deleted_mailboxes(account))? {
        Some(stored) => DeletedMailboxes::decode(&stored)?,
        None => DeletedMailboxes::default(),
    })
}

/// Encodes the tombstone of a mailbox that was deleted at `modseq`. The MODSEQ is included only for
/// accounts with an email index, or that have ever kept mail.
pub(crate) fn deletion_mark(account: &AccountEdit<'_>, modseq: ModSeq) -> Vec<u8> {
    let mut mark = match (account.record.kept.is_used(), &account.record.emails) {
        (true, _) => vec![DELETED_AFTER_EXPUNGES],
        (false, Some(_)) => vec![2],
        (false, None) => return PRESENT.to_vec(),
    };
    mark.extend_from_slice(&modseq.0.to_le_bytes());
    mark
}

/// Returns the MODSEQ in a mailbox's tombstone; zero if it has none.
pub(crate) fn modseq_of_deletion(mark: &[u8]) -> Result<u64, Damage> {
    if mark == PRESENT {
        return Ok(0);
    }
    let mut fields = FieldReader::new(mark);
    fields.u8()?;
    let modseq = fields.u64()?;
    fields.end()?;
    Ok(modseq)
}

/// Deletes the email history of a removed account. Its threads are deleted together with its
/// messages.
pub(crate) fn delete_history(account: &mut AccountEdit<'_>) -> Result<(), KvError> {
    account.record.emails = None;
    for table in [account_table::REMOVED_EMAILS, account_table::DELETED_MAILBOXES] {
        let prefix = key::account_table_prefix(account.id, table);
        for (key, stored) in all_key_values(account.view.as_read_view(), KeySpace::Index, &prefix)?
        {
            account.delete(key, &stored);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
