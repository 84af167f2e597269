//! Broken links between running nodes, as problems and as reasons not to be ready.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_cluster::GroupStatus;
use mailrook_net::ShutdownSignal;
use mailrook_store_api::{
    AccountDirectory,
    meta::{MetaAnswer, MetaQuery},
};
use mailrook_store_client::{ShardClient, StoreClient};
use mailrook_transport::{ClusterNetwork, LinkRoute, LinkState};
use mailrook_types::{NodeId, ShardId};

use super::{cluster::group_name, running_server::RunningServer, store::StoreServices};

/// Interval between probes of the shards while a node is out of range.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Shards that are probed at once.
const PROBES_MAX: usize = 32;

/// Problems for this node's broken links to nodes that are running.
pub fn link_problems(store: &StoreServices) -> Vec<Finding> {
    let Some(others) = &store.others else {
        return Vec::new();
    };
    let name = |node: NodeId| others.neighbours.name(node.0);
    let own = name(store.network.node_id());
    let members = others.neighbours.members().into_iter();
    let problems = members.filter_map(|(node, peer)| {
        let effect = match store.network.route(node) {
            LinkRoute::Relayed(relay) => format!("Traffic is relayed through {}.", name(relay)),
            LinkRoute::OutOfRange(by) => format!("No node can relay, although {} reaches {peer}.", name(by)),
            LinkRoute::Direct | LinkRoute::Unreached => return None,
        };
        let found = format!("The link from {own} to {peer} is down. {effect}");
        let advice = format!(
            "Both nodes are running: check routes and firewalls between them. The log of {own} has the connection error."
        );
        let finding = Finding::new(Severity::Warning, "node", &own, found).with_advice(advice);
        Some(finding.in_subsystem(Subsystem::Replica))
    });
    problems.collect()
}

/// True if a replica reaches most voters but not its leader. They would have replaced a dead one, so other nodes
/// can serve the group and this one cannot.
pub fn is_cut_off_from_leader(group: &GroupStatus, network: &dyn ClusterNetwork) -> bool {
    let own = network.node_id().0;
    let reaches = |node: u64| node == own || network.link_state(NodeId(node)) == LinkState::Up;
    group.leader.is_some_and(|leader| !reaches(leader)) && {
        let reached = group.voters.iter().filter(|voter| reaches(**voter));
        reached.count() > group.voters.len() / 2
    }
}

/// Probes all shards while a running node is out of range: it may lead one that has no replica here.
pub async fn probe_shards(running: Arc<RunningServer>, mut shutdown: ShutdownSignal) {
    let probing = async {
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let Some(store) = running.store.read().clone() else {
                return;
            };
            let out_of_range = store.network.out_of_range_count(store.network.node_id());
            let unreached = match out_of_range {
                None | Some(0) => None,
                Some(_) => unreached_shard(&store.looking).await,
            };
            *running.unreached_shard.write() = unreached;
        }
    };
    tokio::select! {
        () = probing => {}
        () = shutdown.wait_for_request() => {}
    }
}

/// Reason why the first failing shard does not answer. The directory has a check of its own.
async fn unreached_shard(client: &StoreClient) -> Option<String> {
    let Ok(MetaAnswer::Shards(shards)) = client.query(MetaQuery::Shards).await else {
        return None;
    };
    let shards: Vec<ShardId> = shards.into_iter().map(|(shard, _)| shard).collect();
    let probe = |shard: ShardId| async move {
        let answer = client.log_time(shard).await;
        (answer.map(drop))
            .map_err(|error| format!("{} does not answer: {error}", group_name(shard)))
    };
    let probes = stream::iter(shards).map(Ok);
    probes
        .try_for_each_concurrent(PROBES_MAX, probe)
        .await
        .err()
}
