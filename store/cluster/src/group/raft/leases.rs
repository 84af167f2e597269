//! Early end of a follower's lease, during which it refuses to vote for anybody but its leader.
//!
//! An election whose requests reach only some voters can depose a leader without electing another. The other voters
//! would refuse the next attempts for up to six seconds. Reads do not rely on leases, so ending one is always safe.

use std::time::Duration;

use mailrook_transport::{LinkState, TrafficClass};
use mailrook_types::NodeId;
use openraft::raft::TransferLeaderRequest;
use tokio::time::Instant;

use super::{
    raft_group::RaftGroup,
    types::{RaftTypes, Vote},
    wire,
};

/// Time for delivering a release, which is repeated until there is a leader.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

impl RaftGroup {
    /// Ends the leases that the other voters hold for this replica, which led with the vote `led` and is deposed.
    pub(crate) fn release_followers(&self, led: Vote) {
        let own = self.network.node_id();
        let request = wire::encode_request(self.shard, &wire::transfer_to_wire(&release(led)));
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        for voter in self.voters() {
            if voter != own && self.network.link_state(voter) == LinkState::Up {
                let request = request.clone();
                tokio::spawn(
                    self.network
                        .call(voter, TrafficClass::Consensus, request, deadline),
                );
            }
        }
    }

    /// Ends this replica's lease if it has lost its leader too. Called only when another voter asks for a pre-vote,
    /// because openraft does not renew the lease within the term.
    pub(super) async fn release_lost_leader(&self) {
        let own = self.network.node_id();
        let is_lost = |vote: &Vote| {
            let leader = NodeId(vote.leader_id.node_id);
            vote.committed
                && leader != own
                && matches!(
                    self.network.link_state(leader),
                    LinkState::Silent | LinkState::Refused
                )
        };
        if let Some(vote) = self.last_vote().filter(is_lost) {
            // An engine that has stopped fails the pre-vote as well.
            let _ = self.raft.handle_transfer_leader(release(vote)).await;
        }
    }
}

/// Transfer from a leader to itself: every other replica that follows this vote ends its lease, and does nothing else.
fn release(led: Vote) -> TransferLeaderRequest<RaftTypes> {
    TransferLeaderRequest::new(led, led.leader_id.node_id, None)
}
