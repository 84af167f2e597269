//! Validation of the sender of a Raft RPC.
//!
//! A request must match its sender: a candidate requests votes only for itself, and a leader sends
//! only its own entries.
//!
//! The sender must also have seen the same number of quorum recoveries of the group. A group that
//! has permanently lost its quorum is recovered from one replica (`QuorumRecovery`). The other
//! replicas may have different entries at the same indexes. If they return, they form a quorum
//! under their old membership, and could elect a leader that overwrites the recovered data. To
//! prevent this, the upper half of the term counts recoveries. The count is thus part of every
//! vote, every request and every replica's persistent state. A sender with a lower count is
//! rejected as stale, and never learns a term with the new count. A replica that sees a higher
//! count stops. In both cases the stale replica is dropped and recreated, because the group's
//! record in the directory lists other nodes. An empty replica accepts any count.

use mailrook_transport::NodeName;
use mailrook_types::NodeId;
use thiserror::Error;

use super::{raft_group::RaftGroup, replica_state::ReplicaState, wire::WireVote};

/// Number of low bits of a term that count elections: enough for one per second for 136 years.
/// Backups derive their timelines from the remaining bits, and from the top 12 of these.
const ELECTION_BITS: u32 = 32;

/// Number of quorum recoveries that preceded `term`.
pub fn recovery_count(term: u64) -> u64 {
    term >> ELECTION_BITS
}

/// Returns the first term to use after a quorum recovery, if the group had reached `term`.
pub fn recovery_term(term: u64) -> u64 {
    (recovery_count(term) + 1) << ELECTION_BITS
}

/// Reason why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(super) enum SenderRejection {
    /// The request does not match its sender.
    #[error("{} sent a request on behalf of another node, or in a role that it does not have", NodeName(*from))]
    WrongSender { from: NodeId },
    /// The sender's replica predates the group's last recovery.
    #[error("the sender's replica is stale: it predates a recovery of the group")]
    StaleSender { recoveries: u64 },
    /// This replica predates the group's last recovery.
    #[error("this replica is stale: it predates a recovery of the group")]
    StaleReplica,
}

/// Stops a replica that learns of a later recovery of the group.
pub(super) fn stop_stale_replica(replica_state: &ReplicaState, from: NodeId) {
    tracing::error!(from = %NodeName(from), "stopping this replica: the group was recovered without it");
    replica_state.stop_stale(
        "the group was recovered from another node's replica; this replica is stale, and will be \
     dropped and recreated",
    );
}

impl RaftGroup {
    /// Validates the vote in a request: it must be committed if sent by a leader, and uncommitted
    /// if sent by a candidate.
    pub(super) fn check_sender(
        &self,
        from: NodeId,
        vote: WireVote,
        committed: bool,
    ) -> Result<(), SenderRejection> {
        if vote.node != from.0 || vote.committed != committed {
            return Err(SenderRejection::WrongSender { from });
        }
        let recoveries = self.replica_state.recovery_count();
        let sender_recoveries = recovery_count(vote.term);
        if sender_recoveries < recoveries {
            return Err(SenderRejection::StaleSender { recoveries });
        }
        if sender_recoveries > recoveries && self.has_data() {
            stop_stale_replica(&self.replica_state, from);
            return Err(SenderRejection::StaleReplica);
        }
        Ok(())
    }

    /// True if `term` encodes the same number of quorum recoveries as this replica has seen.
    pub(crate) fn is_same_recovery(&self, term: u64) -> bool {
        self.replica_state.recovery_count() == recovery_count(term)
    }

    fn has_data(&self) -> bool {
        self.log.last().is_some() || self.state.applied().log_id.is_some()
    }
}
