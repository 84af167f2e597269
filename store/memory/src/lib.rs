//! In-memory implementation of the store: one shard and the directory, each running its real state
//! machine on an in-memory map.
//!
//! Tests can make it unreachable or make it drop replies, without RocksDB and Raft.
//!
//! *Architecture Invariant:* this crate knows no Raft, no disk and no sockets, and the server keeps
//! no data in it. Outside tests, only the dry run of `mailrook import` uses it.

mod queue;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_kv::{ApplyResult, KvStore, MemoryStore, ReadView, StateMachine, WriteOverlay};
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, AccountOperationReply, AppendBatch,
    AppendResult, BodyChunk, BodySource, CommandRefusal, DeliverCommand, DeliverCommandRecipient,
    DeliveryAckConfirmation, DeliveryOutcome, MaildropLockCommand, MaildropLockReply, NewMessage,
    QuotaLimit, ReplacementMessage, ShardAnswer, ShardCommand, ShardCommandCall, ShardQuery,
    ShardQueryCall, ShardReply, ShardStateMachine, SharedTableCommand, SharedTableId,
    SharedTableOp, SharedTableReply, SieveActions, TablePage, account_operation, shard_command,
    shard_query,
};
use mailrook_meta::{
    AccountRecord, MetaAnswer, MetaCommand, MetaQuery, MetaReply, MetaStateMachine,
};
use mailrook_store_api::{
    AccountDirectory, AccountWatch, AppendRequest, BodyPrefetcher, BulkPool, DeliveryRequest,
    MaildropLockOutcome, Mailstore, MessageLocation, OperationFingerprint, OperationTracker,
    ParsedMessageDetail, PreparedActions, PreparedMessage, RestoreRequest, RestoredMessage,
    SearchIndex, SharedTables, StoreError, StoreFuture, TierWait, TransmissionBegin,
    budget::MemoryPool, copy_body_range,
};
use mailrook_types::{
    AccountId, BlobHash, ModSeq, OperationId, ShardId, StoreClientId, Timestamp,
    feature::LEVEL_HIGHEST, millis,
};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Format in which the details of new messages are stored. The older ones stand for existing mail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DetailFormat {
    /// Version 2, which has neither thread keys nor a summary.
    WithoutThreadKeys,
    /// Version 3.
    WithoutSummary,
    /// Format that this version writes.
    #[default]
    Current,
}

/// In-memory cluster as one process sees it. Clones share its state.
#[derive(Clone)]
pub struct MemoryCluster(Arc<State>, Arc<Process>);

/// Client process of the cluster.
struct Process {
    bulk_pool: BulkPool,
    client: StoreClientId,
    reachable: AtomicBool,
    /// See [`MemoryCluster::disconnect_at`]; 0 if no disconnection is planned.
    steps_left: AtomicU32,
    search_index: SearchIndex,
    memory_pool: MemoryPool,
}

impl Process {
    fn new(client: StoreClientId, search_index: SearchIndex) -> Arc<Process> {
        Arc::new(Process {
            client,
            reachable: AtomicBool::new(true),
            steps_left: AtomicU32::new(0),
            search_index,
            bulk_pool: BulkPool::default(),
            memory_pool: MemoryPool::default(),
        })
    }
}

struct State {
    shard: Mutex<MemoryStore>,
    meta: Mutex<MemoryStore>,
    loses_answers: AtomicBool,
    limits_uploads: AtomicBool,
    refusal: Mutex<Option<CommandRefusal>>,
    loses_notices: AtomicBool,
    detail_format: Mutex<DetailFormat>,
    /// Difference between log time and the clock of this machine.
    ahead_ms: AtomicI64,
    clients: AtomicU64,
    sequences: AtomicU64,
    is_follower: AtomicBool,
    mail_queries: AtomicU64,
    body_reads: AtomicU64,
    body_bytes_read: AtomicU64,
    tier_outage: Mutex<(Range<u32>, Duration)>,
    watches: Mutex<HashMap<AccountId, watch::Sender<Option<ModSeq>>>>,
}

impl Default for MemoryCluster {
    fn default() -> MemoryCluster {
        MemoryCluster::with_directory_at(LEVEL_HIGHEST)
    }
}

impl MemoryCluster {
    /// Creates an empty cluster whose directory has this feature level.
    pub fn with_directory_at(level: u32) -> MemoryCluster {
        let state = Arc::new(State {
            shard: Mutex::default(),
            meta: Mutex::default(),
            loses_answers: AtomicBool::new(false),
            limits_uploads: AtomicBool::new(false),
            refusal: Mutex::default(),
            loses_notices: AtomicBool::new(false),
            detail_format: Mutex::default(),
            ahead_ms: AtomicI64::new(0),
            clients: AtomicU64::new(2),
            sequences: AtomicU64::new(1),
            is_follower: AtomicBool::new(false),
            mail_queries: AtomicU64::new(0),
            body_reads: AtomicU64::new(0),
            body_bytes_read: AtomicU64::new(0),
            tier_outage: Mutex::default(),
            watches: Mutex::default(),
        });
        let cluster = MemoryCluster(state, Process::new(StoreClientId(1), SearchIndex::default()));
        // A fresh store accepts this command.
        cluster
            .meta_command(&MetaCommand::SetShards(vec![ShardId(1)]))
            .expect("an empty directory accepts its first shard");
        let raise = MetaCommand::RaiseFeatureLevel { to: level };
        cluster.meta_command(&raise).expect("an empty directory accepts any level");
        cluster
    }

    /// Creates an empty cluster.
    pub fn new() -> MemoryCluster {
        MemoryCluster::default()
    }

    /// Connects another client process to the same cluster.
    pub fn connect_process(&self) -> MemoryCluster {
        self.connect_with_search_index(SearchIndex::default())
    }

    /// Connects another client process, which uses this search index.
    pub fn connect_with_search_index(&self, search_index: SearchIndex) -> MemoryCluster {
        let client = StoreClientId(self.0.clients.fetch_add(1, Ordering::Relaxed));
        MemoryCluster(Arc::clone(&self.0), Process::new(client, search_index))
    }

    /// Makes the next [`Mailstore::execute_operation`] return this refusal.
    pub fn refuse_next_operation(&self, refusal: CommandRefusal) {
        *self.0.refusal.lock() = Some(refusal);
    }

    /// Makes [`Mailstore::leads_account`] false.
    pub fn become_follower(&self) {
        self.0.is_follower.store(true, Ordering::Relaxed);
    }

    /// Number of [`Mailstore::query`] calls so far. In a real cluster each is a round trip.
    pub fn mail_queries(&self) -> u64 {
        self.0.mail_queries.load(Ordering::Relaxed)
    }

    /// Number of calls that have read bodies so far, including prefetches.
    pub fn body_reads(&self) -> u64 {
        self.0.body_reads.load(Ordering::Relaxed)
    }

    /// Total length of the ranges that were read from bodies.
    pub fn body_bytes_read(&self) -> u64 {
        self.0.body_bytes_read.load(Ordering::Relaxed)
    }

    /// Makes reads that overlap this range of any body fail after `delay`, as if it were cold and the
    /// tier down. Only [`TierWait::Full`] waits.
    pub fn set_tier_outage(&self, range: Range<u32>, delay: Duration) {
        *self.0.tier_outage.lock() = (range, delay);
    }

    /// Sets whether the cluster is reachable. While it is not, every call from this process fails
    /// with [`StoreError::Unavailable`].
    pub fn set_reachable(&self, reachable: bool) {
        self.1.reachable.store(reachable, Ordering::SeqCst);
    }

    /// Makes the cluster unreachable for this process at its `step`th step from now, as if the
    /// process died there. Each shard command has two steps: its request and its reply.
    pub fn disconnect_at(&self, step: u32) {
        self.1.steps_left.store(step, Ordering::SeqCst);
    }

    /// Sets whether [`Mailstore::check_upload`] refuses.
    pub fn set_limits_uploads(&self, limits: bool) {
        self.0.limits_uploads.store(limits, Ordering::SeqCst);
    }

    /// Sets whether replies to mail changes are dropped. If so, the changes are executed, but the
    /// calls fail with [`StoreError::Unavailable`].
    pub fn set_loses_replies(&self, loses: bool) {
        self.0.loses_answers.store(loses, Ordering::SeqCst);
    }

    /// Makes watchers receive only "changes may have been missed" notifications, as after a leader
    /// failure.
    pub fn set_loses_notices(&self, loses: bool) {
        self.0.loses_notices.store(loses, Ordering::SeqCst);
    }

    /// Sets the format of the messages that are stored from now on.
    pub fn set_detail_format(&self, format: DetailFormat) {
        *self.0.detail_format.lock() = format;
    }

    /// Advances the log time.
    pub fn advance_log_time(&self, by: Duration) {
        let ms = millis(by);
        self.0.ahead_ms.fetch_add(ms, Ordering::SeqCst);
    }

    /// Skips UIDs and other numbers, as a restore does.
    pub fn skip_numbers(&self) -> Result<(), StoreError> {
        self.shard_command(ShardCommand::SkipNumbers).map(drop)
    }

    fn now_ms(&self) -> i64 {
        let ahead = self.0.ahead_ms.load(Ordering::SeqCst);
        Timestamp::now().0.saturating_add(ahead)
    }

    /// Creates the account on its shard, as the real client does when an account is first used.
    pub fn create_account(&self, record: &AccountRecord) -> Result<(), StoreError> {
        let policy = mailrook_limits::retention::RetentionPolicy::read(self, record).now_or_never();
        let change = AccountAdminOperation::create(
            mailrook_store_api::default_mailboxes(),
            self.quota_of(record)?,
            policy.expect("in-memory queries never wait")?.retention(&Default::default()),
        );
        self.change_whole(record.id, change)
    }

    fn quota_of(&self, record: &AccountRecord) -> Result<QuotaLimit, StoreError> {
        let limit = mailrook_limits::quota::effective_limit(self, record).now_or_never();
        limit.expect("in-memory queries never wait")
    }

    fn change_whole(
        &self,
        account: AccountId,
        change: AccountAdminOperation,
    ) -> Result<(), StoreError> {
        let op = self.new_sequence().begin_operation();
        let command = AccountCommand { account, op, operation: AccountOperation::Account(change) };
        let outcome = self.write_shard(shard_command::account(command))?;
        outcome.map(drop).map_err(internal)
    }

    fn new_sequence(&self) -> OperationTracker {
        OperationTracker::new(self.1.client, self.0.sequences.fetch_add(1, Ordering::Relaxed))
    }

    fn check_reachable(&self) -> Result<(), StoreError> {
        if self.1.reachable.load(Ordering::SeqCst) {
            Ok(())
        } else {
            Err(StoreError::Unavailable("a test has made the store unreachable".to_owned()))
        }
    }

    fn take_step(&self) -> Result<(), StoreError> {
        let count_down = |left: u32| left.checked_sub(1);
        let steps_left = &self.1.steps_left;
        if steps_left.try_update(Ordering::SeqCst, Ordering::SeqCst, count_down) == Ok(1) {
            self.set_reachable(false);
        }
        self.check_reachable()
    }

    fn write_shard<T>(&self, call: ShardCommandCall<T>) -> Result<T, StoreError> {
        Ok(call.decoder.decode(self.shard_command(call.request)?)?)
    }

    fn read_shard<T>(&self, call: ShardQueryCall<T>) -> Result<T, StoreError> {
        Ok(call.decoder.decode(self.shard_query(&call.request)?)?)
    }

    fn shard_command(&self, command: ShardCommand) -> Result<ShardReply, StoreError> {
        self.take_step()?;
        let store = self.0.shard.lock();
        let applied = apply(&store, &ShardStateMachine, self.now_ms(), &command.encode())?;
        let reply = ShardReply::decode(&applied.reply).map_err(internal)?;
        drop(store);
        let tells_states = !self.0.loses_notices.load(Ordering::SeqCst);
        let mut watches = self.0.watches.lock();
        for (account, modseq) in applied.change_notifications {
            if let Some(sender) = watches.get(&AccountId(account))
                && sender.send(tells_states.then_some(ModSeq(modseq))).is_err()
            {
                watches.remove(&AccountId(account));
            }
        }
        self.take_step()?;
        match self.0.loses_answers.load(Ordering::SeqCst) {
            false => Ok(reply),
            true => Err(StoreError::Unavailable("a test has dropped the reply".to_owned())),
        }
    }

    fn shard_query(&self, query: &ShardQuery) -> Result<ShardAnswer, StoreError> {
        self.check_reachable()?;
        let snapshot = self.0.shard.lock().snapshot();
        mailrook_mailbox::execute_query(&snapshot, self.now_ms(), query).map_err(internal)
    }

    fn meta_command(&self, command: &MetaCommand) -> Result<MetaReply, StoreError> {
        self.check_reachable()?;
        let store = self.0.meta.lock();
        let applied = apply(&store, &MetaStateMachine, self.now_ms(), &command.encode())?;
        let reply = MetaReply::decode(&applied.reply).map_err(internal)?;
        drop(store);
        match (command, &reply) {
            (
                MetaCommand::AddAccount(_) | MetaCommand::AddAccountWithHome { .. },
                MetaReply::Account(record),
            ) => {
                self.create_account(record)?;
            }
            (
                MetaCommand::SetQuota { .. }
                | MetaCommand::ChangeQuota { .. }
                | MetaCommand::RenameAccount { .. }
                | MetaCommand::RenameAccountWithAlias { .. },
                MetaReply::Account(record),
            ) => {
                let change = AccountAdminOperation::SetQuota(self.quota_of(record)?);
                self.change_whole(record.id, change)?;
            }
            (_, MetaReply::Transacted(outcomes)) => {
                for effects in outcomes.iter().flatten() {
                    for record in &effects.added {
                        self.create_account(record)?;
                    }
                    for record in &effects.quota_changed {
                        let change = AccountAdminOperation::SetQuota(self.quota_of(record)?);
                        self.change_whole(record.id, change)?;
                        let apply =
                            mailrook_limits::retention::apply_retention(self, self, record.id);
                        apply.now_or_never().expect("in-memory calls never wait")?;
                    }
                }
            }
            (_, MetaReply::Removed(record)) => {
                self.change_whole(record.id, AccountAdminOperation::Delete)?;
                self.meta_command(&MetaCommand::EndRemoval(record.id))?;
            }
            _ => {}
        }
        Ok(reply)
    }

    fn inline(&self, message: &PreparedMessage) -> mailrook_mailbox::NewMessageBody {
        let mut body = message.to_new_body(BodySource::Inline(message.chunks().to_vec()));
        let format = *self.0.detail_format.lock();
        if format != DetailFormat::Current
            && let Ok(mut detail) = ParsedMessageDetail::decode(&body.detail)
        {
            if format == DetailFormat::WithoutThreadKeys {
                detail.thread_keys = None;
            }
            body.detail = detail.encode();
        }
        body
    }

    fn append_now(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        replaced: Option<MessageLocation>,
        append: AppendRequest,
    ) -> Result<Result<AppendResult, CommandRefusal>, StoreError> {
        append.check_metadata_len()?;
        let fingerprint = match replaced {
            Some(replaced) => OperationFingerprint::from_replacement(account, replaced, &append),
            None => OperationFingerprint::from_append(account, &append),
        };
        let new_message = |(message, flags, internal_date): (Arc<PreparedMessage>, _, _)| {
            NewMessage { body: self.inline(&message), prefix: Vec::new(), internal_date, flags }
        };
        let messages = append.messages.into_iter().map(new_message).collect();
        let messages =
            ReplacementMessage::Carried(AppendBatch { mailbox: append.mailbox, messages });
        let call = match replaced {
            Some(MessageLocation { mailbox, uid }) => {
                account_operation::replace(mailbox, uid, messages)
            }
            None => account_operation::append(messages),
        };
        loop {
            let started = sequence.begin_or_resume(fingerprint);
            let outcome = self.change_as(sequence, started.op, account, call.request.clone())?;
            if started.should_retry_as_new(&outcome) {
                continue;
            }
            return match outcome {
                Ok(reply) => Ok(Ok(call.decoder.decode(reply)?)),
                Err(refusal) => Ok(Err(refusal)),
            };
        }
    }

    fn restore_now(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        restore: RestoreRequest,
    ) -> Result<Result<AppendResult, CommandRefusal>, StoreError> {
        let uids = restore.messages.iter().map(|of| of.uid).collect();
        let new_message = |of: RestoredMessage| NewMessage {
            body: self.inline(&of.message),
            prefix: of.prefix.to_vec(),
            internal_date: of.internal_date,
            flags: of.flags,
        };
        let messages = ReplacementMessage::Carried(AppendBatch {
            mailbox: restore.mailbox,
            messages: restore.messages.into_iter().map(new_message).collect(),
        });
        let op = sequence.begin_operation();
        let call = account_operation::restore_messages(messages, uids);
        match self.change_as(sequence, op, account, call.request)? {
            Ok(reply) => Ok(Ok(call.decoder.decode(reply)?)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    fn change_now(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        let Some(fingerprint) = OperationFingerprint::from_operation(account, &change) else {
            let op = sequence.begin_operation();
            return self.change_as(sequence, op, account, change);
        };
        loop {
            let started = sequence.begin_or_resume(fingerprint);
            let outcome = self.change_as(sequence, started.op, account, change.clone())?;
            if !started.should_retry_as_new(&outcome) {
                return Ok(outcome);
            }
        }
    }

    fn change_as(
        &self,
        sequence: &mut OperationTracker,
        op: OperationId,
        account: AccountId,
        change: AccountOperation,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        let command = AccountCommand { account, op, operation: change };
        let outcome = self.write_shard(shard_command::account(command))?;
        sequence.mark_answered(op);
        Ok(outcome)
    }

    fn deliver_now(
        &self,
        sequence: &mut OperationTracker,
        delivery: DeliveryRequest,
        actions: &[Option<PreparedActions>],
    ) -> Result<Vec<DeliveryOutcome>, StoreError> {
        let op = sequence.begin_operation();
        let recipient = |recipient: mailrook_store_api::MailboxRecipient| DeliverCommandRecipient {
            account: recipient.account,
            mailbox: recipient.mailbox,
            instead_of: recipient.instead_of,
            prefix: recipient.prefix.to_vec(),
            flags: recipient.flags,
        };
        let command = DeliverCommand {
            op,
            body: self.inline(&delivery.message),
            received: delivery.received,
            key: delivery.key,
            recipients: delivery.recipients.into_iter().map(recipient).collect(),
            confirmed_acks: delivery.confirmed_acks,
        };
        let inline = |actions: &PreparedActions| {
            let bodies = actions.bodies.iter().map(|body| self.inline(body));
            actions.with_bodies(bodies.collect())
        };
        let actions: Vec<_> = actions.iter().map(|of| of.as_ref().map(inline)).collect();
        let outcomes = self.deliver_as(command, delivery.begun, &actions)?;
        sequence.mark_answered(op);
        Ok(outcomes)
    }

    fn deliver_as(
        &self,
        delivery: DeliverCommand,
        begun: Option<TransmissionBegin>,
        actions: &[Option<SieveActions>],
    ) -> Result<Vec<DeliveryOutcome>, StoreError> {
        let Some(begun) = begun else {
            return self.write_shard(shard_command::deliver(delivery));
        };
        let needed = DeliveryOutcome::Refused(CommandRefusal::TransmissionTimeNeeded);
        let transmit = |begun| {
            let (delivery, actions) = (delivery.clone(), actions.to_vec());
            self.write_shard(shard_command::transmission(delivery, begun, actions))
        };
        match transmit(None)? {
            outcomes if outcomes.contains(&needed) => transmit(Some(self.log_time_of(begun))),
            outcomes => Ok(outcomes),
        }
    }

    fn log_time_of(&self, begun: TransmissionBegin) -> Timestamp {
        TransmissionBegin::log_time(begun.elapsed(), Timestamp(self.now_ms()))
    }

    fn maildrop_now(
        &self,
        command: MaildropLockCommand,
    ) -> Result<Result<MaildropLockOutcome, CommandRefusal>, StoreError> {
        let outcome = self.write_shard(shard_command::maildrop_lock(command))?;
        Ok(outcome.map(|reply| match reply {
            MaildropLockReply::Done => MaildropLockOutcome::Done,
            MaildropLockReply::InUse => MaildropLockOutcome::InUse,
        }))
    }

    fn body_now(&self, hash: BlobHash, start: u32, end: u32) -> Result<Bytes, StoreError> {
        let len = u64::from(end.saturating_sub(start));
        self.0.body_bytes_read.fetch_add(len, Ordering::Relaxed);
        let first = start / BodyChunk::RAW_LEN as u32;
        let count = end.div_ceil(BodyChunk::RAW_LEN as u32).saturating_sub(first);
        let chunks = self.read_shard(shard_query::chunks(hash, first, count))?;
        let chunks = chunks.ok_or_else(|| internal(format_args!("body {hash} does not exist")))?;
        copy_body_range(chunks, first, start, end).map(Bytes::from)
    }

    fn watch_now(&self, account: AccountId) -> Result<AccountWatch, StoreError> {
        self.check_reachable()?;
        let mut watches = self.0.watches.lock();
        let sender = watches.entry(account).or_insert_with(|| watch::channel(None).0);
        Ok(AccountWatch::new(sender.subscribe()))
    }
}

/// Applies one command and makes its writes visible.
fn apply(
    store: &MemoryStore,
    machine: &dyn StateMachine,
    now_ms: i64,
    command: &[u8],
) -> Result<ApplyResult, StoreError> {
    let (applied, batch) = {
        let snapshot = store.snapshot();
        let mut view = WriteOverlay::<dyn ReadView>::new(&snapshot);
        let applied = machine.apply(&mut view, now_ms, command).map_err(internal)?;
        (applied, view.into_batch())
    };
    // The snapshot was dropped above; otherwise this would copy the whole map.
    store.write(batch).map_err(internal)?;
    Ok(applied)
}

fn internal(error: impl std::fmt::Display) -> StoreError {
    StoreError::Internal(error.to_string())
}

impl BodyPrefetcher for MemoryCluster {
    fn start(
        &mut self,
        ranges: Vec<(BlobHash, Range<u32>)>,
    ) -> Option<BoxFuture<'static, Vec<Bytes>>> {
        self.0.body_reads.fetch_add(1, Ordering::Relaxed);
        let cold = self.0.tier_outage.lock().0.clone();
        let read = |(hash, Range { start, end }): (_, Range<u32>)| {
            let is_local = start.max(cold.start) >= end.min(cold.end);
            is_local.then(|| self.body_now(hash, start, end).ok())?
        };
        Some(futures::future::ready(ranges.into_iter().map_while(read).collect()).boxed())
    }
}

impl Mailstore for MemoryCluster {
    fn open_operation_sequence(&self) -> StoreFuture<'_, OperationTracker> {
        async move { self.check_reachable().map(|()| self.new_sequence()) }.boxed()
    }

    fn execute_operation<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        async move {
            let refusal = self.0.refusal.lock().take();
            refusal.map_or_else(|| self.change_now(sequence, account, change), |it| Ok(Err(it)))
        }
        .boxed()
    }

    fn append<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        append: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        async move { self.append_now(sequence, account, None, append) }.boxed()
    }

    fn replace<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        replaced: MessageLocation,
        append: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        async move { self.append_now(sequence, account, Some(replaced), append) }.boxed()
    }

    fn restore<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        restore: RestoreRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        async move { self.restore_now(sequence, account, restore) }.boxed()
    }

    fn deliver<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        delivery: DeliveryRequest,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>> {
        self.deliver_with_sieve(sequence, delivery, Vec::new())
    }

    fn deliver_with_sieve<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        delivery: DeliveryRequest,
        actions: Vec<Option<PreparedActions>>,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>> {
        async move {
            Ok(self
                .deliver_now(sequence, delivery, &actions)?
                .into_iter()
                .map(Ok)
                .collect())
        }
        .boxed()
    }

    fn confirm_delivery_acks(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> StoreFuture<'_, ()> {
        async move { self.write_shard(shard_command::confirm(confirmations)).map(drop) }.boxed()
    }

    /// Nothing to flush: in-memory deliveries commit their confirmations immediately.
    fn flush_confirmations(
        &self,
        _confirmations: Vec<DeliveryAckConfirmation>,
    ) -> StoreFuture<'_, ()> {
        async { Ok(()) }.boxed()
    }

    fn update_maildrop_lock(
        &self,
        command: MaildropLockCommand,
    ) -> StoreFuture<'_, Result<MaildropLockOutcome, CommandRefusal>> {
        async move { self.maildrop_now(command) }.boxed()
    }

    fn leads_account(&self, _account: AccountId) -> BoxFuture<'_, bool> {
        std::future::ready(!self.0.is_follower.load(Ordering::Relaxed)).boxed()
    }

    fn query(&self, _account: AccountId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        self.0.mail_queries.fetch_add(1, Ordering::Relaxed);
        async move { self.shard_query(&query) }.boxed()
    }

    fn read_body(
        &self,
        account: AccountId,
        hash: BlobHash,
        start: u32,
        end: u32,
    ) -> StoreFuture<'_, Bytes> {
        self.read_body_with(account, hash, start..end, TierWait::Full)
    }

    fn read_body_with(
        &self,
        _account: AccountId,
        hash: BlobHash,
        Range { start, end }: Range<u32>,
        wait: TierWait,
    ) -> StoreFuture<'_, Bytes> {
        self.0.body_reads.fetch_add(1, Ordering::Relaxed);
        let (cold, delay) = self.0.tier_outage.lock().clone();
        if start.max(cold.start) < end.min(cold.end) {
            let delay = if wait == TierWait::Full { delay } else { Duration::ZERO };
            let error = StoreError::Unavailable(StoreError::COLD_TIER.to_owned());
            return tokio::time::sleep(delay).map(|()| Err(error)).boxed();
        }
        async move { self.body_now(hash, start, end) }.boxed()
    }

    fn body_prefetcher(&self, _account: AccountId) -> Option<Box<dyn BodyPrefetcher>> {
        Some(Box::new(self.clone()))
    }

    fn bulk_pool(&self) -> BulkPool {
        self.1.bulk_pool.clone()
    }

    fn check_upload(&self, _: AccountId, _: u64) -> StoreFuture<'_, Result<(), CommandRefusal>> {
        let checked = match self.0.limits_uploads.load(Ordering::SeqCst) {
            true => Err(CommandRefusal::Limit("uploads are limited".to_owned())),
            false => Ok(()),
        };
        futures::future::ok(checked).boxed()
    }

    fn memory_pool(&self) -> &MemoryPool {
        &self.1.memory_pool
    }

    fn search_index(&self) -> &SearchIndex {
        &self.1.search_index
    }

    fn watch_account(&self, account: AccountId) -> StoreFuture<'_, AccountWatch> {
        async move { self.watch_now(account) }.boxed()
    }
}

impl AccountDirectory for MemoryCluster {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        async move { self.meta_command(&command) }.boxed()
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        async move {
            self.check_reachable()?;
            let snapshot = self.0.meta.lock().snapshot();
            mailrook_meta::answer_query(&snapshot, self.now_ms(), &query).map_err(internal)
        }
        .boxed()
    }

    fn homes_revision(&self) -> Option<u64> {
        let snapshot = self.0.meta.lock().snapshot();
        mailrook_meta::directory_revision(&snapshot).ok()
    }
}

impl SharedTables for MemoryCluster {
    fn update(
        &self,
        ops: Vec<(SharedTableId, Vec<u8>, SharedTableOp)>,
    ) -> StoreFuture<'_, Vec<SharedTableReply>> {
        async move {
            let op = self.new_sequence().begin_operation();
            self.write_shard(shard_command::table(SharedTableCommand { op, ops }))?
                .map_err(internal)
        }
        .boxed()
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        async move {
            let value = self.read_shard(shard_query::table_get(table, key))?;
            Ok(value.expect("the only shard has all slots"))
        }
        .boxed()
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        async move {
            let scan = ShardQuery::TableScan { table, prefix, after: None, limit };
            let ShardAnswer::TableEntries(entries) = self.shard_query(&scan)? else {
                unreachable!("the only shard has all slots");
            };
            Ok(entries.into_iter().map(|(_, key, value)| (key, value)).collect())
        }
        .boxed()
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        async move {
            let slots = (0..mailrook_mailbox::limits::TABLE_SLOTS).collect();
            let (page, _) = self.read_shard(shard_query::table_range(table, keys, slots, limit))?;
            Ok(page)
        }
        .boxed()
    }
}
