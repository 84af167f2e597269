//! Exchange of connection counts between nodes through the table
//! [`CONNECTION_COUNTS`], so that an address or
//! user cannot exceed its limit by spreading connections over several nodes.
//!
//! The limiters decide in memory. While clients are connecting, a node reads the other nodes'
//! counts once a second, and publishes its own only for addresses and users at an eighth of their
//! limit or more. Counts are republished every few seconds. The counts of an unreachable node are
//! dropped at once, because its clients move to the other nodes. A partitioned node limits only its
//! own connections.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use mailrook_net::{ConnectionLimiter, ProcessReachability, ShutdownSignal, UserSessionLimiter};
use mailrook_shared_state::{ClusterBroadcast, table_ids::CONNECTION_COUNTS};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tracing::debug;

/// Interval at which nodes exchange connection counts. Including the reader's interval, a
/// connection is counted on all nodes within two seconds.
const EXCHANGE_EVERY: Duration = Duration::from_secs(1);
/// Number of connection count exchanges to run after a client connects, because clients arrive in
/// bursts.
const EXCHANGES_AFTER_CLIENT: u32 = 10;
/// Interval at which unchanged connection counts are republished. Other nodes trust them for ten
/// seconds.
const REPEAT_EVERY: Duration = Duration::from_secs(4);
/// Timeout for withdrawing this node's connection counts at shutdown. If that fails, they expire
/// after ten seconds.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(2);
/// Lifetime of a node's row of connection counts; no other node trusts it for longer.
const ROW_LIFETIME: Duration = Duration::from_secs(10);
/// A connection count is published once it reaches the connection limit divided by this number.
/// Eight nodes that each stay below the threshold cannot exceed the limit together.
const TOLD_DIVISOR: usize = 8;
/// Minimum connection count to publish; a single connection is never published.
const TOLD_MIN: usize = 2;
/// Maximum number of addresses per service, and of users, to publish. Those with the most
/// connections are chosen.
const TOLD_MAX: usize = 1_000;

/// Task that exchanges this node's connection counts with the other nodes.
pub struct ConnectionCountExchange {
    node: NodeId,
    services: BTreeMap<&'static str, Arc<ConnectionLimiter>>,
    users: Arc<UserSessionLimiter>,
    broadcast: ClusterBroadcast,
    /// Last published counts, and the time of publication.
    told: Option<(Instant, CountsRow)>,
    /// True from just before the first count is published until all counts are withdrawn.
    has_told: bool,
}

/// Connection counts of one node, stored as JSON so that newer versions can add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct CountsRow {
    node: u64,
    /// Connections by service and address.
    services: BTreeMap<String, Vec<(IpAddr, usize)>>,
    /// Sessions by account.
    users: Vec<(AccountId, usize)>,
}

impl CountsRow {
    fn is_empty(&self) -> bool {
        self.services.is_empty() && self.users.is_empty()
    }
}

impl ConnectionCountExchange {
    /// Creates the exchange for these services of `node`. Another node's counts apply only while it
    /// is reachable.
    pub fn new(
        node: NodeId,
        services: BTreeMap<&'static str, Arc<ConnectionLimiter>>,
        users: Arc<UserSessionLimiter>,
        is_reached: ProcessReachability,
        shared: Arc<dyn SharedTables>,
    ) -> ConnectionCountExchange {
        for limiter in services.values() {
            limiter.set_reachability(Arc::clone(&is_reached));
        }
        users.set_reachability(is_reached);
        ConnectionCountExchange {
            node,
            services,
            users,
            broadcast: ClusterBroadcast::new(shared, CONNECTION_COUNTS, ROW_LIFETIME),
            told: None,
            has_told: false,
        }
    }

    /// Exchanges counts until the server stops, then withdraws this node's counts, because its
    /// clients move to the other nodes. Clients never wait for the exchange.
    pub fn run(self, shutdown: ShutdownSignal) -> BoxFuture<'static, ()> {
        Box::pin(self.run_unboxed(shutdown))
    }

    async fn run_unboxed(mut self, mut shutdown: ShutdownSignal) {
        tokio::select! {
            () = self.exchange_regularly() => {}
            () = shutdown.wait_for_request() => {}
        }
        if !matches!(timeout(WITHDRAWN_WITHIN, self.withdraw()).await, Ok(Ok(()))) {
            debug!("connection counts could not be withdrawn from the other nodes");
        }
    }

    async fn withdraw(&mut self) -> Result<(), StoreError> {
        if self.has_told {
            self.publish(&CountsRow { node: self.node.0, ..CountsRow::default() }).await?;
        }
        Ok(())
    }

    async fn publish(&mut self, counts: &CountsRow) -> Result<(), StoreError> {
        self.has_told |= !counts.is_empty();
        let row = serde_json::json!(counts).to_string().into_bytes();
        self.broadcast.publish(row).await?;
        self.has_told = !counts.is_empty();
        Ok(())
    }

    async fn exchange_regularly(&mut self) {
        let (mut admitted, mut left) = (0, 0);
        loop {
            let limiters = self.services.values();
            let total: u64 = limiters.map(|limiter| limiter.totals().admitted).sum();
            if total != admitted {
                (admitted, left) = (total, EXCHANGES_AFTER_CLIENT);
            }
            // Published counts must be refreshed, or the other nodes expire them.
            if left > 0 || self.told.is_some() {
                left = left.saturating_sub(1);
                if let Err(error) = self.exchange().await {
                    debug!(%error, "cannot exchange connection counts with other nodes: limits count only this node");
                }
            }
            sleep(EXCHANGE_EVERY).await;
        }
    }

    async fn exchange(&mut self) -> Result<(), StoreError> {
        let counts = self.counts();
        let is_known = match &self.told {
            Some((at, told)) => *told == counts && at.elapsed() < REPEAT_EVERY,
            None => counts.is_empty(),
        };
        if !is_known {
            self.publish(&counts).await?;
            self.told = (!counts.is_empty()).then(|| (Instant::now(), counts));
        }
        for row in self.broadcast.receive().await? {
            self.apply(&row);
        }
        Ok(())
    }

    /// Returns the connection counts to publish to the other nodes.
    fn counts(&self) -> CountsRow {
        let from = |limit: usize| (limit / TOLD_DIVISOR).max(TOLD_MIN);
        let services = self.services.iter().filter_map(|(service, limiter)| {
            let limit = limiter.limits().connections_per_address_cluster_max?;
            let busiest = limiter.busiest_addresses(from(limit), TOLD_MAX);
            (!busiest.is_empty()).then(|| ((*service).to_owned(), busiest))
        });
        CountsRow {
            node: self.node.0,
            services: services.collect(),
            users: self.users.busiest_users(from(self.users.sessions_max()), TOLD_MAX),
        }
    }

    fn apply(&self, row: &[u8]) {
        let Ok(mut counts) = serde_json::from_slice::<CountsRow>(row) else {
            return;
        };
        for (service, limiter) in &self.services {
            let busiest = counts.services.remove(*service).unwrap_or_default();
            limiter.set_remote_counts(counts.node, busiest);
        }
        self.users.set_remote_counts(counts.node, counts.users);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use mailrook_net::{ConnectionLimits, ConnectionPermit, ShutdownTrigger, UserSessionPermit};
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const USER: AccountId = AccountId(7);

    struct Front {
        limiter: Arc<ConnectionLimiter>,
        users: Arc<UserSessionLimiter>,
        exchange: ConnectionCountExchange,
        process: MemoryCluster,
        /// Node that is not reached.
        lost: Arc<AtomicU64>,
    }

    fn front(cluster: &MemoryCluster, id: u64) -> Front {
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            connections_per_address_cluster_max: Some(10),
            ..ConnectionLimits::default()
        });
        let users = UserSessionLimiter::new(6, Vec::new());
        let process = cluster.connect_process();
        let lost = Arc::new(AtomicU64::new(0));
        let gone = Arc::clone(&lost);
        let exchange = ConnectionCountExchange::new(
            NodeId(id),
            BTreeMap::from([("imaps", Arc::clone(&limiter))]),
            Arc::clone(&users),
            Arc::new(move |node| node != gone.load(Ordering::Relaxed)),
            Arc::new(process.clone()),
        );
        Front { limiter, users, exchange, process, lost }
    }

    impl Front {
        /// Opens connections of the client until one is refused.
        fn connections(&self) -> Vec<ConnectionPermit> {
            std::iter::from_fn(|| self.limiter.admit(Some(CLIENT)).ok()).collect()
        }

        /// Logs in as the user until that is refused.
        fn sessions(&self) -> Vec<UserSessionPermit> {
            std::iter::from_fn(|| self.users.admit(USER, Some(CLIENT))).collect()
        }
    }

    #[tokio::test]
    async fn nobody_has_more_by_spreading_over_nodes() {
        let cluster = MemoryCluster::new();
        let (mut first, mut second) = (front(&cluster, 1), front(&cluster, 2));
        let (mut held, sessions) = (first.connections(), first.sessions());
        assert_eq!((held.len(), sessions.len()), (10, 6));
        first.exchange.exchange().await.unwrap();
        second.exchange.exchange().await.unwrap();
        assert_eq!((second.connections().len(), second.sessions().len()), (0, 0));
        let other = Some([192, 0, 2, 2].into());
        assert!(second.limiter.admit(other).is_ok());
        assert!(second.users.admit(AccountId(8), other).is_some());

        // Those that are closed there may be opened here.
        held.truncate(7);
        first.exchange.exchange().await.unwrap();
        second.exchange.exchange().await.unwrap();
        assert_eq!(second.connections().len(), 3);
        drop((held, sessions));
        first.exchange.exchange().await.unwrap();
        second.exchange.exchange().await.unwrap();
        assert_eq!((second.connections().len(), second.sessions().len()), (10, 6));
    }

    #[tokio::test]
    async fn clients_of_a_node_that_died_are_let_in_at_once() {
        let cluster = MemoryCluster::new();
        let (mut first, mut second) = (front(&cluster, 1), front(&cluster, 2));
        let _held = (first.connections(), first.sessions());
        first.exchange.exchange().await.unwrap();
        second.exchange.exchange().await.unwrap();
        assert!(second.connections().is_empty());
        second.lost.store(1, Ordering::Relaxed);
        assert_eq!((second.connections().len(), second.sessions().len()), (10, 6));
    }

    #[tokio::test]
    async fn clients_of_a_node_that_stops_are_let_in_at_once() {
        let cluster = MemoryCluster::new();
        let (mut first, mut second) = (front(&cluster, 1), front(&cluster, 2));
        let _held = (first.connections(), first.sessions());
        first.exchange.exchange().await.unwrap();
        second.exchange.exchange().await.unwrap();
        assert!(second.connections().is_empty());
        let (trigger, shutdown) = ShutdownTrigger::new();
        trigger.shut_down();
        first.exchange.run(shutdown).await;
        second.exchange.exchange().await.unwrap();
        assert_eq!((second.connections().len(), second.sessions().len()), (10, 6));
    }

    #[tokio::test]
    async fn without_the_table_each_counts_its_own() {
        let cluster = MemoryCluster::new();
        let (mut first, mut second) = (front(&cluster, 1), front(&cluster, 2));
        first.process.set_reachable(false);
        let _held = first.connections();
        assert!(first.exchange.exchange().await.is_err());
        second.exchange.exchange().await.unwrap();
        assert_eq!(second.connections().len(), 10);
        first.process.set_reachable(true);
        first.exchange.exchange().await.unwrap();
        second.exchange.exchange().await.unwrap();
        assert!(second.connections().is_empty());
    }

    /// Rows in the cluster's log cost disk space on every node.
    #[tokio::test]
    async fn ordinary_clients_are_nobody_s_news() {
        let cluster = MemoryCluster::new();
        let mut first = front(&cluster, 1);
        let held: Vec<_> = (0..5_000_u32)
            .map(|n| {
                let client = Some(IpAddr::from(n.to_be_bytes()));
                let user = first.users.admit(AccountId(u64::from(n)), client);
                (first.limiter.admit(client), user)
            })
            .collect();
        first.exchange.exchange().await.unwrap();
        let shared: &dyn SharedTables = &cluster;
        let rows = shared.scan(CONNECTION_COUNTS, Vec::new(), 10).await;
        assert!(rows.unwrap().is_empty());
        drop(held);
    }

    #[test]
    fn a_newer_program_s_row_is_read_as_far_as_it_is_known() {
        let row = r#"{"node":2,"services":{"imaps":[["192.0.2.1",9]],"jmap":[]},"users":[[7,6]],"devices":3}"#;
        let hears = front(&MemoryCluster::new(), 1);
        hears.exchange.apply(row.as_bytes());
        hears.exchange.apply(b"\xff");
        assert_eq!((hears.connections().len(), hears.sessions().len()), (1, 0));
    }
}
