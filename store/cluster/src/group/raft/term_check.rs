//! Confirmation of a leader's term by a quorum, for read barriers.
//!
//! Invariant: a check counts only the response to the request that carries it, which is sent after
//! the check began. Checks that wait for the same peer share that request, whatever their groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{peer_calls, read_barrier::BARRIER_TIMEOUT, types::Vote, wire::WireVote};

/// Retry delay for a voter that is unreachable or in another term.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Time for which a busy node keeps to its fastest quorum, before it asks all voters again.
const QUORUM_LIFETIME: Duration = Duration::from_millis(100);

/// Time to wait for that quorum before asking the other voters: well above a round trip in a LAN.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(10);

/// Longest wait behind a request in flight, so that a slow link does not cost a second round trip.
const BATCH_DELAY: Duration = Duration::from_millis(5);

/// Limit on the requests in flight to a peer, so that none pile up for a silent one.
const REQUESTS_MAX: usize = 16;

/// Limit on the checks in a request, which then has about 100 KiB.
const CHECKS_MAX: usize = 4096;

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

/// Asks voters whether they still follow this node. All groups of a node share it.
pub(crate) struct TermCheck {
    network: Arc<dyn ClusterNetwork>,
    queues: Mutex<BTreeMap<u64, mpsc::UnboundedSender<QueuedCheck>>>,
    /// Voters to ask first, and until when. It affects only the timing of requests.
    pub(super) fastest: Mutex<Option<(BTreeSet<u64>, Instant)>>,
}

type QueuedCheck = (ShardId, Vote, oneshot::Sender<Option<bool>>);

impl TermCheck {
    pub(crate) fn new(network: Arc<dyn ClusterNetwork>) -> Arc<TermCheck> {
        let (queues, fastest) = Default::default();
        Arc::new(TermCheck { network, queues, fastest })
    }

    /// Waits until a majority of each of `configs` has confirmed `vote`, this node's current one. A
    /// joint configuration has several. Never returns without a quorum.
    ///
    /// `heartbeat` is called if a voter is in another term, so that Raft updates whichever is behind.
    pub(super) async fn confirm<F: Future<Output = ()>>(
        &self,
        shard: ShardId,
        vote: Vote,
        configs: &[BTreeSet<u64>],
        heartbeat: impl Fn() -> F,
    ) {
        let mut confirmed = BTreeSet::from([vote.leader_id.node_id]);
        let voters: BTreeSet<u64> = configs.iter().flatten().copied().collect();
        let started_at = Instant::now();
        let fastest = self.fastest_quorum(vote, configs);
        let mut responses = FuturesUnordered::new();
        for voter in voters.difference(&confirmed) {
            let is_hedge = fastest.as_ref().is_some_and(|quorum| !quorum.contains(voter));
            responses.push(self.wait_for_voter(*voter, is_hedge, shard, vote, &heartbeat));
        }
        while !is_quorum(&confirmed, configs) {
            // All voters together are a quorum, so a response is outstanding.
            confirmed.insert(responses.select_next_some().await);
        }
        // Over slower links, every voter would be asked anyway, only later.
        if started_at.elapsed() < HEDGE_DELAY {
            match &mut *self.fastest.lock() {
                Some((nodes, until)) if started_at < *until && is_quorum(nodes, configs) => {}
                Some((nodes, until)) if started_at < *until => nodes.extend(confirmed),
                expired => *expired = Some((confirmed, started_at + QUORUM_LIFETIME)),
            }
        } else if fastest.is_some() {
            *self.fastest.lock() = None;
        }
    }

    /// Asks only the fastest quorum, and only once. Returns false at once if none is known.
    pub(super) async fn try_confirm(
        &self,
        shard: ShardId,
        vote: Vote,
        configs: &[BTreeSet<u64>],
    ) -> bool {
        let Some(mut quorum) = self.fastest_quorum(vote, configs) else { return false };
        quorum.remove(&vote.leader_id.node_id);
        let responses = join_all(quorum.into_iter().map(|voter| self.ask(voter, shard, vote)));
        responses.await.iter().all(|response| matches!(response, Ok(Some(true))))
    }

    /// Returns a quorum of this node and voters that have just been the fastest, in any group.
    fn fastest_quorum(&self, vote: Vote, configs: &[BTreeSet<u64>]) -> Option<BTreeSet<u64>> {
        let fastest = self.fastest.lock();
        let (nodes, _) = fastest.as_ref().filter(|(_, until)| Instant::now() < *until)?;
        let mut voters = nodes.iter().filter(|node| configs.iter().any(|set| set.contains(*node)));
        let mut quorum = BTreeSet::from([vote.leader_id.node_id]);
        while !is_quorum(&quorum, configs) {
            quorum.insert(*voters.next()?);
        }
        Some(quorum)
    }

    /// Returns `voter` once it has confirmed the vote.
    async fn wait_for_voter<F: Future<Output = ()>>(
        &self,
        voter: u64,
        is_hedge: bool,
        shard: ShardId,
        vote: Vote,
        heartbeat: &impl Fn() -> F,
    ) -> u64 {
        if is_hedge {
            tokio::time::sleep(HEDGE_DELAY).await;
        }
        loop {
            match self.ask(voter, shard, vote).await.unwrap_or(None) {
                Some(true) => return voter,
                Some(false) => heartbeat().await,
                None => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Asks whether `voter` is in the term of `vote`. Yields `None` or an error if it does not say.
    fn ask(&self, voter: u64, shard: ShardId, vote: Vote) -> oneshot::Receiver<Option<bool>> {
        let (sender, result) = oneshot::channel();
        let mut queues = self.queues.lock();
        if queues.get(&voter).is_none_or(mpsc::UnboundedSender::is_closed) {
            let (queue, checks) = mpsc::unbounded_channel();
            tokio::spawn(send_batches(Arc::clone(&self.network), NodeId(voter), checks));
            queues.insert(voter, queue);
        }
        // An error means that the runtime has shut down.
        let _ = queues[&voter].send((shard, vote, sender));
        result
    }
}

/// Sends the queued checks until the queue is dropped. An idle peer is asked at once.
async fn send_batches(
    network: Arc<dyn ClusterNetwork>,
    to: NodeId,
    mut queue: mpsc::UnboundedReceiver<QueuedCheck>,
) {
    let mut requests = FuturesUnordered::new();
    let mut delay = pin!(tokio::time::sleep(BATCH_DELAY));
    loop {
        let (in_flight, mut checks) = (requests.len(), Vec::new());
        let batch = async {
            if in_flight > 0 {
                delay.as_mut().await;
            }
            queue.recv_many(&mut checks, CHECKS_MAX).await
        };
        tokio::select! {
            biased;
            Some(()) = requests.next() => continue,
            count = batch, if in_flight < REQUESTS_MAX => if count == 0 {
                return;
            },
        }
        // Other voters may have completed the quorum meanwhile.
        checks.retain(|(_, _, result)| !result.is_closed());
        if !checks.is_empty() {
            delay.as_mut().reset(Instant::now() + BATCH_DELAY);
            requests.push(send(&*network, to, checks));
        }
    }
}

async fn send(network: &dyn ClusterNetwork, to: NodeId, checks: Vec<QueuedCheck>) {
    let deadline = Instant::now() + BARRIER_TIMEOUT;
    let votes = checks.iter().map(|(shard, vote, _)| (shard.0, WireVote::from(vote)));
    let call = peer_calls::confirm_terms(votes.collect());
    let results = peer_calls::send(network, to, call, deadline).await.unwrap_or_default();
    for ((_, _, sender), result) in checks.into_iter().zip(results) {
        // An error means that the check has ended without this voter.
        let _ = sender.send(result);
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

    use bytes::Bytes;
    use futures::{FutureExt, future::BoxFuture};
    use mailrook_transport::{LinkState, NodeCallError, NodeChannel, TrafficClass};
    use tokio::sync::broadcast;

    use super::*;
    use crate::group::raft::wire::{self, RaftRequest, RaftResponse};

    /// Voter that is in a later term.
    const LATER_TERM: u64 = 8;

    /// Shard of which node 1 has no replica.
    const MISSING: u32 = 9;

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
            let is_in_term = to.0 != LATER_TERM;
            let response = match wire::decode_request(&body).unwrap().0 {
                RaftRequest::ConfirmTerms(votes) => {
                    let confirm =
                        |shard: u32| ((to.0, shard) != (1, MISSING)).then_some(is_in_term);
                    RaftResponse::TermsConfirmed(votes.iter().map(|of| confirm(of.0)).collect())
                }
                other => panic!("{other:?}"),
            };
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
    fn new_check() -> (Arc<TermCheck>, Arc<AtomicU64>) {
        check_with_unit(Duration::from_secs(1))
    }

    fn check_with_unit(unit: Duration) -> (Arc<TermCheck>, Arc<AtomicU64>) {
        let frames = Arc::new(AtomicU64::new(0));
        let network = Voters { unit, frames: Arc::clone(&frames) };
        (TermCheck::new(Arc::new(network)), frames)
    }

    /// Duration of a check in seconds; `None` if it does not pass.
    async fn seconds(check: &TermCheck, configs: &[[u64; 3]]) -> Option<u64> {
        let configs: Vec<_> = configs.iter().copied().map(BTreeSet::from).collect();
        let started_at = Instant::now();
        let deadline = started_at + Duration::from_secs(60);
        let confirmed = check.confirm(ShardId(1), Vote::new_committed(1, 0), &configs, || async {});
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
        *check.fastest.lock() = Some((quorum, started_at + QUORUM_LIFETIME));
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
    async fn requests_to_a_silent_voter_are_bounded() {
        let (check, frames) = new_check();
        for _ in 0..40 {
            assert_eq!(seconds(&check, &[[0, 1, 99]]).await, Some(1));
        }
        assert_eq!(frames.load(Ordering::Relaxed), 2 * 40 + REQUESTS_MAX as u64);
    }

    /// Starts a check of `shard` after a delay, and returns its duration.
    async fn duration(check: &TermCheck, shard: u32, delay: Duration) -> Duration {
        tokio::time::sleep(delay).await;
        let started_at = Instant::now();
        let configs = [BTreeSet::from([0, 1, 2])];
        check.confirm(ShardId(shard), Vote::new_committed(1, 0), &configs, || async {}).await;
        started_at.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn groups_share_a_request() {
        let (check, frames) = new_check();
        join_all((1..=5).map(|shard| duration(&check, shard, BATCH_DELAY))).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(frames.load(Ordering::Relaxed), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn missing_replica_delays_only_its_own_group() {
        let (check, _) = new_check();
        let checks = [1, MISSING, 2].map(|shard| duration(&check, shard, BATCH_DELAY));
        assert_eq!(join_all(checks).await, [1, 2, 1].map(Duration::from_secs));
    }

    #[tokio::test(start_paused = true)]
    async fn check_neither_joins_nor_waits_out_a_request_in_flight() {
        let (check, _) = new_check();
        let checks = [1, 2, 500].map(|ms| duration(&check, 1, Duration::from_millis(ms)));
        let round_trip = Duration::from_secs(1);
        for duration in join_all(checks).await {
            assert!((round_trip..=round_trip + BATCH_DELAY).contains(&duration), "{duration:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn fastest_quorum_of_one_group_serves_another_until_it_expires() {
        let (check, frames) = check_with_unit(Duration::from_millis(1));
        let confirm = async |shard: u32| {
            let configs = [BTreeSet::from([0, 1, 2])];
            check.try_confirm(ShardId(shard), Vote::new_committed(1, 0), &configs).await
        };
        assert!(!confirm(2).await);
        duration(&check, 1, Duration::ZERO).await;
        assert!(confirm(2).await);
        assert!(!confirm(MISSING).await);
        tokio::time::sleep(QUORUM_LIFETIME).await;
        assert!(!confirm(2).await);
        assert_eq!(frames.load(Ordering::Relaxed), 4 + 2 + 2);
    }
}
