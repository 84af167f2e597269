//! Requests to a node's agent. Variants are only ever appended.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use mailrook_cluster::{ImportedEntry, LogAnchor, ReplicaReport};
use mailrook_store_api::meta::MachineRecords;
use mailrook_types::{NodeId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{Decision, Member, Plan, PlanRecord};

/// Connection to the agent of the node on which the command runs.
pub trait RecoveryChannel: Sync {
    /// Sends a request.
    fn call(&self, request: Request) -> BoxFuture<'_, Reply>;
}

/// Request to an agent. Each can be repeated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Request {
    /// Passes an encoded request of the command on to the node `to`, which was last known at `address`.
    Relay { to: NodeId, address: String, request: Vec<u8> },
    /// Asks for a [`NodeDescription`].
    Describe,
    /// Stores a plan and stops its replicas, unless the latest plan is neither it nor `previous`.
    Prepare { plan: Plan, previous: Option<u64> },
    /// Gives up a plan, unless it is decided.
    Cancel { plan: u64 },
    /// Reads a page of a replica's log.
    ReadLog { shard: ShardId, after: LogAnchor },
    /// Keeps consecutive entries for a replica, under the sender's ID `batch`.
    StoreEntries { plan: u64, batch: u64, shard: ShardId, entries: Vec<ImportedEntry> },
    /// Stores the decision of a plan, unless it has another.
    Decide { plan: u64, decision: Decision },
    /// Restarts the server, if its plan needs that.
    Restart,
    /// Asks whether the node `to`, which was last known at `address`, answers this one.
    Probe { to: NodeId, address: String },
    /// Reads the record of a group's fork, from this byte on.
    ReadFork { shard: ShardId, offset: u64 },
    /// Forgets what the node's merges have left.
    DismissUnmerged,
    /// Like [`Request::Describe`]. The absent node of a pair may send this and the next two.
    DescribeToPartner,
    /// Keeps the node's history, although the absent node has gone on alone too.
    Keep,
    /// Gives up the node's history for that of a takeover, unless its latest plan is not `plan`.
    Yield { plan: u64, takeover: u64 },
    /// Reads the node's account directory for the node `by`, from this byte on.
    ReadDirectory { by: NodeId, offset: u64 },
    /// Reads the positions that a recovery on this node has noted when it declared `lost` lost.
    ReadPositions { lost: NodeId },
}

/// Result of a request.
pub type Reply = Result<Response, RecoveryError>;

/// Response of an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// The request has taken effect.
    Done,
    /// State of the node.
    Description(Box<NodeDescription>),
    /// Page of a log; `None` if the log lacks the anchor.
    Entries(Option<Vec<ImportedEntry>>),
    /// Result of a probe.
    Answers(bool),
    /// Part of a file; empty at its end.
    Page(Vec<u8>),
}

/// State of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeDescription {
    /// ID of the node.
    pub id: NodeId,
    /// ID of the cluster.
    pub cluster: u128,
    /// Members that it knows, including itself.
    pub members: BTreeMap<NodeId, Member>,
    /// Names of the nodes that it knows to be removed or lost.
    pub removed: BTreeMap<NodeId, String>,
    /// Members that it knows to run from old copies of their data directories.
    pub old_copies: BTreeSet<NodeId>,
    /// Highest generation that another node has reported to it.
    pub generation: u64,
    /// Its replicas.
    pub replicas: Vec<ReplicaReport>,
    /// Groups that it leads, as a quorum has just confirmed.
    pub led: BTreeSet<ShardId>,
    /// Content of its replica of the meta group, if that is readable.
    pub directory: Option<DirectoryFacts>,
    /// Its latest plan.
    pub record: Option<PlanRecord>,
    /// True if that plan needs a restart of the server.
    pub awaits_restart: bool,
    /// The other storage node, if the two are a pair with a primary.
    pub partner: Option<NodeId>,
    /// Time up to which a standby has all that its primary committed, if it knows.
    pub synced: Option<Timestamp>,
    /// Lines on what its merges have left.
    pub unmerged: Vec<String>,
}

/// Part of one replica's account directory, which may be outdated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DirectoryFacts {
    /// Log time of the replica, in Unix milliseconds.
    pub time_ms: i64,
    /// Feature level of the cluster.
    pub feature_level: u32,
    /// Shards that are open for accounts.
    pub shards: Vec<ShardId>,
    /// Nodes and CAs.
    pub machines: MachineRecords,
}

/// Reason why a request or a recovery failed.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum RecoveryError {
    /// There is no sign of the node.
    #[error("{0}")]
    Silent(String),
    /// The node runs, and may answer the next attempt.
    #[error("{0}")]
    Interrupted(String),
    /// The node's plan is not the one that the request expects.
    #[error("another `mailrook recover` has changed the plan")]
    Conflict,
    /// The node does not know the request.
    #[error("it does not support this request: upgrade it")]
    Unsupported,
    /// The node has removed the sender, or declared it lost.
    #[error("it has gone on without this node")]
    Disowned,
    /// Any other reason.
    #[error("{0}")]
    Failed(String),
}

impl RecoveryError {
    pub(crate) fn failed(cause: impl ToString) -> RecoveryError {
        RecoveryError::Failed(cause.to_string())
    }

    /// True if a later attempt may succeed without the operator.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Silent(_) | Self::Interrupted(_) | Self::Conflict)
    }
}

impl Request {
    /// Encodes the request, has `send` transmit it, and decodes the reply.
    ///
    /// # Errors
    /// Returns the error of `send` or of the agent.
    pub async fn send<F>(&self, send: impl FnOnce(Vec<u8>) -> F) -> Reply
    where
        F: Future<Output = Result<bytes::Bytes, RecoveryError>>,
    {
        decode_reply(&send(mailrook_kv::encode(self)).await?)
    }

    /// Wraps the request for another node.
    pub(crate) fn relayed(&self, to: NodeId, address: String) -> Request {
        Request::Relay { to, address, request: mailrook_kv::encode(self) }
    }
}

pub(crate) fn decode_reply(reply: &[u8]) -> Reply {
    mailrook_kv::decode::<Reply>(reply).map_err(RecoveryError::failed)?
}
