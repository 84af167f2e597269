//! Operation ids. A client retries a command with the same id until it gets a response, and the
//! shard executes the command only once.

use serde::{Deserialize, Serialize};

/// Id of a process that sends commands. Assigned by the meta group and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StoreClientId(pub u64);

/// Id of an operation; unchanged across retries.
///
/// A client numbers its operations from 1 within sequences, usually one sequence per session.
/// `lowest_unanswered` tells the shard which cached replies it may discard. An operation with a
/// lower number is refused and never executed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OperationId {
    /// Process that sends the operation.
    pub client: StoreClientId,
    /// Sequence id within that process.
    pub sequence: u64,
    /// Number of the operation in the sequence, from 1.
    pub number: u64,
    /// Lowest operation number in the sequence for which the client has no reply yet; at most
    /// `number`.
    pub lowest_unanswered: u64,
}
