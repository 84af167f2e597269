//! Status of a server whose store is not open yet: administrators and probes see what it waits for.

use std::sync::{Arc, OnceLock, Weak};

use futures::future::{BoxFuture, FutureExt};
use mailrook_admin_api::{ServerHealth, ServerStatus};
use mailrook_admin_cluster::{ClusterAdministration, ClusterPeers};
use mailrook_admin_server::ClusterHost;
use mailrook_admin_types::metrics::MetricsPage;
use mailrook_cluster::Node;
use mailrook_recovery::RecoveryAgent;
use mailrook_store_api::AccountDirectory;
use mailrook_web::{HealthSource, Readiness};
use parking_lot::Mutex;

use super::{early_listeners::EarlyListeners, running_server::RunningServer};

/// Reason reported by the readiness probe during the first phase of startup.
pub const OPENING: &str = "opening the store";

/// Status of a starting server.
pub struct StartupStatus {
    listeners: Arc<EarlyListeners>,
    known: Mutex<StartupProgress>,
    /// Agent of `mailrook recover`, which must answer while the store waits for a quorum.
    pub recovery: Arc<RecoveryAgent>,
}

/// Components of a starting server that are already available.
struct StartupProgress {
    waits_for: String,
    peers: Option<Arc<ClusterPeers>>,
    node: Weak<Node>,
    administration: Weak<ClusterAdministration>,
}

impl StartupStatus {
    /// Creates the status of a server that has bound its ports.
    pub fn new(listeners: Arc<EarlyListeners>, recovery: Arc<RecoveryAgent>) -> Arc<StartupStatus> {
        let known = StartupProgress {
            waits_for: OPENING.to_owned(),
            peers: None,
            node: Weak::new(),
            administration: Weak::new(),
        };
        Arc::new(StartupStatus { listeners, known: Mutex::new(known), recovery })
    }

    /// Sets the reason why the server is not ready yet.
    pub fn waits_for(&self, what: impl Into<String>) {
        self.known.lock().waits_for = what.into();
    }

    /// Includes the other nodes' state in the status, once connections to them are possible.
    pub fn set_peers(&self, peers: Arc<ClusterPeers>) {
        self.known.lock().peers = Some(peers);
    }

    /// Adds this node's storage back end to the status once its replicas are open.
    pub fn opened(&self, node: &Arc<Node>) {
        self.known.lock().node = Arc::downgrade(node);
    }

    /// Enables the commands that list and remove members, for as long as `administration` lives.
    pub fn set_administration(&self, administration: Weak<ClusterAdministration>) {
        self.known.lock().administration = administration;
    }

    /// Storage back end, if it is open.
    pub fn node(&self) -> Option<Arc<Node>> {
        self.known.lock().node.upgrade()
    }
}

impl mailrook_admin_server::StartupHost for StartupStatus {
    fn status(&self) -> ServerStatus {
        let known = self.known.lock();
        let node = known.node.upgrade().map(|node| node.status());
        let mut status = (self.listeners).status(vec![known.waits_for.clone()], node.as_ref());
        status.cluster_unreached =
            (known.peers.as_ref()).map(|peers| peers.look(known.waits_for.clone(), node.as_ref()));
        status.reported_problems = super::recovery::problems(&self.recovery);
        status
    }

    fn health(&self) -> ServerHealth {
        let known = self.known.lock();
        let peers = known.peers.as_ref();
        ServerHealth {
            ready: false,
            usable: !peers.is_some_and(|peers| peers.may_go_on_without_this()),
            not_ready_because: vec![known.waits_for.clone()],
            not_synced_because: vec![known.waits_for.clone()],
        }
    }

    fn cluster(&self) -> Option<(Arc<dyn ClusterHost>, Arc<dyn AccountDirectory>)> {
        let administration = self.known.lock().administration.upgrade()?;
        let directory = Arc::clone(&administration.directory);
        Some((administration as Arc<dyn ClusterHost>, directory))
    }

    fn stop(&self) {
        self.listeners.stop();
    }

    fn recover<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Vec<u8>> {
        self.recovery.answer(None, request).boxed()
    }
}

/// Target of health probes: first the starting server, then the running one.
pub struct ProbeTarget {
    starting: Arc<StartupStatus>,
    running: OnceLock<Arc<RunningServer>>,
}

impl ProbeTarget {
    /// Creates the probe target for a starting server.
    pub fn new(starting: Arc<StartupStatus>) -> Arc<ProbeTarget> {
        Arc::new(ProbeTarget { starting, running: OnceLock::new() })
    }

    /// Directs health probes to the running server from now on.
    pub fn set_running(&self, running: &Arc<RunningServer>) {
        // Called once, so it cannot fail.
        let _ = self.running.set(Arc::clone(running));
    }
}

impl HealthSource for ProbeTarget {
    fn readiness(&self) -> Readiness {
        match self.running.get() {
            Some(running) => running.readiness(),
            None => Readiness::NotReady(vec![self.starting.known.lock().waits_for.clone()]),
        }
    }

    fn listens(&self, service: &str) -> bool {
        self.starting.listeners.listens(service)
    }

    fn refuses(&self) -> Vec<String> {
        let running = self.running.get();
        running.map_or_else(Vec::new, |running| running.refuses())
    }

    fn sync_obstacle(&self) -> Option<String> {
        match self.running.get() {
            Some(running) => running.sync_obstacle(),
            None => Some(self.starting.known.lock().waits_for.clone()),
        }
    }

    fn stop_obstacle(&self) -> BoxFuture<'_, Option<String>> {
        match self.running.get() {
            Some(running) => running.stop_obstacle(),
            None => std::future::ready(self.sync_obstacle()).boxed(),
        }
    }

    fn metrics(&self) -> BoxFuture<'_, String> {
        if let Some(running) = self.running.get() {
            return running.metrics();
        }
        let mut page = MetricsPage::default();
        self.starting.listeners.add_figures(&mut page, false);
        std::future::ready(page.into_text()).boxed()
    }
}
