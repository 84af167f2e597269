//! Cache of sorted mailboxes, because webmail clients repeat the sort on every click.
//!
//! A sort table holds the values that the criteria compare, taken from index entries or stored
//! details. Bodies are never read.

use std::{sync::Arc, time::Duration};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_imap_proto::command::{SortCriterion, SortField, Tag};
use mailrook_message_scan::reserve_search_memory;
use mailrook_net::SessionEndSignal;
use mailrook_search::{SortIndex, SortKeyTable, SortableMessage};
use mailrook_store_api::Mailstore;
use mailrook_types::{AccountId, MailboxId, Uid, UidSet};

use crate::{
    command::search::run_on_blocking_pool,
    command_result::CommandError,
    message_summaries::{MESSAGES_PER_TURN, MessageSummaryPages, SummaryFields},
    progress::Progress,
    session::ImapSession,
};

/// Idle time after which a sort table is evicted from the cache.
const CACHE_IDLE: Duration = Duration::from_secs(30 * 60);

/// Maximum memory of one sort table.
const TABLE_LEN_MAX: usize = 64 << 20;

/// Prefix lengths at which text sort keys may be truncated; the first that fits in memory is used.
/// Most subjects and names are shorter. There are few choices because each needs its own sort
/// table.
const TEXT_LEN_MAX: [usize; 5] = [200, 100, 50, 25, 12];

/// Maximum number of messages that are sorted inline on an I/O thread: less than a millisecond.
const INLINE_MAX: usize = 1_000;

/// Cache key of a sort table: account, mailbox, sort criteria, and the prefix length of text sort
/// keys.
type SortTableKey = (AccountId, MailboxId, Box<[SortCriterion]>, usize);

/// Per-process cache of sort tables. Entries stay valid because a message's sort values never
/// change and UIDs are never reused.
#[derive(Debug)]
pub(crate) struct SortCache(Cache<SortTableKey, Arc<SortIndex>>);

impl Default for SortCache {
    fn default() -> SortCache {
        let len =
            |_: &_, table: &Arc<SortIndex>| u32::try_from(table.memory_bytes()).unwrap_or(u32::MAX);
        let cache = Cache::builder()
            .max_capacity(MemoryShare::ImapSortTables.bytes())
            .max_entry_weight(MemoryShare::ImapSortTables.entry_bytes_max())
            .weigher(len);
        SortCache(cache.time_to_idle(CACHE_IDLE).build())
    }
}

/// Sorts messages of the selected mailbox. Those that were expunged meanwhile may be missing.
pub(super) async fn sort_messages(
    session: &mut ImapSession,
    tag: &Tag,
    criteria: &[SortCriterion],
    uids: &UidSet,
) -> Result<Vec<Uid>, CommandError> {
    if uids.len() <= 1 {
        return Ok(uids.iter().collect());
    }
    let context = Arc::clone(&session.context);
    let selected = session.selected()?;
    let text_len_max = text_len_max(criteria, selected.sequence_map.len());
    let name = (selected.account, selected.id, criteria.into(), text_len_max);
    let known = context.sort_cache.0.get(&name).unwrap_or_default();
    let missing = uids.difference(known.uids());
    if missing.is_empty() {
        return Ok(known.sort_uids(uids));
    }
    let count = usize::try_from(missing.len()).unwrap_or(usize::MAX);
    let len_each = SortKeyTable::message_bytes_max(criteria, text_len_max);
    let len = count.saturating_mul(len_each).saturating_add(known.memory_bytes());
    let _memory = reserve_search_memory(&*context.store, name.0, len).await?;
    let existing = selected.possible_uids();
    let progress = Progress::new(session);
    let reader = SortTableReader {
        pages: MessageSummaryPages::new(name.0, name.1, &missing, required_fields(criteria)),
        table: SortKeyTable::new(criteria, text_len_max),
        end_signal: session.client_info.end_signal.clone(),
    };
    let reading = reader.run(&*context.store, &progress, missing.len());
    let addition = TableUpdate {
        more: progress.report_while(&mut session.stream, tag, reading).await??,
        existing,
        known,
    };
    let table = match addition.known.memory_bytes() / len_each + count <= INLINE_MAX {
        true => addition.run(),
        false => run_on_blocking_pool(&context, name.0, len, addition, TableUpdate::run).await?,
    };
    let table = Arc::new(table);
    context.sort_cache.0.insert(name, Arc::clone(&table));
    Ok(table.sort_uids(uids))
}

/// Messages to be added to a sort table.
struct TableUpdate {
    known: Arc<SortIndex>,
    more: SortKeyTable,
    /// Messages that may still exist; the others are dropped.
    existing: UidSet,
}

impl TableUpdate {
    fn run(&self) -> SortIndex {
        self.known.merge(&self.more, &self.existing)
    }
}

/// Reads message data into a sort table.
struct SortTableReader {
    pages: MessageSummaryPages,
    table: SortKeyTable,
    end_signal: SessionEndSignal,
}

impl SortTableReader {
    async fn run(
        mut self,
        store: &dyn Mailstore,
        progress: &Progress,
        messages: u64,
    ) -> Result<SortKeyTable, CommandError> {
        let mut done = 0;
        while let Some(page) = self.pages.next(store).await? {
            if let Some(end_reason) = self.end_signal.reason() {
                return Err(CommandError::Terminated(end_reason));
            }
            for messages in page.chunks(MESSAGES_PER_TURN) {
                for message in messages {
                    self.table.add(&SortableMessage {
                        uid: message.uid,
                        received: message.received,
                        sent: message.sent,
                        size: message.size,
                        envelope: message.detail.as_ref().map(|detail| &detail.detail.envelope),
                    });
                }
                tokio::task::yield_now().await;
            }
            done += page.len() as u64;
            progress.update(done, messages);
        }
        Ok(self.table)
    }
}

fn required_fields(criteria: &[SortCriterion]) -> SummaryFields {
    let has = |field| criteria.iter().any(|by| by.field == field);
    SummaryFields {
        entries: has(SortField::Arrival) || has(SortField::Size),
        dates: has(SortField::Date),
        texts: SortKeyTable::needs_envelope(criteria),
    }
}

/// Returns the longest prefix length of text sort keys that fits in memory for a mailbox with
/// `messages` messages.
fn text_len_max(criteria: &[SortCriterion], messages: u32) -> usize {
    let room = TABLE_LEN_MAX / (messages.max(1) as usize);
    let fits = |len: &&usize| SortKeyTable::message_bytes_max(criteria, **len) <= room;
    let least = TEXT_LEN_MAX[TEXT_LEN_MAX.len() - 1];
    TEXT_LEN_MAX.iter().find(fits).copied().unwrap_or(least)
}
