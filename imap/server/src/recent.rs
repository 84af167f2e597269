//! `\Recent` (RFC 3501 §2.3.2): a message is recent in the first read-write session that is told of
//! it, and until then in EXAMINE and STATUS. IMAP4rev2 sessions neither see nor clear the flag.

mod marks;

use std::sync::Arc;

use mailrook_store_api::{
    Mailstore, StoreError,
    shard::{MailboxStatus, MessageIndexEntry},
};
use mailrook_types::{AccountId, SystemFlags, Timestamp, Uid, UidSet};
use tokio::{task::JoinHandle, time::timeout};

pub(crate) use self::marks::RecentMarks;
use self::marks::{AccountMarks, MarkKey, READ_WAIT_MAX, TABLE_TIMEOUT};
use crate::{
    command::status::saturating_u32,
    session::{ImapSession, SelectedMailbox},
};

/// Maximum age of recent mail in a mailbox without a mark, such as one that was imported.
const UNMARKED_AGE_MAX_SECS: i64 = 7 * 86_400;

/// Number of the last UIDs that are examined if such a mailbox also has older unread mail.
const UNMARKED_TAIL: u32 = 256;

/// Read of an account's marks that runs beside a command's other reads.
pub(crate) struct RecentLookup {
    pub(crate) account: AccountId,
    marks: Arc<AccountMarks>,
    read: Option<JoinHandle<()>>,
    is_finished: bool,
}

/// Recent messages of a session.
#[derive(Default)]
pub(crate) struct RecentMessages {
    /// May include UIDs without a message.
    pub(crate) uids: UidSet,
    /// `None` if the session does not use `\Recent`.
    marks: Option<Arc<AccountMarks>>,
    /// Write of the mark that SELECT has raised.
    write: Option<JoinHandle<()>>,
}

impl RecentLookup {
    fn start(account: AccountId, marks: Arc<AccountMarks>) -> RecentLookup {
        let read = marks.prefetch();
        RecentLookup { account, marks, read, is_finished: false }
    }

    /// Waits for the marks of other nodes, unless all UIDs below `end` are known to be claimed. If
    /// the table is late, this node's own marks apply.
    async fn finish(&mut self, key: MarkKey, end: Uid) {
        let is_claimed = self.marks.get(key).unwrap_or(Uid::MIN) >= end;
        if self.is_finished || is_claimed || self.marks.is_late() {
            return;
        }
        self.is_finished = true;
        let read = self.read.take().unwrap_or_else(|| self.marks.refresh());
        if Box::pin(timeout(READ_WAIT_MAX, read)).await.is_err() {
            self.marks.set_late(true);
        }
    }

    async fn first_recent(
        &mut self,
        store: &dyn Mailstore,
        status: &MailboxStatus,
    ) -> Result<Uid, StoreError> {
        let key = (status.id, status.uid_validity);
        self.finish(key, status.uid_next).await;
        match self.marks.get(key) {
            Some(mark) => Ok(mark),
            None => estimate_mark(store, self.account, status).await,
        }
    }
}

impl ImapSession {
    /// Starts reading an account's marks; `None` if the session does not use `\Recent`.
    pub(crate) fn look_up_recent(&self, account: AccountId) -> Option<RecentLookup> {
        let node = self.context.recent_marks.get()?;
        (!self.enabled.imap4rev2).then(|| RecentLookup::start(account, node.of(account)))
    }

    /// Makes the first messages that a client puts into a mailbox recent, whatever their dates and
    /// flags. `first` is the lowest UID that an APPEND, COPY or MOVE has assigned.
    pub(crate) fn note_added(&self, account: AccountId, key: MarkKey, first: Option<Uid>) {
        if first == Some(Uid::MIN)
            && let Some(node) = self.context.recent_marks.get()
        {
            let marks = node.of(account);
            marks.raise(key, Uid::MIN);
            drop(marks.write_now());
        }
    }

    /// Counts the recent messages for STATUS, including those of this session.
    pub(crate) async fn count_recent(
        &mut self,
        lookup: &mut RecentLookup,
        status: &MailboxStatus,
    ) -> Result<u32, StoreError> {
        let (context, account) = (Arc::clone(&self.context), lookup.account);
        let first = lookup.first_recent(&*context.store, status).await?;
        let mut uids = uids_between(first, status.uid_next);
        if let Some(selected) = &self.selected
            && (selected.account, selected.id) == (account, status.id)
        {
            uids = uids.union(&selected.recent.uids);
        }
        if uids.is_empty() {
            return Ok(0);
        }
        let map = context.sequence_maps.read(&*context.store, account, status).await?;
        Ok(map.map_or(0, |map| saturating_u32(map.intersection(&uids).len())))
    }

    /// Waits for SELECT's write, so that the client's next session finds it at any node.
    pub(crate) async fn await_recent_write(&mut self) {
        if let Some(selected) = &mut self.selected
            && let Some(write) = selected.recent.write.take()
            && !selected.recent.marks.as_ref().is_some_and(|it| it.is_late())
        {
            let _ = Box::pin(timeout(TABLE_TIMEOUT, write)).await;
        }
    }
}

impl SelectedMailbox {
    pub(crate) fn is_recent(&self, uid: Uid) -> bool {
        self.recent.uids.contains(uid)
    }

    /// Number for the RECENT response.
    pub(crate) fn recent_count(&self) -> u32 {
        saturating_u32(self.sequence_map.intersection(&self.recent.uids).len())
    }

    /// Finds the recent messages for SELECT or EXAMINE.
    pub(crate) async fn open_recent(
        &mut self,
        store: &dyn Mailstore,
        mut lookup: RecentLookup,
        status: &MailboxStatus,
    ) -> Result<(), StoreError> {
        let first = lookup.first_recent(store, status).await?;
        // An empty mailbox gets no mark, because an import may follow.
        if status.messages > 0 && self.claim_recent(&lookup.marks, first, status.uid_next) {
            self.recent.write = Some(lookup.marks.write_now());
        }
        self.recent.marks = Some(lookup.marks);
        Ok(())
    }

    /// Starts the read for [`SelectedMailbox::add_recent`].
    pub(crate) fn look_up_recent(&self) -> Option<RecentLookup> {
        Some(RecentLookup::start(self.account, self.recent.marks.clone()?))
    }

    /// Finds the recent messages among those that have arrived during the session.
    pub(crate) async fn add_recent(&mut self, arrived: &UidSet, lookup: Option<RecentLookup>) {
        let (Some(first), Some(end)) = (arrived.first(), arrived.last().and_then(Uid::next)) else {
            return;
        };
        let Some(mut lookup) = lookup.or_else(|| self.look_up_recent()) else {
            return;
        };
        lookup.finish((self.id, self.uid_validity), end).await;
        if self.claim_recent(&lookup.marks, first, end) {
            lookup.marks.write_batched();
        }
    }

    /// Adds the UIDs of `first..end` that no session has claimed. Returns true if the mark has risen.
    fn claim_recent(&mut self, marks: &AccountMarks, first: Uid, end: Uid) -> bool {
        let key = (self.id, self.uid_validity);
        let mark = match self.read_only {
            true => marks.get(key),
            false => marks.raise(key, end),
        };
        let unclaimed = uids_between(first.max(mark.unwrap_or(first)), end);
        self.recent.uids = self.recent.uids.union(&unclaimed);
        !self.read_only && mark < Some(end)
    }
}

/// Returns the UIDs `first..end`.
fn uids_between(first: Uid, end: Uid) -> UidSet {
    match Uid::new(end.get() - 1) {
        Some(last) if first <= last => UidSet::from_range(first..=last),
        _ => UidSet::new(),
    }
}

/// Returns the first unread message of the last days, or else UIDNEXT.
async fn estimate_mark(
    store: &dyn Mailstore,
    account: AccountId,
    status: &MailboxStatus,
) -> Result<Uid, StoreError> {
    let end = status.uid_next;
    if status.unseen == 0 {
        return Ok(end);
    }
    let oldest = Timestamp::now().as_secs() - UNMARKED_AGE_MAX_SECS;
    let tail = Uid::new(end.get().saturating_sub(UNMARKED_TAIL)).unwrap_or(Uid::MIN);
    let uids = uids_between(tail, end);
    let entries = store.index(account, status.id, uids, UNMARKED_TAIL).await?;
    let mut entries: Vec<MessageIndexEntry> = entries.unwrap_or_default();
    // The first unread message stands for those between it and the tail.
    let head = uids_between(status.first_unseen.unwrap_or(Uid::MIN), tail);
    if !head.is_empty() {
        let first = store.index(account, status.id, head, 1).await?;
        entries = [first.unwrap_or_default(), entries].concat();
    }
    let young = entries.iter().rev().take_while(|entry| entry.internal_date.as_secs() >= oldest);
    let unread = young.filter(|entry| !entry.flags.system.contains(SystemFlags::SEEN));
    Ok(unread.map(|entry| entry.uid).min().unwrap_or(end))
}
