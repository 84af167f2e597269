//! Readiness of the running server, both in general and for new clients.

use std::{
    collections::BTreeMap,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use futures::future::{BoxFuture, FutureExt};
use mailrook_admin_api::{ServerHealth, list_shards};
use mailrook_admin_cluster::group_name;
use mailrook_admin_types::metrics::MetricsPage;
use mailrook_cluster::{GroupStatus, RaftRole};
use mailrook_health::{fetch_reports, has_healthy_substitute, is_cut_off_from_leader};
use mailrook_types::ShardId;
use mailrook_web::{HealthSource, Readiness};
use murder_proxy_sessions::{SHED_SERVICES, shed_clients_while_cut_off};
use tokio::time::sleep;

use super::running_server::RunningServer;

/// Reason reported by the readiness probe while the server is shutting down.
const STOPPING: &str = "stopping";

/// Reason reported by the readiness probe on a witness, which never accepts clients.
const WITNESS: &str = "a witness serves no clients";

/// Time without a response from the directory after which a node that reaches too few peers counts
/// as partitioned. The directory is queried twice a second, and silent nodes are detected after 1.5
/// seconds.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);

/// Reason reported by the readiness probe while a degraded node sends new clients elsewhere.
const DEGRADED: &str = "degraded: `mailrook status` shows the cause";

/// Interval between decisions whether to send clients elsewhere.
const SHEDDING_INTERVAL: Duration = Duration::from_secs(1);

/// Services whose clients a load balancer can send to another node.
const CLIENT_SERVICES: &str = "smtp submission submissions imap imaps pop3 pop3s managesieve https";

impl RunningServer {
    /// Fails the readiness probe while this node is degraded, unless no healthy node takes clients:
    /// slow service is better than none. Never returns.
    pub(super) async fn shed_clients_while_degraded(&self) {
        loop {
            sleep(SHEDDING_INTERVAL).await;
            let sheds = self.should_shed_clients().await;
            self.sheds_clients.store(sheds, Ordering::Release);
        }
    }

    /// Disconnects mail clients while this node is partitioned. Never returns.
    pub(super) async fn shed_clients_while_partitioned(&self) {
        let limiters = SHED_SERVICES.iter().filter_map(|service| self.listeners.limiter(service));
        let limiters = Vec::from_iter(limiters);
        let registry = self.acceptors.mail_access_server.registry();
        shed_clients_while_cut_off(|| self.is_cut_off(), limiters, registry).await;
    }

    async fn should_shed_clients(&self) -> bool {
        let degraded = (self.local_node()).filter(|store| store.node.health().degraded.is_some());
        let Some(store) = degraded else {
            return false;
        };
        let reports = fetch_reports(Some(&store)).await;
        has_healthy_substitute(&self.client_services(), &reports)
    }

    /// Services for which this node can take the clients of a degraded one.
    pub(super) fn ready_services(&self) -> Vec<String> {
        let health = self.local_node().map(|store| store.node.health());
        let is_healthy = health.is_some_and(|it| it.degraded.is_none() && it.stalled().is_none());
        match is_healthy && self.readiness() == Readiness::Ready {
            true => self.client_services(),
            false => Vec::new(),
        }
    }

    fn client_services(&self) -> Vec<String> {
        let services = CLIENT_SERVICES.split(' ');
        services.filter(|service| self.listeners.listens(service)).map(str::to_owned).collect()
    }

    /// Reasons why the server is not ready; empty if it is. A drained node still serves any client
    /// that connects.
    pub fn not_ready_because(&self) -> Vec<String> {
        match self.readiness() {
            Readiness::Leaving(STOPPING) => vec![STOPPING.to_owned()],
            Readiness::Ready | Readiness::Leaving(_) => Vec::new(),
            Readiness::NotReady(reasons) => reasons,
        }
    }

    /// Returns the node's health, for failover tools that move a virtual IP address between nodes.
    pub fn health(&self) -> ServerHealth {
        let readiness = self.readiness();
        let stops = readiness == Readiness::Leaving(STOPPING) || self.config.read().cluster.witness;
        let not_ready_because = match readiness {
            Readiness::Ready => Vec::new(),
            Readiness::Leaving(why) => vec![why.to_owned()],
            Readiness::NotReady(reasons) => reasons,
        };
        let mut not_synced_because = self.not_ready_because();
        not_synced_because.extend(self.sync_obstacle());
        ServerHealth {
            ready: not_ready_because.is_empty(),
            usable: !stops && !self.is_cut_off(),
            not_synced_because,
            not_ready_because,
        }
    }

    /// True if this node may be on the minority side of a partition: the directory is unreachable,
    /// and the unreachable nodes may be continuing without it. False if those nodes are down,
    /// because no other node could then serve clients better, and on a primary, which needs none.
    fn is_cut_off(&self) -> bool {
        let store = self.store.read().clone().filter(|store| !store.node.is_primary());
        let cluster = store.as_ref().and_then(|store| store.cluster.as_ref());
        cluster.is_some_and(|cluster| {
            cluster.reached.silent_for() > CUT_OFF_AFTER && cluster.peers.may_go_on_without_this()
        })
    }

    /// Reasons why the store is unavailable.
    fn store_troubles(&self) -> Vec<String> {
        let Some(store) = self.store.read().clone() else {
            return vec!["the store is closed".to_owned()];
        };
        let now = Instant::now();
        let waits = |group: &GroupStatus| match &group.role {
            RaftRole::Stopped { .. } => None,
            _ => {
                let is_cut_off = is_cut_off_from_leader(group, &*store.network);
                let is_led = group.leader.is_some() && !is_cut_off;
                let is_late = self.leaderless.look(group.shard, is_led, now);
                let name = || group_name(group.shard);
                is_late.then(|| match is_cut_off {
                    true => format!("the leader of {} cannot be reached", name()),
                    false => format!("{} has no leader", name()),
                })
            }
        };
        let status = store.node.status();
        let stopped = status.groups.iter().filter_map(|group| match &group.role {
            RaftRole::Stopped { cause } => Some((group.shard, cause.as_str())),
            _ => None,
        });
        let own = describe_stopped(stopped).into_iter();
        let own = own.chain(status.groups.iter().filter_map(waits));
        // Sessions survive a slow disk, but not one that has stalled.
        let stall = (store.node.health().stalled())
            .filter(|_| self.sheds_clients.load(Ordering::Acquire))
            .map(|(operation, _)| format!("degraded: stalled {operation}"));
        // A node with few or no replicas also depends on the other nodes.
        let cluster = store.cluster.as_ref();
        own.chain(cluster.and_then(|cluster| cluster.reached.trouble()))
            .chain(self.unreached_shard.read().clone())
            .chain(stall)
            .collect()
    }
}

/// Describes stopped replicas, once for each cause.
fn describe_stopped<'a>(stopped: impl Iterator<Item = (ShardId, &'a str)>) -> Vec<String> {
    let mut by_cause: BTreeMap<&str, Vec<ShardId>> = BTreeMap::new();
    for (shard, cause) in stopped {
        by_cause.entry(cause).or_default().push(shard);
    }
    let describe = |(cause, shards): (&str, Vec<ShardId>)| match shards.as_slice() {
        [shard] => format!("{} is stopped: {cause}", group_name(*shard)),
        _ => format!("{} are stopped: {cause}", list_shards(&shards)),
    };
    by_cause.into_iter().map(describe).collect()
}

impl HealthSource for RunningServer {
    fn readiness(&self) -> Readiness {
        if self.stopping.load(Ordering::Acquire) {
            return Readiness::Leaving(STOPPING);
        }
        let troubles = self.store_troubles();
        let is_witness = self.config.read().cluster.witness;
        match (troubles.is_empty(), *self.client_drain.read()) {
            (false, _) => Readiness::NotReady(troubles),
            (true, _) if is_witness => Readiness::Leaving(WITNESS),
            (true, Some(_)) => Readiness::Leaving("draining"),
            (true, None) if self.sheds_clients.load(Ordering::Acquire) => {
                Readiness::Leaving(DEGRADED)
            }
            (true, None) => Readiness::Ready,
        }
    }

    /// Lists the operations that the server refuses. Writes are refused if the disk is full and
    /// leadership could not pass to a node with space.
    fn refuses(&self) -> Vec<String> {
        let status = self.store.read().clone().map(|store| store.node.status());
        let leads = |group: &GroupStatus| group.role == RaftRole::Leader;
        let full = status.filter(|status| status.disk_full && status.groups.iter().any(leads));
        let words = full.map(|status| {
            let megabytes = status.disk_free_bytes / 1_000_000;
            format!("new mail is refused because the disk is full: {megabytes} MB free")
        });
        words.into_iter().collect()
    }

    fn listens(&self, service: &str) -> bool {
        self.listeners.listens(service)
    }

    fn sync_obstacle(&self) -> Option<String> {
        self.rolling_update.sync_obstacle()
    }

    fn stop_obstacle(&self) -> BoxFuture<'_, Option<String>> {
        async { self.rolling_update.check_safe_to_stop(self).await.err() }.boxed()
    }

    fn metrics(&self) -> BoxFuture<'_, String> {
        async {
            let mut page = MetricsPage::default();
            self.add_figures(&mut page);
            let store = self.local_node();
            let mut health = MetricsPage::default();
            if let Some(store) = store {
                let queue = self.queue.add(&mut page, &store);
                futures::join!(queue, self.health_metrics.add(&mut health, self));
            }
            page.into_text() + health.into_text().as_str()
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_that_stopped_for_one_cause_are_reported_once() {
        let stopped = [(1, "old copy"), (2, "damage"), (3, "old copy")];
        let lines = describe_stopped(stopped.into_iter().map(|(id, why)| (ShardId(id), why)));
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[1].ends_with("3 are stopped: old copy"), "{lines:?}");
    }
}
