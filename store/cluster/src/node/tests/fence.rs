//! Tests of a node about which others know more than it does itself.

use std::time::Duration;

use mailrook_types::NodeId;
use tokio::{runtime::Handle, time::Instant};

use super::{
    machine::command,
    slow_clock::SlowClock,
    test_cluster::{Cluster, ONE, TIMEOUT},
};
use crate::{CommitPosition, GroupError, RaftRole};

/// Node that joins, and follows without a vote.
const JOINED: NodeId = NodeId(1);

/// Starts a node that is the only voter, and another one.
async fn two() -> (Cluster, NodeId) {
    let cluster = Cluster::new(1, |options| options.known_nodes = vec![JOINED]).await;
    let voter = cluster.leader(ONE).await;
    assert_ne!(voter, JOINED);
    cluster.put(ONE, 1, b"before").await;
    (cluster, voter)
}

#[tokio::test]
#[ignore = "needs --system"]
async fn sole_voter_waits_for_contact_but_not_with_a_dead_node() {
    let (mut cluster, voter) = two().await;
    for id in [voter, JOINED] {
        cluster.stop(id).await;
    }
    cluster.change_options = |options| {
        options.known_nodes = vec![JOINED];
        // For the test's clock.
        options.runtime = Some(Handle::current());
    };
    // The node may have an outdated data directory, which the other one would refuse.
    let clock = SlowClock::start();
    let started_at = Instant::now();
    cluster.start(voter).await;
    let group = cluster.group(voter, ONE);
    while started_at.elapsed() < Duration::from_secs(3) {
        assert_ne!(group.status().role, RaftRole::Leader, "too soon");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(group.propose(command(2, b"too soon")).await.is_err());
    assert!(group.read_barrier().await.is_err());
    drop((group, clock));
    // The other node is dead.
    cluster.put(ONE, 2, b"alone").await;
    assert!(started_at.elapsed() < TIMEOUT);

    cluster.stop(voter).await;
    cluster.start(JOINED).await;
    let _clock = SlowClock::start();
    let started_at = Instant::now();
    cluster.start(voter).await;
    cluster.put(ONE, 3, b"together").await;
    let waited = started_at.elapsed();
    assert!(waited < Duration::from_secs(3), "{waited:?}");
    for id in [voter, JOINED] {
        cluster.stop(id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_node_serves_nothing() {
    let (mut cluster, voter) = two().await;
    let path = cluster.path(voter).join("groups");
    let before = std::fs::read_dir(&path).unwrap().count();
    cluster.nodes[&voter].fence("it is an old copy");
    let group = cluster.group(voter, ONE);
    let stopped = |result| {
        assert!(
            matches!(&result, Err(GroupError::Stopped { cause }) if cause.contains("old copy")),
            "{result:?}"
        );
    };
    stopped(group.read_barrier().await);
    stopped(group.propose(command(2, b"late")).await.map(drop));
    stopped(group.visit_state(&mut |_, _| {}));
    let added = cluster.nodes[&voter]
        .add_replica(mailrook_types::ShardId(7), CommitPosition::default())
        .await;
    assert!(matches!(added, Err(GroupError::Refused { .. })));
    drop(group);
    assert_eq!(std::fs::read_dir(&path).unwrap().count(), before);
    // The directory is restored, in case it is the right one after all.
    cluster.crash(voter);
    cluster.start(voter).await;
    cluster.put(ONE, 2, b"after").await;
}
