//! COPY and MOVE between accounts. Also used within an account if the user may not copy all flags.
//!
//! The accounts may be on different shards, so there is no single store operation for this.
//! Instead, the messages are read and then appended, as a client would do.
//!
//! - Messages are appended in batches. If a batch fails, the copies from earlier batches are
//!   removed, as RFC 9051 §6.4.7 requires.
//! - If the outcome of an append is unknown and the client retries the command in the same session,
//!   the retry is the same operation and creates no duplicate.
//! - MOVE removes the originals once all copies are committed. If the outcome of the removal is
//!   unknown, the copies are kept and the client gets a temporary failure; a retry then only
//!   removes the originals. A message may be in both mailboxes for a while, but is never lost.
//! - Copies that were expunged before the originals have been removed are recreated.
//! - A MOVE that is retried in another session removes the earlier copies ([`PendingMove`]).

use std::{sync::Arc, time::Duration};

use mailrook_imap_proto::response::ImapResponseCode;
use mailrook_net::BlockingPool;
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::{
    AppendRequest, Mailstore, PreparedMessage,
    budget::{MemoryUse, Reservation, ResourceOwner},
    shard::{CopyResult, MailboxRef, MessageDetail, MessageIndexEntry, account_operation},
};
use mailrook_types::{
    AccountId, MailboxId, ModSeq, Rights, Uid, UidSet, message_memory::message_peak,
};
use tokio::time::Instant;

use super::pending_move::PendingMove;
use crate::{
    MailAccessContext,
    account::LoggedInAccount,
    command::expunge::STEP_MESSAGES,
    command_result::{CommandError, MAILBOX_GONE, TaggedResponse},
    detail_pages::DetailPages,
    progress::Progress,
    session::SelectedMailbox,
    shared_mailboxes::{MailboxTarget, REMOVAL_RIGHTS, permitted_flags, require_rights},
    uid_pages::uid_pages,
};

/// Maximum number of messages in a copy batch, whose details are read in one call.
pub(super) const MESSAGES_AT_ONCE: u32 = 100;

/// Maximum size of a batch, unless it consists of one larger message. A batch is held in memory
/// until it is appended.
const BYTES_AT_ONCE: u64 = 16 << 20;

/// Time for which a MOVE whose originals could not be removed can be resumed. Clients retry soon
/// after a temporary failure.
const UNFINISHED_KEPT: Duration = Duration::from_secs(600);

/// Maximum number of attempts at a cross-account MOVE: one with the copies from an earlier command,
/// one with the copies from an append with an unknown outcome, and one with new copies.
const COPIES_TRIES: usize = 3;

/// MOVE whose messages were copied, but whose originals still exist.
pub(crate) struct UnfinishedMove {
    from: (AccountId, MailboxId),
    uids: UidSet,
    to: (AccountId, MailboxId),
    copied: CopyResult,
    since: Instant,
}

/// The parts of a session needed for copying. Excludes the connection, which is used concurrently
/// to report progress.
pub(super) struct CrossAccountCopier<'s> {
    pub(super) context: &'s MailAccessContext,
    pub(super) account: &'s mut LoggedInAccount,
    /// Mailbox that the messages are copied from.
    pub(super) selected: &'s mut SelectedMailbox,
    pub(super) progress: &'s Progress,
}

impl CrossAccountCopier<'_> {
    /// Copies messages of the selected mailbox.
    pub(super) async fn copy(
        &mut self,
        uids: &UidSet,
        to: &MailboxTarget,
    ) -> Result<CopyResult, CommandError> {
        let store = &*self.context.store;
        // Identify the destination by id, because another mailbox may take its name in the
        // meantime.
        let status = store.status(to.owner, MailboxRef::Name(to.name.clone()));
        let target = status.await?.ok_or_else(super::no_such_destination)?;
        let mut all = CopyResult {
            mailbox: target.id,
            uid_validity: target.uid_validity,
            from: UidSet::new(),
            to: UidSet::new(),
            modseq: target.highest_modseq,
        };
        let copied = self.copy_pages(uids, to, &mut all).await;
        if copied.is_err() {
            self.remove_copies(to.owner, &all, all.to.clone()).await;
        }
        copied.map(|()| all)
    }

    async fn copy_pages(
        &mut self,
        uids: &UidSet,
        to: &MailboxTarget,
        all: &mut CopyResult,
    ) -> Result<(), CommandError> {
        let (account, mailbox) = (self.selected.account, self.selected.id);
        let context = self.context;
        let store = &*context.store;
        let (pool, owner) = (store.memory_pool(), ResourceOwner::Account(self.account.id.0));
        let threads = context.blocking_pool.for_account(self.account.id);
        let mut pages = DetailPages::new(account, mailbox, uids.clone(), MESSAGES_AT_ONCE);
        while let Some(details) = pages.next(store).await? {
            let page: UidSet = details.iter().map(|detail| detail.uid).collect();
            let entries = store.index(account, mailbox, page, MESSAGES_AT_ONCE);
            let entries = entries.await?.ok_or(MAILBOX_GONE)?;
            let read_ahead = BodyReadAhead::default();
            for detail in &details {
                read_ahead.plan(detail.hash, detail.body_size, 0..detail.body_size);
            }
            let mut batch = Batch::new(context, account);
            for detail in details {
                // The message was expunged after its details were read; treat it as already
                // expunged.
                let Ok(at) = entries.binary_search_by_key(&detail.uid, |entry| entry.uid) else {
                    continue;
                };
                let entry = &entries[at];
                let peak = message_peak(entry.size.into());
                let memory = match batch.has_room(entry) {
                    true => pool.try_reserve(MemoryUse::Imap, owner, peak),
                    false => None,
                };
                let memory = match memory {
                    Some(memory) => memory,
                    // Never hold memory while waiting for more.
                    None => {
                        let full = std::mem::replace(&mut batch, Batch::new(context, account));
                        full.append(self.account, to, all).await?;
                        let reserved = pool.reserve(MemoryUse::Imap, owner, peak).await;
                        reserved.map_err(|_| too_many())?
                    }
                };
                batch.read(entry, detail, &read_ahead, &threads, memory).await?;
            }
            batch.append(self.account, to, all).await?;
            self.progress.update(all.from.len(), uids.len());
            self.selected.refresh_rights(store).await?;
        }
        Ok(())
    }

    /// Copies messages, then removes the originals. The returned MODSEQ is that of the removal.
    pub(super) async fn move_messages(
        &mut self,
        uids: &UidSet,
        to: &MailboxTarget,
    ) -> Result<CopyResult, CommandError> {
        let context = self.context;
        let status = context.store.status(to.owner, MailboxRef::Name(to.name.clone()));
        let status = status.await?.ok_or_else(super::no_such_destination)?;
        let (from, target) = ((self.selected.account, self.selected.id), (to.owner, status.id));
        let tables = context.shared_tables();
        let pending = PendingMove::begin(tables, from, uids, target, status.uid_next).await;
        let moved = self.attempt_move(uids, to).await?;
        match pending.redundant_copies(&*context.store, &moved).await {
            Ok(redundant) => self.remove_copies(to.owner, &moved, redundant).await,
            Err(failure) => tracing::warn!(?failure, "cannot find redundant message copies"),
        }
        pending.complete(uids).await;
        Ok(moved)
    }

    async fn attempt_move(
        &mut self,
        uids: &UidSet,
        to: &MailboxTarget,
    ) -> Result<CopyResult, CommandError> {
        let known = self.unfinished(uids, to).await?;
        self.account.unfinished_move = None;
        let mut copied = match known {
            Some(copied) => copied,
            None => self.copy_to_move(uids, to).await?,
        };
        match self.finish(uids, to, &mut copied).await {
            Ok(modseq) => Ok(CopyResult { modseq, ..copied }),
            Err(failure) => {
                self.account.unfinished_move = Some(Box::new(UnfinishedMove {
                    from: (self.selected.account, self.selected.id),
                    uids: uids.clone(),
                    to: (to.owner, copied.mailbox),
                    copied,
                    since: Instant::now(),
                }));
                Err(failure)
            }
        }
    }

    /// Finds the copies created by an earlier attempt of this MOVE.
    async fn unfinished(
        &self,
        uids: &UidSet,
        to: &MailboxTarget,
    ) -> Result<Option<CopyResult>, CommandError> {
        let from = (self.selected.account, self.selected.id);
        // After a removal that failed between its steps, a retry names only the remaining messages.
        let is_rest_of = |all: &UidSet| {
            all.len() > u64::from(STEP_MESSAGES.get_u32())
                && all.intersection(&self.selected.sequence_map.uids()) == *uids
        };
        let is_same = |known: &&UnfinishedMove| {
            known.from == from
                && (known.uids == *uids || is_rest_of(&known.uids))
                && known.to.0 == to.owner
                && known.since.elapsed() < UNFINISHED_KEPT
        };
        let known = self.account.unfinished_move.as_deref().filter(is_same);
        let Some(known) = known else {
            return Ok(None);
        };
        let is_still = is_still(&*self.context.store, to, known.to.1).await?;
        Ok(is_still.then(|| known.copied.clone()))
    }

    /// Copies the messages of a MOVE. Removes the copies again if the right to remove the originals
    /// has been revoked in the meantime.
    async fn copy_to_move(
        &mut self,
        uids: &UidSet,
        to: &MailboxTarget,
    ) -> Result<CopyResult, CommandError> {
        let copied = self.copy(uids, to).await?;
        let refreshed = self.selected.refresh_rights(&*self.context.store).await;
        let permitted =
            refreshed.and_then(|()| Ok(require_rights(self.selected.rights, REMOVAL_RIGHTS)?));
        if permitted.is_err() {
            let copies = copied.to.clone();
            self.remove_copies(to.owner, &copied, copies).await;
        }
        permitted.map(|()| copied)
    }

    /// Completes a MOVE by removing the source messages once all copies exist.
    async fn finish(
        &mut self,
        uids: &UidSet,
        to: &MailboxTarget,
        copied: &mut CopyResult,
    ) -> Result<ModSeq, CommandError> {
        for _ in 0..COPIES_TRIES {
            if copied.from.is_empty() {
                return Ok(copied.modseq);
            }
            if self.has_copies(to.owner, copied).await? {
                return self.remove_originals(copied).await;
            }
            // Copy all messages again, because COPYUID pairs UIDs in ascending order. Remove the
            // earlier copies last, because their originals may no longer exist.
            let copied_again = self.copy_to_move(uids, to).await?;
            let earlier = std::mem::replace(copied, copied_again);
            let twice = copies_of(&earlier, &copied.from).difference(&copied.to);
            self.remove_copies(to.owner, &earlier, twice).await;
        }
        let reply =
            TaggedResponse::no("another session expunged the copied messages, try again later");
        Err(reply.with_code(ImapResponseCode::Unavailable).into())
    }

    /// True if every remaining source message still has its copy in the destination. A user who
    /// sees a message in both mailboxes may have deleted either one.
    async fn has_copies(
        &self,
        owner: AccountId,
        copied: &CopyResult,
    ) -> Result<bool, CommandError> {
        let store = &*self.context.store;
        let there = store.uids(owner, copied.mailbox).await?;
        let missing_copies = copied.to.difference(&there.unwrap_or_default());
        if missing_copies.is_empty() {
            return Ok(true);
        }
        let here = store.uids(self.selected.account, self.selected.id);
        let here = here.await?.ok_or(MAILBOX_GONE)?;
        Ok(copies_of(copied, &here).intersection(&missing_copies).is_empty())
    }

    /// Removes the originals. If another session has already removed some of them, their copies are
    /// kept: that user may have seen both and deleted the originals as duplicates.
    async fn remove_originals(&mut self, copied: &CopyResult) -> Result<ModSeq, CommandError> {
        let (store, owner) = (&*self.context.store, self.selected.account);
        let mut modseq = copied.modseq;
        for step in uid_pages(&copied.from, STEP_MESSAGES.get_u32()) {
            let removal = account_operation::remove(self.selected.id, step);
            modseq = self.account.call(store, owner, removal).await?.modseq;
        }
        Ok(modseq)
    }

    /// Removes redundant copies. On failure they are left in place, since a duplicate is better
    /// than a lost message.
    async fn remove_copies(&mut self, owner: AccountId, copied: &CopyResult, uids: UidSet) {
        let store = &*self.context.store;
        for step in uid_pages(&uids, STEP_MESSAGES.get_u32()) {
            let removal = account_operation::remove(copied.mailbox, step);
            if let Err(failure) = self.account.call(store, owner, removal).await {
                tracing::warn!(?failure, "cannot remove redundant message copies");
                return;
            }
        }
    }
}

/// Returns the destination UIDs of these source messages.
pub(super) fn copies_of(copied: &CopyResult, originals: &UidSet) -> UidSet {
    let pairs = copied.from.iter().zip(copied.to.iter());
    pairs.filter(|(original, _)| originals.contains(*original)).map(|(_, copy)| copy).collect()
}

/// Messages that are appended together.
struct Batch<'c> {
    context: &'c MailAccessContext,
    /// Account that the messages are read from.
    account: AccountId,
    messages: Vec<BatchMessage>,
    bytes: u64,
}

/// Message of a batch, prepared for the append.
struct BatchMessage {
    uid: Uid,
    message: Arc<PreparedMessage>,
    entry: MessageIndexEntry,
    _memory: Reservation,
}

impl<'c> Batch<'c> {
    fn new(context: &'c MailAccessContext, account: AccountId) -> Batch<'c> {
        Batch { context, account, messages: Vec::new(), bytes: 0 }
    }

    fn has_room(&self, entry: &MessageIndexEntry) -> bool {
        let carried = |read: &BatchMessage| {
            AppendRequest::message_metadata_len(&read.message, &read.entry.flags)
        };
        let carried: usize = self.messages.iter().map(carried).sum();
        let fits = self.bytes + u64::from(entry.size) <= BYTES_AT_ONCE
            && carried + AppendRequest::MESSAGE_METADATA_LEN_MAX <= AppendRequest::METADATA_LEN_MAX;
        fits || self.messages.is_empty()
    }

    async fn read(
        &mut self,
        entry: &MessageIndexEntry,
        detail: MessageDetail,
        read_ahead: &BodyReadAhead,
        threads: &BlockingPool,
        mut memory: Reservation,
    ) -> Result<(), CommandError> {
        let (store, mut raw) = (&*self.context.store, detail.prefix);
        read_ahead
            .read_into(store, self.account, detail.hash, 0..detail.body_size, &mut raw)
            .await?;
        let len = raw.len();
        let prepare = move || PreparedMessage::new(&raw);
        let message = match threads.run_sized(len, prepare).await {
            Ok(message) => message?,
            Err(_) => return Err(too_many()),
        };
        // The chunks, and their copies on the way to the shard.
        memory.shrink_to(2 * message.stored_len() as u64);
        self.bytes += u64::from(entry.size);
        self.messages.push(BatchMessage {
            uid: entry.uid,
            message: Arc::new(message),
            entry: entry.clone(),
            _memory: memory,
        });
        Ok(())
    }

    /// Appends the batch, and records the new copies in `all`.
    async fn append(
        self,
        account: &mut LoggedInAccount,
        to: &MailboxTarget,
        all: &mut CopyResult,
    ) -> Result<(), CommandError> {
        if self.messages.is_empty() {
            return Ok(());
        }
        let store = &*self.context.store;
        // Only flags that the user may set in the target are copied.
        let rights = to.require_rights_by_id(store, all.mailbox, Rights::INSERT).await?;
        let from: UidSet = self.messages.iter().map(|read| read.uid).collect();
        let to_append = |read: &BatchMessage| {
            let flags = permitted_flags(rights, &read.entry.flags);
            (Arc::clone(&read.message), flags, read.entry.internal_date)
        };
        let append = AppendRequest {
            mailbox: MailboxRef::Id(all.mailbox),
            messages: self.messages.iter().map(to_append).collect(),
        };
        let again = append.clone();
        let mut appended = account.append_to(store, to.owner, None, append).await?;
        if all.to.last() > appended.uids.first() {
            // These copies are from an earlier attempt with an unknown outcome. They must be
            // recreated, because COPYUID pairs UIDs in ascending order.
            let earlier = account_operation::remove(all.mailbox, appended.uids);
            appended = account.append_to(store, to.owner, None, again).await?;
            if let Err(failure) = account.call(store, to.owner, earlier).await {
                tracing::warn!(?failure, "cannot remove redundant message copies");
            }
        }
        all.from = all.from.union(&from);
        all.to = all.to.union(&appended.uids);
        all.modseq = appended.modseq;
        Ok(())
    }
}

fn too_many() -> CommandError {
    let reply = TaggedResponse::no("too many concurrent copy operations, try again later");
    reply.with_code(ImapResponseCode::Unavailable).into()
}

/// True if the destination name still refers to the mailbox that holds the copied messages.
async fn is_still(
    store: &dyn Mailstore,
    to: &MailboxTarget,
    mailbox: MailboxId,
) -> Result<bool, CommandError> {
    let status = store.status(to.owner, MailboxRef::Name(to.name.clone()));
    Ok(status.await?.is_some_and(|status| status.id == mailbox))
}
