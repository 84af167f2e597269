//! Queries that travel with an operation, to save the calls that would follow it.

use mailrook_shard::{ShardAnswer, ShardQuery};

/// Queries about an operation's account, to be answered in order after the operation.
#[derive(Debug, Default)]
pub struct Readback {
    /// Queries to answer.
    pub queries: Vec<ShardQuery>,
    /// One answer per query, or none at all: the caller then sends the queries that it still needs.
    /// Each answer reflects the operation, and possibly later ones.
    pub answers: Vec<ShardAnswer>,
}
