//! Changes of an account's emails, threads and mailboxes since a MODSEQ (RFC 8620 §5.2).
//!
//! Changed emails are found through the most recently changed mailboxes, whose change index is
//! ordered by MODSEQ. Removed emails are found there too until they are purged, and in the history
//! afterwards.

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, MailboxId, MessageId, ModSeq, ThreadId};

use crate::{
    EmailChanges, MailboxListChanges,
    emails::{self, EmailReader},
    field_reader::Damage,
    key::{self, account_table},
    limits::EMAIL_CHANGES_MAX,
    mailbox_reader::{ChangesStart, MailboxReader},
    record::{AccountRecord, EmailFields, EmailIndex, IndexRecord, MailboxRecord, NameRecord},
    scan::{continue_if, scan},
    threads,
    uid_bitmap::UidBitmap,
};

/// Emails that were changed, added to a mailbox or removed from one.
#[derive(Default)]
struct ChangedEmails {
    /// MODSEQ of each email's last change.
    last: BTreeMap<u64, u64>,
    /// Fields of the emails that have been purged.
    purged: BTreeMap<u64, EmailFields>,
}

impl ChangedEmails {
    /// Adds a change. Breaks if there are too many.
    fn add(&mut self, message: u64, modseq: u64) -> ControlFlow<()> {
        let last = self.last.entry(message).or_default();
        *last = modseq.max(*last);
        continue_if(!self.is_full())
    }

    fn is_full(&self) -> bool {
        self.last.len() > EMAIL_CHANGES_MAX
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ChangeKind {
    Created,
    Updated,
    Destroyed,
}

/// Returns the changes after `since`, for at most `limit` emails. Returns `None` if the changes are
/// unknown, or cannot be split into pages this small.
pub(super) fn emails(
    view: &dyn ReadView,
    account: AccountId,
    (record, index): (&AccountRecord, &EmailIndex),
    since: ModSeq,
    limit: u32,
) -> Result<Option<EmailChanges>, KvError> {
    if since < index.floor || since > record.modseq {
        return Ok(None);
    }
    let Some(changed) = changed_emails(view, account, index, since)? else {
        return Ok(None);
    };
    let mut reader = EmailReader::new(view, account);
    let mut events = Vec::with_capacity(changed.last.len());
    for (message, modseq) in &changed.last {
        let stored = reader.fields(*message)?;
        let purged = changed.purged.get(message);
        let Some(email) = stored.as_ref().or(purged) else {
            continue;
        };
        let is_new = email.created > since.0;
        let event = match reader.exists(email)? {
            // A client that reads up to the email's creation must be notified of it.
            true if is_new => (email.created, ChangeKind::Created),
            true => (*modseq, ChangeKind::Updated),
            // Also report an email created after `since`: a client fetches the state before the
            // emails, so it may have seen this one (RFC 8620 §5.2 allows this).
            false => (*modseq, ChangeKind::Destroyed),
        };
        events.push((event.0, *message, event.1, email.thread));
    }
    events.sort_unstable_by_key(|(modseq, message, ..)| (*modseq, *message));
    let mut changes =
        EmailChanges { modseq: record.modseq, is_complete: true, ..EmailChanges::default() };
    if let Some((cut, ..)) = events.get(limit as usize) {
        let cut = *cut;
        events.retain(|(modseq, ..)| *modseq < cut);
        let Some((last, ..)) = events.last() else {
            return Ok(None);
        };
        changes.modseq = ModSeq(*last);
        changes.is_complete = false;
    }
    let mut changed_threads = Vec::new();
    for (_, message, kind, thread) in events {
        let list = match kind {
            ChangeKind::Created => &mut changes.created,
            ChangeKind::Updated => &mut changes.updated,
            ChangeKind::Destroyed => &mut changes.destroyed,
        };
        list.push(MessageId(message));
        if kind != ChangeKind::Updated && thread != 0 {
            changed_threads.push(thread);
        }
    }
    changed_threads.sort_unstable();
    changed_threads.dedup();
    for thread in changed_threads {
        // A thread has the number of the email that started it.
        let first = reader.fields(thread)?;
        let first = first.as_ref().or(changed.purged.get(&thread));
        let is_new = first.is_some_and(|first| first.created > since.0);
        let list = match has_emails(view, account, &mut reader, thread)? {
            true if is_new => &mut changes.threads_created,
            true => &mut changes.threads_updated,
            false => &mut changes.threads_destroyed,
        };
        list.push(ThreadId(thread));
    }
    Ok(Some(changes))
}

fn has_emails(
    view: &dyn ReadView,
    account: AccountId,
    reader: &mut EmailReader<'_>,
    thread: u64,
) -> Result<bool, KvError> {
    for message in threads::members(view, account, thread)? {
        if let Some(email) = reader.fields(message)?
            && reader.exists(&email)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns all emails that changed after `since`; `None` if there are too many.
fn changed_emails(
    view: &dyn ReadView,
    account: AccountId,
    index: &EmailIndex,
    since: ModSeq,
) -> Result<Option<ChangedEmails>, KvError> {
    let mut changed = ChangedEmails::default();
    for mailbox in changed_mailboxes(view, account, index, since)? {
        let reader = MailboxReader { view, account, mailbox };
        let start = ChangesStart::Start(since);
        let (selection, next) = reader.changes(None, start, EMAIL_CHANGES_MAX as u32)?;
        if next.is_some() {
            return Ok(None);
        }
        for (block, uids) in selection {
            let _ = reader
                .entries(block, &uids, |_, _, entry| changed.add(entry.message, entry.modseq))?;
        }
        let start = key::from_modseq(account, account_table::PURGE, mailbox, since.0 + 1);
        let end = prefix_end(&key::mailbox_entry(account, account_table::PURGE, mailbox));
        scan(view, KeySpace::Index, &start, &end, |key, stored| {
            let (modseq, block) = key::modseq_and_block(key)?;
            let uids = UidBitmap::decode(stored)?;
            reader.entries(block, &uids, |_, _, entry| changed.add(entry.message, modseq))
        })?;
    }
    removed_with_mailboxes(view, account, since, &mut changed)?;
    emails::for_each_removed(view, account, since.0, |modseq, removed| {
        let fields = EmailFields {
            created: removed.created,
            thread: removed.thread,
            ..EmailFields::default()
        };
        changed.purged.insert(removed.message, fields);
        changed.add(removed.message, modseq)
    })?;
    Ok((!changed.is_full()).then_some(changed))
}

/// Returns the mailboxes whose messages may have changed after `since`.
fn changed_mailboxes(
    view: &dyn ReadView,
    account: AccountId,
    index: &EmailIndex,
    since: ModSeq,
) -> Result<Vec<MailboxId>, KvError> {
    let mut changed = Vec::new();
    if since >= index.others_changed {
        for (mailbox, modseq) in &index.recent {
            let key = key::mailbox_entry(account, account_table::MAILBOX, *mailbox);
            if *modseq > since && view.get(KeySpace::Index, &key)?.is_some() {
                changed.push(*mailbox);
            }
        }
        return Ok(changed);
    }
    let prefix = key::account_table_prefix(account, account_table::MAILBOX);
    let end = prefix_end(&prefix);
    scan(view, KeySpace::Index, &prefix, &end, |key, stored| {
        if MailboxRecord::decode(stored)?.highest_modseq > since {
            changed.push(mailbox_of(key)?);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(changed)
}

/// Adds the emails of mailboxes that were deleted after `since` and are not purged yet.
fn removed_with_mailboxes(
    view: &dyn ReadView,
    account: AccountId,
    since: ModSeq,
    changed: &mut ChangedEmails,
) -> Result<(), KvError> {
    let prefix = key::account_table_prefix(account, account_table::DELETED_MAILBOX);
    let end = prefix_end(&prefix);
    scan(view, KeySpace::Index, &prefix, &end, |key, mark| {
        let modseq = emails::modseq_of_deletion(mark)?;
        if modseq <= since.0 {
            return Ok(ControlFlow::Continue(()));
        }
        let mut flow = ControlFlow::Continue(());
        let entries = key::mailbox_entry(account, account_table::INDEX, mailbox_of(key)?);
        let end = prefix_end(&entries);
        scan(view, KeySpace::Index, &entries, &end, |_, stored| {
            flow = changed.add(IndexRecord::decode(stored)?.message, modseq);
            Ok(flow)
        })?;
        Ok(flow)
    })
}

fn mailbox_of(key: &[u8]) -> Result<MailboxId, Damage> {
    let id = key.last_chunk().ok_or(Damage("a key is truncated"))?;
    Ok(MailboxId(u64::from_be_bytes(*id)))
}

/// Returns the changes of mailboxes after `since`; `None` if they are not known.
pub(super) fn mailboxes(
    view: &dyn ReadView,
    account: AccountId,
    (record, index): (&AccountRecord, &EmailIndex),
    since: ModSeq,
) -> Result<Option<MailboxListChanges>, KvError> {
    let mut changes = MailboxListChanges {
        modseq: record.modseq,
        only_counts_changed: true,
        ..MailboxListChanges::default()
    };
    if since == record.modseq {
        return Ok(Some(changes));
    }
    let deleted = emails::deleted_mailboxes(view, account)?;
    if since < index.floor.max(deleted.floor) || since > record.modseq {
        return Ok(None);
    }
    let after = deleted.mailboxes.iter().filter(|(at, _)| *at > since);
    changes.destroyed = after.map(|(_, mailbox)| *mailbox).collect();
    let mut counted = changed_mailboxes(view, account, index, since)?;
    counted.sort_unstable();
    let prefix = key::account_table_prefix(account, account_table::NAME);
    let end = prefix_end(&prefix);
    scan(view, KeySpace::Index, &prefix, &end, |_, stored| {
        let name = NameRecord::decode(stored)?;
        let (created, changed) =
            name.history.map_or((0, 0), |history| (history.created, history.changed));
        if created > since.0 {
            changes.created.push(name.mailbox);
        } else if changed > since.0 {
            changes.only_counts_changed = false;
            changes.updated.push(name.mailbox);
        } else if counted.binary_search(&name.mailbox).is_ok() {
            changes.updated.push(name.mailbox);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Some(changes))
}
