//! Kept mail: the purge moves a message's last reference to a reserved mailbox instead of deleting it.
//!
//! That mailbox has only blocks and index entries. Without a name or a record, no listing shows it
//! and no ordinary command opens it. Its changes take no MODSEQ, so nothing that clients see depends
//! on the progress of a purge.

pub(crate) mod folders;
#[cfg(test)]
mod formats;
pub(crate) mod purge;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use mailrook_kv::{KeySpace, KvError, ReadView, decrease_counter};
use mailrook_types::{AccountId, BlobHash};

use crate::{
    KEPT_MAILBOX_ID, KeptKind,
    field_reader::Damage,
    key::{self, account_table},
    mailbox_edit::BlockEdit,
    message::MessageEdit,
    record::{AccountRecord, AccountRetention, IndexRecord, PRESENT, RemovalRecord, RemovedBody},
    transaction::AccountEdit,
    uid_bitmap::{UidBitmap, block_of},
};

/// Changes that one command makes to the reserved mailbox. Its blocks are written on commit.
#[derive(Default)]
pub(crate) struct KeptMailEdit {
    blocks: BTreeMap<u32, BlockEdit>,
}

/// Kept message, as it is stored.
pub(crate) struct StoredKeptMessage {
    pub uid: u32,
    pub entry: IndexRecord,
    pub removal: RemovalRecord,
    pub message: MessageEdit,
}

impl KeptMailEdit {
    /// Returns the UID for the next kept message; `None` if they are used up.
    pub(crate) fn next_uid(account: &AccountEdit<'_>) -> Option<u32> {
        account.record.kept.last_uid.checked_add(1).filter(|uid| *uid < u32::MAX)
    }

    /// Adds a message under the next UID, which its record must already list. `stored` is the
    /// previous value of its removal record.
    pub(crate) fn add(
        &mut self,
        account: &mut AccountEdit<'_>,
        entry: &IndexRecord,
        (removal, stored): (RemovalRecord, Option<&[u8]>),
    ) -> Result<(), KvError> {
        let kept = &mut account.record.kept;
        kept.last_uid += 1;
        kept.messages += 1;
        kept.bytes += u64::from(entry.size);
        let uid = kept.last_uid;
        let entry = IndexRecord {
            modseq: 0,
            system: removal.last.flags.system,
            saved_ms: account.now,
            keywords: Vec::new(),
            ..*entry
        };
        self.block(account, uid)?.add(uid, &entry);
        account.put(key::index(account.id, KEPT_MAILBOX_ID, uid), None, entry.encode());
        let removal = RemovalRecord { uid: Some(uid), ..removal };
        account.put(key::removal(account.id, entry.message), stored, removal.encode());
        Ok(())
    }

    /// Deletes a kept message.
    pub(crate) fn delete(
        &mut self,
        account: &mut AccountEdit<'_>,
        StoredKeptMessage { uid, entry, removal, message }: StoredKeptMessage,
    ) -> Result<(), KvError> {
        let kept = &mut account.record.kept;
        kept.messages = decrease_counter(kept.messages, 1);
        kept.bytes = decrease_counter(kept.bytes, u64::from(entry.size));
        let mut gone = UidBitmap::EMPTY;
        gone.insert(uid);
        let block = &mut self.block(account, uid)?.record;
        block.remove(&gone);
        block.size_bytes = decrease_counter(block.size_bytes, u64::from(entry.size));
        account.delete(key::index(account.id, KEPT_MAILBOX_ID, uid), &entry.encode());
        account.delete(key::removal(account.id, entry.message), &removal.encode());
        message.release(account, (KEPT_MAILBOX_ID, uid))
    }

    pub(crate) fn commit(self, account: &mut AccountEdit<'_>) {
        for block in self.blocks.into_values() {
            block.commit(account, KEPT_MAILBOX_ID);
        }
    }

    fn block(&mut self, account: &AccountEdit<'_>, uid: u32) -> Result<&mut BlockEdit, KvError> {
        use std::collections::btree_map::Entry;
        Ok(match self.blocks.entry(block_of(uid)) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(free) => {
                free.insert(BlockEdit::open(account, KEPT_MAILBOX_ID, block_of(uid))?)
            }
        })
    }
}

impl StoredKeptMessage {
    /// Reads the message with this ID; `None` unless it is kept.
    pub(crate) fn find(
        view: &dyn ReadView,
        account: AccountId,
        message: u64,
    ) -> Result<Option<StoredKeptMessage>, KvError> {
        let stored = view.get(KeySpace::Index, &key::removal(account, message))?;
        let removal = stored.map(|stored| RemovalRecord::decode(&stored)).transpose()?;
        let Some((uid, removal)) = removal.and_then(|removal| Some((removal.uid?, removal))) else {
            return Ok(None);
        };
        let stored = view.get(KeySpace::Index, &key::index(account, KEPT_MAILBOX_ID, uid))?;
        let entry = IndexRecord::decode(&stored.ok_or(Damage("a kept message has no entry"))?)?;
        let message = MessageEdit::open(view, account, message)?;
        Ok(Some(StoredKeptMessage { uid, entry, removal, message }))
    }
}

/// Tells how a message with this history and body was deleted.
pub(crate) fn kind(
    view: &dyn ReadView,
    account: (AccountId, &AccountRecord),
    removal: &RemovalRecord,
    body: &BlobHash,
) -> Result<KeptKind, KvError> {
    Ok(match removed_body(view, account, body)? {
        Some(_) => KeptKind::Removed,
        None if removal.last.is_draft => KeptKind::Draft,
        None => KeptKind::Deleted,
    })
}

/// Reads the mark on a body, if an administrator has removed it.
fn removed_body(
    view: &dyn ReadView,
    (account, record): (AccountId, &AccountRecord),
    body: &BlobHash,
) -> Result<Option<RemovedBody>, KvError> {
    if !record.kept.has_removals {
        return Ok(None);
    }
    let stored = view.get(KeySpace::Index, &key::removed_body(account, body))?;
    Ok(stored.map(|stored| RemovedBody::decode(&stored)).transpose()?)
}

/// Ends the retention of an account that is being removed, and queues its kept mail for purging.
pub(crate) fn delete_all(account: &mut AccountEdit<'_>) -> Result<(), KvError> {
    if !account.record.kept.is_used() {
        return Ok(());
    }
    // The version stays above zero, so that the purge still deletes the removal records.
    account.record.kept = AccountRetention { version: 1, ..AccountRetention::default() };
    let marker = key::mailbox_entry(account.id, account_table::DELETED_MAILBOX, KEPT_MAILBOX_ID);
    account.put(marker, None, PRESENT.to_vec());
    account.queue_purge(KEPT_MAILBOX_ID)
}
