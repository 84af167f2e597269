//! Detects broken links between running nodes, and reports them as problems and in the readiness
//! state.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_cluster::{LocalNode, group_name};
use mailrook_cluster::GroupStatus;
use mailrook_net::ShutdownSignal;
use mailrook_store_api::{AccountDirectory, DirectoryCalls as _, meta::meta_query};
use mailrook_store_client::ShardClient;
use mailrook_transport::{ClusterNetwork, LinkRoute, LinkState};
use mailrook_types::{NodeId, ShardId};
use parking_lot::RwLock;

/// Interval between shard probes while a running node is unreachable, even through relays.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of concurrent shard probes.
const PROBES_MAX: usize = 32;

/// Reports this node's broken links to running nodes.
pub fn link_problems(store: &LocalNode) -> Vec<Finding> {
    let Some(peers) = &store.peers else {
        return Vec::new();
    };
    let name = |node: NodeId| peers.name(node.0);
    let own = name(store.network.node_id());
    let members = peers.members().into_iter();
    let problems = members.filter_map(|(node, peer)| {
        let effect = match store.network.route(node) {
            LinkRoute::Relayed(relay) => format!("Traffic is relayed through {}.", name(relay)),
            LinkRoute::OutOfRange(by) => format!("No node can relay the traffic, although {} can reach {peer}.", name(by)),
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

/// True if a replica reaches a majority of voters, but not its leader. The voters would have
/// replaced a dead leader, so other nodes can serve the group while this one cannot.
pub fn is_cut_off_from_leader(group: &GroupStatus, network: &dyn ClusterNetwork) -> bool {
    let own = network.node_id().0;
    let reaches = |node: u64| node == own || network.link_state(NodeId(node)) == LinkState::Up;
    group.leader.is_some_and(|leader| !reaches(leader)) && {
        let reached = group.voters.iter().filter(|voter| reaches(**voter));
        reached.count() > group.voters.len() / 2
    }
}

/// Probes all shards while a running node is unreachable, because that node may lead a shard with
/// no local replica. Stores the reason for a failed probe in `failure`.
pub async fn probe_shards(
    store: LocalNode,
    failure: Arc<RwLock<Option<String>>>,
    mut shutdown: ShutdownSignal,
) {
    let probing = async {
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let out_of_range = store.network.out_of_range_count(store.network.node_id());
            let is_busy =
                |shard| (store.node.group(shard)).is_some_and(|group| group.load().is_applying);
            let unreached =
                unreached_shard(out_of_range, &store.looking, &store.looking, is_busy).await;
            *failure.write() = unreached;
        }
    };
    tokio::select! {
        () = probing => {}
        () = shutdown.wait_for_request() => {}
    }
}

/// Returns the error of the first shard that does not respond, if any running node is unreachable.
/// The account directory is checked separately. A shard that `is_busy` applying its log is as slow on
/// every other node, and does not count.
async fn unreached_shard(
    out_of_range: Option<usize>,
    directory: &dyn AccountDirectory,
    client: &dyn ShardClient,
    is_busy: impl Fn(ShardId) -> bool,
) -> Option<String> {
    if out_of_range.unwrap_or(0) == 0 {
        return None;
    }
    let shards = directory.read(meta_query::shards()).await.ok()?;
    let shards: Vec<ShardId> = shards.into_iter().map(|(shard, _)| shard).collect();
    let is_busy = &is_busy;
    let probe = |shard: ShardId| async move {
        let answer = client.log_time(shard).await;
        if is_busy(shard) {
            return Ok(());
        }
        (answer.map(drop))
            .map_err(|error| format!("{} does not respond: {error}", group_name(shard)))
    };
    let probes = stream::iter(shards).map(Ok);
    probes.try_for_each_concurrent(PROBES_MAX, probe).await.err()
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::ready};
    use mailrook_store_api::{
        StoreError, StoreFuture,
        shard::{ShardAnswer, ShardCommand, ShardQuery, ShardReply},
    };
    use mailrook_store_memory::MemoryCluster;
    use mailrook_types::Timestamp;

    use super::*;

    /// A store in which every shard responds, except the given one.
    struct AllExcept(ShardId);

    impl ShardClient for AllExcept {
        fn shard_command(&self, _: ShardId, _: ShardCommand) -> StoreFuture<'_, ShardReply> {
            unreachable!("a probe changes nothing")
        }

        fn shard_query(&self, _: ShardId, _: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
            unreachable!("a probe reads no mail")
        }

        fn log_time(&self, group: ShardId) -> StoreFuture<'_, Timestamp> {
            let answer = (group != self.0).then_some(Timestamp(0));
            ready(answer.ok_or_else(|| StoreError::Unavailable("no route".to_owned()))).boxed()
        }
    }

    #[tokio::test]
    async fn busy_shard_does_not_fail_readiness() {
        let (directory, slow) = (MemoryCluster::new(), AllExcept(ShardId(1)));
        let is_busy = |shard| shard == ShardId(1);
        assert_eq!(unreached_shard(Some(1), &directory, &slow, is_busy).await, None);
    }

    #[tokio::test]
    async fn a_shard_is_named_only_while_a_node_is_out_of_range() {
        let directory = MemoryCluster::new();
        let (broken, working) = (AllExcept(ShardId(1)), AllExcept(ShardId::META));
        let idle = |_| false;
        let reason = unreached_shard(Some(1), &directory, &broken, idle).await.unwrap();
        assert!(reason.starts_with(&group_name(ShardId(1))), "{reason}");
        assert!(reason.contains("no route"), "{reason}");
        assert_eq!(unreached_shard(Some(1), &directory, &working, idle).await, None);
        assert_eq!(unreached_shard(Some(0), &directory, &broken, idle).await, None);
        assert_eq!(unreached_shard(None, &directory, &broken, idle).await, None);
    }
}
