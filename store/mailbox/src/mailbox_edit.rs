//! Changes of a mailbox: its counters, keywords and blocks, and messages that are added or removed.
//!
//! A message exists as long as its UID is in its block record. Expunging removes the UID from the
//! block immediately; the message's other records are purged later, a bounded amount per command
//! ([`crate::purge`]). Expunging 1,000,000 messages thus writes about a thousand records.

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, assert_or_log, decrease_counter, prefix_end};
use mailrook_types::{Keyword, MailboxId, ModSeq, SystemFlags, Uid, UidSet};

use crate::{
    CommandRefusal,
    field_reader::Damage,
    kept,
    key::{self, account_table},
    limits::{HISTORY_RECORDS_MAX, KEYWORDS_MAX, MESSAGES_MAX},
    mailbox_reader::{MailboxReader, UidSelection, uid_set},
    record::{BlockRecord, IndexRecord, KeywordTable, MailboxRecord},
    scan::{all_key_values, scan},
    transaction::{AccountEdit, HandlerResult},
    uid_bitmap::{UidBitmap, block_of},
};

/// Maximum number of history records of removed emails. Unit tests use a smaller limit.
const HISTORY_MAX: u32 = if cfg!(test) { 16 } else { HISTORY_RECORDS_MAX };

/// Mailbox that a command is modifying. Changes to its record take effect on commit.
pub(crate) struct MailboxEdit {
    pub id: MailboxId,
    pub record: MailboxRecord,
    stored: Option<Vec<u8>>,
    keywords: Option<(KeywordTable, Option<Vec<u8>>)>,
    /// UIDNEXT and HIGHESTMODSEQ before the changes.
    numbers_before: (u32, ModSeq),
}

impl MailboxEdit {
    pub(crate) fn open(account: &AccountEdit<'_>, id: MailboxId) -> HandlerResult<MailboxEdit> {
        let key = key::mailbox_entry(account.id, account_table::MAILBOX, id);
        let stored = account.get(&key)?.ok_or(CommandRefusal::NoSuchMailbox)?;
        let mut record = MailboxRecord::decode(&stored)?;
        record.apply_skips(account.record.skips);
        Ok(MailboxEdit { stored: Some(stored), ..MailboxEdit::new(id, record) })
    }

    /// Creates a mailbox that is not stored yet.
    pub(crate) fn new(id: MailboxId, record: MailboxRecord) -> MailboxEdit {
        let numbers_before = (record.uid_next, record.highest_modseq);
        MailboxEdit { id, record, stored: None, keywords: None, numbers_before }
    }

    /// Writes the mailbox record and the keywords if they have changed.
    pub(crate) fn commit(mut self, account: &mut AccountEdit<'_>) {
        let (uid_next, modseq) = self.numbers_before;
        assert_or_log(self.record.uid_next >= uid_next, "UIDNEXT never decreases");
        assert_or_log(self.record.highest_modseq >= modseq, "HIGHESTMODSEQ never decreases");
        let is_assigned = self.record.highest_modseq <= account.record.modseq;
        assert_or_log(is_assigned, "no mailbox is ahead of its account's MODSEQ");
        if let Some((table, stored)) = self.keywords.take() {
            self.record.keywords = table.0.len() as u16;
            let key = key::mailbox_entry(account.id, account_table::KEYWORDS, self.id);
            if !table.0.is_empty() {
                account.put(key, stored.as_deref(), table.encode());
            } else if let Some(stored) = stored {
                account.delete(key, &stored);
            }
        }
        account.note_mailbox_change(self.id, self.record.highest_modseq);
        let key = key::mailbox_entry(account.id, account_table::MAILBOX, self.id);
        account.put(key, self.stored.as_deref(), self.record.encode());
    }

    /// Returns a reader of this mailbox.
    pub(crate) fn source<'s>(&self, account: &'s AccountEdit<'_>) -> MailboxReader<'s> {
        MailboxReader { view: account.view.as_read_view(), account: account.id, mailbox: self.id }
    }

    /// Returns the mailbox's keywords. Those that a command adds are written on commit.
    pub(crate) fn keywords(
        &mut self,
        account: &AccountEdit<'_>,
    ) -> Result<&mut KeywordTable, KvError> {
        if self.keywords.is_none() {
            let stored =
                account.get(&key::mailbox_entry(account.id, account_table::KEYWORDS, self.id))?;
            let table = match &stored {
                Some(bytes) => KeywordTable::decode(bytes)?,
                None => KeywordTable::default(),
            };
            self.keywords = Some((table, stored));
        }
        let (table, _) = self.keywords.as_mut().ok_or(Damage("a mailbox has no keywords"))?;
        Ok(table)
    }

    /// Returns the mailbox's numbers for `keywords`, in ascending order. Assigns numbers to new
    /// keywords.
    pub(crate) fn keyword_numbers(
        &mut self,
        account: &AccountEdit<'_>,
        keywords: &[Keyword],
    ) -> HandlerResult<Vec<u16>> {
        let mut numbers = Vec::with_capacity(keywords.len());
        if keywords.is_empty() {
            return Ok(numbers);
        }
        let table = &mut self.keywords(account)?.0;
        for keyword in keywords {
            let number = match table.iter().position(|known| known == keyword) {
                Some(number) => number,
                None if table.len() >= KEYWORDS_MAX => {
                    return Err(CommandRefusal::keyword_limit().into());
                }
                None => {
                    table.push(keyword.clone());
                    table.len() - 1
                }
            };
            numbers.push(number as u16);
        }
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers)
    }

    /// Refuses if the mailbox cannot hold `count` more messages.
    pub(crate) fn require_message_room(&self, count: u64) -> HandlerResult<()> {
        if self.record.messages.saturating_add(count) > MESSAGES_MAX {
            let text = format!("{MESSAGES_MAX} messages in a mailbox");
            return Err(CommandRefusal::Limit(text).into());
        }
        Ok(())
    }

    /// Prepares the mailbox to assign UIDs to `count` more messages, or refuses. UIDs that an
    /// unfinished import has reserved are skipped: clients associate them with other messages.
    pub(crate) fn make_room(&mut self, count: u64) -> HandlerResult<()> {
        self.require_message_room(count)?;
        if count > 0 {
            self.record.uid_next = self.record.first_own_uid();
            if let Some(adoption) = &mut self.record.adoption {
                adoption.is_mirror = false;
            }
        }
        // UIDNEXT must be a valid UID too, so the largest one is never assigned.
        if u64::from(self.record.uid_next).saturating_add(count) > u64::from(u32::MAX) {
            return Err(CommandRefusal::Limit("the mailbox has used up its UIDs".to_owned()).into());
        }
        Ok(())
    }

    /// Returns the UIDs that [`MailboxEdit::add_with_uids`] assigns to `count` messages.
    pub(crate) fn plan_uids(&self, count: usize, wanted: &UidSet) -> UidSet {
        if self.can_give(wanted, count) {
            return wanted.clone();
        }
        // There is room for them, see `make_room`.
        let first = self.record.uid_next;
        let last = first.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
        (first..last).filter_map(Uid::new).collect()
    }

    /// True if `wanted` has `count` UIDs, none of which the mailbox has already assigned.
    fn can_give(&self, wanted: &UidSet, count: usize) -> bool {
        let is_free = wanted.first().is_some_and(|first| first.get() >= self.record.uid_next);
        let below_last = wanted.last().is_some_and(|last| last < Uid::MAX);
        is_free && below_last && wanted.len() == count as u64
    }

    /// Adds messages with the given UIDs. If the number of UIDs differs, or the mailbox has already
    /// assigned one of them, the messages get the next free UIDs instead: clients that have seen a
    /// UID expunged never look for it again (RFC 9051 §2.3.1.1).
    pub(crate) fn add_with_uids(
        &mut self,
        account: &mut AccountEdit<'_>,
        entries: Vec<IndexRecord>,
        wanted: &UidSet,
    ) -> Result<UidSet, KvError> {
        if !self.can_give(wanted, entries.len()) {
            return self.add(account, entries);
        }
        let mut entries = entries.into_iter();
        for range in wanted.ranges() {
            let (first, last) = (range.start().get(), range.end().get());
            self.record.uid_next = first;
            let run = entries.by_ref().take((last - first) as usize + 1).collect();
            self.add(account, run)?;
        }
        Ok(wanted.clone())
    }

    /// Adds messages in order, with the command's MODSEQ. [`MailboxEdit::make_room`] must be
    /// called first.
    pub(crate) fn add(
        &mut self,
        account: &mut AccountEdit<'_>,
        entries: Vec<IndexRecord>,
    ) -> Result<UidSet, KvError> {
        let mut uids = UidSet::new();
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let modseq = account.modseq();
            let block = block_of(self.record.uid_next);
            let mut edit = BlockEdit::open(account, self.id, block)?;
            let mut changed = UidBitmap::EMPTY;
            while block_of(self.record.uid_next) == block
                && let Some(mut entry) = entries.next()
            {
                let uid = self.record.uid_next;
                self.record.uid_next += 1;
                entry.modseq = modseq.0;
                changed.insert(uid);
                uids.extend(Uid::new(uid));
                edit.add(uid, &entry);
                self.add_to_counters(account, &entry);
                account.put(key::index(account.id, self.id, uid), None, entry.encode());
            }
            edit.commit(account, self.id);
            self.add_to_changed_index(account, block, changed)?;
        }
        Ok(uids)
    }

    /// Adds messages that this command has changed to the index of changes.
    pub(crate) fn add_to_changed_index(
        &mut self,
        account: &mut AccountEdit<'_>,
        block: u32,
        mut changed: UidBitmap,
    ) -> Result<(), KvError> {
        let modseq = account.modseq();
        let key = key::by_modseq(account.id, account_table::CHANGED, self.id, modseq.0, block);
        // A command may change a mailbox twice. Its change record may exist then.
        let stored = if self.record.highest_modseq == modseq { account.get(&key)? } else { None };
        if let Some(stored) = &stored {
            changed = changed.or(&UidBitmap::decode(stored)?);
        }
        account.put(key, stored.as_deref(), changed.encode());
        self.record.highest_modseq = modseq;
        Ok(())
    }

    fn add_to_counters(&mut self, account: &mut AccountEdit<'_>, entry: &IndexRecord) {
        let size = u64::from(entry.size);
        self.record.messages += 1;
        self.record.size_bytes += size;
        self.record.unseen += u64::from(!entry.system.contains(SystemFlags::SEEN));
        self.record.deleted += u64::from(entry.system.contains(SystemFlags::DELETED));
        account.record.messages += 1;
        account.record.storage_bytes += size;
    }

    /// Expunges messages, all of which must exist.
    pub(crate) fn remove(
        &mut self,
        account: &mut AccountEdit<'_>,
        gone: &UidSelection,
    ) -> Result<UidSet, KvError> {
        if gone.is_empty() {
            return Ok(UidSet::new());
        }
        let modseq = account.modseq();
        kept::folders::note_removal(account, self.id, self.record.special_use)?;
        for (block, bits) in gone {
            let mut edit = BlockEdit::open(account, self.id, *block)?;
            let size_bytes = self.size_of_messages(account, *block, bits, &edit.record)?;
            let (unseen, deleted) = (edit.record.unseen.and(bits), edit.record.deleted.and(bits));
            edit.record.remove(bits);
            edit.record.size_bytes = decrease_counter(edit.record.size_bytes, size_bytes);
            edit.commit(account, self.id);
            for table in [account_table::EXPUNGED, account_table::PURGE] {
                let key = key::by_modseq(account.id, table, self.id, modseq.0, *block);
                account.put(key, None, bits.encode());
            }
            let messages = u64::from(bits.count());
            self.record.messages = decrease_counter(self.record.messages, messages);
            self.record.unseen = decrease_counter(self.record.unseen, u64::from(unseen.count()));
            self.record.deleted = decrease_counter(self.record.deleted, u64::from(deleted.count()));
            self.record.size_bytes = decrease_counter(self.record.size_bytes, size_bytes);
            account.record.messages = decrease_counter(account.record.messages, messages);
            account.record.storage_bytes =
                decrease_counter(account.record.storage_bytes, size_bytes);
        }
        self.record.highest_modseq = modseq;
        self.record.history_records += gone.len() as u32;
        self.prune_history(account, modseq.0)?;
        account.queue_purge(self.id)?;
        Ok(uid_set(gone))
    }

    /// Returns the total size of some messages of a block. The block record stores the total for
    /// all of them.
    fn size_of_messages(
        &self,
        account: &AccountEdit<'_>,
        block: u32,
        bits: &UidBitmap,
        record: &BlockRecord,
    ) -> Result<u64, KvError> {
        if *bits == record.uids {
            return Ok(record.size_bytes);
        }
        let mut size_bytes = 0;
        let _ = self.source(account).entries(block, bits, |_, _, entry| {
            size_bytes += u64::from(entry.size);
            ControlFlow::Continue(())
        })?;
        Ok(size_bytes)
    }

    /// Removes the expunge history, so that a client with an older state is told of every UID that
    /// does not exist (RFC 7162 §3.2.6).
    pub(crate) fn forget_history(&mut self, account: &mut AccountEdit<'_>) -> Result<(), KvError> {
        if self.record.history_records > 0 {
            let prefix = key::mailbox_entry(account.id, account_table::EXPUNGED, self.id);
            let view = account.view.as_read_view();
            for (key, value) in all_key_values(view, KeySpace::Index, &prefix)? {
                account.delete(key, &value);
            }
        }
        self.record.history_records = 0;
        self.record.history_floor = self.record.highest_modseq;
        Ok(())
    }

    /// Removes the oldest records of the expunge history. The records of one command are removed
    /// together, and those of the latest command are always kept.
    fn prune_history(&mut self, account: &mut AccountEdit<'_>, newest: u64) -> Result<(), KvError> {
        let Some(surplus) = self.record.history_records.checked_sub(HISTORY_MAX) else {
            return Ok(());
        };
        let (mut forgotten, mut floor) = (Vec::new(), 0);
        let oldest = self.record.skips.history_start(self.record.history_floor);
        let start = key::from_modseq(account.id, account_table::EXPUNGED, self.id, oldest);
        let end = key::from_modseq(account.id, account_table::EXPUNGED, self.id, newest);
        scan(account.view.as_read_view(), KeySpace::Index, &start, &end, |key, value| {
            let (modseq, _) = key::modseq_and_block(key)?;
            if forgotten.len() >= surplus as usize && modseq != floor {
                return Ok(ControlFlow::Break(()));
            }
            floor = modseq;
            forgotten.push((key.to_vec(), value.to_vec()));
            Ok(ControlFlow::Continue(()))
        })?;
        self.record.history_records =
            decrease_counter(self.record.history_records, forgotten.len() as u32);
        self.record.history_floor.0 = self.record.history_floor.0.max(floor);
        for (key, value) in forgotten {
            account.delete(key, &value);
        }
        Ok(())
    }
}

/// UID block that a command is modifying.
pub(crate) struct BlockEdit {
    pub record: BlockRecord,
    block: u32,
    stored: Option<Vec<u8>>,
}

impl BlockEdit {
    pub(crate) fn open(
        account: &AccountEdit<'_>,
        mailbox: MailboxId,
        block: u32,
    ) -> Result<BlockEdit, KvError> {
        let stored = account.get(&key::block(account.id, mailbox, block))?;
        let record = match &stored {
            Some(bytes) => BlockRecord::decode(bytes)?,
            None => BlockRecord::EMPTY,
        };
        Ok(BlockEdit { record, block, stored })
    }

    pub(crate) fn add(&mut self, uid: u32, entry: &IndexRecord) {
        assert_or_log(!self.record.uids.contains(uid), "a new message gets an unused UID");
        self.record.uids.insert(uid);
        self.record.size_bytes += u64::from(entry.size);
        self.record.set_flags(uid, entry);
    }

    /// Writes the block, or deletes it if it is empty.
    pub(crate) fn commit(self, account: &mut AccountEdit<'_>, mailbox: MailboxId) {
        let key = key::block(account.id, mailbox, self.block);
        match self.stored {
            Some(stored) if self.record.uids.is_empty() => account.delete(key, &stored),
            None if self.record.uids.is_empty() => {}
            stored => account.put(key, stored.as_deref(), self.record.encode()),
        }
    }
}

/// Removes messages of a block from the index of changes. `by_modseq` has their previous MODSEQs.
pub(crate) fn remove_from_changed_index(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    block: u32,
    by_modseq: &BTreeMap<u64, UidBitmap>,
) -> Result<(), KvError> {
    for (modseq, bits) in by_modseq {
        let key = key::by_modseq(account.id, account_table::CHANGED, mailbox, *modseq, block);
        let stored = account
            .get(&key)?
            .ok_or(Damage("a message's MODSEQ is missing from the mailbox's index of changes"))?;
        let rest = UidBitmap::decode(&stored)?.minus(bits);
        if rest.is_empty() {
            account.delete(key, &stored);
        } else {
            account.put(key, Some(&stored), rest.encode());
        }
    }
    Ok(())
}

/// Returns the key range of a mailbox in one of the account's tables.
pub(crate) fn mailbox_key_range(
    account: &AccountEdit<'_>,
    table: u8,
    mailbox: MailboxId,
) -> (Vec<u8>, Vec<u8>) {
    let start = key::mailbox_entry(account.id, table, mailbox);
    let end = prefix_end(&start);
    (start, end)
}

#[cfg(test)]
mod tests {
    use super::HISTORY_MAX;
    use crate::{AccountOperation, testing::*};

    #[test]
    fn the_oldest_history_goes_and_its_floor_says_so() {
        let mut world = World::new();
        world.append(HISTORY_MAX + 4);
        for uid in 1..=HISTORY_MAX + 3 {
            world
                .change(AccountOperation::Remove { mailbox: INBOX, uids: set(&uid.to_string()) })
                .unwrap();
        }
        // UID n was expunged at MODSEQ n + 2; the records of 1 to 3 are pruned.
        let floor = world.status(INBOX).history_floor.0;
        assert_eq!(floor, 5);
        assert_eq!(world.changes(floor - 1).vanished, None);
        let known = format!("4:{}", HISTORY_MAX + 3);
        assert_eq!(world.changes(floor).vanished, Some(set(&known)));
    }
}
