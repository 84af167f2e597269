//! Early release of a follower's leader lease, during which it refuses to vote for any other node.
//!
//! An election whose requests reach only some voters can depose a leader without electing a new
//! one. The remaining voters would then reject new candidates for up to six seconds. So would
//! restarted voters, because openraft starts them with a full lease. Reads do not rely on leases, so
//! releasing a lease is always safe.

use std::{sync::Weak, time::Duration};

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

/// Time after which a restarted replica gives up on its former leader: the shortest election timeout.
const STARTUP_LEASE: Duration = Duration::from_secs(4);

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
        let unconfirmed = self.unconfirmed_vote();
        let is_lost = |vote: &Vote| {
            let leader = NodeId(vote.leader_id.node_id);
            let is_unreachable = || {
                matches!(self.network.link_state(leader), LinkState::Silent | LinkState::Refused)
            };
            unconfirmed == Some(*vote) || vote.committed && leader != own && is_unreachable()
        };
        if let Some(vote) = self.last_vote().filter(is_lost) {
            // If openraft has stopped, the pre-vote fails anyway.
            let _ = self.raft.handle_transfer_leader(release(vote)).await;
        }
    }

    /// Releases a restarted replica's lease if its leader stays silent. Its election timeout would
    /// otherwise begin only after the lease.
    pub(super) async fn expire_startup_lease(group: Weak<RaftGroup>) {
        tokio::time::sleep(STARTUP_LEASE).await;
        let Some(group) = group.upgrade() else { return };
        if let Some(vote) = group.unconfirmed_vote() {
            // An error means that openraft has stopped, which stops the replica.
            let _ = group.raft.handle_transfer_leader(release(vote)).await;
        }
    }

    /// Returns the vote for a leader that this replica has not heard from since it started.
    fn unconfirmed_vote(&self) -> Option<Vote> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let follows = metrics.vote.committed && metrics.vote.leader_id.node_id != metrics.id;
        (follows && metrics.last_leader_contact.is_none()).then_some(metrics.vote)
    }
}

/// Builds a leadership transfer from a leader to itself. Its only effect is that all followers of
/// this vote release their leases.
fn release(led: Vote) -> TransferLeaderRequest<RaftTypes> {
    TransferLeaderRequest::new(led, led.leader_id.node_id, None)
}
