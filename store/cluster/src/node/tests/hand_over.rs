//! Tests of leaderships that a node transfers because it should not lead.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use super::test_cluster::{Cluster, ONE, TIMEOUT, wait_for_new_leader};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn running_leadership_transfer_is_not_started_twice() {
    let cluster = Cluster::with_three_replicas(|options| options.disk_reserve_bytes = 1000).await;
    let leader = cluster.leader(ONE).await;
    let can_lead_requests = || cluster.peer_requests.can_lead_requests.load(Ordering::Relaxed);
    cluster.peer_requests.drops_transfers.store(true, Ordering::Relaxed);
    let started_at = Instant::now();
    cluster.set_free_bytes(leader, 500);
    let mut before_first_request = started_at;
    loop {
        let now = Instant::now();
        if can_lead_requests() > 0 {
            break;
        }
        before_first_request = now;
        assert!(started_at.elapsed() < TIMEOUT, "nobody is asked");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    // The time is shorter than the limit after which the node gives up.
    tokio::time::sleep(Duration::from_millis(4500)).await;
    let asked = can_lead_requests();
    // If the test wakes late, the node may have given up after five seconds and started again.
    let transfers = 1 + before_first_request.elapsed().as_secs() / 5;
    assert!(asked <= 2 * transfers, "{asked} were asked");
    cluster.peer_requests.drops_transfers.store(false, Ordering::Relaxed);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn a_witness_with_the_longest_log_leads_until_another_voter_has_it() {
    let mut cluster = Cluster::with_three_replicas(|_| {}).await;
    let east = cluster.leader(ONE).await;
    let witness = cluster.other_than(east);
    let others = cluster.ids().into_iter();
    let west = others.filter(|id| ![east, witness].contains(id)).max().unwrap();
    cluster.stop(witness).await;
    cluster.change_options = |options| options.is_witness = true;
    cluster.start(witness).await;
    cluster.change_options = |_| {};
    cluster.stop(west).await;
    cluster.put(ONE, 1, b"on east and the witness").await;
    wait_for_new_leader(&cluster, witness).await;
    let refused = cluster.nodes[&east].transfer_leader(ONE, witness).await;
    assert!(refused.is_err(), "a witness accepts no transfer");
    cluster.crash(east);
    cluster.start(west).await;
    // Only the witness can win the election.
    cluster.wait_for_value(ONE, 1, b"on east and the witness").await;
    wait_for_new_leader(&cluster, witness).await;
    assert_eq!(cluster.leader(ONE).await, west);
    for id in [witness, west] {
        cluster.stop(id).await;
    }
}
