//! Reading of a mailbox's messages from its blocks and index.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, prefix_end};
use mailrook_types::{AccountId, MailboxId, ModSeq, Uid, UidSet};

use crate::{
    CommandRefusal, MailboxChangeCursor,
    field_reader::Damage,
    key::{self, account_table},
    limits::MESSAGES_PER_COMMAND_MAX,
    record::{BlockRecord, IndexRecord, MailboxRecord},
    scan::{continue_if, scan, scan_in},
    transaction::HandlerResult,
    uid_bitmap::{UidBitmap, UidSetBlocks, block_of},
};

/// Number of messages per block up to which point lookups are cheaper than a scan.
const SINGLE_READS_MAX: u32 = 4;

/// Minimum average distance between wanted records, such as search candidates, at which point
/// lookups replace a scan. It is well above the break-even point, as a mailbox may have gaps.
const SPARSE_DISTANCE: u32 = 32;

/// Number of blocks that a bidirectional search reads at one end of the mailbox before it switches
/// to the other. Reading them costs as much as opening a scan.
const BLOCKS_PER_TURN: u32 = 16;

/// Read access to a mailbox.
#[derive(Clone, Copy)]
pub(crate) struct MailboxReader<'a> {
    pub view: &'a dyn ReadView,
    pub account: AccountId,
    pub mailbox: MailboxId,
}

/// UIDs of a mailbox by block, ascending. No block is empty.
pub(crate) type UidSelection = Vec<(u32, UidBitmap)>;

/// Position in a mailbox's changes from which to read.
#[derive(Clone, Copy)]
pub(crate) enum ChangesStart {
    /// After this MODSEQ.
    Start(ModSeq),
    /// After this change record.
    After(MailboxChangeCursor),
}

/// Number of UIDs in a selection.
pub(crate) fn count(selection: &UidSelection) -> u64 {
    selection.iter().map(|(_, bits)| u64::from(bits.count())).sum()
}

/// Refuses a selection with too many messages for one command.
pub(crate) fn require_bulk_limit(selection: &UidSelection) -> HandlerResult<()> {
    if count(selection) > MESSAGES_PER_COMMAND_MAX {
        let text =
            format!("{MESSAGES_PER_COMMAND_MAX} messages in one command; name fewer at a time");
        return Err(CommandRefusal::Limit(text).into());
    }
    Ok(())
}

/// Converts a selection to a UID set.
pub(crate) fn uid_set(selection: &UidSelection) -> UidSet {
    let mut uids = UidSet::new();
    for (block, bits) in selection {
        bits.add_to(*block, &mut uids);
    }
    uids
}

/// Last block that can have messages. Bounding a read by it turns the scan of a small mailbox into
/// one lookup.
pub(crate) fn last_block(record: &MailboxRecord) -> u32 {
    block_of(record.uid_next.saturating_sub(1))
}

impl MailboxReader<'_> {
    /// Calls `visit` for each block from `first` to `last`.
    pub(crate) fn blocks(
        &self,
        first: u32,
        last: u32,
        mut visit: impl FnMut(u32, BlockRecord) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        let start = key::block(self.account, self.mailbox, first);
        if first == last {
            // A lookup costs a fraction of a scan, and most queries concern a single message.
            if let Some(stored) = self.view.get(KeySpace::Index, &start)? {
                let _ = visit(first, BlockRecord::decode(&stored)?);
            }
            return Ok(());
        }
        let mut end = key::block(self.account, self.mailbox, last);
        end.push(0);
        self.scan(&start, &end, |key, value| {
            Ok(visit(key::last_u32(key)?, BlockRecord::decode(value)?))
        })
    }

    /// Calls `visit` for each block from `last` down to `first`.
    pub(crate) fn blocks_from_end(
        &self,
        first: u32,
        last: u32,
        mut visit: impl FnMut(u32, BlockRecord) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        if first == last {
            return self.blocks(first, last, visit);
        }
        let start = key::block(self.account, self.mailbox, first);
        let mut end = key::block(self.account, self.mailbox, last);
        end.push(0);
        let (range, direction) = ((&*start, &*end), ScanDirection::Backward);
        scan_in(self.view, KeySpace::Index, range, direction, |key, value| {
            Ok(visit(key::last_u32(key)?, BlockRecord::decode(value)?))
        })
    }

    /// Returns the existing messages among `uids`, or all messages if `uids` is `None`.
    pub(crate) fn existing(&self, uids: Option<&UidSet>) -> Result<UidSelection, KvError> {
        self.select(uids, |block| block.uids)
    }

    /// Returns the messages among `uids` (or all messages) that are in the UID set which `of`
    /// selects from each block.
    pub(crate) fn select(
        &self,
        uids: Option<&UidSet>,
        of: impl Fn(&BlockRecord) -> UidBitmap,
    ) -> Result<UidSelection, KvError> {
        let mut selection = Vec::new();
        let (first, last) = match uids {
            None => (0, u32::MAX),
            Some(uids) => match (uids.first(), uids.last()) {
                (Some(first), Some(last)) => (block_of(first.get()), block_of(last.get())),
                _ => return Ok(selection),
            },
        };
        let mut wanted = uids.map(UidSetBlocks::of);
        let mut visit = |block, record: BlockRecord| {
            let mut bits = of(&record);
            if let Some(wanted) = &mut wanted {
                bits = bits.and(&wanted.block(block));
            }
            if !bits.is_empty() {
                selection.push((block, bits));
            }
            ControlFlow::Continue(())
        };
        match uids.filter(|uids| uids.len() <= u64::from((last - first) / SPARSE_DISTANCE)) {
            Some(uids) => {
                let blocks: BTreeSet<u32> = uids.iter().map(|uid| block_of(uid.get())).collect();
                for block in blocks {
                    self.blocks(block, block, &mut visit)?;
                }
            }
            None => self.blocks(first, last, visit)?,
        }
        Ok(selection)
    }

    /// Returns the messages of `among` that changed after `since`.
    pub(crate) fn changed_since(
        &self,
        among: &UidSelection,
        since: u64,
    ) -> Result<UidSelection, KvError> {
        let changed = self.sets_after(account_table::CHANGED, since)?;
        let both = among.iter().filter_map(|(block, bits)| {
            let both = bits.and(changed.get(block)?);
            (!both.is_empty()).then_some((*block, both))
        });
        Ok(both.collect())
    }

    /// Returns the next page of about `limit` changed messages, optionally restricted to `uids`,
    /// and a cursor for the following page.
    pub(crate) fn changes(
        &self,
        uids: Option<&UidSet>,
        from: ChangesStart,
        limit: u32,
    ) -> Result<(UidSelection, Option<MailboxChangeCursor>), KvError> {
        if limit == 0 {
            return Ok((UidSelection::new(), None));
        }
        let (table, mailbox) = (account_table::CHANGED, self.mailbox);
        // The search starts at the first key after the last record that was read.
        let (modseq, block) = match from {
            ChangesStart::Start(since) => (since.0, u32::MAX),
            ChangesStart::After(place) => (place.modseq.0, place.block),
        };
        let mut start = key::by_modseq(self.account, table, mailbox, modseq, block);
        start.push(0);
        let end = prefix_end(&key::mailbox_entry(self.account, table, mailbox));
        let mut sets = BTreeMap::new();
        let (mut left, mut last, mut next) = (limit, None, None);
        self.scan(&start, &end, |key, value| {
            let bits = UidBitmap::decode(value)?;
            // A record without selected messages counts as read, too.
            let cost = bits.count().max(1);
            if cost > left && last.is_some() {
                next = last;
                return Ok(ControlFlow::Break(()));
            }
            left = left.saturating_sub(cost);
            let (modseq, block) = key::modseq_and_block(key)?;
            let modseq = ModSeq(modseq);
            last = Some(MailboxChangeCursor { modseq, block });
            let set = sets.entry(block).or_insert(UidBitmap::EMPTY);
            *set = set.or(&bits);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((self.existing_of(uids, sets)?, next))
    }

    /// Returns the messages in `sets` that still exist, optionally restricted to `uids`.
    fn existing_of(
        &self,
        uids: Option<&UidSet>,
        sets: BTreeMap<u32, UidBitmap>,
    ) -> Result<UidSelection, KvError> {
        let mut wanted = uids.map(UidSetBlocks::of);
        let mut selection = UidSelection::new();
        for (block, mut bits) in sets {
            if let Some(wanted) = &mut wanted {
                bits = bits.and(&wanted.block(block));
            }
            let key = key::block(self.account, self.mailbox, block);
            if !bits.is_empty()
                && let Some(stored) = self.view.get(KeySpace::Index, &key)?
            {
                bits = bits.and(&BlockRecord::decode(&stored)?.uids);
                selection.push((block, bits));
            }
        }
        selection.retain(|(_, bits)| !bits.is_empty());
        Ok(selection)
    }

    /// Returns the UID sets after `since` from a table ordered by MODSEQ.
    pub(crate) fn sets_after(
        &self,
        table: u8,
        since: u64,
    ) -> Result<BTreeMap<u32, UidBitmap>, KvError> {
        let mut sets = BTreeMap::new();
        let Some(from) = since.checked_add(1) else {
            return Ok(sets);
        };
        let start = key::from_modseq(self.account, table, self.mailbox, from);
        let end = prefix_end(&key::mailbox_entry(self.account, table, self.mailbox));
        self.scan(&start, &end, |key, value| {
            let set = sets.entry(key::last_u32(key)?).or_insert(UidBitmap::EMPTY);
            *set = set.or(&UidBitmap::decode(value)?);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(sets)
    }

    /// Calls `visit` with the UID, the stored bytes and the decoded record of each of the `wanted`
    /// index entries, all of which must exist.
    pub(crate) fn entries(
        &self,
        block: u32,
        wanted: &UidBitmap,
        mut visit: impl FnMut(u32, &[u8], IndexRecord) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, KvError> {
        let missing = Damage("a mailbox's index lacks a message");
        let left = wanted.count();
        let (Some(first), Some(last)) = (wanted.first(block), wanted.last(block)) else {
            return Ok(ControlFlow::Continue(()));
        };
        if left <= SINGLE_READS_MAX.max((last - first) / SPARSE_DISTANCE) {
            for uid in wanted.uids(block) {
                let key = key::index(self.account, self.mailbox, uid);
                let bytes = self.view.get(KeySpace::Index, &key)?.ok_or(missing)?;
                if visit(uid, &bytes, IndexRecord::decode(&bytes)?).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            return Ok(ControlFlow::Continue(()));
        }
        let mut left = left;
        let mut flow = ControlFlow::Continue(());
        let start = key::index(self.account, self.mailbox, first);
        let mut end = key::index(self.account, self.mailbox, last);
        end.push(0);
        self.scan(&start, &end, |key, value| {
            let uid = key::last_u32(key)?;
            if wanted.contains(uid) {
                left -= 1;
                flow = visit(uid, value, IndexRecord::decode(value)?);
            }
            Ok(flow)
        })?;
        if left > 0 && flow.is_continue() {
            return Err(missing.into());
        }
        Ok(flow)
    }

    /// Returns the smallest UID of a message without `\Seen`.
    ///
    /// Users who read all their mail have unseen messages only at the end, and other users have
    /// some near the beginning. Both ends are therefore searched alternately, doubling the span
    /// each time, so that few blocks of a large mailbox are read.
    pub(crate) fn first_unseen(&self, mailbox: &MailboxRecord) -> Result<Option<Uid>, KvError> {
        let (mut first, mut last, mut turn) = (0, last_block(mailbox), BLOCKS_PER_TURN);
        // The smallest unseen UID found from the end, and the number of unseen messages below it.
        let (mut found, mut smaller) = (None, mailbox.unseen);
        while smaller > 0 {
            let (mut read, mut lowest) = (0, None);
            self.blocks(first, last, |block, record| {
                (read, first) = (read + 1, block.saturating_add(1));
                lowest = record.unseen.first(block);
                continue_if(lowest.is_none() && read < turn)
            })?;
            if lowest.is_some() || read < turn {
                found = lowest.or(found);
                break;
            }
            read = 0;
            self.blocks_from_end(first, last, |block, record| {
                (read, last) = (read + 1, block.saturating_sub(1));
                found = record.unseen.first(block).or(found);
                smaller = smaller.saturating_sub(record.unseen.count().into());
                continue_if(smaller > 0 && read < turn)
            })?;
            turn = turn.saturating_mul(2);
        }
        Ok(found.and_then(Uid::new))
    }

    /// Scans the index. An error of `visit` ends the scan.
    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, KvError>,
    ) -> Result<(), KvError> {
        scan(self.view, KeySpace::Index, start, end, visit)
    }
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;

    use super::*;
    use crate::{
        testing::{ACCOUNT, CountingView, INBOX, LARGE_MAILBOX_BLOCKS, large_mailbox},
        uid_bitmap::BLOCK_LEN,
    };

    /// Returns the first of these unseen messages of a large mailbox, and the number of records read
    /// for it.
    fn first_unseen(unseen: &[u32]) -> (Option<u32>, usize) {
        let (store, record) = large_mailbox(unseen);
        let snapshot = store.snapshot();
        let view = CountingView::new(&snapshot);
        let reader = MailboxReader { view: &view, account: ACCOUNT, mailbox: INBOX };
        let found = reader.first_unseen(&record).unwrap();
        (found.map(Uid::get), view.records.get())
    }

    #[test]
    fn the_first_unseen_message_is_near_one_of_the_ends() {
        let last = LARGE_MAILBOX_BLOCKS * BLOCK_LEN - 1;
        assert_eq!(first_unseen(&[]), (None, 0));
        assert_eq!(first_unseen(&[5, last]), (Some(5), 1));
        let (found, read) = first_unseen(&[last - 5_000, last]);
        assert_eq!(found, Some(last - 5_000));
        assert!(read <= 2 * BLOCKS_PER_TURN as usize, "{read} records");
        let middle = [1_000 * BLOCK_LEN, 1_100 * BLOCK_LEN, 1_900 * BLOCK_LEN];
        assert_eq!(first_unseen(&middle).0, Some(middle[0]));
        assert_eq!(first_unseen(&middle[1..]).0, Some(middle[1]));
    }

    #[test]
    fn distant_messages_are_selected_without_the_blocks_between() {
        let (store, _) = large_mailbox(&[]);
        let snapshot = store.snapshot();
        let view = CountingView::new(&snapshot);
        let reader = MailboxReader { view: &view, account: ACCOUNT, mailbox: INBOX };
        let uids = [5, 7, 900 * BLOCK_LEN + 1, 1_900 * BLOCK_LEN + 3];
        let uids: UidSet = uids.into_iter().filter_map(Uid::new).collect();
        assert_eq!(uid_set(&reader.existing(Some(&uids)).unwrap()), uids);
        assert!(view.records.get() <= 3);
    }

    #[test]
    fn what_is_too_much_for_one_command_is_refused() {
        let mut full = UidBitmap::EMPTY;
        (0..BLOCK_LEN).for_each(|uid| full.insert(uid));
        let blocks =
            |n: u64| -> UidSelection { (0..n as u32).map(|block| (block, full)).collect() };
        let fits = MESSAGES_PER_COMMAND_MAX / u64::from(BLOCK_LEN);
        assert!(require_bulk_limit(&blocks(fits)).is_ok());
        assert!(require_bulk_limit(&blocks(fits + 1)).is_err());
    }
}
