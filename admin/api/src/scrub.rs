//! Status of a node's background scrub.

use serde::{Deserialize, Serialize};

/// Progress and findings of the scrub of one node's replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ScrubStatus {
    /// Interval between passes; 0 if passes run only on request.
    pub every_seconds: u64,
    /// Start time of the last scrub pass that covered every replica (RFC 3339); `None` until the
    /// first full pass.
    pub last_pass: Option<String>,
    /// Longest time for which any replica has gone without a full scrub pass.
    pub unverified_seconds: u64,
    /// Number of replicas on the node.
    pub replicas: usize,
    /// Number of replicas for which a scrub pass is due or running.
    pub pending_replicas: usize,
    /// Bytes read since the server started.
    pub read_bytes: u64,
    /// Chunks of message bodies that were repaired since the server started.
    pub repaired_chunks: u64,
    /// Corruption that has not been repaired yet.
    pub damage: Vec<ReplicaDamage>,
}

/// Unrepaired corruption in one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReplicaDamage {
    /// Shard of the replica.
    pub shard: u32,
    /// Error of the storage engine.
    pub cause: String,
    /// Reason why the corruption has not been repaired.
    pub obstacle: String,
    /// The first few messages whose bodies cannot be read.
    pub messages: Vec<DamagedMessage>,
}

/// Message with a damaged body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DamagedMessage {
    /// Address of the account, or its id if the directory has no address for it.
    pub account: String,
    /// Name of the mailbox.
    pub mailbox: String,
    /// UID in that mailbox.
    pub uid: u32,
}
