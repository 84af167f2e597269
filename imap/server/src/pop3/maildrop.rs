//! A POP3 session's view of INBOX: a snapshot taken at login, which only that session changes.
//!
//! Clients that leave mail on the server log in every few minutes, so large lists are cached and a
//! login reads only the sizes of new messages.

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_imap_proto::pop3::Pop3ResponseCode;
use mailrook_store_api::{
    StoreError,
    shard::{AccountOperation, MailboxStatus, Uidl},
};
use mailrook_types::{AccountId, BatchSize, MailboxId, ModSeq, Uid, UidSet, UidValidity};

use super::{ErrorReply, lock::MaildropGuard, uidls::StoredUidls};
use crate::{MailAccessContext, uid_pages::uid_pages};

/// Number of index entries to read at a time.
const INDEX_PAGE: BatchSize = BatchSize::new(4_096);

/// Idle time after which a maildrop listing is evicted; longer than typical client polling
/// intervals.
const CACHE_IDLE: Duration = Duration::from_secs(60 * 60);

/// Minimum number of messages for a maildrop listing to be cached. Reading fewer message sizes
/// takes less than a millisecond. Small in tests.
const CACHED_MIN: usize = if cfg!(test) { 4 } else { 1_000 };

/// INBOX of an account as it was at login.
pub(super) struct Maildrop {
    mailbox: MailboxId,
    uid_validity: UidValidity,
    list: Arc<MaildropList>,
    deleted: UidSet,
    /// Messages to mark as seen when the session ends.
    retrieved: UidSet,
    /// Number of messages and their total size in bytes, excluding those marked as deleted.
    total: (u32, u64),
    /// `None` if concurrent sessions are allowed.
    lock: Option<MaildropGuard>,
}

/// Messages of an INBOX.
#[derive(Debug, Default)]
struct MaildropList {
    /// MODSEQ up to which all changes are in the list.
    mod_seq: ModSeq,
    /// Messages in ascending order. At eight bytes each, the largest possible mailbox (10,000,000
    /// messages) takes 80 MB.
    messages: Vec<MaildropMessage>,
    uids: UidSet,
    /// Total size of the messages.
    bytes: u64,
    uidls: Arc<StoredUidls>,
    /// Positions in `messages` by message number; empty if they are numbered by UID.
    order: Vec<u32>,
}

/// Per-process cache of large maildrop lists. Entries stay valid because a message's size never
/// changes.
#[derive(Debug)]
pub(crate) struct MaildropCache(Cache<(AccountId, MailboxId), Arc<MaildropList>>);

impl Default for MaildropCache {
    fn default() -> MaildropCache {
        let len = |_: &_, list: &Arc<MaildropList>| {
            let bytes = list.messages.len() * size_of::<MaildropMessage>()
                + size_of_val(&*list.order)
                + list.uidls.len_bytes();
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        let cache = Cache::builder()
            .max_capacity(MemoryShare::Pop3Listings.bytes())
            .max_entry_weight(MemoryShare::Pop3Listings.entry_bytes_max())
            .weigher(len);
        MaildropCache(cache.time_to_idle(CACHE_IDLE).build())
    }
}

impl MaildropList {
    /// Selects the messages of `uids`.
    fn of(&self, uids: &UidSet) -> impl Iterator<Item = &MaildropMessage> {
        uids.ranges().flat_map(|range| {
            let is_before = |message: &MaildropMessage| message.uid < *range.start();
            let rest = &self.messages[self.messages.partition_point(is_before)..];
            let end = rest.partition_point(|message| message.uid <= *range.end());
            rest[..end].iter()
        })
    }
}

/// Message of a maildrop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MaildropMessage {
    pub(super) uid: Uid,
    /// Size as transmitted, with CRLF line endings but before dot-stuffing (RFC 1939 §11).
    pub(super) size: u32,
}

impl Maildrop {
    pub(super) async fn open(
        context: &Arc<MailAccessContext>,
        account: AccountId,
    ) -> Result<Maildrop, ErrorReply> {
        let missing = || {
            ErrorReply::with_code(
                Pop3ResponseCode::SysTemp,
                "the mailbox is temporarily unavailable",
            )
        };
        // Lock first, so that no other session removes messages from the list.
        let lock = match context.settings.pop3.lock_session {
            true => Some(MaildropGuard::acquire(context, account).await?),
            false => None,
        };
        let store = &*context.store;
        let refused = |error| ErrorReply::from_store_error(&error);
        let status = store.maildrop_status(account).await.map_err(refused)?;
        let (status, uidls_mod_seq) = status.ok_or_else(missing)?;
        let list = read_list(context, account, &status, uidls_mod_seq);
        let list = list.await.map_err(refused)?.ok_or_else(missing)?;
        let mut maildrop = Maildrop {
            mailbox: status.id,
            uid_validity: status.uid_validity,
            list,
            deleted: UidSet::new(),
            retrieved: UidSet::new(),
            total: (0, 0),
            lock,
        };
        maildrop.reset();
        Ok(maildrop)
    }

    pub(super) fn mailbox(&self) -> MailboxId {
        self.mailbox
    }

    /// Number of messages not marked as deleted.
    pub(super) fn count(&self) -> u32 {
        self.total.0
    }

    /// Total size in bytes of the messages not marked as deleted.
    pub(super) fn bytes(&self) -> u64 {
        self.total.1
    }

    /// Highest message number.
    pub(super) fn last(&self) -> u32 {
        u32::try_from(self.list.messages.len()).unwrap_or(u32::MAX)
    }

    /// Finds a message that is not deleted.
    pub(super) fn message(&self, number: u32) -> Option<MaildropMessage> {
        let index = usize::try_from(number.checked_sub(1)?).ok()?;
        let index = self.list.order.get(index).map_or(index, |at| *at as usize);
        let message = self.list.messages.get(index)?;
        (!self.deleted.contains(message.uid)).then_some(*message)
    }

    /// Finds a message that is not deleted, or returns an error reply.
    pub(super) fn require(&self, number: NonZeroU32) -> Result<MaildropMessage, ErrorReply> {
        self.message(number.get()).ok_or(ErrorReply::new("no such message"))
    }

    /// Unique id of a message (RFC 1939 §7).
    pub(super) fn unique_id(&self, message: MaildropMessage) -> String {
        match self.list.uidls.get(message.uid) {
            Some(stored) => stored.uidl.to_string(),
            None => Uidl::derived(self.uid_validity, message.uid).into(),
        }
    }

    /// Marks a message as deleted.
    pub(super) fn delete(&mut self, message: MaildropMessage) {
        self.deleted.insert(message.uid);
        self.total.0 -= 1;
        self.total.1 -= u64::from(message.size);
    }

    /// Records that RETR has sent a message.
    pub(super) fn note_retrieved(&mut self, number: NonZeroU32) {
        if let Some(message) = self.message(number.get()) {
            self.retrieved.insert(message.uid);
        }
    }

    pub(super) fn retrieved(&self) -> &UidSet {
        &self.retrieved
    }

    /// Operation that atomically removes all messages marked as deleted; `None` if there are none.
    pub(super) fn removal(&self) -> Option<AccountOperation> {
        if self.deleted.is_empty() {
            return None;
        }
        let (mailbox, uids) = (self.mailbox, self.deleted.clone());
        Some(match self.lock.as_ref().map(MaildropGuard::holder) {
            Some(holder) => AccountOperation::CloseMaildrop { holder, mailbox, uids },
            None => AccountOperation::Remove { mailbox, uids },
        })
    }

    /// Records that the deleted messages were removed, which has released the lock as well.
    pub(super) fn note_removed(&mut self) {
        self.retrieved = self.retrieved.difference(&self.deleted);
        if let Some(lock) = &mut self.lock {
            lock.mark_released();
        }
    }

    /// Releases the maildrop for the next session.
    pub(super) async fn close(self) {
        if let Some(lock) = self.lock {
            lock.release().await;
        }
    }

    /// Unmarks all deleted and, as in Dovecot, all retrieved messages.
    pub(super) fn reset(&mut self) {
        self.retrieved = UidSet::new();
        self.deleted = UidSet::new();
        self.total = (self.last(), self.list.bytes);
    }
}

/// Reads the messages of a mailbox; `None` if it does not exist any more.
async fn read_list(
    context: &MailAccessContext,
    account: AccountId,
    status: &MailboxStatus,
    uidls_mod_seq: ModSeq,
) -> Result<Option<Arc<MaildropList>>, StoreError> {
    let store = &*context.store;
    let name = (account, status.id);
    let known = context.maildrops.0.get(&name).unwrap_or_default();
    let knows_uidls = known.uidls.mod_seq >= uidls_mod_seq;
    if !known.messages.is_empty() && known.mod_seq >= status.highest_modseq && knows_uidls {
        return Ok(Some(known));
    }
    let uidls = match knows_uidls {
        true => Arc::clone(&known.uidls),
        false => match StoredUidls::read(store, name, uidls_mod_seq).await? {
            Some(uidls) => Arc::new(uidls),
            None => return Ok(None),
        },
    };
    let Some(map) = context.sequence_maps.read(store, account, status).await? else {
        return Ok(None);
    };
    let uids = map.uids();
    let mut messages: Vec<MaildropMessage> = known.of(&uids).copied().collect();
    for page in uid_pages(&uids.difference(&known.uids), INDEX_PAGE.get_u32()) {
        let entries = store.index(account, status.id, page, INDEX_PAGE.get_u32()).await?;
        let Some(entries) = entries else {
            return Ok(None);
        };
        messages.extend(entries.iter().map(|entry| MaildropMessage {
            uid: entry.uid,
            size: entry.size.saturating_add(entry.crlf_growth),
        }));
    }
    // New messages come last, unless a migration has filled a gap.
    messages.sort_by_key(|message| message.uid);
    let sizes = messages.iter().map(|message| u64::from(message.size));
    let list = Arc::new(MaildropList {
        mod_seq: status.highest_modseq,
        bytes: sizes.sum(),
        order: uidls.order(messages.iter().map(|message| message.uid)),
        uidls,
        messages,
        uids,
    });
    if list.messages.len() >= CACHED_MIN {
        context.maildrops.0.insert(name, Arc::clone(&list));
    }
    Ok(Some(list))
}
