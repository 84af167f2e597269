//! Check of one mailbox, live or deleted.

use std::collections::BTreeMap;

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{AccountId, MailboxId};

use super::{InvariantCheck, account::Totals};
use crate::{
    access,
    key::{self, account_table},
    record::{AccountRecord, BlockRecord, IndexRecord, KeywordTable, MailboxRecord, Skips},
    scan::all_key_values,
    uid_bitmap::{UidBitmap, block_of},
};

/// State of a mailbox, recomputed from its messages.
#[derive(Default)]
struct RecomputedMailbox {
    blocks: BTreeMap<u32, BlockRecord>,
    changed: BTreeMap<(u64, u32), UidBitmap>,
    /// Index entries of messages that are expunged but not purged yet, and are thus missing from
    /// their UID block.
    remains: BTreeMap<u32, UidBitmap>,
}

pub(super) fn check(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    mailbox: MailboxId,
    is_live: bool,
    account: &AccountRecord,
    totals: &mut Totals,
) -> Result<(), KvError> {
    let of = |table| key::mailbox_entry(id, table, mailbox);
    let is_pending = check.pending.remove(&(id.0, mailbox.0));
    let entries = all_key_values(check.view, KeySpace::Index, &of(account_table::INDEX))?;
    if !is_live {
        check.expect(is_pending != check.on_their_way.contains(&id), || {
            format!("{id} {mailbox} is not queued for purging")
        });
        for (key, value) in entries {
            let copies = totals.copies.entry(IndexRecord::decode(&value)?.message);
            copies.or_default().push((mailbox, key::last_u32(&key)?));
        }
        return Ok(());
    }
    let Some(stored) = check.view.get(KeySpace::Index, &of(account_table::MAILBOX))? else {
        check.report_violation(|| format!("{id} {mailbox} has a name but no record"));
        return Ok(());
    };
    let record = MailboxRecord::decode(&stored)?;
    let keywords = match check.view.get(KeySpace::Index, &of(account_table::KEYWORDS))? {
        Some(bytes) => KeywordTable::decode(&bytes)?.0.len(),
        None => 0,
    };
    check.expect(keywords == usize::from(record.keywords), || {
        format!("{id} {mailbox} has a wrong number of keywords in its record")
    });
    let access = access::list(check.view, id, mailbox)?;
    let in_order = access.is_sorted_by(|a, b| a.grantee < b.grantee)
        && access.iter().all(|entry| !entry.rights.is_empty());
    check.expect(in_order, || format!("{id} {mailbox} has an invalid access list: {access:?}"));
    for (key, _) in all_key_values(check.view, KeySpace::Index, &of(account_table::UIDL))? {
        let uid = key::last_u32(&key)?;
        let entry = check.view.get(KeySpace::Index, &key::index(id, mailbox, uid))?;
        check.expect(entry.is_some(), || {
            format!("{id} {mailbox} has a UIDL but no index entry at {uid}")
        });
    }
    let mut blocks = BTreeMap::new();
    for (key, value) in all_key_values(check.view, KeySpace::Index, &of(account_table::BLOCK))? {
        blocks.insert(key::last_u32(&key)?, BlockRecord::decode(&value)?);
    }
    let mut found = RecomputedMailbox::default();
    for (key, value) in entries {
        let (uid, entry) = (key::last_u32(&key)?, IndexRecord::decode(&value)?);
        let copies = totals.copies.entry(entry.message).or_default();
        copies.push((mailbox, uid));
        // Keywords are reclaimed without regard to expunged messages.
        let block = blocks.get(&block_of(uid));
        let is_expunged = !block.is_some_and(|block| block.uids.contains(uid));
        let in_order = uid > 0
            && uid < record.uid_next
            && entry.modseq <= record.highest_modseq.0
            && entry.keywords.is_sorted_by(|a, b| a < b)
            && entry.keywords.iter().all(|number| is_expunged || usize::from(*number) < keywords);
        check.expect(in_order, || {
            format!("{id} {mailbox} has an invalid index entry at {uid}: {entry:?}")
        });
        found.take(uid, &entry, &blocks);
    }
    check.expect(found.blocks == blocks, || {
        format!("{id} {mailbox} has blocks that differ from its messages")
    });
    check_counters(check, id, mailbox, &record, &blocks, totals);
    check.expect(record.highest_modseq <= account.modseq, || {
        format!("{id} {mailbox} has a higher MODSEQ than its account")
    });
    let changed = sets(check, &of(account_table::CHANGED))?;
    check.expect(changed == found.changed, || {
        format!("{id} {mailbox} has an index of changes that differs from its messages")
    });
    check_history(check, id, mailbox, &record, &found, is_pending)
}

impl RecomputedMailbox {
    fn take(&mut self, uid: u32, entry: &IndexRecord, blocks: &BTreeMap<u32, BlockRecord>) {
        let block = block_of(uid);
        self.changed.entry((entry.modseq, block)).or_insert(UidBitmap::EMPTY).insert(uid);
        if !blocks.get(&block).is_some_and(|record| record.uids.contains(uid)) {
            self.remains.entry(block).or_insert(UidBitmap::EMPTY).insert(uid);
            return;
        }
        let record = self.blocks.entry(block).or_insert(BlockRecord::EMPTY);
        record.uids.insert(uid);
        record.size_bytes += u64::from(entry.size);
        record.set_flags(uid, entry);
    }
}

fn check_counters(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    mailbox: MailboxId,
    record: &MailboxRecord,
    blocks: &BTreeMap<u32, BlockRecord>,
    totals: &mut Totals,
) {
    let sum = |of: fn(&BlockRecord) -> u64| blocks.values().map(of).sum::<u64>();
    let found = (
        sum(|block| block.uids.count().into()),
        sum(|block| block.unseen.count().into()),
        sum(|block| block.deleted.count().into()),
        sum(|block| block.size_bytes),
    );
    let counted = (record.messages, record.unseen, record.deleted, record.size_bytes);
    check.expect(found == counted, || {
        format!("{id} {mailbox} has {found:?}, but its record says {counted:?}")
    });
    totals.messages += found.0;
    totals.size_bytes += found.3;
}

fn check_history(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    mailbox: MailboxId,
    record: &MailboxRecord,
    found: &RecomputedMailbox,
    is_pending: bool,
) -> Result<(), KvError> {
    let expunged = sets(check, &key::mailbox_entry(id, account_table::EXPUNGED, mailbox))?;
    check.expect(expunged.len() == record.history_records as usize, || {
        format!("{id} {mailbox} has a wrong number of history records")
    });
    for ((modseq, block), bits) in &expunged {
        // Skipped numbers have raised the floor above some history records, which are pruned later.
        let above = *modseq > record.history_floor.0 || record.skips != Skips::default();
        let in_order = above && *modseq <= record.highest_modseq.0;
        let gone = found.blocks.get(block).is_none_or(|there| there.uids.and(bits).is_empty());
        check.expect(in_order && gone, || {
            format!("{id} {mailbox} has an invalid history record at {modseq}")
        });
    }
    let mut remains = BTreeMap::new();
    for ((_, block), bits) in sets(check, &key::mailbox_entry(id, account_table::PURGE, mailbox))? {
        let all = remains.entry(block).or_insert(UidBitmap::EMPTY);
        *all = all.or(&bits);
    }
    check.expect(remains == found.remains, || {
        format!("{id} {mailbox} has expunged messages that will not be purged")
    });
    let on_its_way = check.on_their_way.contains(&id);
    check.expect(remains.is_empty() || is_pending != on_its_way, || {
        format!("{id} {mailbox} has expunged messages but is not queued for purging")
    });
    Ok(())
}

/// Reads a table that stores one UID set per MODSEQ and block.
fn sets(
    check: &InvariantCheck<'_>,
    prefix: &[u8],
) -> Result<BTreeMap<(u64, u32), UidBitmap>, KvError> {
    let mut sets = BTreeMap::new();
    for (key, value) in all_key_values(check.view, KeySpace::Index, prefix)? {
        sets.insert(key::modseq_and_block(&key)?, UidBitmap::decode(&value)?);
    }
    Ok(sets)
}
