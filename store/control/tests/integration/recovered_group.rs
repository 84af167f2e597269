//! Registration of a node that has recovered a group, while the directory already answers.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{path::Path, sync::Arc, time::Duration};

use mailrook_cluster::{CommitPosition, Node, NodeOptions, QuorumRecovery};
use mailrook_control::{ClusterController, MemberList, QuorumRecoveredGroups};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, meta::meta_query};
use mailrook_store_client::{
    StoreClient, StoreClientDependencies, StoreClientOptions, state_machine_factory,
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_network::MemoryNetworkHub;
use mailrook_test_wait::eventually;
use mailrook_transport::{ClusterNetwork, RequestHandlers};
use mailrook_types::{NodeId, ShardId};

use crate::simulation::boot::{Known, Nobody, credentials, member};

const TIMEOUT: Duration = Duration::from_secs(120);
const SHARD: ShardId = ShardId(1);
const SURVIVOR: NodeId = NodeId(1);
const LOST: NodeId = NodeId(2);

async fn start(hub: &MemoryNetworkHub, dir: &Path, id: NodeId, known: &[NodeId]) -> Arc<Node> {
    let options = NodeOptions {
        disk_reserve_bytes: 0,
        network: Some(Arc::new(hub.network_of(id))),
        known_nodes: known.to_vec(),
        ..NodeOptions::new(dir)
    };
    let node = Node::open(options, state_machine_factory()).await.unwrap();
    let (consensus, bulk) = (node.consensus_handler(), node.bulk_handler());
    let (store, control) = (Arc::new(Nobody), Arc::new(Nobody));
    hub.start_node(id, RequestHandlers { consensus, bulk, store, control });
    Arc::new(node)
}

/// Leaves a replica in `dir` that was one of two voters, and is recovered.
async fn recover_from_two_voters(hub: &MemoryNetworkHub, dir: &Path) {
    let lost_dir = tempfile::tempdir().unwrap();
    for (dir, id) in [(dir, SURVIVOR), (lost_dir.path(), LOST)] {
        Node::create_joining_node(dir, 1, id).unwrap();
    }
    let survivor = start(hub, dir, SURVIVOR, &[]).await;
    let lost = start(hub, lost_dir.path(), LOST, &[]).await;
    survivor.create_group(SHARD).await.unwrap();
    lost.add_replica(SHARD, CommitPosition::default()).await.unwrap();
    survivor.add_learner(SHARD, LOST).await.unwrap();
    survivor.change_voters(SHARD, [SURVIVOR, LOST].into()).await.unwrap();
    for node in [survivor, lost] {
        hub.stop_node(node.node_id());
        node.shutdown().await;
    }
    eventually(TIMEOUT, "a closed node", async || {
        let Ok(recovery) = QuorumRecovery::open(dir) else { return false };
        recovery.recover(SHARD, None).unwrap();
        recovery.close();
        true
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_is_recorded_although_the_election_is_late() {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let hub = MemoryNetworkHub::default();
    recover_from_two_voters(&hub, dir.path()).await;
    let recovered = QuorumRecoveredGroups::open(cluster.path()).unwrap();
    recovered.add(&[SHARD]).unwrap();

    // The node waits for the lost one before it elects itself.
    let node = start(&hub, dir.path(), SURVIVOR, &[LOST]).await;
    let store = Arc::new(MemoryCluster::new());
    let network: Arc<dyn ClusterNetwork> = Arc::new(hub.network_of(SURVIVOR));
    let reach = StoreClientDependencies {
        replicas: Arc::clone(&node) as _,
        network: Arc::clone(&network),
        peers: Arc::new(Vec::new()),
    };
    let controller = ClusterController {
        node: Arc::downgrade(&node),
        directory: Arc::clone(&store) as _,
        settings: Arc::clone(&store) as _,
        shards: Arc::new(StoreClient::new(reach, [0; 16], StoreClientOptions::default())),
        network,
        addresses: Arc::new(Known),
        member_list: Arc::new(MemberList::open(cluster.path().join("nodes"), SURVIVOR).unwrap()),
        credentials: Arc::new(credentials(cluster.path(), SURVIVOR)),
        recovered_groups: Arc::new(recovered),
        control_service: Arc::default(),
        node_config: member(SURVIVOR),
        move_metrics: Arc::default(),
    };
    let controller = controller.start();
    let mark = cluster.path().join("recovered");
    eventually(TIMEOUT, "the end of the mark", async || !mark.exists()).await;
    controller.abort();
    node.shutdown().await;

    let directory: &dyn AccountDirectory = &*store;
    let placement = directory.read(meta_query::placement(Some(SHARD))).await.unwrap();
    assert_eq!(placement[0].replicas, [SURVIVOR]);
}
