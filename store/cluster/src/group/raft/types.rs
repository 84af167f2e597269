//! Aliases for openraft's types, instantiated for this crate.

use std::{fmt, time::Duration};

use bytes::Bytes;
use openraft::{
    ChangeMembers, EntryPayload, Membership, RaftTypeConfig,
    impls::{BoxedErrorSource, EmptyNode, InlineBatch},
    raft::responder::Responder,
    type_config::alias,
    vote::{RaftLeaderId, leader_id_adv::LeaderId},
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::{
    data_dir::{LogPosition, SavedVote},
    group::admission::Admission,
};

/// openraft's type configuration. Nodes are plain IDs, because their addresses are stored in the
/// directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RaftTypes;

impl RaftTypeConfig for RaftTypes {
    type D = LogCommand;
    type R = CommandOutcome;
    type NodeId = u64;
    type Node = EmptyNode;
    type Term = u64;
    type LeaderId = LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership<u64, EmptyNode>;
    type MembershipEdit = ChangeMembers<u64, EmptyNode>;
    type Payload = EntryPayload<LogCommand, Self::Membership>;
    type Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = super::runtime::RaftRuntime;
    type Responder<T>
        = ProposalResponder<T>
    where
        T: Send + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = BoxedErrorSource;
}

pub(crate) type Raft = openraft::Raft<RaftTypes, super::state_machine::GroupStateMachine>;
pub(crate) type Entry = alias::EntryOf<RaftTypes>;
pub(crate) type LogId = alias::LogIdOf<RaftTypes>;
pub(crate) type Vote = alias::VoteOf<RaftTypes>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<RaftTypes>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<RaftTypes>;
pub(crate) type Snapshot = alias::SnapshotOf<RaftTypes, super::snapshot::SnapshotSource>;

/// Command in a log entry.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct LogCommand {
    /// Timestamp assigned by the leader.
    pub(crate) time_ms: i64,
    /// Command for the state machine.
    pub(crate) bytes: Bytes,
}

impl fmt::Debug for LogCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a command of {} bytes", self.bytes.len())
    }
}

impl fmt::Display for LogCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CommandOutcome {
    /// Reply of the state machine, and the command's share of its batch's apply time.
    Applied(Bytes, Duration),
    /// The command was skipped, because it depends on damaged data.
    Damaged(String),
}

/// Delivers a proposal's result. The proposal counts as in flight until the result is sent, even if
/// the proposer has given up.
pub(crate) struct ProposalResponder<T> {
    pub(crate) result_sender: oneshot::Sender<T>,
    pub(crate) _permit: OwnedSemaphorePermit,
    pub(crate) _admission: Option<Box<Admission>>,
}

impl<T: Send + 'static> Responder<RaftTypes, T> for ProposalResponder<T> {
    fn on_complete(self, result: T) {
        // An error means that the proposer has given up.
        let _ = self.result_sender.send(result);
    }
}

/// Converts a vote for the hard state file.
pub(crate) fn to_saved_vote(vote: &Vote) -> SavedVote {
    SavedVote { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
}

/// Converts a vote from the hard state file.
pub(crate) fn from_saved_vote(vote: SavedVote) -> Vote {
    let SavedVote { term, node, committed } = vote;
    Vote { leader_id: LeaderId { term, node_id: node }, committed }
}

/// Position of a log entry, for the hard state file.
pub(crate) fn log_position(id: &LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, index: id.index }
}
