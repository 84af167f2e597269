//! Tests of local and remote calls to a scripted leader.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError, GroupStatus, GroupWatch, RaftRole};
use mailrook_kv::ReadView;
use mailrook_store_api::StoreError;
use mailrook_store_api::call_context::with_busy_wait_limit;
use mailrook_test_network::MemoryNetworkHub;
use mailrook_transport::RequestHandlers;
use mailrook_types::NodeId;

use super::*;
use crate::{StoreClient, StoreClientDependencies, StoreClientOptions};

const SHARD: ShardId = ShardId(1);
const LEADER: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// Maps the number of an attempt to its duration in seconds, and its error.
type Script = fn(u32) -> (u64, Option<GroupError>);

struct Leader {
    script: Script,
    is_busy: bool,
    attempts: AtomicU32,
}

impl ConsensusGroup for Leader {
    fn shard(&self) -> ShardId {
        SHARD
    }

    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>> {
        let (seconds, error) = (self.script)(self.attempts.fetch_add(1, Ordering::Relaxed));
        let applied = tokio::time::sleep(Duration::from_secs(seconds));
        applied.map(|()| error.map_or(Ok(command), Err)).boxed()
    }

    fn is_busy(&self) -> bool {
        self.is_busy
    }

    fn status(&self) -> GroupStatus {
        GroupStatus {
            shard: SHARD,
            role: RaftRole::Leader,
            leader: Some(LEADER.0),
            term: 1,
            led_for_ms: Some(0),
            voters: vec![LEADER.0],
            learners: Vec::new(),
            changing: false,
            progress: Vec::new(),
            last_index: 0,
            committed_index: 0,
            applied_index: 0,
            flushed_index: 0,
            purged_index: 0,
            log_time_ms: 0,
            in_flight_bytes: 0,
        }
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), GroupError>> {
        unreachable!()
    }

    fn visit_state(&self, _: &mut dyn FnMut(&dyn ReadView, i64)) -> Result<(), GroupError> {
        unreachable!()
    }

    fn visit_state_at_index(
        &self,
        _: u64,
        _: &mut dyn FnMut(&dyn ReadView, u64),
    ) -> Result<(), GroupError> {
        unreachable!()
    }

    fn watch(&self) -> GroupWatch {
        unreachable!()
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        unreachable!()
    }
}

/// Returns the result of a proposal, its duration in seconds, and the number of attempts.
async fn propose(
    from: NodeId,
    is_busy: bool,
    script: Script,
) -> (Result<Bytes, StoreError>, u64, u32) {
    let hub = MemoryNetworkHub::default();
    let leader = Arc::new(Leader { script, is_busy, attempts: AtomicU32::new(0) });
    let clients = BTreeMap::from([LEADER, OTHER].map(|id| {
        let replica =
            (id == LEADER).then(|| (SHARD, Arc::clone(&leader) as Arc<dyn ConsensusGroup>));
        let dependencies = StoreClientDependencies {
            replicas: Arc::new(BTreeMap::from_iter(replica)),
            network: Arc::new(hub.network_of(id)),
            peers: Arc::new(vec![LEADER]),
        };
        let client = StoreClient::new(dependencies, rand::random(), StoreClientOptions::default());
        let handlers = RequestHandlers {
            consensus: client.handler(),
            bulk: client.handler(),
            store: client.handler(),
            control: client.handler(),
        };
        hub.start_node(id, handlers);
        (id, client)
    }));
    let start = Instant::now();
    let result = clients[&from].inner.groups.propose(SHARD, Bytes::new()).await;
    (result, start.elapsed().as_secs(), leader.attempts.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true)]
async fn command_waits_for_its_outcome_while_the_leader_makes_progress() {
    for from in [LEADER, OTHER] {
        let outcome = propose(from, true, |_| (90, None)).await;
        assert!(matches!(outcome, (Ok(_), 90, 1)), "{outcome:?}");
        let outcome = propose(from, true, |_| (900, None)).await;
        assert!(matches!(outcome, (Err(_), 240, 1)), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn caller_limits_only_the_extra_time() {
    for from in [LEADER, OTHER] {
        for (limit, expected) in [(0, 20), (50, 50)] {
            let call = propose(from, true, |_| (90, None));
            let (result, seconds, _) = with_busy_wait_limit(Duration::from_secs(limit), call).await;
            assert!(result.is_err());
            assert_eq!(seconds, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hung_leader_gets_no_extra_time() {
    for (from, expected_attempts) in [(LEADER, 1), (OTHER, 4)] {
        let (result, seconds, attempts) = propose(from, false, |_| (90, None)).await;
        assert!(result.is_err());
        assert_eq!((seconds, attempts), (20, expected_attempts));
    }
}

#[tokio::test(start_paused = true)]
async fn overload_is_final_only_if_no_attempt_is_in_doubt() {
    for from in [LEADER, OTHER] {
        let (result, seconds, _) = propose(from, true, |_| (0, Some(GroupError::Overloaded))).await;
        assert!(seconds <= 20);
        let expected = StoreError::OVERLOADED;
        assert!(matches!(result, Err(StoreError::Unavailable(text)) if text == expected));
        let script = |attempt| match attempt {
            0 => (0, Some(GroupError::OutcomeUnknown)),
            1..40 => (0, Some(GroupError::Overloaded)),
            _ => (0, None),
        };
        propose(from, true, script).await.0.unwrap();
    }
}
