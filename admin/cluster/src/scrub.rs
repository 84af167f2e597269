//! Integration of the background scrub in the server: peer requests, status and metrics.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use futures::future::{BoxFuture, FutureExt, join_all};
use mailrook_admin_api::{DamagedMessage, ReplicaDamage, ScrubStatus};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_cluster::{
    ScrubOptions, ScrubPeers, ScrubReport, ScrubRequest, ScrubResponse, Scrubber,
};
use mailrook_config::Config;
use mailrook_control::{PeerService, call_peer};
use mailrook_mailbox::{ChunkOwner, are_chunks_obsolete, find_chunk_owners};
use mailrook_net::ShutdownSignal;
use mailrook_store_api::AccountDirectory as _;
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::{ClusterPeers, LocalNode};

/// Timeout of a request to another node, which may wait some seconds for a log entry.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Polling interval for looking up the messages that new damage affects.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// Pause before a lookup is repeated, as a multiple of its duration: it reads all message records.
const LOOKUP_PAUSE_FACTOR: u32 = 100;

/// Maximum number of affected messages listed in the status per replica.
const MESSAGES_MAX: usize = 100;

/// Scrub of this node's replicas.
pub struct ScrubService {
    scrubber: Scrubber,
    every: Duration,
    affected: Mutex<BTreeMap<ShardId, AffectedMail>>,
}

/// Mail messages that reference a replica's damaged chunks.
struct AffectedMail {
    chunk_keys: Vec<Vec<u8>>,
    messages: Vec<DamagedMessage>,
    /// True if the chunks only await deletion, because their mail has moved or was deleted.
    is_obsolete: bool,
    /// Time of the next lookup, since messages are copied, moved and deleted.
    expires: Instant,
}

/// Sends scrub requests to peers as JSON.
struct NetworkScrubPeers(Arc<dyn ClusterNetwork>, Option<Arc<ClusterPeers>>);

impl ScrubPeers for NetworkScrubPeers {
    fn call(&self, node: NodeId, request: ScrubRequest) -> BoxFuture<'_, Option<ScrubResponse>> {
        async move {
            let response = call_peer(&self.0, node, PeerService::Scrub, &request, PEER_TIMEOUT);
            response.await.ok()
        }
        .boxed()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.1.iter().flat_map(|peers| peers.members()).map(|(node, _)| node).collect()
    }
}

impl ScrubService {
    /// Creates the service, which does nothing before [`ScrubService::run`].
    pub fn new(store: &LocalNode, config: &Config) -> Arc<ScrubService> {
        let options = ScrubOptions {
            every: config.store.scrub_every.0,
            bytes_per_second: config.store.scrub_rate_max.0,
        };
        let peers = Arc::new(NetworkScrubPeers(Arc::clone(&store.network), store.peers.clone()));
        Arc::new(ScrubService {
            scrubber: Scrubber::new(&store.node, options, peers),
            every: options.every,
            affected: Mutex::default(),
        })
    }

    /// Scrubs until the server stops.
    pub fn run(
        self: Arc<Self>,
        store: LocalNode,
        mut shutdown: ShutdownSignal,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                () = shutdown.wait_for_request() => {}
                _ = self.scrubber.run() => {}
                _ = self.track_affected_mail(&store) => {}
            }
        })
    }

    /// Handles a request from another node.
    pub async fn answer(&self, request: ScrubRequest) -> ScrubResponse {
        self.scrubber.answer(request).await
    }

    /// Starts a scrub pass on all nodes.
    ///
    /// # Errors
    /// The error lists the nodes that did not start a pass.
    pub async fn start_everywhere(&self, store: &LocalNode) -> Result<(), String> {
        self.scrubber.start_pass();
        let peers = &NetworkScrubPeers(Arc::clone(&store.network), store.peers.clone());
        let calls = store.other_members().into_iter().map(|(node, name)| async move {
            peers.call(node, ScrubRequest::Start).await.is_none().then_some(name)
        });
        let missing: Vec<String> = join_all(calls).await.into_iter().flatten().collect();
        match missing.is_empty() {
            true => Ok(()),
            false => {
                Err(format!("the scrub has started, except on {}: unreachable", missing.join(", ")))
            }
        }
    }

    /// Status of the scrub; `None` on a node without replicas.
    pub fn status(&self) -> Option<ScrubStatus> {
        let report = self.scrubber.report();
        let replicas = &report.replicas;
        let unverified = replicas.iter().map(|replica| replica.unverified_for).max()?;
        let affected = self.affected.lock();
        let damage = replicas.iter().filter_map(|replica| {
            let damage = replica.damage.as_ref()?;
            let mail = affected.get(&replica.shard);
            let mail = mail.filter(|mail| mail.chunk_keys == damage.chunk_keys);
            if !damage.has_file_damage && mail.is_some_and(|mail| mail.is_obsolete) {
                return None;
            }
            Some(ReplicaDamage {
                shard: replica.shard.0,
                cause: damage.cause.clone(),
                obstacle: damage.obstacle.to_owned(),
                messages: mail.map(|mail| mail.messages.clone()).unwrap_or_default(),
            })
        });
        let damage = damage.collect();
        Some(ScrubStatus {
            every_seconds: self.every.as_secs(),
            last_pass: last_full_pass(&report).map(Timestamp::rfc3339),
            unverified_seconds: unverified.as_secs(),
            replicas: replicas.len(),
            pending_replicas: pending_replicas(&report),
            read_bytes: report.read_bytes,
            repaired_chunks: report.repaired_chunks,
            damage,
        })
    }

    /// Adds the metrics of a node with replicas.
    pub fn add_metrics(&self, page: &mut MetricsPage) {
        let report = self.scrubber.report();
        if report.replicas.is_empty() {
            return;
        }
        page.one(
            MetricKind::Gauge,
            "scrub_last_pass_timestamp_seconds",
            "Start time of the last scrub pass that covered every replica on this node; 0 before \
             the first full pass.",
            last_full_pass(&report).map_or(0, Timestamp::as_secs),
        );
        page.one(
            MetricKind::Gauge,
            "scrub_pending_replicas",
            "Replicas whose scrub is due or running.",
            pending_replicas(&report),
        );
        page.one(
            MetricKind::Counter,
            "scrub_read_bytes_total",
            "Bytes that the scrub has read.",
            report.read_bytes,
        );
        page.one(
            MetricKind::Counter,
            "scrub_repaired_chunks_total",
            "Damaged chunks of message bodies that the scrub has repaired.",
            report.repaired_chunks,
        );
    }

    /// Looks up the messages affected by each replica's damaged chunks.
    async fn track_affected_mail(&self, store: &LocalNode) -> Infallible {
        loop {
            tokio::time::sleep(LOOKUP_INTERVAL).await;
            for replica in self.scrubber.report().replicas {
                let chunk_keys = replica.damage.map(|damage| damage.chunk_keys).unwrap_or_default();
                let started = Instant::now();
                let known_until = (self.affected.lock().get(&replica.shard))
                    .filter(|mail| mail.chunk_keys == chunk_keys)
                    .map(|mail| mail.expires);
                if chunk_keys.is_empty() || known_until.is_some_and(|time| started < time) {
                    continue;
                }
                let owners = chunk_owners(store, replica.shard, chunk_keys.clone()).await;
                let expires = started + started.elapsed() * LOOKUP_PAUSE_FACTOR;
                if let (Err(cause), None) = (&owners, known_until) {
                    warn!(shard = %replica.shard, %cause, "cannot determine which messages the damaged chunks belong to");
                }
                let mut messages = Vec::new();
                let (owners, is_obsolete) = owners.unwrap_or_default();
                for owner in owners {
                    messages.push(with_address(store, owner).await);
                }
                let mail = AffectedMail { chunk_keys, messages, is_obsolete, expires };
                self.affected.lock().insert(replica.shard, mail);
            }
        }
    }
}

/// Returns the start time of the oldest of the replicas' last scrub passes; `None` if a replica was
/// never scrubbed.
fn last_full_pass(report: &ScrubReport) -> Option<Timestamp> {
    report.replicas.iter().map(|replica| replica.last_pass).min()?
}

fn pending_replicas(report: &ScrubReport) -> usize {
    report.replicas.iter().filter(|replica| replica.is_pending).count()
}

/// Returns the messages that contain the chunks, and a flag that is true if the chunks are obsolete.
async fn chunk_owners(
    store: &LocalNode,
    shard: ShardId,
    chunk_keys: Vec<Vec<u8>>,
) -> Result<(Vec<ChunkOwner>, bool), String> {
    let group = store.node.group(shard).ok_or("the replica no longer exists")?;
    let found = tokio::task::spawn_blocking(move || {
        let mut owners = Ok((Vec::new(), false));
        // This read bypasses the block cache, and does not stop the replica if it finds more
        // damage.
        let visited = group.visit_state_at_index(0, &mut |view, _| {
            owners = find_chunk_owners(view, &chunk_keys, MESSAGES_MAX).and_then(|found| {
                let is_obsolete = found.is_empty() && are_chunks_obsolete(view, &chunk_keys)?;
                Ok((found, is_obsolete))
            });
        });
        visited.map_err(|error| error.to_string())?;
        owners.map_err(|error| error.to_string())
    });
    found.await.map_err(|error| error.to_string())?
}

async fn with_address(store: &LocalNode, owner: ChunkOwner) -> DamagedMessage {
    let account = match store.client.account_by_id(owner.account).await {
        Ok(Some(account)) => account.address.to_string(),
        _ => owner.account.to_string(),
    };
    DamagedMessage { account, mailbox: owner.mailbox, uid: owner.uid }
}
