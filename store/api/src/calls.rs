//! Sending of typed calls through the store's traits.
//!
//! Generic methods would make the traits unusable as `dyn`, so they are in extension traits that
//! every implementation gets. A typed call allocates no more than the raw method.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use mailrook_meta::{
    MetaAnswer, MetaCommandCall, MetaQueryCall, MetaRefusal, MetaReply, meta_list::Listing,
};
use mailrook_shard::{
    AccountOperationCall, AccountOperationReply, AdoptedMessages, CommandRefusal, QueueAnswer,
    QueueCommandCall, QueueQueryCall, QueueReply, ShardAnswer, ShardQueryCall, adoption_change,
};
use mailrook_types::{AccountId, ReplyDecoder, ShardId};

use crate::{
    AccountDirectory, AdoptionRequest, DirectoryPages, MailQueue, Mailstore, OperationTracker,
    StoreError, StoreFuture,
};

/// Typed calls to an [`AccountDirectory`].
pub trait DirectoryCalls: AccountDirectory {
    /// Runs a query from [`meta_query`](mailrook_meta::meta_query).
    fn read<T>(&self, call: MetaQueryCall<T>) -> PendingCall<'_, MetaAnswer, T> {
        PendingCall::new(self.query(call.request), call.decoder)
    }

    /// Executes a command from [`meta_command`](mailrook_meta::meta_command).
    fn write<T>(
        &self,
        call: MetaCommandCall<T>,
    ) -> PendingCall<'_, MetaReply, Result<T, MetaRefusal>> {
        PendingCall::new(self.command(call.request), call.decoder)
    }

    /// Reads a list from [`meta_list`](mailrook_meta::meta_list) page by page.
    fn list<T>(&self, listing: Listing<T>) -> DirectoryPages<'_, T> {
        DirectoryPages::new(Box::new(move |query| self.query(query)), listing)
    }
}

impl<D: AccountDirectory + ?Sized> DirectoryCalls for D {}

/// Typed calls to a [`Mailstore`].
pub trait MailstoreCalls: Mailstore {
    /// Runs a query from [`shard_query`](mailrook_shard::shard_query) or
    /// [`adoption_query`](mailrook_shard::adoption_query) on the shard of `account`.
    fn read_account<T>(
        &self,
        account: AccountId,
        call: ShardQueryCall<T>,
    ) -> PendingCall<'_, ShardAnswer, T> {
        PendingCall::new(self.query(account, call.request), call.decoder)
    }

    /// Executes an operation from [`account_operation`](mailrook_shard::account_operation) exactly
    /// once, like [`Mailstore::execute_operation`].
    fn write_account<'a, T>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        call: AccountOperationCall<T>,
    ) -> PendingOperation<'a, T> {
        PendingOperation {
            reply: self.execute_operation(sequence, account, call.request),
            decoder: call.decoder,
        }
    }

    /// Adopts the messages that a mailbox does not have yet, like [`Mailstore::adopt_messages`].
    fn adopt<'a>(
        &'a self,
        sequence: &'a mut OperationTracker,
        account: AccountId,
        request: AdoptionRequest,
    ) -> PendingOperation<'a, AdoptedMessages> {
        PendingOperation {
            reply: self.adopt_messages(sequence, account, request),
            decoder: adoption_change::ADD_MESSAGES,
        }
    }
}

impl<S: Mailstore + ?Sized> MailstoreCalls for S {}

/// Typed calls to a [`MailQueue`].
pub trait QueueCalls: MailQueue {
    /// Runs a query from [`queue_query`](mailrook_shard::queue_query).
    fn read_queue<T>(
        &self,
        shard: ShardId,
        call: QueueQueryCall<T>,
    ) -> PendingCall<'_, QueueAnswer, T> {
        PendingCall::new(self.queue_query(shard, call.request), call.decoder)
    }

    /// Executes an idempotent command from [`queue_command`](mailrook_shard::queue_command).
    fn write_queue<T>(
        &self,
        shard: ShardId,
        call: QueueCommandCall<T>,
    ) -> PendingCall<'_, QueueReply, T> {
        PendingCall::new(self.queue_command(shard, call.request), call.decoder)
    }
}

impl<Q: MailQueue + ?Sized> QueueCalls for Q {}

/// Future of a typed call. Resolves to `Result<T, StoreError>`.
#[must_use = "a call does nothing until it is awaited"]
pub struct PendingCall<'a, Reply, T> {
    reply: StoreFuture<'a, Reply>,
    decoder: ReplyDecoder<Reply, T>,
}

impl<'a, Reply, T> PendingCall<'a, Reply, T> {
    /// Pairs the future of a raw method with the decoder of its request.
    pub fn new(reply: StoreFuture<'a, Reply>, decoder: ReplyDecoder<Reply, T>) -> Self {
        PendingCall { reply, decoder }
    }
}

impl<Reply, T> Future for PendingCall<'_, Reply, T> {
    type Output = Result<T, StoreError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let reply = ready!(self.reply.as_mut().poll(context))?;
        Poll::Ready(Ok(self.decoder.decode(reply)?))
    }
}

/// Future of an operation on an account. Resolves to
/// `Result<Result<T, CommandRefusal>, StoreError>`.
#[must_use = "an operation does nothing until it is awaited"]
pub struct PendingOperation<'a, T> {
    reply: StoreFuture<'a, Result<AccountOperationReply, CommandRefusal>>,
    decoder: ReplyDecoder<AccountOperationReply, T>,
}

impl<T> Future for PendingOperation<'_, T> {
    type Output = Result<Result<T, CommandRefusal>, StoreError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = ready!(self.reply.as_mut().poll(context))?;
        Poll::Ready(Ok(match outcome {
            Ok(reply) => Ok(self.decoder.decode(reply)?),
            Err(refusal) => Err(refusal),
        }))
    }
}
