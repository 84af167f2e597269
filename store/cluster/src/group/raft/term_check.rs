//! Confirmation of a leader's term by a quorum, for read barriers.
//!
//! Invariant: a check counts only responses to its own requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use mailrook_transport::ClusterNetwork;
use mailrook_types::{Call, NodeId, ShardId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{peer_calls, types::Vote, wire::RaftResponse};

/// Retry delay for a voter that is unreachable or in another term.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Time for which a busy group keeps to its fastest quorum, before it asks all voters again.
const QUORUM_LIFETIME: Duration = Duration::from_millis(100);

/// Time to wait for that quorum before asking the other voters: well above a round trip in a LAN.
const HEDGE_DELAY: Duration = Duration::from_millis(10);

/// A follower's statement that it followed this node in `term`, made after its read began. It counts
/// for that read only.
#[derive(Clone, Copy)]
pub(super) struct TermConfirmation {
    pub(super) follower: NodeId,
    pub(super) term: u64,
}

impl TermConfirmation {
    /// True if the statement replaces [`TermCheck::confirm`] with the same arguments.
    pub(super) fn completes_quorum(self, vote: Vote, configs: &[BTreeSet<u64>]) -> bool {
        let nodes = BTreeSet::from([vote.leader_id.node_id, self.follower.0]);
        self.term == vote.leader_id.term && is_quorum(&nodes, configs)
    }
}

/// Asks the voters of one group whether they still follow this node.
pub(super) struct TermCheck {
    shard: ShardId,
    network: Arc<dyn ClusterNetwork>,
    /// Held while a request to the voter is in flight, so that none pile up for a slow one.
    in_flight: Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<()>>>>,
    /// Voters to ask first, and until when. It affects only the timing of requests.
    fastest_quorum: Mutex<Option<(BTreeSet<u64>, Instant)>>,
}

impl TermCheck {
    pub(super) fn new(shard: ShardId, network: Arc<dyn ClusterNetwork>) -> TermCheck {
        TermCheck { shard, network, in_flight: Mutex::default(), fastest_quorum: Mutex::default() }
    }

    /// Waits until a majority of each of `configs` has confirmed `vote`, this node's current one. A
    /// joint configuration has several. Never returns without a quorum; `deadline` is for the requests.
    ///
    /// `heartbeat` is called if a voter is in another term, so that Raft updates whichever is behind.
    pub(super) async fn confirm<F: Future<Output = ()>>(
        &self,
        vote: Vote,
        configs: &[BTreeSet<u64>],
        deadline: Instant,
        heartbeat: impl Fn() -> F,
    ) {
        let mut confirmed = BTreeSet::from([vote.leader_id.node_id]);
        let voters: BTreeSet<u64> = configs.iter().flatten().copied().collect();
        let started_at = Instant::now();
        let fastest = self.fastest_quorum.lock().take();
        let fastest = fastest.filter(|(_, until)| started_at < *until);
        let mut responses = FuturesUnordered::new();
        for voter in voters.difference(&confirmed) {
            let is_hedge = fastest.as_ref().is_some_and(|(quorum, _)| !quorum.contains(voter));
            responses.push(self.wait_for_voter(*voter, is_hedge, vote, deadline, &heartbeat));
        }
        while !is_quorum(&confirmed, configs) {
            // All voters together are a quorum, so a response is outstanding.
            confirmed.insert(responses.select_next_some().await);
        }
        // Over slower links, every voter would be asked anyway, only later.
        if started_at.elapsed() < HEDGE_DELAY {
            let until = fastest.map_or(started_at + QUORUM_LIFETIME, |(_, until)| until);
            *self.fastest_quorum.lock() = Some((confirmed, until));
        }
    }

    /// Returns `voter` once it has confirmed the vote.
    async fn wait_for_voter<F: Future<Output = ()>>(
        &self,
        voter: u64,
        is_hedge: bool,
        vote: Vote,
        deadline: Instant,
        heartbeat: &impl Fn() -> F,
    ) -> u64 {
        if is_hedge {
            tokio::time::sleep(HEDGE_DELAY).await;
        }
        loop {
            let call = peer_calls::confirm_term(self.shard, &vote);
            match self.send(voter, call, deadline).await {
                Some(true) => return voter,
                Some(false) => heartbeat().await,
                None => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn send(
        &self,
        voter: u64,
        call: Call<Bytes, RaftResponse, bool>,
        deadline: Instant,
    ) -> Option<bool> {
        let slot = Arc::clone(self.in_flight.lock().entry(voter).or_default());
        let slot = slot.lock_owned().await;
        let network = Arc::clone(&self.network);
        // The request outlives a check that others complete: cancelling it would cost a frame.
        let request = tokio::spawn(async move {
            let _slot = slot;
            peer_calls::send(&*network, NodeId(voter), call, deadline).await
        });
        request.await.ok()?
    }
}

fn is_quorum(nodes: &BTreeSet<u64>, configs: &[BTreeSet<u64>]) -> bool {
    let has_majority =
        |voters: &BTreeSet<u64>| voters.intersection(nodes).count() > voters.len() / 2;
    configs.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::{FutureExt, future::BoxFuture};
    use mailrook_transport::{LinkState, NodeCallError, NodeChannel, TrafficClass};
    use tokio::sync::broadcast;

    use super::*;
    use crate::group::raft::wire::{self, RaftRequest};

    /// Voter that is in a later term.
    const LATER_TERM: u64 = 8;

    /// Network of node 0, in which the round trip to node N takes N times `unit`.
    struct Voters {
        unit: Duration,
        frames: Arc<AtomicU64>,
    }

    impl ClusterNetwork for Voters {
        fn node_id(&self) -> NodeId {
            NodeId(0)
        }

        fn call(
            &self,
            to: NodeId,
            _class: TrafficClass,
            request: Bytes,
            _deadline: Instant,
        ) -> BoxFuture<'static, Result<Bytes, NodeCallError>> {
            let (_, body) = wire::split_shard(request).unwrap();
            assert!(matches!(wire::decode_request(&body).unwrap().0, RaftRequest::ConfirmTerm(_)));
            let response = RaftResponse::TermConfirmed(to.0 != LATER_TERM);
            let frames = Arc::clone(&self.frames);
            let round_trip = self.unit * to.0 as u32;
            async move {
                frames.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(round_trip).await;
                frames.fetch_add(1, Ordering::Relaxed);
                Ok(wire::encode_response(&response))
            }
            .boxed()
        }

        fn open_stream(
            &self,
            _to: NodeId,
            _class: TrafficClass,
            _request: Bytes,
        ) -> Result<NodeChannel, NodeCallError> {
            unreachable!("a check opens no stream")
        }

        fn link_state(&self, _to: NodeId) -> LinkState {
            LinkState::Up
        }

        fn subscribe_links(&self) -> broadcast::Receiver<(NodeId, LinkState)> {
            broadcast::channel(1).1
        }
    }

    /// Returns a check, and the count of its frames.
    fn new_check() -> (TermCheck, Arc<AtomicU64>) {
        check_with_unit(Duration::from_secs(1))
    }

    fn check_with_unit(unit: Duration) -> (TermCheck, Arc<AtomicU64>) {
        let frames = Arc::new(AtomicU64::new(0));
        let network = Voters { unit, frames: Arc::clone(&frames) };
        (TermCheck::new(ShardId(1), Arc::new(network)), frames)
    }

    /// Duration of a check in seconds; `None` if it does not pass.
    async fn seconds(check: &TermCheck, configs: &[[u64; 3]]) -> Option<u64> {
        let configs: Vec<_> = configs.iter().copied().map(BTreeSet::from).collect();
        let started_at = Instant::now();
        let deadline = started_at + Duration::from_secs(60);
        let confirmed = check.confirm(Vote::new_committed(1, 0), &configs, deadline, || async {});
        tokio::time::timeout_at(deadline, confirmed).await.ok()?;
        Some(started_at.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn check_of_three_voters_takes_four_frames() {
        let (check, frames) = new_check();
        assert_eq!(seconds(&check, &[[0, 1, 2]]).await, Some(1));
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(frames.load(Ordering::Relaxed), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn busy_group_asks_its_fastest_quorum_first() {
        let (check, frames) = check_with_unit(Duration::from_millis(1));
        for _ in 0..2 {
            for _ in 0..10 {
                assert_eq!(seconds(&check, &[[0, 1, 4]]).await, Some(0));
            }
            tokio::time::sleep(QUORUM_LIFETIME).await;
            assert_eq!(frames.swap(0, Ordering::Relaxed), 4 + 9 * 2);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn other_voters_are_asked_if_the_fastest_is_silent() {
        let (check, _) = check_with_unit(Duration::from_millis(1));
        let (started_at, silent) = (Instant::now(), 99_000);
        let quorum = BTreeSet::from([0, silent]);
        *check.fastest_quorum.lock() = Some((quorum, started_at + QUORUM_LIFETIME));
        for _ in 0..2 {
            assert_eq!(seconds(&check, &[[0, 1, silent]]).await, Some(0));
        }
        assert!((HEDGE_DELAY..2 * HEDGE_DELAY).contains(&started_at.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn check_waits_for_a_majority_of_each_configuration() {
        for (configs, expected) in [
            (vec![[0, 1, 2], [0, 3, 4]], Some(3)),
            (vec![[0, 3, 4], [0, 1, 2]], Some(3)),
            // A leader that is being removed does not count itself.
            (vec![[1, 2, 3]], Some(2)),
            (vec![[0, LATER_TERM, 9]], Some(9)),
            (vec![[0, LATER_TERM, 99]], None),
        ] {
            let (check, _) = new_check();
            assert_eq!(seconds(&check, &configs).await, expected, "{configs:?}");
        }
    }

    #[test]
    fn follower_confirms_only_its_term_and_with_a_majority_of_each_configuration() {
        for (configs, term, expected) in [
            (vec![vec![0, 1, 2]], 5, true),
            (vec![vec![0, 1, 2]], 4, false),
            (vec![vec![0, 1, 2]], 6, false),
            (vec![vec![0, 1, 2, 3]], 5, false),
            (vec![vec![0, 1, 2, 3, 4]], 5, false),
            // The follower is a learner, or has been removed.
            (vec![vec![0, 2, 3]], 5, false),
            // The leader is being removed.
            (vec![vec![1, 2, 3]], 5, false),
            (vec![vec![0, 1, 2], vec![0, 1, 3]], 5, true),
            (vec![vec![0, 1, 2], vec![0, 2, 3]], 5, false),
            (vec![vec![0, 2, 3], vec![0, 1, 2]], 5, false),
        ] {
            let configs: Vec<BTreeSet<u64>> =
                configs.into_iter().map(BTreeSet::from_iter).collect();
            let follower = NodeId(1);
            let confirmation = TermConfirmation { follower, term };
            let is_enough = confirmation.completes_quorum(Vote::new_committed(5, 0), &configs);
            assert_eq!(is_enough, expected, "{configs:?} in term {term}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn late_response_does_not_count_for_the_next_check() {
        let (check, _) = new_check();
        for _ in 0..10 {
            assert_eq!(seconds(&check, &[[0, 3, 4]]).await, Some(3));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_voter_gets_one_request_at_a_time() {
        let (check, frames) = new_check();
        for _ in 0..10 {
            assert_eq!(seconds(&check, &[[0, 1, 99]]).await, Some(1));
        }
        assert_eq!(frames.load(Ordering::Relaxed), 2 * 10 + 1);
    }
}
