//! Process state that does not depend on the store: host name, ports, and the shutdown request.

use std::{net::SocketAddr, sync::Arc, time::Instant};

use mailrook_admin_api::{ListenerInfo, ServerStatus};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_cluster::NodeStatus;
use mailrook_net::{ConnectionLimiter, ShutdownSignal, ShutdownTrigger};
use mailrook_types::Domain;

use crate::process;

/// An open port.
pub struct EarlyListener {
    /// Service name, such as `imaps`.
    pub service: &'static str,
    /// Address for display.
    pub address: String,
    /// Bound address; `None` for a unix socket.
    pub bound: Option<SocketAddr>,
    /// Connection limiter, shared by all ports of the service.
    pub limiter: Arc<ConnectionLimiter>,
}

/// State of the process that does not need the store.
pub struct EarlyListeners {
    hostname: Domain,
    started: Instant,
    listeners: Vec<EarlyListener>,
    stop: ShutdownTrigger,
}

impl EarlyListeners {
    /// Creates the state for a process with these open ports, and its shutdown signal.
    pub fn new(
        hostname: Domain,
        listeners: Vec<EarlyListener>,
    ) -> (Arc<EarlyListeners>, ShutdownSignal) {
        let (stop, asked) = ShutdownTrigger::new();
        let state = EarlyListeners { hostname, started: Instant::now(), listeners, stop };
        (Arc::new(state), asked)
    }

    /// Asks the process to stop.
    pub fn stop(&self) {
        self.stop.shut_down();
    }

    /// Address of each service; `None` for a unix socket.
    pub fn addresses(&self) -> Vec<(&'static str, Option<SocketAddr>)> {
        let listeners = self.listeners.iter();
        listeners.map(|listening| (listening.service, listening.bound)).collect()
    }

    /// Returns the limiter of a service, if one of its ports is open.
    pub fn limiter(&self, service: &str) -> Option<&ConnectionLimiter> {
        let found = self.listeners.iter().find(|one| one.service == service);
        found.map(|one| &*one.limiter)
    }

    /// True if a port of this service is open.
    pub fn listens(&self, service: &str) -> bool {
        self.listeners.iter().any(|listening| listening.service == service)
    }

    /// Server status without the cluster section.
    pub fn status(
        &self,
        not_ready_because: Vec<String>,
        node: Option<&NodeStatus>,
    ) -> ServerStatus {
        let listener = |listening: &EarlyListener| ListenerInfo {
            service: listening.service.to_owned(),
            address: listening.address.clone(),
            connections: listening.limiter.counts().total as u64,
        };
        ServerStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
            hostname: self.hostname.clone(),
            uptime_seconds: self.started.elapsed().as_secs(),
            ready: not_ready_because.is_empty(),
            not_ready_because,
            draining: false,
            refuses: Vec::new(),
            listeners: self.listeners.iter().map(listener).collect(),
            node: serde_json::to_value(node).unwrap_or_default(),
            certificates: Vec::new(),
            failed_orders: Vec::new(),
            queue: None,
            cluster: None,
            cluster_unreached: None,
            catch_ups: Vec::new(),
            memory: Vec::new(),
            backup: None,
            cold: None,
            scrub: None,
            migrations: None,
            account_sync: None,
            upgrade: None,
            reported_problems: Vec::new(),
        }
    }

    /// Adds the metrics of the process and its ports.
    pub fn add_figures(&self, page: &mut MetricsPage, ready: bool) {
        let version = (vec![("version", env!("CARGO_PKG_VERSION").to_owned())], 1);
        page.add(MetricKind::Gauge, "build_info", "Version of the running server.", [version]);
        page.one(
            MetricKind::Gauge,
            "ready",
            "1 if the server is ready to serve clients.",
            u8::from(ready),
        );
        page.one(
            MetricKind::Gauge,
            "uptime_seconds",
            "Seconds since the server started.",
            self.started.elapsed().as_secs(),
        );
        if let Some(bytes) = process::resident_bytes() {
            page.one(
                MetricKind::Gauge,
                "resident_memory_bytes",
                "Resident memory in bytes.",
                bytes,
            );
        }
        if let Some(open) = process::descriptors() {
            page.one(MetricKind::Gauge, "open_files", "Open file descriptors.", open);
        }
        self.add_connections(page);
    }

    fn add_connections(&self, page: &mut MetricsPage) {
        let mut services: Vec<&EarlyListener> = self.listeners.iter().collect();
        services.dedup_by_key(|listening| listening.service);
        let by_service = |count: fn(&ConnectionLimiter) -> usize| {
            let counted = services.iter().map(move |listening| {
                let label = ("service", listening.service.to_owned());
                (vec![label], count(&listening.limiter))
            });
            counted.collect::<Vec<_>>()
        };
        page.add(
            MetricKind::Gauge,
            "connections",
            "Open connections.",
            by_service(|limiter| limiter.counts().total),
        );
        page.add(
            MetricKind::Gauge,
            "connections_pending",
            "Open connections that have not logged in.",
            by_service(|limiter| limiter.counts().pending),
        );
    }
}
