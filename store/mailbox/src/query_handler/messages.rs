//! Queries for FETCH, SEARCH and resynchronisation.

use std::ops::ControlFlow;

use mailrook_kv::{AnswerBudget, KeySpace, KvError};
use mailrook_types::{Flags, Keyword, MessageId, ModSeq, SystemFlags, Timestamp, Uid, UidSet};

use super::mailboxes;
use crate::{
    MailboxChangeCursor, MailboxChanges, MessageDetail, MessageIndexEntry,
    field_reader::Damage,
    key::{self, account_table, detail_table},
    mailbox_reader::{ChangesStart, MailboxReader, UidSelection, count, last_block, uid_set},
    record::{DetailRecord, IndexRecord, MailboxRecord, Skips},
    scan::{continue_if, scan},
    uid_bitmap::{UidBitmap, UidSetBlocks, block_of},
};

/// Returns the UIDs of all messages.
pub(super) fn uids(source: &MailboxReader<'_>, record: &MailboxRecord) -> Result<UidSet, KvError> {
    let assigned = record.uid_next.saturating_sub(1);
    // UIDs are distinct and below UIDNEXT, so equal counts mean that there is no gap.
    if let Some(last) = Uid::new(assigned)
        && record.messages == u64::from(assigned)
    {
        return Ok(UidSet::from_range(Uid::MIN..=last));
    }
    let mut uids = UidSet::new();
    source.blocks(0, last_block(record), |block, stored| {
        stored.uids.add_to(block, &mut uids);
        ControlFlow::Continue(())
    })?;
    Ok(uids)
}

/// Returns at most `limit` index entries of a selection, and no more than fit in one response.
pub(super) fn index(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
    uids: &UidSet,
    limit: u32,
) -> Result<Vec<MessageIndexEntry>, KvError> {
    let selection = source.existing(Some(uids))?;
    index_of(source, record, &selection, limit, AnswerBudget::default())
}

/// Returns index entries as [`index`] does, within `budget`.
fn index_of(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
    selection: &UidSelection,
    limit: u32,
    mut budget: AnswerBudget,
) -> Result<Vec<MessageIndexEntry>, KvError> {
    let keywords = mailboxes::keywords(source, record)?;
    let mut entries = Vec::with_capacity(count(selection).min(limit.into()) as usize);
    for_each_message(source, selection, limit, |uid, stored| {
        let entry = entry(uid, stored, &keywords)?;
        if !budget.try_reserve(keyword_bytes(&entry.flags)) {
            return Ok(ControlFlow::Break(()));
        }
        entries.push(entry);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(entries)
}

/// Returns the changes after `since`, or the page that starts at `after`.
pub(super) fn changes(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
    since: ModSeq,
    uids: Option<&UidSet>,
    after: Option<MailboxChangeCursor>,
    limit: u32,
) -> Result<MailboxChanges, KvError> {
    // Changes after `since` may have been lost with the old replicas: a client that has seen them
    // gets the flags of all messages.
    let since = match record.skips == Skips::default() || since >= record.history_floor {
        true => since,
        false => ModSeq::ZERO,
    };
    let start = after.map_or(ChangesStart::Start(since), ChangesStart::After);
    // Most polls find no change.
    let (changed, next) = match after.is_none() && since >= record.highest_modseq {
        true => (Vec::new(), None),
        false => changed(source, record, uids, start, limit)?,
    };
    Ok(MailboxChanges {
        status: mailboxes::status_with_keywords(source, record)?,
        changed,
        vanished: match after {
            None => vanished(source, record, since, uids)?,
            Some(_) => None,
        },
        next,
    })
}

/// Returns the next changes, for about `limit` messages, and where the following page starts. A
/// page is shorter if the entries are long, but has at least one change record, because a cursor
/// cannot point inside a record.
fn changed(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
    uids: Option<&UidSet>,
    from: ChangesStart,
    mut limit: u32,
) -> Result<(Vec<MessageIndexEntry>, Option<MailboxChangeCursor>), KvError> {
    loop {
        let (selection, next) = source.changes(uids, from, limit)?;
        let budget = match limit {
            0 | 1 => AnswerBudget::unbounded(),
            _ => AnswerBudget::default(),
        };
        let entries = index_of(source, record, &selection, u32::MAX, budget)?;
        if entries.len() as u64 == count(&selection) {
            return Ok((entries, next));
        }
        // Few messages have so many keywords that they are read twice.
        limit = (limit / 2).min(entries.len() as u32).max(1);
    }
}

/// Returns the flags of messages from the block records. Only messages with keywords are read one
/// by one.
pub(super) fn flags(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
    uids: &UidSet,
    limit: u32,
) -> Result<Vec<(Uid, Flags)>, KvError> {
    let keywords = mailboxes::keywords(source, record)?;
    let mut flags: Vec<(Uid, Flags)> = Vec::new();
    let (Some(first), Some(last)) = (uids.first(), uids.last()) else {
        return Ok(flags);
    };
    let mut wanted = UidSetBlocks::of(uids);
    let mut keyworded: Vec<(usize, u32, UidBitmap)> = Vec::new();
    let blocks = (block_of(first.get()), block_of(last.get()));
    source.blocks(blocks.0, blocks.1, |block, record| {
        let left = limit as usize - flags.len();
        let bits = record.uids.and(&wanted.block(block));
        let start = flags.len();
        let told = bits
            .uids(block)
            .take(left)
            .filter_map(|uid| Some((Uid::new(uid)?, Flags::system(record.system_flags(uid)))));
        flags.extend(told);
        let marked = bits.and(&record.keyworded);
        if !marked.is_empty() {
            keyworded.push((start, block, marked));
        }
        if flags.len() < limit as usize {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    let mut budget = AnswerBudget::default();
    for (start, block, marked) in keyworded {
        let mut at = start;
        let mut ends = None;
        let mut failed = None;
        let _ = source.entries(block, &marked, |uid, _, stored| {
            // Both lists ascend. Entries beyond the limit are dropped.
            let Some(ahead) = flags[at..].iter().position(|(told, _)| told.get() == uid) else {
                return ControlFlow::Break(());
            };
            at += ahead;
            match named(&stored.keywords, &keywords) {
                Ok(names) => flags[at].1.keywords = names,
                Err(damage) => failed = Some(damage),
            }
            if budget.try_reserve(keyword_bytes(&flags[at].1)) {
                return ControlFlow::Continue(());
            }
            ends = Some(at);
            ControlFlow::Break(())
        })?;
        if let Some(damage) = failed {
            return Err(damage.into());
        }
        if let Some(end) = ends {
            flags.truncate(end);
            break;
        }
    }
    Ok(flags)
}

/// Returns the messages, optionally restricted to `uids`, that have all the flags in `with` and
/// none in `without`.
///
/// The mailbox's counters give the number of unseen or deleted messages. The search starts at the
/// end of the mailbox, where new mail is, and stops once it has found them all.
pub(super) fn by_flags(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
    uids: Option<&UidSet>,
    with: SystemFlags,
    without: SystemFlags,
) -> Result<UidSet, KvError> {
    let bound = |is_counted: bool, count: u64| if is_counted { count } else { u64::MAX };
    let mut unseen = bound(without.contains(SystemFlags::SEEN), record.unseen);
    let mut deleted = bound(with.contains(SystemFlags::DELETED), record.deleted);
    let (first, last) = match uids {
        None => (0, u32::MAX),
        Some(uids) => match (uids.first(), uids.last()) {
            (Some(first), Some(last)) => (block_of(first.get()), block_of(last.get())),
            _ => return Ok(UidSet::new()),
        },
    };
    let mut selection = UidSelection::new();
    let last = last.min(last_block(record));
    if unseen > 0 && deleted > 0 && first <= last {
        source.blocks_from_end(first, last, |block, record| {
            selection.push((block, record.by_flags(with, without)));
            unseen = unseen.saturating_sub(record.unseen.count().into());
            deleted = deleted.saturating_sub(record.deleted.count().into());
            continue_if(unseen > 0 && deleted > 0)
        })?;
    }
    selection.reverse();
    let found = uid_set(&selection);
    Ok(match uids {
        Some(uids) => found.intersection(uids),
        None => found,
    })
}

/// Returns the messages that may have a keyword, without reading their index entries.
pub(super) fn keyword_candidates(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
    uids: Option<&UidSet>,
    keyword: &Keyword,
) -> Result<UidSet, KvError> {
    if !mailboxes::keywords(source, record)?.contains(keyword) {
        return Ok(UidSet::new());
    }
    Ok(uid_set(&source.select(uids, |block| block.keyworded)?))
}

/// Total length of a message's keywords.
pub(super) fn keyword_bytes(flags: &Flags) -> usize {
    let each = |keyword: &Keyword| keyword.as_str().len() + 2;
    flags.keywords.iter().map(each).sum()
}

pub(super) fn named(numbers: &[u16], keywords: &[Keyword]) -> Result<Vec<Keyword>, Damage> {
    let name = |number: &u16| keywords.get(usize::from(*number)).cloned();
    numbers
        .iter()
        .map(|number| name(number).ok_or(Damage("a message has a keyword that its mailbox lacks")))
        .collect()
}

fn entry(uid: Uid, stored: IndexRecord, keywords: &[Keyword]) -> Result<MessageIndexEntry, Damage> {
    let flags = Flags { system: stored.system, keywords: named(&stored.keywords, keywords)? };
    Ok(MessageIndexEntry {
        uid,
        modseq: ModSeq(stored.modseq),
        flags,
        internal_date: Timestamp(stored.internal_date_ms),
        saved: Timestamp(stored.saved_ms),
        size: stored.size,
        crlf_growth: stored.crlf_growth,
        message: MessageId(stored.message),
    })
}

/// Calls `visit` for the first `limit` messages of a selection, until `visit` breaks.
pub(super) fn for_each_message(
    source: &MailboxReader<'_>,
    selection: &[(u32, UidBitmap)],
    limit: u32,
    mut visit: impl FnMut(Uid, IndexRecord) -> Result<ControlFlow<()>, KvError>,
) -> Result<(), KvError> {
    let mut left = limit;
    let mut done = false;
    for (block, bits) in selection {
        if left == 0 || done {
            return Ok(());
        }
        let (bits, _) = if bits.count() > left { bits.split_first(left) } else { (*bits, *bits) };
        let mut failed = None;
        let _ = source.entries(*block, &bits, |uid, _, stored| {
            left -= 1;
            let visited =
                Uid::new(uid).map_or(Err(Damage("a UID is zero").into()), |uid| visit(uid, stored));
            match visited {
                Ok(flow) => {
                    done = flow.is_break();
                    flow
                }
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        if let Some(error) = failed {
            return Err(error);
        }
    }
    Ok(())
}

/// Returns the messages expunged after `since`, if the history reaches back that far.
fn vanished(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
    since: ModSeq,
    uids: Option<&UidSet>,
) -> Result<Option<UidSet>, KvError> {
    if since < record.history_floor {
        return Ok(None);
    }
    if since >= record.highest_modseq {
        return Ok(Some(UidSet::new()));
    }
    let mut wanted = uids.map(UidSetBlocks::of);
    let mut vanished = UidSet::new();
    for (block, mut bits) in source.sets_after(account_table::EXPUNGED, since.0)? {
        if let Some(wanted) = &mut wanted {
            bits = bits.and(&wanted.block(block));
        }
        bits.add_to(block, &mut vanished);
    }
    Ok(Some(vanished))
}

/// Returns the details of at most `limit` messages, and no more than fit in one response.
pub(super) fn details(
    source: &MailboxReader<'_>,
    uids: &UidSet,
    limit: u32,
) -> Result<Vec<MessageDetail>, KvError> {
    let mut details = Vec::new();
    let mut budget = AnswerBudget::default();
    for_each_detail(source, uids, limit, detail_table::DETAIL, |uid, stored| {
        if !budget.try_reserve(stored.len()) {
            return Ok(ControlFlow::Break(()));
        }
        let record = DetailRecord::decode(stored)?;
        details.push(MessageDetail {
            uid,
            hash: record.hash,
            body_size: record.body_size,
            prefix: record.prefix,
            detail: record.detail,
        });
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(details)
}

/// Returns the search signatures of at most `limit` messages, and no more than fit in one response.
pub(super) fn signatures(
    source: &MailboxReader<'_>,
    uids: &UidSet,
    limit: u32,
) -> Result<Vec<(Uid, Vec<u8>)>, KvError> {
    let mut signatures = Vec::new();
    let mut budget = AnswerBudget::default();
    let table = detail_table::SIGNATURE;
    for_each_detail(source, uids, limit, table, |uid, stored| {
        if !budget.try_reserve(stored.len()) {
            return Ok(ControlFlow::Break(()));
        }
        signatures.push((uid, stored.to_vec()));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(signatures)
}

/// Maximum gap between message numbers that are read in one scan. Skipping the records in between
/// is cheaper than another lookup.
const GAP_MAX: u64 = 4;

/// Minimum number of messages for which a scan is cheaper than point lookups.
const SCAN_MIN: usize = 4;

/// UID of a message with its number in the account, under which its details are stored.
type Numbered = (Uid, u64);

/// Calls `visit` with the record in `table` of each of the first `limit` messages, until `visit`
/// breaks.
fn for_each_detail(
    source: &MailboxReader<'_>,
    uids: &UidSet,
    limit: u32,
    table: u8,
    mut visit: impl FnMut(Uid, &[u8]) -> Result<ControlFlow<()>, KvError>,
) -> Result<(), KvError> {
    let mut left = limit;
    for block in &source.existing(Some(uids))? {
        let mut messages: Vec<Numbered> = Vec::new();
        for_each_message(source, std::slice::from_ref(block), left, |uid, stored| {
            messages.push((uid, stored.message));
            Ok(ControlFlow::Continue(()))
        })?;
        left -= messages.len() as u32;
        // Messages that arrived one after the other are stored side by side.
        for run in messages.chunk_by(|a, b| b.1 > a.1 && b.1 - a.1 <= GAP_MAX) {
            if stored_of(source, table, run, &mut visit)?.is_break() {
                return Ok(());
            }
        }
        if left == 0 {
            break;
        }
    }
    Ok(())
}

/// Calls `visit` for the records of messages with ascending numbers.
fn stored_of(
    source: &MailboxReader<'_>,
    table: u8,
    messages: &[Numbered],
    visit: &mut impl FnMut(Uid, &[u8]) -> Result<ControlFlow<()>, KvError>,
) -> Result<ControlFlow<()>, KvError> {
    let missing = Damage("a message's details are missing");
    let key = |number| key::message_entry(source.account, table, number);
    let (Some(first), Some(last)) = (messages.first(), messages.last()) else {
        return Ok(ControlFlow::Continue(()));
    };
    if messages.len() < SCAN_MIN {
        for (uid, number) in messages {
            let stored = source.view.get(KeySpace::Detail, &key(*number))?;
            if visit(*uid, &stored.ok_or(missing)?)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        return Ok(ControlFlow::Continue(()));
    }
    let mut end = key(last.1);
    end.push(0);
    let mut wanted = messages.iter().peekable();
    let mut flow = ControlFlow::Continue(());
    scan(source.view, KeySpace::Detail, &key(first.1), &end, |found, stored| {
        // The key ends with the number.
        let found = found.last_chunk().map(|number| u64::from_be_bytes(*number));
        if let Some((uid, _)) = wanted.next_if(|(_, number)| found == Some(*number)) {
            flow = visit(*uid, stored)?;
        }
        Ok(flow)
    })?;
    if flow.is_continue() && wanted.peek().is_some() {
        return Err(missing.into());
    }
    Ok(flow)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{ANSWER_BYTES_MAX, KvStore};
    use mailrook_types::FlagUpdate;

    use super::*;
    use crate::{
        AccountOperation, AppendBatch, MailboxChanges, MailboxRef, NewMessage, ShardAnswer,
        ShardQuery, testing::*, uid_bitmap::BLOCK_LEN,
    };

    /// Queries page after page until one is empty. Returns the UIDs of each page.
    fn pages(ask: impl Fn(UidSet) -> (Vec<Uid>, usize)) -> Vec<Vec<u32>> {
        let mut pages = Vec::new();
        let mut from = Some(Uid::MIN);
        while let Some(first) = from {
            let (page, bytes) = ask(UidSet::from_range(first..=Uid::MAX));
            assert!(bytes <= ANSWER_BYTES_MAX, "{bytes} bytes in one answer");
            let Some(last) = page.last() else { break };
            from = last.next();
            pages.push(page.iter().map(|uid| uid.get()).collect());
        }
        pages
    }

    fn whole(pages: &[Vec<u32>], count: u32) {
        assert!(pages.len() > 1, "it was no more than one answer holds");
        let all: Vec<u32> = pages.iter().flatten().copied().collect();
        assert!(all.iter().copied().eq(1..=count), "{pages:?}");
    }

    /// Adds messages with details and signatures of `bytes` each. The shard does not interpret
    /// them.
    fn with_long_details(count: u32, bytes: usize) -> World {
        let mut world = World::new();
        let message = |_| {
            let mut body = body(1);
            body.detail = vec![7; bytes];
            body.signature = vec![8; bytes];
            NewMessage {
                body,
                prefix: Vec::new(),
                internal_date: Timestamp(5),
                flags: Flags::default(),
            }
        };
        let append = AppendBatch {
            mailbox: MailboxRef::Id(INBOX),
            messages: (0..count).map(message).collect(),
        };
        world.change(AccountOperation::Append(append)).unwrap();
        world
    }

    fn details(world: &World, uids: UidSet) -> ShardAnswer {
        world.ask(&ShardQuery::Details { account: ACCOUNT, mailbox: INBOX, uids, limit: 1000 })
    }

    #[test]
    fn a_search_for_unseen_mail_reads_a_large_mailbox_as_far_as_that_is() {
        let last = LARGE_MAILBOX_BLOCKS * BLOCK_LEN - 1;
        let (store, record) = large_mailbox(&[last - 5_000, last]);
        let snapshot = store.snapshot();
        let view = CountingView::new(&snapshot);
        let source = MailboxReader { view: &view, account: ACCOUNT, mailbox: INBOX };
        let (none, seen) = (SystemFlags::NONE, SystemFlags::SEEN);
        let found = by_flags(&source, &record, None, none, seen).unwrap();
        assert_eq!(found, set(&format!("{},{last}", last - 5_000)));
        assert!(view.records.get() < 10, "{} records", view.records.get());
        let deleted = by_flags(&source, &record, None, SystemFlags::DELETED, none).unwrap();
        assert!(deleted.is_empty() && view.records.get() < 10);
    }

    #[test]
    fn long_details_and_signatures_come_in_several_answers() {
        let world = with_long_details(50, 256 << 10);
        let details = pages(|uids| match details(&world, uids) {
            ShardAnswer::Details(details) => {
                let bytes = details.iter().map(|detail| detail.detail.len()).sum();
                (details.iter().map(|detail| detail.uid).collect(), bytes)
            }
            other => panic!("not details: {other:?}"),
        });
        whole(&details, 50);
        let signatures = pages(|uids| {
            let query =
                ShardQuery::Signatures { account: ACCOUNT, mailbox: INBOX, uids, limit: 1000 };
            match world.ask(&query) {
                ShardAnswer::Signatures(found) => {
                    let bytes = found.iter().map(|(_, signature)| signature.len()).sum();
                    (found.iter().map(|(uid, _)| *uid).collect(), bytes)
                }
                other => panic!("not signatures: {other:?}"),
            }
        });
        whole(&signatures, 50);
    }

    #[test]
    fn a_single_one_always_comes() {
        let world = with_long_details(2, ANSWER_BYTES_MAX + 1);
        for uid in ["1:2", "2"] {
            match details(&world, set(uid)) {
                ShardAnswer::Details(details) => assert_eq!(details.len(), 1),
                other => panic!("not details: {other:?}"),
            }
        }
    }

    #[test]
    fn many_keywords_come_in_several_answers() {
        let mut world = World::new();
        // Two messages in three have keywords: 10 MB of names in all, in two blocks of UIDs.
        const COUNT: u32 = 1200;
        const MARKED: [&str; 6] = ["1:200", "301:500", "601:800", "901:1000", "1030", "1101:1199"];
        for _ in 0..COUNT / 100 {
            world.append(100);
        }
        let keyword = |n| Keyword::parse(&format!("{n:k>250}")).unwrap();
        for uids in MARKED {
            let change = AccountOperation::StoreFlags {
                mailbox: INBOX,
                uids: set(uids),
                unchanged_since: None,
                update: FlagUpdate::Add,
                flags: Flags { keywords: (0..50).map(keyword).collect(), ..Flags::default() },
            };
            world.change(change).unwrap();
        }
        let index = pages(|uids| {
            let query = ShardQuery::Index { account: ACCOUNT, mailbox: INBOX, uids, limit: 5000 };
            match world.ask(&query) {
                ShardAnswer::Index(entries) => {
                    let bytes = entries.iter().map(|entry| keyword_bytes(&entry.flags));
                    (entries.iter().map(|entry| entry.uid).collect(), bytes.sum())
                }
                other => panic!("not an index: {other:?}"),
            }
        });
        whole(&index, COUNT);
        let flags = pages(|uids| {
            let query = ShardQuery::Flags { account: ACCOUNT, mailbox: INBOX, uids, limit: 5000 };
            match world.ask(&query) {
                ShardAnswer::Flags(flags) => {
                    let bytes = flags.iter().map(|(_, flags)| keyword_bytes(flags));
                    (flags.iter().map(|(uid, _)| *uid).collect(), bytes.sum())
                }
                other => panic!("not flags: {other:?}"),
            }
        });
        whole(&flags, COUNT);
        changes_come_in_pieces(&world, COUNT);
    }

    fn changes_come_in_pieces(world: &World, count: u32) {
        let (mut after, mut pieces, mut seen) = (None, 0, UidSet::new());
        loop {
            let query = ShardQuery::Changes {
                account: ACCOUNT,
                mailbox: INBOX,
                since: ModSeq::ZERO,
                uids: None,
                after,
                limit: 5000,
            };
            let ShardAnswer::Changes(MailboxChanges { changed, next, .. }) = world.ask(&query)
            else {
                panic!("not changes");
            };
            let bytes: usize = changed.iter().map(|entry| keyword_bytes(&entry.flags)).sum();
            assert!(bytes <= ANSWER_BYTES_MAX, "{bytes} bytes in one answer");
            pieces += 1;
            seen.extend(changed.iter().map(|entry| entry.uid));
            after = next;
            if after.is_none() {
                break;
            }
        }
        assert!(pieces > 1);
        assert_eq!(seen.len(), u64::from(count));
    }
}
