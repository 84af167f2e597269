//! Early release of a follower's leader lease, during which it refuses to vote for any other node.
//!
//! An election whose requests reach only some voters can depose a leader without electing a new
//! one. The remaining voters would then reject new candidates for up to six seconds. So would
//! restarted voters, because openraft starts them with a full lease. Reads do not rely on leases, so
//! releasing a lease is always safe.

use std::time::Duration;

use mailrook_transport::{LinkState, TrafficClass};
use mailrook_types::NodeId;
use openraft::{async_runtime::watch::WatchReceiver, raft::TransferLeaderRequest};
use tokio::time::Instant;

use super::{
    raft_group::RaftGroup,
    types::{RaftTypes, Vote},
    wire,
};

/// Timeout for sending a lease release, which is retried until there is a leader.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

impl RaftGroup {
    /// Tells the other voters to release their leases after this replica was deposed. `led` is the
    /// vote that it had as leader.
    pub(crate) fn release_followers(&self, led: Vote) {
        let own = self.network.node_id();
        let request = wire::encode_request(self.shard, &wire::transfer_to_wire(&release(led)));
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        for voter in self.voters() {
            if voter != own && self.network.link_state(voter) == LinkState::Up {
                let request = request.clone();
                tokio::spawn(self.network.call(voter, TrafficClass::Consensus, request, deadline));
            }
        }
    }

    /// Releases this replica's lease if it has also lost its leader, or has not heard from it since
    /// it started. Called only for a pre-vote, because openraft does not renew the lease within the
    /// term.
    pub(super) async fn release_lost_leader(&self) {
        let own = self.network.node_id();
        let unconfirmed = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.last_leader_contact.is_none().then_some(metrics.vote)
        };
        let is_lost = |vote: &Vote| {
            let leader = NodeId(vote.leader_id.node_id);
            let is_unreachable = || {
                matches!(self.network.link_state(leader), LinkState::Silent | LinkState::Refused)
            };
            vote.committed && leader != own && (unconfirmed == Some(*vote) || is_unreachable())
        };
        if let Some(vote) = self.last_vote().filter(is_lost) {
            // If openraft has stopped, the pre-vote fails anyway.
            let _ = self.raft.handle_transfer_leader(release(vote)).await;
        }
    }
}

/// Builds a leadership transfer from a leader to itself. Its only effect is that all followers of
/// this vote release their leases.
fn release(led: Vote) -> TransferLeaderRequest<RaftTypes> {
    TransferLeaderRequest::new(led, led.leader_id.node_id, None)
}
