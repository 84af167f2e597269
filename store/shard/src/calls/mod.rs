//! Typed calls to a shard. Each module is named after a request enum, and each function after one of
//! its variants.

pub mod account_move_step;
pub mod account_operation;
pub mod adoption_change;
pub mod adoption_query;
pub mod queue_command;
pub mod queue_query;
pub mod retention_call;
pub mod shard_command;
pub mod shard_query;

use mailrook_types::Call;

use crate::{
    AccountMoveReply, AccountMoveStep, AccountOperation, AccountOperationReply, AdoptionChange,
    QueueAnswer, QueueCommand, QueueQuery, QueueReply, ShardAnswer, ShardCommand, ShardQuery,
    ShardReply,
};

/// Call from [`shard_query`] or [`adoption_query`] that returns a `T`.
pub type ShardQueryCall<T> = Call<ShardQuery, ShardAnswer, T>;

/// Call from [`shard_command`] that returns a `T`.
pub type ShardCommandCall<T> = Call<ShardCommand, ShardReply, T>;

/// Call from [`account_operation`] that returns a `T`.
pub type AccountOperationCall<T> = Call<AccountOperation, AccountOperationReply, T>;

/// Call from [`adoption_change`] that returns a `T`.
pub type AdoptionChangeCall<T> = Call<AdoptionChange, AccountOperationReply, T>;

/// Call from [`account_move_step`] that returns a `T`.
pub type AccountMoveStepCall<T> = Call<AccountMoveStep, AccountMoveReply, T>;

/// Call from [`queue_query`] that returns a `T`.
pub type QueueQueryCall<T> = Call<QueueQuery, QueueAnswer, T>;

/// Call from [`queue_command`] that returns a `T`.
pub type QueueCommandCall<T> = Call<QueueCommand, QueueReply, T>;
