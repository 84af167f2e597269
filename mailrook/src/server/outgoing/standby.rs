//! Keeps a new node from claiming queued mail while SPF fails it and another node sends.
//!
//! A node is new from its join until SPF accepts it or `outgoing.wait_for_spf` is turned off. New
//! nodes do not count as senders, so they never wait for each other.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_cluster::LocalNode;
use mailrook_config::Config;
use mailrook_control::{NEW_NODE_FILE, PeerService, call_peer};
use mailrook_dns::Resolve;
use mailrook_doctor::{OutboundIdentity, SpfListing, check_spf_listing};
use mailrook_store_api::{DirectoryCalls, meta::meta_list};
use mailrook_types::{Domain, NodeId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::server::running_server::RunningServer;

/// Pause between checks, whose DNS responses are cached. Mail waits about this long when the last
/// other sender stops.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout of a check, after which the node sends.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);

/// Timeout for another node's response.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time after which a node that has been sending without a verdict is no longer new, for example
/// because one domain's DNS is broken.
const UNDECIDED_MAX: Duration = Duration::from_secs(3_600);

/// Request for a node's [`OutboundIdentity`], which is null unless it is an established sender.
#[derive(Serialize, Deserialize)]
pub struct SenderRequest {}

/// Standby of this node's queue runner.
pub struct SpfStandby {
    dns: Arc<dyn Resolve>,
    marker: PathBuf,
    is_new: AtomicBool,
    /// Flag that the queue runner reads.
    pub(super) is_active: Arc<AtomicBool>,
    listing: Mutex<SpfListing>,
}

impl SpfStandby {
    /// Creates the state. A new node stands by until its first check.
    pub(super) fn new(config: &Config, dns: Arc<dyn Resolve>) -> SpfStandby {
        let marker = config.cluster_dir().join(NEW_NODE_FILE);
        let is_new = config.outgoing.send && marker.exists();
        SpfStandby {
            dns,
            marker,
            is_new: AtomicBool::new(is_new),
            is_active: Arc::new(AtomicBool::new(is_new)),
            listing: Mutex::new(SpfListing::Undecided),
        }
    }

    /// Repeats the check for as long as the node is new. Never returns.
    pub async fn run(&self, server: &RunningServer) {
        let mut last_verdict = Instant::now();
        while self.is_new.load(Ordering::Relaxed) {
            let checked = timeout(CHECK_TIMEOUT, self.check(server)).await;
            let listing = checked.ok().flatten().unwrap_or(SpfListing::Undecided);
            let is_missing = matches!(listing, SpfListing::Missing(..));
            self.is_active.store(is_missing, Ordering::Relaxed);
            *self.listing.lock() = listing.clone();
            if is_missing {
                last_verdict = Instant::now();
            } else if listing == SpfListing::Accepted || last_verdict.elapsed() > UNDECIDED_MAX {
                self.is_new.store(false, Ordering::Relaxed);
                // If this fails, the check merely runs again after the next start.
                let _ = tokio::fs::remove_file(&self.marker).await;
            }
            sleep(CHECK_INTERVAL).await;
        }
        std::future::pending::<()>().await;
    }

    /// Answers a [`SenderRequest`].
    pub async fn report(&self, server: &RunningServer) -> Option<OutboundIdentity> {
        let config = server.config.read().clone();
        let is_sending = config.outgoing.send && server.not_ready_because().is_empty();
        if !is_sending || self.is_new.load(Ordering::Relaxed) {
            return None;
        }
        Some(OutboundIdentity::find(&config, &*self.dns).await)
    }

    /// Describes the standby for `status`.
    pub fn problem(&self, host: &Domain) -> Option<Finding> {
        let SpfListing::Missing(domain, address) = self.listing.lock().clone() else {
            return None;
        };
        let found = format!(
            "The new node {host} leaves outbound mail to the other nodes: the SPF record of \
             {domain} does not list {address}."
        );
        let advice = format!(
            "Publish the records from `mailrook domain dns {domain}`. To send regardless, set \
             outgoing.wait_for_spf = false on that node and run `mailrook reload`."
        );
        let finding = Finding::new(Severity::Warning, "node", host, found);
        Some(finding.with_advice(advice).in_subsystem(Subsystem::Queue))
    }

    /// Returns `None` if the store is unavailable.
    async fn check(&self, server: &RunningServer) -> Option<SpfListing> {
        let config = server.config.read().clone();
        if !config.outgoing.wait_for_spf {
            return Some(SpfListing::Accepted);
        }
        let store = server.local_node()?;
        let records = store.looking.list(meta_list::domains()).all().await.ok()?;
        let domains = Vec::from_iter(records.into_iter().map(|record| record.domain));
        if domains.is_empty() {
            return Some(SpfListing::Accepted);
        }
        let own = OutboundIdentity::find(&config, &*self.dns).await;
        let requests = Vec::from_iter(
            store.other_members().into_iter().map(|(node, _)| fetch_sender(&store, node)),
        );
        let others = Vec::from_iter(join_all(requests).await.into_iter().flatten());
        Some(check_spf_listing(&self.dns, &domains, &own, &others).await)
    }
}

async fn fetch_sender(store: &LocalNode, node: NodeId) -> Option<OutboundIdentity> {
    let request = SenderRequest {};
    call_peer(&store.network, node, PeerService::Sender, &request, PEER_TIMEOUT).await.ok()?
}
