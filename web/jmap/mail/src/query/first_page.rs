//! The newest emails of one mailbox, found without the account's index.
//!
//! Clients start with this query, and the index would make it wait for the dates and threads of all
//! mailboxes. It needs the dates of one mailbox, and the threads of its newest emails. All of that
//! mailbox's dates are read: a message with any UID can be the newest.

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_jmap::{Filter, MethodError};
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{AccountId, MailboxId, MessageId, SystemFlags, Timestamp, Uid, UidSet};
use rustc_hash::FxHashSet;

use super::{
    EmailCondition,
    run::{EmailSearch, FoundEmails},
};
use crate::{account::MailAccount, error::store_error, ids::parse_state};

/// Maximum number of results; a few screens.
const RESULTS_MAX: usize = 256;

/// Number of index entries in one read; half of what fits in a response of the store.
const ENTRIES_PAGE: usize = if cfg!(test) { 64 } else { 16_384 };

/// Number of concurrent reads of index entries.
const READS_MAX: usize = 4;

/// Number of emails whose threads are looked up in one read.
const THREADS_PAGE: usize = if cfg!(test) { 16 } else { 128 };

/// Maximum number of such reads. A mailbox with longer threads is left to the index.
const THREADS_PAGES_MAX: usize = 8;

/// Runs `search` if it asks for the newest emails of a mailbox, and the account's index is not
/// cached. The result is the one that the index would give. `None` if the index is needed.
pub(super) async fn find(
    search: &EmailSearch<'_>,
    account: &MailAccount<'_>,
) -> Result<Option<FoundEmails>, MethodError> {
    let Some(mailbox) = listed_mailbox(search) else {
        return Ok(None);
    };
    // Later queries load the index, instead of reading the mailbox each time.
    if account.guest.is_some() || !account.methods.indexes.mark_used(account.id) {
        return Ok(None);
    }
    // As for the index, the state is read first, so that the changes since it omit nothing.
    let state = account.state().await?;
    let modseq = parse_state(&state)?;
    let emails = read_results(&*account.methods.store, account.id, mailbox, search).await;
    Ok(emails.map_err(store_error)?.map(|emails| FoundEmails {
        emails,
        modseq,
        state,
        can_calculate_changes: true,
        is_indexing: false,
        is_by_email: !search.collapse_threads,
    }))
}

/// Returns the mailbox, if the search wants only its newest few emails.
fn listed_mailbox(search: &EmailSearch<'_>) -> Option<MailboxId> {
    let Filter::Condition(condition) = search.filter? else {
        return None;
    };
    let id = condition.in_mailbox.as_ref()?;
    let by_mailbox_alone =
        EmailCondition { in_mailbox: Some(id.clone()), ..EmailCondition::default() };
    let is_newest_first = match search.sort {
        [] => true,
        [by] => by.property == "receivedAt" && !by.is_ascending && by.collation.is_none(),
        _ => false,
    };
    if *condition != by_mailbox_alone || !is_newest_first || search.wanted > RESULTS_MAX {
        return None;
    }
    MailboxId::parse(id.as_str())
}

/// Reads the wanted results; `None` if there is no such mailbox, or its threads are too long.
async fn read_results(
    store: &dyn Mailstore,
    account: AccountId,
    mailbox: MailboxId,
    search: &EmailSearch<'_>,
) -> Result<Option<Vec<MessageId>>, StoreError> {
    let Some(uids) = store.uids(account, mailbox).await? else {
        return Ok(None);
    };
    let mut newest = read_newest_first(store, account, mailbox, &uids).await?;
    if !search.collapse_threads {
        newest.truncate(search.wanted);
        return Ok(Some(newest));
    }
    let (mut results, mut threads) = (Vec::new(), FxHashSet::default());
    for (number, page) in newest.chunks(THREADS_PAGE).enumerate() {
        if results.len() >= search.wanted {
            break;
        }
        if number == THREADS_PAGES_MAX {
            return Ok(None);
        }
        let emails = store.emails(account, page.to_vec(), false).await?;
        for email in emails.unwrap_or_default() {
            if threads.insert(email.thread) {
                results.push(email.message);
            }
        }
    }
    results.truncate(search.wanted);
    Ok(Some(results))
}

/// Reads the emails of a mailbox, descending by time of receipt and id, as the index sorts them.
async fn read_newest_first(
    store: &dyn Mailstore,
    account: AccountId,
    mailbox: MailboxId,
    uids: &UidSet,
) -> Result<Vec<MessageId>, StoreError> {
    let uids: Vec<Uid> = uids.iter().collect();
    // Collect first, because the compiler cannot infer the closure's lifetime through the stream.
    let reads: Vec<_> = (uids.chunks(ENTRIES_PAGE))
        .map(|page| UidSet::from_range(page[0]..=page[page.len() - 1]))
        .map(|page| read_dates(store, account, mailbox, page))
        .collect();
    let pages =
        stream::iter(reads).buffered(READS_MAX).try_collect::<Vec<Vec<(Timestamp, MessageId)>>>();
    let mut dates = pages.await?.concat();
    dates.sort_unstable();
    // A mailbox may hold several copies of an email, which all have the same date.
    dates.dedup();
    Ok(dates.iter().rev().map(|(_, message)| *message).collect())
}

/// Reads the dates of the messages that JMAP shows: those without `\Deleted` (RFC 8621 §4.1.1).
async fn read_dates(
    store: &dyn Mailstore,
    account: AccountId,
    mailbox: MailboxId,
    uids: UidSet,
) -> Result<Vec<(Timestamp, MessageId)>, StoreError> {
    let entries = store.index(account, mailbox, uids, u32::MAX).await?;
    let dates = (entries.iter().flatten())
        .filter(|entry| !entry.flags.system.contains(SystemFlags::DELETED))
        .map(|entry| (entry.internal_date, entry.message));
    Ok(dates.collect())
}
