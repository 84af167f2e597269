//! Access to the accounts' mail.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_budget::MemoryPool;
use mailrook_shard::{
    AccountChanges, AccountOperation, AccountOperationReply, AclEntry, AclGrantee, Annotation,
    AppendResult, CommandRefusal, DeduplicationKey, DeliveryAckConfirmation, DeliveryOutcome,
    EmailChanges, EmailRecord, MailboxChangeCursor, MailboxChanges, MailboxList,
    MailboxListChanges, MailboxRef, MailboxStatus, MaildropLockCommand, MessageDetail,
    MessageIndexEntry, NewMailbox, QuotaUsage, ShardAnswer, ShardQuery, ShardQueryCall,
    SharedMailbox, SieveActions,
    shard_query::{self, EmailsNotIndexed},
};
use mailrook_types::{
    AccountId, BlobHash, Flags, Keyword, MailboxId, MailboxName, MessageId, ModSeq, SpecialUse,
    SystemFlags, ThreadId, Timestamp, Uid, UidSet,
};
use tokio::sync::watch;

use crate::{
    AdoptionRequest, AttachmentTexts, BodyPrefetcher, BulkPool, MailstoreCalls, OperationTracker,
    PreparedMessage, Readback, SearchIndex, StoreError, StoreFuture, TransmissionBegin,
    WordMatches,
};

/// Time that a read of cold bytes waits before it fails with [`StoreError::COLD_TIER`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierWait {
    /// A client waits for the bytes.
    Full,
    /// The read is optional, and fails as soon as the tier stalls.
    Brief,
    /// The read fails without a request to the tier.
    Never,
}

/// Mail of all accounts of the cluster. A change is committed when its call returns; a read
/// reflects everything that was committed before the call.
pub trait Mailstore: Send + Sync + 'static {
    /// Opens a sequence of numbered operations, whose numbers identify retries. A session uses one
    /// sequence for its lifetime.
    fn open_operation_sequence(&self) -> StoreFuture<'_, OperationTracker>;

    /// Executes an operation exactly once, however often it has to be retried. For
    /// [`AccountOperation::Append`] use [`Mailstore::append`].
    fn execute_operation<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>>;

    /// Like [`Mailstore::execute_operation`]. Also answers the queries of the [`Readback`] if that
    /// saves calls to another node.
    fn execute_with_readback<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
        _readback: &'a mut Readback,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        self.execute_operation(sequence, account, change)
    }

    /// Appends messages to a mailbox: all or none.
    fn append<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        append: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>>;

    /// Appends a message and expunges the one that it replaces in the same step (RFC 8508).
    fn replace<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        replaced: MessageLocation,
        append: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>>;

    /// Adds messages from a backup to a mailbox: all or none. They keep their UIDs unless the
    /// mailbox's UIDNEXT has passed them.
    fn restore<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        restore: RestoreRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>>;

    /// Adopts the messages that a mailbox does not have yet, and returns the same reply as
    /// [`AdoptionChange::AddMessages`](mailrook_shard::AdoptionChange::AddMessages). By default,
    /// all bodies are sent in the command, which suits only a store that does not limit the size of
    /// commands.
    fn adopt_messages<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        request: AdoptionRequest,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        self.execute_operation(sequence, account, request.to_inline_operation())
    }

    /// Delivers one message to its recipients and returns an outcome for each, in order. A
    /// recipient whose shard cannot be reached gets an error; the others are still delivered.
    fn deliver<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        delivery: DeliveryRequest,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>>;

    /// Like [`Mailstore::deliver`], with the actions of each recipient's Sieve scripts; `None` for
    /// a recipient without scripts. [`DeliveryRequest::begun`] must be set.
    fn deliver_with_sieve<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        delivery: DeliveryRequest,
        actions: Vec<Option<PreparedActions>>,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>>;

    /// Records that the sender has seen the acknowledgements of these deliveries: from then on, the
    /// same bytes count as a new message. The record is committed on return, so a session awaits
    /// this before it replies to the command that implies the confirmation (QUIT, for example). If
    /// another delivery follows, [`DeliveryRequest::confirmed_acks`] is cheaper.
    fn confirm_delivery_acks(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> StoreFuture<'_, ()>;

    /// Waits until the confirmations that were piggybacked on deliveries
    /// ([`DeliveryRequest::confirmed_acks`]) are committed.
    fn flush_confirmations(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> StoreFuture<'_, ()>;

    /// Acquires, renews or releases the lock of an account's maildrop (RFC 1939 §4). Idempotent.
    fn update_maildrop_lock(
        &self,
        command: MaildropLockCommand,
    ) -> StoreFuture<'_, Result<MaildropLockOutcome, CommandRefusal>>;

    /// Runs a read-only query on `account`.
    fn query(&self, account: AccountId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer>;

    /// Reads the bytes `start..end` of a message body, or fewer if the body ends earlier. Offsets
    /// exclude the per-recipient header prefix. Reads at most [`BODY_READ_MAX`] bytes per call.
    fn read_body(
        &self,
        account: AccountId,
        hash: BlobHash,
        start: u32,
        end: u32,
    ) -> StoreFuture<'_, Bytes>;

    /// Like [`Mailstore::read_body`], with a choice of how long to wait for the cold tier.
    fn read_body_with(
        &self,
        account: AccountId,
        hash: BlobHash,
        range: Range<u32>,
        _wait: TierWait,
    ) -> StoreFuture<'_, Bytes> {
        self.read_body(account, hash, range.start, range.end)
    }

    /// False if no body can have cold parts.
    fn may_have_cold_tier(&self) -> bool {
        true
    }

    /// Returns a prefetcher for one download; `None` if the store cannot prefetch.
    fn body_prefetcher(&self, _account: AccountId) -> Option<Box<dyn BodyPrefetcher>> {
        None
    }

    /// Threads for bulk computation in this process. The default shares them with nobody.
    fn bulk_pool(&self) -> BulkPool {
        BulkPool::default()
    }

    /// Memory for the messages in flight in this process.
    fn memory_pool(&self) -> &MemoryPool;

    /// Search index of this process.
    fn search_index(&self) -> &SearchIndex;

    /// Looks up keywords in a replica's word index. `newest` is the newest message that the caller
    /// knows. The caller scans the messages that the result does not decide.
    fn find_words(
        &self,
        _account: AccountId,
        _newest: MessageId,
        _keywords: Vec<mailrook_search_text::Keyword>,
    ) -> BoxFuture<'_, WordMatches> {
        Box::pin(std::future::ready(WordMatches::default()))
    }

    /// Returns the text that the word index has extracted from a message's documents; `None` if
    /// no replica can provide it now.
    fn attachment_texts(
        &self,
        _account: AccountId,
        _message: MessageId,
    ) -> BoxFuture<'_, Option<AttachmentTexts>> {
        Box::pin(std::future::ready(Some(Vec::new())))
    }

    /// True if this node appears to lead the account's shard. It is a hint for sharing idempotent
    /// work: during a failover or a move, several nodes or none may say so.
    fn leads_account(&self, _account: AccountId) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(true))
    }

    /// Subscribes to changes of an account.
    fn watch_account(&self, account: AccountId) -> StoreFuture<'_, AccountWatch>;

    /// Refuses an upload of `bytes` while the account's expunged mail takes too much of the
    /// remaining disk space. [`Mailstore::append`] and [`Mailstore::replace`] check this themselves.
    fn check_upload(
        &self,
        _account: AccountId,
        _bytes: u64,
    ) -> StoreFuture<'_, Result<(), CommandRefusal>> {
        Box::pin(std::future::ready(Ok(Ok(()))))
    }
}

/// Maximum size of one body read: 1 MiB, or four chunks.
pub const BODY_READ_MAX: u32 = 1 << 20;

/// Mailboxes of a new account: one for each special use (RFC 6154), and INBOX. All are subscribed.
pub fn default_mailboxes() -> Vec<NewMailbox> {
    let mailbox = |(special_use, attribute): &(SpecialUse, &str)| {
        // Each attribute is a plain word after its backslash.
        let name = MailboxName::parse(&attribute[1..])
            .expect("a special-use attribute is a valid mailbox name");
        NewMailbox { name, special_use: Some(*special_use), subscribed: true }
    };
    let inbox = NewMailbox { name: MailboxName::inbox(), special_use: None, subscribed: true };
    SpecialUse::ALL.iter().map(mailbox).chain([inbox]).collect()
}

/// Outcome of an operation on a maildrop lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaildropLockOutcome {
    /// The operation succeeded.
    Done,
    /// Another session holds the lock.
    InUse,
}

/// Messages to append to one mailbox.
#[derive(Clone, Debug)]
pub struct AppendRequest {
    /// Target mailbox.
    pub mailbox: MailboxRef,
    /// Messages in order, each with its flags and INTERNALDATE.
    pub messages: Vec<(Arc<PreparedMessage>, Flags, Timestamp)>,
}

impl AppendRequest {
    /// Maximum metadata for all messages of a request (see
    /// [`AppendRequest::message_metadata_len`]): 8 MiB, which allows 8 KiB, several times the usual
    /// size, for each of a thousand messages. The shard accepts more, so that no request fails
    /// because of an estimate.
    pub const METADATA_LEN_MAX: usize = 8 << 20;

    /// Upper bound of one message's metadata. The data derived from a message is bounded, and its
    /// keywords are limited by the length of the command line.
    pub const MESSAGE_METADATA_LEN_MAX: usize = 320 << 10;

    /// Checks the size of the metadata before anything is sent.
    ///
    /// # Errors
    /// [`StoreError::Unacceptable`] if there is more than the store accepts at once.
    pub fn check_metadata_len(&self) -> Result<(), StoreError> {
        let carried = self.metadata_len();
        if carried > AppendRequest::METADATA_LEN_MAX {
            let count = self.messages.len();
            let text =
                format!("too much metadata in one request: {count} messages with {carried} bytes");
            return Err(StoreError::Unacceptable(text));
        }
        Ok(())
    }

    /// Approximate size of the metadata of all messages.
    pub fn metadata_len(&self) -> usize {
        let each = |(message, flags, _): &(Arc<PreparedMessage>, Flags, Timestamp)| {
            AppendRequest::message_metadata_len(message, flags)
        };
        self.messages.iter().map(each).sum()
    }

    /// Approximate size of a message's metadata: everything that a command carries besides the
    /// body.
    pub fn message_metadata_len(message: &PreparedMessage, flags: &Flags) -> usize {
        let keywords = flags.keywords.iter().map(|keyword| keyword.as_str().len() + 2);
        message.metadata_len() + keywords.sum::<usize>()
    }
}

/// Messages from a backup to add to one mailbox.
#[derive(Clone, Debug)]
pub struct RestoreRequest {
    /// Target mailbox.
    pub mailbox: MailboxRef,
    /// Messages by ascending UID.
    pub messages: Vec<RestoredMessage>,
}

/// Message from a backup, a file or another server.
#[derive(Clone, Debug)]
pub struct RestoredMessage<U = Uid> {
    /// The message as it was received.
    pub message: Arc<PreparedMessage>,
    /// Header fields that were prepended to this recipient's copy of the message.
    pub prefix: Bytes,
    /// Flags.
    pub flags: Flags,
    /// INTERNALDATE.
    pub internal_date: Timestamp,
    /// Original UID of the message, or the rule for its new one.
    pub uid: U,
}

/// Delivery of one message to several accounts, on any shards.
#[derive(Clone, Debug)]
pub struct DeliveryRequest {
    /// The message as received, before our own header fields are added.
    pub message: Arc<PreparedMessage>,
    /// Time of receipt.
    pub received: Timestamp,
    /// Deduplication key that identifies retransmissions of the same message.
    pub key: Option<DeduplicationKey>,
    /// Time at which the client started to transmit the message. It allows a duplicate to be
    /// detected even if the duplicate arrives after the client has retransmitted the message and
    /// received the acknowledgement. If set, it also marks the message as incoming mail, which is
    /// refused for an account whose Sieve scripts have not run.
    pub begun: Option<TransmissionBegin>,
    /// Recipients, each at most once.
    pub recipients: Vec<MailboxRecipient>,
    /// Earlier deliveries on the same connection whose acknowledgements the client must have seen.
    /// The confirmations apply to every later delivery of this process; for other processes they
    /// are committed shortly, or by [`Mailstore::flush_confirmations`]. Sending one twice is
    /// harmless.
    pub confirmed_acks: Vec<DeliveryAckConfirmation>,
}

/// Actions of Sieve scripts, with their messages ready for the store.
pub type PreparedActions = SieveActions<Arc<PreparedMessage>>;

/// Recipient of a delivery.
#[derive(Clone, Debug)]
pub struct MailboxRecipient {
    /// Account that gets the message.
    pub account: AccountId,
    /// Target mailbox. The message is delivered to INBOX if this mailbox does not exist.
    pub mailbox: Option<MailboxName>,
    /// Original target mailbox, before a filter redirected the message to another one.
    pub instead_of: Option<MailboxName>,
    /// Header fields to prepend to this recipient's copy of the message.
    pub prefix: Bytes,
    /// Initial flags.
    pub flags: Flags,
}

/// Mailbox and UID of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageLocation {
    /// Mailbox that holds the message.
    pub mailbox: MailboxId,
    /// UID in that mailbox.
    pub uid: Uid,
}

/// Subscription to the changes of one account.
#[derive(Clone, Debug)]
pub struct AccountWatch {
    notices: watch::Receiver<Option<ModSeq>>,
}

impl AccountWatch {
    /// Creates a watch from a channel of change notifications, in the form that
    /// [`AccountWatch::wait_for_change`] returns.
    pub fn new(notices: watch::Receiver<Option<ModSeq>>) -> AccountWatch {
        AccountWatch { notices }
    }

    /// Waits until the account may have changed since the last call, or since the watch began.
    /// Cancel-safe.
    ///
    /// Returns the account's new MODSEQ, or `None` if notifications may have been missed, as after
    /// a leader failure: the caller must then read the account to find out whether it has changed.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] if the connection to the watched node is lost. The caller must
    /// create a new watch, and compare the account's current state with its last known state.
    pub async fn wait_for_change(&mut self) -> Result<Option<ModSeq>, StoreError> {
        let gone =
            |_| StoreError::Unavailable("the account's change subscription was lost".to_owned());
        self.notices.changed().await.map_err(gone)?;
        Ok(*self.notices.borrow_and_update())
    }
}

/// Typed wrappers for queries. They return `None` if the account or the mailbox does not exist.
impl dyn Mailstore {
    /// Lists all mailboxes and subscriptions.
    pub async fn mailboxes(&self, account: AccountId) -> Result<Option<MailboxList>, StoreError> {
        let call = shard_query::mailboxes(account);
        self.read_account(account, call).await
    }

    /// Lists the mailboxes and subscriptions whose names begin with `prefix`.
    pub async fn mailboxes_by_prefix(
        &self,
        account: AccountId,
        prefix: &str,
    ) -> Result<Option<MailboxList>, StoreError> {
        if prefix.is_empty() {
            return self.mailboxes(account).await;
        }
        let call = shard_query::mailboxes_by_prefix(account, prefix.to_owned());
        self.read_account(account, call).await
    }

    /// Returns the counters of a mailbox.
    pub async fn status(
        &self,
        account: AccountId,
        mailbox: MailboxRef,
    ) -> Result<Option<MailboxStatus>, StoreError> {
        let call = shard_query::status(account, mailbox);
        self.read_account(account, call).await
    }

    /// Returns the UIDs of a mailbox.
    pub async fn uids(
        &self,
        account: AccountId,
        mailbox: MailboxId,
    ) -> Result<Option<UidSet>, StoreError> {
        let call = shard_query::uids(account, mailbox);
        self.read_account(account, call).await
    }

    /// Returns the messages, optionally restricted to `uids`, that have all the flags in `with` and
    /// none in `without`.
    pub async fn uids_by_flags(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: Option<UidSet>,
        (with, without): (SystemFlags, SystemFlags),
    ) -> Result<Option<UidSet>, StoreError> {
        let call = shard_query::uids_by_flags(account, mailbox, uids, with, without);
        self.read_account(account, call).await
    }

    /// Returns a superset of the messages that have a keyword.
    pub async fn keyword_candidates(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: Option<UidSet>,
        keyword: Keyword,
    ) -> Result<Option<UidSet>, StoreError> {
        let call = shard_query::keyword_candidates(account, mailbox, uids, keyword);
        self.read_account(account, call).await
    }

    /// Runs `query` page by page, until all `uids` are covered or `limit` items have been
    /// collected.
    async fn query_in_pages<T>(
        &self,
        account: AccountId,
        mut uids: UidSet,
        limit: u32,
        query: impl Fn(UidSet, u32) -> ShardQueryCall<Option<Vec<T>>>,
        uid: impl Fn(&T) -> Uid,
    ) -> Result<Option<Vec<T>>, StoreError> {
        let mut all: Vec<T> = Vec::new();
        loop {
            let left = limit.saturating_sub(u32::try_from(all.len()).unwrap_or(u32::MAX));
            let call = query(uids.clone(), left);
            let Some(found) = self.read_account(account, call).await? else {
                return Ok(None);
            };
            let last = found.last().map(&uid);
            all.extend(found);
            match last {
                Some(last) if all.len() < limit as usize => {
                    uids = uids.difference(&UidSet::from_range(Uid::MIN..=last));
                    if uids.is_empty() {
                        return Ok(Some(all));
                    }
                }
                _ => return Ok(Some(all)),
            }
        }
    }

    /// Returns the flags of at most `limit` messages, by ascending UID.
    pub async fn flags(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        limit: u32,
    ) -> Result<Option<Vec<(Uid, Flags)>>, StoreError> {
        let query = |uids, limit| shard_query::flags(account, mailbox, uids, limit);
        self.query_in_pages(account, uids, limit, query, |(uid, _)| *uid).await
    }

    /// Returns at most `limit` index entries, by ascending UID.
    pub async fn index(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        limit: u32,
    ) -> Result<Option<Vec<MessageIndexEntry>>, StoreError> {
        let query = |uids, limit| shard_query::index(account, mailbox, uids, limit);
        self.query_in_pages(account, uids, limit, query, |entry| entry.uid).await
    }

    /// Returns one page of the changes after `since`, for about `limit` messages, starting where
    /// the previous page ended.
    pub async fn changes(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        since: ModSeq,
        uids: Option<UidSet>,
        (after, limit): (Option<MailboxChangeCursor>, u32),
    ) -> Result<Option<MailboxChanges>, StoreError> {
        let call = shard_query::changes(account, mailbox, since, uids, after, limit);
        self.read_account(account, call).await
    }

    /// Returns the details of at most `limit` messages, by ascending UID. A page may be shorter, as
    /// the details of all messages can take tens of megabytes: request the UIDs after the last one
    /// until a page is empty.
    pub async fn details(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        limit: u32,
    ) -> Result<Option<Vec<MessageDetail>>, StoreError> {
        let call = shard_query::details(account, mailbox, uids, limit);
        self.read_account(account, call).await
    }

    /// Returns the search signatures of at most `limit` messages, by ascending UID.
    pub async fn signatures(
        &self,
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        limit: u32,
    ) -> Result<Option<Vec<(Uid, Vec<u8>)>>, StoreError> {
        let query = |uids, limit| shard_query::signatures(account, mailbox, uids, limit);
        self.query_in_pages(account, uids, limit, query, |(uid, _)| *uid).await
    }

    /// Returns the ACL of a mailbox.
    pub async fn access_list(
        &self,
        account: AccountId,
        mailbox: MailboxRef,
    ) -> Result<Option<Vec<AclEntry>>, StoreError> {
        let call = shard_query::access_list(account, mailbox);
        self.read_account(account, call).await
    }

    /// Lists the account's mailboxes whose ACL grants any right to one of `subjects`.
    pub async fn shared_mailboxes(
        &self,
        account: AccountId,
        subjects: Vec<AclGrantee>,
    ) -> Result<Option<Vec<SharedMailbox>>, StoreError> {
        let call = shard_query::shared_mailboxes(account, subjects);
        self.read_account(account, call).await
    }

    /// Returns the annotations of one mailbox or of the server
    /// ([`SERVER_MAILBOX_ID`](mailrook_shard::SERVER_MAILBOX_ID)), or all of the account's
    /// annotations.
    pub async fn annotations(
        &self,
        account: AccountId,
        mailbox: Option<MailboxId>,
        with_values: bool,
    ) -> Result<Option<Vec<Annotation>>, StoreError> {
        let call = shard_query::annotations(account, mailbox, with_values);
        self.read_account(account, call).await
    }

    /// Returns the mailboxes of the account that changed after `since`.
    pub async fn account_changes(
        &self,
        account: AccountId,
        since: ModSeq,
    ) -> Result<Option<AccountChanges>, StoreError> {
        let call = shard_query::account_changes(account, since);
        self.read_account(account, call).await
    }

    /// Runs a query that depends on the account's email index, after completing the index if
    /// necessary.
    async fn query_emails<T>(
        &self,
        account: AccountId,
        call: ShardQueryCall<Result<T, EmailsNotIndexed>>,
    ) -> Result<T, StoreError> {
        loop {
            if let Ok(answer) = self.read_account(account, call.clone()).await? {
                return Ok(answer);
            }
            self.index_emails(account).await?;
        }
    }

    /// Returns emails by ID, in the given order; unknown IDs are omitted.
    ///
    /// The details of one email can reach 300 KiB, so request details in small batches.
    pub async fn emails(
        &self,
        account: AccountId,
        mut messages: Vec<MessageId>,
        with_details: bool,
    ) -> Result<Option<Vec<EmailRecord>>, StoreError> {
        let mut all: Vec<EmailRecord> = Vec::new();
        while !messages.is_empty() {
            let call = shard_query::emails(account, messages.clone(), with_details);
            let Some(page) = self.query_emails(account, call).await? else {
                return Ok(None);
            };
            let Some(last) = page.last().map(|email| email.message) else {
                break;
            };
            let read = messages.iter().rposition(|message| *message == last);
            messages.drain(..=read.unwrap_or(messages.len() - 1));
            all.extend(page);
        }
        Ok(Some(all))
    }

    /// Returns the emails of threads, in order of receipt. Unknown threads are omitted.
    pub async fn threads(
        &self,
        account: AccountId,
        threads: Vec<ThreadId>,
    ) -> Result<Option<Vec<(ThreadId, Vec<MessageId>)>>, StoreError> {
        let call = shard_query::threads(account, threads);
        self.query_emails(account, call).await
    }

    /// Returns the threads of at most `limit` messages from `first` on, by ascending ID. A page may
    /// be shorter: continue after the last message until a page is empty. A returned thread ID
    /// never changes.
    pub async fn thread_ids(
        &self,
        account: AccountId,
        first: MessageId,
        limit: u32,
    ) -> Result<Option<Vec<(MessageId, ThreadId)>>, StoreError> {
        let call = shard_query::thread_ids(account, first, limit);
        self.query_emails(account, call).await
    }

    /// Returns the changes of emails and threads after `since`, with at most `limit` changed
    /// emails. `None` if the changes cannot be determined, in which case the client must reread all
    /// emails.
    pub async fn email_changes(
        &self,
        account: AccountId,
        since: ModSeq,
        limit: u32,
    ) -> Result<Option<EmailChanges>, StoreError> {
        let call = shard_query::email_changes(account, since, limit);
        self.query_emails(account, call).await
    }

    /// Returns the changes of the mailboxes themselves after `since`. `None` if the changes cannot
    /// be determined, in which case the client must reread all mailboxes.
    pub async fn mailbox_list_changes(
        &self,
        account: AccountId,
        since: ModSeq,
    ) -> Result<Option<MailboxListChanges>, StoreError> {
        let call = shard_query::mailbox_list_changes(account, since);
        self.query_emails(account, call).await
    }

    /// Returns the storage usage and limits of the account.
    pub async fn quota(&self, account: AccountId) -> Result<Option<QuotaUsage>, StoreError> {
        let call = shard_query::quota(account);
        self.read_account(account, call).await
    }
}
