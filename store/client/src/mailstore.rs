//! [`Mailstore`] of the client: operations on one account.

use std::ops::Range;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_mailbox::{
    AccountCommand, AccountOperation, AccountOperationCall, AccountOperationReply, AppendResult,
    CommandRefusal, DeliveryAckConfirmation, DeliveryOutcome, MailboxRef, MaildropLockCommand,
    ReplacementMessage, ShardAnswer, ShardQuery, account_operation,
    limits::{CARD_BATCH_BYTES_MAX, CARD_BATCH_MAX},
    shard_command,
};
use mailrook_store_api::{
    AccountWatch, AdoptionRequest, AppendRequest, AttachmentTexts, BodyPrefetcher, BulkPool,
    DeliveryRequest, MaildropLockOutcome, Mailstore, MessageLocation, OperationFingerprint,
    OperationTracker, PreparedActions, Readback, RestoreRequest, SearchIndex, StoreError,
    StoreFuture, TierWait, WordMatches, budget::MemoryPool,
};
use mailrook_types::{AccountId, BlobHash, Call, MessageId, OperationId, UidSet};

use crate::{
    StoreClient, account_load::answer_bytes, body_prefetch::Download, upload::StoredMessageParts,
};

/// Maximum attempts per command. After each refusal, the client supplies the missing body or
/// account; three refusals indicate a different problem.
pub(crate) const REPAIR_ATTEMPTS_MAX: usize = 3;

// A batch of contact cards, with 64 bytes for each one's key and versions, must fit in a Raft log entry.
const _: () =
    assert!(CARD_BATCH_BYTES_MAX + CARD_BATCH_MAX * 64 <= mailrook_cluster::COMMAND_BYTES_MAX);

impl StoreClient {
    /// Executes an operation on the account's shard.
    async fn change_now(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
        readback: &mut Readback,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        if let Err(disabled) = self.inner.groups.require(change.required_feature()).await? {
            return Ok(Err(disabled.into()));
        }
        if let AccountOperation::Sieve(operation) = change {
            return self.change_sieve(sequence, account, operation).await;
        }
        if let Some(reply) = self.reply_if_no_op(sequence, account, &change, readback).await {
            return Ok(Ok(reply));
        }
        let outcome = self.attempt_change(sequence, account, &change, readback).await?;
        if self.reclaim_keywords(sequence, account, &outcome).await {
            return self.attempt_change(sequence, account, &change, readback).await;
        }
        Ok(outcome)
    }

    /// Sends an operation, or resumes an identical one that never got a reply.
    async fn attempt_change(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        change: &AccountOperation,
        readback: &mut Readback,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        let Some(intent) = OperationFingerprint::from_operation(account, change) else {
            let op = sequence.begin_operation();
            return self.send_with_readback(sequence, op, account, change.clone(), readback).await;
        };
        loop {
            let begun = sequence.begin_or_resume(intent);
            let outcome = self
                .send_with_readback(sequence, begun.op, account, change.clone(), readback)
                .await?;
            if !begun.should_retry_as_new(&outcome) {
                return Ok(outcome);
            }
        }
    }

    pub(crate) async fn send_change(
        &self,
        sequence: &mut OperationTracker,
        op: OperationId,
        account: AccountId,
        change: AccountOperation,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        let mut readback = Readback::default();
        self.send_with_readback(sequence, op, account, change, &mut readback).await
    }

    async fn send_with_readback(
        &self,
        sequence: &mut OperationTracker,
        op: OperationId,
        account: AccountId,
        change: AccountOperation,
        readback: &mut Readback,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        let call = shard_command::account(AccountCommand { account, op, operation: change });
        let (mut mended, mut move_wait) = (0, self.begin_move_wait());
        while mended < REPAIR_ATTEMPTS_MAX {
            let Some(shard) = self.shard_of(account).await? else {
                sequence.mark_answered(op);
                return Ok(Err(CommandRefusal::NoSuchAccount));
            };
            match self.write_and_read(shard, &call, readback).await? {
                // The reply cache moves with the account, so the same operation ID is valid on the
                // new shard.
                Err(CommandRefusal::AccountNotHere) => {
                    self.wait_for_moved_account(account, &mut move_wait).await?;
                }
                Err(CommandRefusal::NoSuchAccount) => {
                    mended += 1;
                    if !self.recover_account(account).await? {
                        sequence.mark_answered(op);
                        return Ok(Err(CommandRefusal::NoSuchAccount));
                    }
                }
                result => {
                    sequence.mark_answered(op);
                    self.inner.loads.record_request(account, shard, 0);
                    return Ok(result);
                }
            }
        }
        // Refusals of this kind are not cached.
        sequence.mark_answered(op);
        Err(account_missing_on_shard())
    }

    async fn append_now(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        replaced: Option<MessageLocation>,
        append: AppendRequest,
    ) -> Result<Result<AppendResult, CommandRefusal>, StoreError> {
        append.check_metadata_len()?;
        let intent = match replaced {
            Some(replaced) => OperationFingerprint::from_replacement(account, replaced, &append),
            None => OperationFingerprint::from_append(account, &append),
        };
        let bytes = append.messages.iter().map(|(message, ..)| u64::from(message.size())).sum();
        // A retry must get the reply of its first attempt, which may have taken effect.
        if !sequence.is_unanswered(intent)
            && let Err(refusal) = self.check_upload_now(account, bytes).await?
        {
            return Ok(Err(refusal));
        }
        let messages: Vec<_> = (append.messages.iter())
            .map(|(message, flags, internal_date)| StoredMessageParts {
                message,
                prefix: &[],
                flags,
                internal_date: *internal_date,
            })
            .collect();
        let operation = |messages| match replaced {
            Some(MessageLocation { mailbox, uid }) => {
                account_operation::replace(mailbox, uid, messages)
            }
            None => account_operation::append(messages),
        };
        let to = (account, &append.mailbox);
        self.add_messages(sequence, intent, to, &messages, operation).await
    }

    /// Sends messages to the account's shard, and adds them to the mailbox with `operation`.
    async fn add_messages(
        &self,
        sequence: &mut OperationTracker,
        intent: OperationFingerprint,
        (account, mailbox): (AccountId, &MailboxRef),
        messages: &[StoredMessageParts<'_>],
        operation: impl Fn(ReplacementMessage) -> AccountOperationCall<AppendResult>,
    ) -> Result<Result<AppendResult, CommandRefusal>, StoreError> {
        let bytes = messages.iter().map(|of| of.message.stored_len()).sum();
        let mut last = CommandRefusal::NoSuchAccount;
        for attempt in 0..REPAIR_ATTEMPTS_MAX {
            let Some(shard) = self.shard_of(account).await? else {
                return Ok(Err(CommandRefusal::NoSuchAccount));
            };
            let messages = self.send_messages(shard, mailbox, messages).await?;
            let begun = sequence.begin_or_resume(intent);
            let Call { request, decoder } = operation(messages);
            let outcome = self.send_change(sequence, begun.op, account, request).await?;
            let may_try_again = begun.should_retry_as_new(&outcome)
                || attempt == 0 && self.reclaim_keywords(sequence, account, &outcome).await;
            match outcome {
                Ok(reply) => {
                    self.inner.loads.record_bytes(account, shard, bytes);
                    return Ok(Ok(decoder.decode(reply)?));
                }
                Err(refusal) if may_try_again || refusal == CommandRefusal::BodyMissing => {
                    last = refusal
                }
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        Err(StoreError::Unavailable(format!("the shard did not accept the messages: {last}")))
    }

    async fn restore_now(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        restore: RestoreRequest,
    ) -> Result<Result<AppendResult, CommandRefusal>, StoreError> {
        let intent = OperationFingerprint::from_restore(account, &restore);
        let uids: UidSet = restore.messages.iter().map(|of| of.uid).collect();
        let messages: Vec<_> = (restore.messages.iter())
            .map(|of| StoredMessageParts {
                message: &of.message,
                prefix: &of.prefix,
                flags: &of.flags,
                internal_date: of.internal_date,
            })
            .collect();
        let operation = |messages| account_operation::restore_messages(messages, uids.clone());
        let to = (account, &restore.mailbox);
        self.add_messages(sequence, intent, to, &messages, operation).await
    }

    /// Adopts messages. The operation is idempotent, so each attempt is sent as a new operation.
    async fn adopt_now(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
        request: AdoptionRequest,
    ) -> Result<Result<AccountOperationReply, CommandRefusal>, StoreError> {
        let parts: Vec<_> = (request.messages.iter())
            .map(|of| StoredMessageParts {
                message: &of.message,
                prefix: &of.prefix,
                flags: &of.flags,
                internal_date: of.internal_date,
            })
            .collect();
        // An upload is lost if the account moves before the operation is applied.
        for _ in 0..REPAIR_ATTEMPTS_MAX {
            let Some(shard) = self.shard_of(account).await? else {
                return Ok(Err(CommandRefusal::NoSuchAccount));
            };
            let messages = self.send_messages(shard, &request.mailbox, &parts).await?;
            let (op, operation) = (sequence.begin_operation(), request.to_operation(messages));
            match self.send_change(sequence, op, account, operation).await? {
                Err(CommandRefusal::BodyMissing) => {}
                outcome => return Ok(outcome),
            }
        }
        let text = "the shard repeatedly reported the uploaded messages as missing";
        Err(StoreError::Unavailable(text.to_owned()))
    }

    async fn query_now(
        &self,
        account: AccountId,
        query: ShardQuery,
    ) -> Result<ShardAnswer, StoreError> {
        let feature = query.required_feature();
        self.inner.groups.check_sendable(feature).await?;
        let (mut mended, mut move_wait) = (0, self.begin_move_wait());
        while mended < REPAIR_ATTEMPTS_MAX {
            let Some(shard) = self.shard_of(account).await? else {
                return Ok(ShardAnswer::NoSuchAccount);
            };
            match self.query_shard(shard, &query).await? {
                ShardAnswer::AccountNotHere => {
                    self.wait_for_moved_account(account, &mut move_wait).await?
                }
                ShardAnswer::NoSuchAccount => {
                    mended += 1;
                    if !self.recover_account(account).await? {
                        return Ok(ShardAnswer::NoSuchAccount);
                    }
                }
                // The rebalance planner sends this query for every account, so it does not count as
                // the account's load.
                answer @ ShardAnswer::Quota(_) => return Ok(answer),
                answer => {
                    let bytes = answer_bytes(&answer);
                    self.inner.loads.record_request(account, shard, bytes);
                    self.index_in_background(account, &query);
                    return Ok(answer);
                }
            }
        }
        Err(account_missing_on_shard())
    }
}

/// Error for an account that is in the directory but persistently missing on its shard. This must
/// not be reported as a nonexistent account.
pub(crate) fn account_missing_on_shard() -> StoreError {
    StoreError::Unavailable(
        "the account is in the directory, but missing from its shard".to_owned(),
    )
}

impl Mailstore for StoreClient {
    fn open_operation_sequence(&self) -> StoreFuture<'_, OperationTracker> {
        self.new_operation_sequence().boxed()
    }

    fn execute_operation<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        async move {
            let mut readback = Readback::default();
            self.change_now(sequence, account, change, &mut readback).await
        }
        .boxed()
    }

    fn execute_with_readback<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        change: AccountOperation,
        readback: &'a mut Readback,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        self.change_now(sequence, account, change, readback).boxed()
    }

    fn append<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        append: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        self.append_now(sequence, account, None, append).boxed()
    }

    fn replace<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        replaced: MessageLocation,
        append: AppendRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        self.append_now(sequence, account, Some(replaced), append).boxed()
    }

    fn restore<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        restore: RestoreRequest,
    ) -> StoreFuture<'a, Result<AppendResult, CommandRefusal>> {
        self.restore_now(sequence, account, restore).boxed()
    }

    fn adopt_messages<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        request: AdoptionRequest,
    ) -> StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>> {
        self.adopt_now(sequence, account, request).boxed()
    }

    fn deliver<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        delivery: DeliveryRequest,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>> {
        self.deliver_now(sequence, delivery, Vec::new()).boxed()
    }

    fn deliver_with_sieve<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        delivery: DeliveryRequest,
        actions: Vec<Option<PreparedActions>>,
    ) -> StoreFuture<'a, Vec<Result<DeliveryOutcome, StoreError>>> {
        self.deliver_now(sequence, delivery, actions).boxed()
    }

    fn confirm_delivery_acks(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> StoreFuture<'_, ()> {
        self.confirm_now(confirmations).boxed()
    }

    fn flush_confirmations(
        &self,
        confirmations: Vec<DeliveryAckConfirmation>,
    ) -> StoreFuture<'_, ()> {
        self.wait_until_confirmed(confirmations).boxed()
    }

    fn update_maildrop_lock(
        &self,
        command: MaildropLockCommand,
    ) -> StoreFuture<'_, Result<MaildropLockOutcome, CommandRefusal>> {
        self.maildrop_now(command).boxed()
    }

    fn query(&self, account: AccountId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        self.query_now(account, query).boxed()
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
        account: AccountId,
        hash: BlobHash,
        range: Range<u32>,
        wait: TierWait,
    ) -> StoreFuture<'_, Bytes> {
        self.count_body_read();
        self.body_now(account, hash, range.start, range.end, wait).boxed()
    }

    fn may_have_cold_tier(&self) -> bool {
        self.cold().store().is_ok()
    }

    fn body_prefetcher(&self, account: AccountId) -> Option<Box<dyn BodyPrefetcher>> {
        Some(Box::new(Download::new(self.clone(), account)))
    }

    fn bulk_pool(&self) -> BulkPool {
        self.inner.bulk_pool.clone()
    }

    fn memory_pool(&self) -> &MemoryPool {
        &self.inner.memory_pool
    }

    fn search_index(&self) -> &SearchIndex {
        &self.inner.search_index
    }

    fn find_words(
        &self,
        account: AccountId,
        newest: MessageId,
        keywords: Vec<mailrook_search_text::Keyword>,
    ) -> BoxFuture<'_, WordMatches> {
        // Without a reply, the caller learns that documents were not searched.
        let unanswered =
            WordMatches { extracts: self.expects_word_index(), ..WordMatches::default() };
        self.find_words_now(account, newest, keywords)
            .map(move |found| found.unwrap_or(unanswered))
            .boxed()
    }

    fn attachment_texts(
        &self,
        account: AccountId,
        message: MessageId,
    ) -> BoxFuture<'_, Option<AttachmentTexts>> {
        let unanswered = (!self.expects_word_index()).then(AttachmentTexts::new);
        self.attachment_texts_now(account, message).map(move |texts| texts.or(unanswered)).boxed()
    }

    fn watch_account(&self, account: AccountId) -> StoreFuture<'_, AccountWatch> {
        self.watch_now(account).boxed()
    }

    fn leads_account(&self, account: AccountId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Ok(Some(shard)) = self.shard_of(account).await else { return false };
            let replica = self.inner.groups.local_replica(shard);
            replica.is_some_and(|group| group.status().role == mailrook_cluster::RaftRole::Leader)
        })
    }

    fn check_upload(
        &self,
        account: AccountId,
        bytes: u64,
    ) -> StoreFuture<'_, Result<(), CommandRefusal>> {
        self.check_upload_now(account, bytes).boxed()
    }
}
