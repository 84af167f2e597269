//! Purging of expunged messages and deleted mailboxes, a bounded amount with each command.

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, ReadView, StateView, prefix_end};
use mailrook_types::{AccountId, MailboxId, ModSeq};

use crate::{
    SERVER_MAILBOX_ID, annotation, contact_records, emails,
    kept::{self, purge::PurgeStep},
    key::{self, ExpiringEntry, account_table},
    limits::PURGED_MESSAGES_PER_TICK,
    mailbox_edit::{mailbox_key_range, remove_from_changed_index},
    mailbox_reader::MailboxReader,
    record::{DeduplicationRecord, IndexRecord, PRESENT, ShardRecord},
    scan::{first_key_values, scan, scan_prefix},
    transaction::{AccountEdit, ShardTransaction},
    uid_bitmap::UidBitmap,
};

/// Purges up to approximately `messages` messages.
pub(crate) fn purge_some(tx: &mut ShardTransaction<'_>, messages: u32) -> Result<(), KvError> {
    let mut left = messages;
    let mut cursor = Vec::new();
    while left > 0 && tx.shard.mailboxes_to_purge > 0 {
        let prefix = [key::PURGE_QUEUE];
        let mut first = None;
        scan_prefix(tx.view.as_read_view(), KeySpace::Index, &prefix, |key, _| {
            first = Some(key::parse_purge_queue(key)?);
            Ok(ControlFlow::Break(()))
        })?;
        let Some((id, mailbox)) = first else {
            return Err(KvError::Damaged("the purge queue is shorter than its counter".to_owned()));
        };
        let mut account = tx.account_or_new(id)?;
        left -= purge_from_mailbox(&mut account, mailbox, left, &mut cursor)?.min(left);
        account.commit();
    }
    Ok(())
}

/// Counts the shard's mailboxes that have expunged messages or other records left to purge.
///
/// # Errors
/// The state cannot be read.
pub fn mailboxes_awaiting_purge(view: &dyn ReadView) -> Result<u64, KvError> {
    Ok(ShardRecord::read(view)?.mailboxes_to_purge)
}

/// True if any of an account's mailboxes is in the purge queue.
pub(crate) fn is_queued(view: &dyn ReadView, account: AccountId) -> Result<bool, KvError> {
    let [start, last] = [0, u64::MAX].map(|mailbox| key::purge_queue(account, MailboxId(mailbox)));
    // The counter spares a seek among the queue's tombstones.
    Ok(mailboxes_awaiting_purge(view)? > 0
        && !first_key_values(view, &start, &prefix_end(&last), 1)?.is_empty())
}

/// Completes an account's purges in a copy of its shard, so that all its kept mail can be listed.
///
/// # Errors
/// The state cannot be read.
pub fn finish_purges(
    view: &mut StateView<'_>,
    time_ms: i64,
    account: AccountId,
) -> Result<(), KvError> {
    let mut tx = ShardTransaction::begin(view, time_ms)?;
    if let Some(mut account) = tx.account(account)?.filter(|it| !it.record.is_moved_or_moving()) {
        finish(&mut account)?;
        account.commit();
    }
    tx.commit();
    Ok(())
}

/// Completes an account's purges, however long that takes. A replica never does this.
pub(crate) fn finish(account: &mut AccountEdit<'_>) -> Result<(), KvError> {
    for mailbox in mailboxes_to_purge(account)? {
        account.queue_purge(mailbox)?;
        let (queued, mut cursor) = (key::purge_queue(account.id, mailbox), Vec::new());
        while account.get(&queued)?.is_some() {
            purge_from_mailbox(account, mailbox, PURGED_MESSAGES_PER_TICK, &mut cursor)?;
        }
    }
    Ok(())
}

/// Lists the mailboxes that have messages or records to purge.
pub(crate) fn mailboxes_to_purge(account: &AccountEdit<'_>) -> Result<Vec<MailboxId>, KvError> {
    let mut found = Vec::new();
    for part in [account_table::PURGE, account_table::DELETED_MAILBOX] {
        let prefix = key::account_table_prefix(account.id, part);
        let end = prefix_end(&prefix);
        let mut start = prefix.clone();
        // Seek from mailbox to mailbox, as each may have many records.
        loop {
            let mut next = None;
            scan(account.view.as_read_view(), KeySpace::Index, &start, &end, |key, _| {
                next = key.get(prefix.len()..).and_then(<[u8]>::first_chunk).copied();
                Ok(ControlFlow::Break(()))
            })?;
            let Some(next) = next else {
                break;
            };
            let mailbox = MailboxId(u64::from_be_bytes(next));
            found.push(mailbox);
            start = prefix_end(&key::mailbox_entry(account.id, part, mailbox));
        }
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Queues the server annotations and the contacts of a removed account for purging, as the records
/// of a deleted mailbox with the ID [`SERVER_MAILBOX_ID`].
pub(crate) fn queue_account_records(account: &mut AccountEdit<'_>) -> Result<(), KvError> {
    let view = account.view.as_read_view();
    if annotation::usage(view, account.id)?.count == 0
        && contact_records::read(view, account.id)?.version == 0
    {
        return Ok(());
    }
    let table = account_table::DELETED_MAILBOX;
    let marker = key::mailbox_entry(account.id, table, SERVER_MAILBOX_ID);
    account.put(marker, None, PRESENT.to_vec());
    account.queue_purge(SERVER_MAILBOX_ID)
}

/// Purges a part of one mailbox. Returns the number of deleted records, at least one, so that every
/// step makes progress.
///
/// `cursor` is the key at which the command's previous step worked. Without it, each step would
/// seek past the tombstones of all earlier ones.
fn purge_from_mailbox(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    messages: u32,
    cursor: &mut Vec<u8>,
) -> Result<u32, KvError> {
    let marker = key::mailbox_entry(account.id, account_table::DELETED_MAILBOX, mailbox);
    let deletion = account.get(&marker)?;
    let (start, end) = mailbox_key_range(account, account_table::PURGE, mailbox);
    if !cursor.starts_with(&start) {
        *cursor = start;
    }
    let mut expunges = match deletion.as_deref() {
        None | Some([emails::DELETED_AFTER_EXPUNGES, ..]) => {
            first_key_values(account.view.as_read_view(), cursor, &end, 2)?.into_iter()
        }
        Some(_) => Vec::new().into_iter(),
    };
    let Some((key, stored)) = expunges.next() else {
        if let Some(stored) = deletion {
            return purge_deleted_mailbox(account, mailbox, messages, marker, &stored);
        }
        account.finish_purge(mailbox);
        return Ok(1);
    };
    cursor.clone_from(&key);
    let (modseq, block) = key::modseq_and_block(&key)?;
    let (now, later) = UidBitmap::decode(&stored)?.split_first(messages);
    let reaped = purge_messages(account, mailbox, (modseq, block), &now)?;
    if later.is_empty() {
        account.delete(key, &stored);
        let next = expunges.next().map(|(key, _)| key::modseq_and_block(&key)).transpose()?;
        if next.is_none_or(|(next_modseq, _)| next_modseq != modseq) {
            kept::folders::forget_removal(account, mailbox, modseq)?;
        }
    } else {
        let key = key::by_modseq(account.id, account_table::PURGE, mailbox, modseq, block);
        account.put(key, Some(&stored), later.encode());
    }
    Ok(reaped.max(1))
}

/// Deletes index entries of a block that were expunged at a MODSEQ, and releases their messages.
fn purge_messages(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    (modseq, block): (u64, u32),
    gone: &UidBitmap,
) -> Result<u32, KvError> {
    let mut entries = Vec::new();
    let source = MailboxReader { view: account.view.as_read_view(), account: account.id, mailbox };
    let _ = source.entries(block, gone, |uid, stored, entry| {
        entries.push((uid, stored.to_vec(), entry));
        ControlFlow::Continue(())
    })?;
    let mut by_modseq: BTreeMap<u64, UidBitmap> = BTreeMap::new();
    let count = entries.len() as u32;
    let first = entries.first().map_or(0, |(uid, ..)| *uid);
    let mut removed = Vec::with_capacity(entries.len());
    let mut step = PurgeStep::begin(account, mailbox, modseq)?;
    for (uid, stored, entry) in entries {
        by_modseq.entry(entry.modseq).or_insert(UidBitmap::EMPTY).insert(uid);
        account.delete(key::index(account.id, mailbox, uid), &stored);
        if account.record.adoption.uidls_modseq != ModSeq::ZERO {
            let key = key::uidl(account.id, mailbox, uid);
            if let Some(stored) = account.get(&key)? {
                account.delete(key, &stored);
            }
        }
        removed.push(step.release(account, uid, &entry)?);
    }
    step.commit(account);
    emails::note_removed(account, modseq, (mailbox, first), removed)?;
    remove_from_changed_index(account, mailbox, block, &by_modseq)?;
    Ok(count)
}

/// Purges a part of a deleted mailbox: first its messages, then its other records.
fn purge_deleted_mailbox(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    messages: u32,
    marker: Vec<u8>,
    marker_value: &[u8],
) -> Result<u32, KvError> {
    let (start, end) = mailbox_key_range(account, account_table::INDEX, mailbox);
    let entries = first_key_values(account.view.as_read_view(), &start, &end, messages)?;
    if !entries.is_empty() {
        let count = entries.len() as u32;
        let first = entries.first().map_or(Ok(0), |(key, _)| key::last_u32(key))?;
        let mut removed = Vec::with_capacity(entries.len());
        let modseq = emails::modseq_of_deletion(marker_value)?;
        let mut step = PurgeStep::begin(account, mailbox, modseq)?;
        for (key, stored) in entries {
            let (uid, entry) = (key::last_u32(&key)?, IndexRecord::decode(&stored)?);
            account.delete(key, &stored);
            removed.push(step.release(account, uid, &entry)?);
        }
        step.commit(account);
        emails::note_removed(account, modseq, (mailbox, first), removed)?;
        return Ok(count);
    }
    for table in [
        account_table::BLOCK,
        account_table::CHANGED,
        account_table::EXPUNGED,
        account_table::PURGE,
        account_table::DELIVERY,
        account_table::ANNOTATION,
        account_table::UIDL,
        account_table::ORIGIN,
        account_table::PURGE_NOTE,
        account_table::FOLDER_NAMES,
        account_table::REMOVED_BODY,
    ] {
        let (start, end) = mailbox_key_range(account, table, mailbox);
        let records = first_key_values(account.view.as_read_view(), &start, &end, messages)?;
        if records.is_empty() {
            continue;
        }
        let count = records.len() as u32;
        for (key, stored) in records {
            if table == account_table::DELIVERY {
                delete_expiry(account, mailbox, &key, &stored)?;
            }
            if table == account_table::ANNOTATION {
                annotation::purge_annotation(account, key, &stored)?;
            } else {
                account.delete(key, &stored);
            }
        }
        return Ok(count);
    }
    if mailbox == SERVER_MAILBOX_ID
        && let count @ 1.. = contact_records::purge_some(account, messages)?
    {
        return Ok(count);
    }
    account.delete(marker, marker_value);
    account.finish_purge(mailbox);
    Ok(1)
}

/// Deletes the expiry queue entry of a deduplication key.
fn delete_expiry(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    key: &[u8],
    stored: &[u8],
) -> Result<(), KvError> {
    let Some(delivery) = key.last_chunk() else {
        return Ok(());
    };
    let expiring = ExpiringEntry::Delivery(account.id, mailbox, crate::DeduplicationKey(*delivery));
    let expires_ms = DeduplicationRecord::decode(stored)?.expires_ms;
    account.view.delete(KeySpace::Index, key::expiry(expires_ms, &expiring));
    Ok(())
}
