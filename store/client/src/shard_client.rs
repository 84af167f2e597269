//! Access to individual shards for the cluster's controller.

use futures::FutureExt;
use mailrook_mailbox::{
    BodyChunk, ShardAnswer, ShardCommand, ShardCommandCall, ShardQuery, ShardQueryCall, ShardReply,
};
use mailrook_store_api::{PendingCall, StoreError, StoreFuture};
use mailrook_types::{BlobHash, ShardId, Timestamp};

use crate::StoreClient;

/// Sends commands and queries to a shard, whichever node leads it.
pub trait ShardClient: Send + Sync + 'static {
    /// Sends a command. The command may be applied several times, but takes effect once: it has an
    /// operation ID or is idempotent.
    fn shard_command(&self, shard: ShardId, command: ShardCommand) -> StoreFuture<'_, ShardReply>;

    /// Sends a query.
    fn shard_query(&self, shard: ShardId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer>;

    /// Log time of a group.
    fn log_time(&self, group: ShardId) -> StoreFuture<'_, Timestamp>;

    /// Reads a chunk from any replica that has it intact. If all report damage, returns its
    /// [remains](mailrook_mailbox::ChunkRemains). Each replica that finds damage reports it to its scrub.
    fn salvage_chunk(
        &self,
        _shard: ShardId,
        _hash: BlobHash,
        _number: u32,
    ) -> StoreFuture<'_, BodyChunk> {
        futures::future::err(StoreError::Damaged("a message is damaged".to_owned())).boxed()
    }
}

/// Typed calls to a [`ShardClient`].
pub trait ShardCalls: ShardClient {
    /// Runs a query from [`shard_query`](mailrook_mailbox::shard_query).
    fn read_shard<T>(
        &self,
        shard: ShardId,
        call: ShardQueryCall<T>,
    ) -> PendingCall<'_, ShardAnswer, T> {
        PendingCall::new(self.shard_query(shard, call.request), call.decoder)
    }

    /// Executes a command from [`shard_command`](mailrook_mailbox::shard_command).
    fn write_shard<T>(
        &self,
        shard: ShardId,
        call: ShardCommandCall<T>,
    ) -> PendingCall<'_, ShardReply, T> {
        PendingCall::new(self.shard_command(shard, call.request), call.decoder)
    }
}

impl<C: ShardClient + ?Sized> ShardCalls for C {}

impl ShardClient for StoreClient {
    fn shard_command(&self, shard: ShardId, command: ShardCommand) -> StoreFuture<'_, ShardReply> {
        async move { self.inner.groups.shard_command(shard, &command).await }.boxed()
    }

    fn shard_query(&self, shard: ShardId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        async move { self.inner.groups.shard_query(shard, &query).await }.boxed()
    }

    fn log_time(&self, group: ShardId) -> StoreFuture<'_, Timestamp> {
        self.inner.groups.log_time(group).boxed()
    }

    fn salvage_chunk(
        &self,
        shard: ShardId,
        hash: BlobHash,
        number: u32,
    ) -> StoreFuture<'_, BodyChunk> {
        self.inner.groups.salvage_chunk(shard, hash, number).boxed()
    }
}
