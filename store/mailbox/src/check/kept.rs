//! Check of an account's kept mail, and of the records that lead to it.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{AccountId, MailboxId};

use super::{InvariantCheck, account::Totals};
use crate::{
    KEPT_MAILBOX_ID,
    field_reader::Damage,
    key::{self, account_table},
    record::{AccountRecord, BlockRecord, IndexRecord, RemovalRecord},
    scan::all_key_values,
    uid_bitmap::block_of,
};

/// Adds the kept copies of a live account to `totals`, which must have all others.
pub(super) fn check(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    record: &AccountRecord,
    totals: &mut Totals,
) -> Result<(), KvError> {
    let view = check.view;
    let read = |prefix: Vec<u8>| all_key_values(view, KeySpace::Index, &prefix);
    let of_kept = |table| read(key::mailbox_entry(id, table, KEPT_MAILBOX_ID));
    let (mut blocks, mut entries) = (BTreeMap::new(), BTreeSet::new());
    for (key, value) in of_kept(account_table::INDEX)?.into_iter().filter(|_| record.is_live()) {
        let (uid, entry) = (key::last_u32(&key)?, IndexRecord::decode(&value)?);
        let block = blocks.entry(block_of(uid)).or_insert(BlockRecord::EMPTY);
        block.uids.insert(uid);
        block.size_bytes += u64::from(entry.size);
        block.set_flags(uid, &entry);
        entries.insert((entry.message, uid));
        let is_only_copy =
            totals.copies.insert(entry.message, vec![(KEPT_MAILBOX_ID, uid)]).is_none();
        check.expect(is_only_copy && uid <= record.kept.last_uid, || {
            format!("{id} e{} is kept as {uid}, but has other copies or a new UID", entry.message)
        });
    }
    let mut listed = BTreeSet::new();
    for (key, value) in read(key::account_table_prefix(id, account_table::REMOVAL))? {
        let message = u64::from_be_bytes(*key.last_chunk().ok_or(Damage("a key is truncated"))?);
        check.expect(totals.copies.contains_key(&message), || {
            format!("{id} e{message} is gone, but has a removal record")
        });
        listed.extend(RemovalRecord::decode(&value)?.uid.map(|uid| (message, uid)));
    }
    if !record.is_live() {
        return Ok(());
    }
    check_notes(check, id)?;
    let mut stored = BTreeMap::new();
    for (key, value) in of_kept(account_table::BLOCK)? {
        stored.insert(key::last_u32(&key)?, BlockRecord::decode(&value)?);
    }
    let sums = (entries.len() as u64, blocks.values().map(|block| block.size_bytes).sum());
    let is_consistent =
        stored == blocks && listed == entries && sums == (record.kept.messages, record.kept.bytes);
    check.expect(is_consistent, || format!("{id} has records of kept mail that disagree"));
    Ok(())
}

/// Checks that each note belongs to a removal that is still to be purged.
fn check_notes(check: &mut InvariantCheck<'_>, id: AccountId) -> Result<(), KvError> {
    let (view, prefix) = (check.view, key::account_table_prefix(id, account_table::PURGE_NOTE));
    for (key, _) in all_key_values(view, KeySpace::Index, &prefix)? {
        let (mailbox, modseq) = key::two_u64(&key[prefix.len()..])?;
        let mailbox = MailboxId(mailbox);
        let expunges = key::from_modseq(id, account_table::PURGE, mailbox, modseq);
        let deletion = key::mailbox_entry(id, account_table::DELETED_MAILBOX, mailbox);
        let is_pending = !all_key_values(view, KeySpace::Index, &expunges)?.is_empty()
            || view.get(KeySpace::Index, &deletion)?.is_some();
        check.expect(is_pending, || format!("{id} {mailbox} has a stale note at {modseq}"));
    }
    Ok(())
}
