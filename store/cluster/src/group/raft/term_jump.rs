//! Election in a much later term, with which a backup starts a timeline. To Raft it is an ordinary
//! election, so the group keeps every replica and every committed entry.

use std::time::Duration;

use openraft::{
    raft::{TransferLeaderRequest, VoteRequest},
    vote::leader_id_adv::LeaderId,
};

use super::{raft_group::RaftGroup, replica_state::ReplicaState, types::Vote};
use crate::{ConsensusGroup, GroupError, log::log_id};

/// Timeout for winning the election. It allows for a second attempt.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);

impl RaftGroup {
    /// Steps down, and is elected again in a term above `term`.
    pub(crate) async fn raise_term(&self, term: u64) -> Result<(), GroupError> {
        self.read_barrier().await?;
        if self.status().term >= term {
            return Ok(());
        }
        // The other replicas take themselves for stale. Learners are then replaced, but no quorum would be.
        if !self.is_same_recovery(term) && !self.is_sole_voter() {
            let cause = "only a group with one voter can catch up with a quorum recovery".into();
            return Err(GroupError::Refused { cause });
        }
        // openraft adopts a term, and steps down, only by voting for another node. No node has the
        // id 0, so this vote elects nobody.
        let (own, node_id) = (self.network.node_id().0, 0);
        let vote = Vote { leader_id: LeaderId { term, node_id }, committed: false };
        let mut request = VoteRequest::new(vote, Some(log_id(term, node_id, 0)));
        // As a transfer from this leader, the request overrides its lease.
        request.leadership_transfer_from = self.replica_state.vote();
        let voted = self.raft.vote(request).await;
        voted.map_err(|error| GroupError::Stopped { cause: error.to_string() })?;
        // As a transfer, the election does not wait for the followers' leases.
        let transfer = TransferLeaderRequest::new(vote, own, None);
        let started = self.raft.handle_transfer_leader(transfer).await.map(drop);
        started.map_err(|fatal| self.stopped_error(&fatal))?;
        let elected = self.replica_state.wait_until(ReplicaState::is_caught_up);
        let elected = tokio::time::timeout(ELECTION_TIMEOUT, elected).await;
        elected.map_err(|_| GroupError::Timeout)?
    }
}
