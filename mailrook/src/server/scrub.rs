//! The background scrub in the running server: its link to other nodes, its status and its metrics.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use futures::future::{BoxFuture, FutureExt, join_all};
use mailrook_admin_api::{DamagedMessage, ReplicaDamage, ScrubStatus};
use mailrook_cluster::{
    ScrubOptions, ScrubPeers, ScrubReport, ScrubRequest, ScrubResponse, Scrubber,
};
use mailrook_config::Config;
use mailrook_control::call_peer;
use mailrook_mailbox::{ChunkOwner, find_chunk_owners};
use mailrook_net::ShutdownSignal;
use mailrook_store_api::{
    AccountDirectory as _,
    meta::{MetaAnswer, MetaQuery},
};
use mailrook_transport::ClusterNetwork;
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::Mutex;
use tracing::warn;

use super::store::StoreServices;
use crate::metrics::{MetricKind, MetricsPage};

/// Timeout of a request to another node, which may wait some seconds for a log entry.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval of checks for damage whose messages are not known yet.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// Affected messages that the status lists for each replica.
const MESSAGES_MAX: usize = 100;

/// Scrub of this node's replicas.
pub struct ScrubService {
    scrubber: Scrubber,
    every: Duration,
    affected: Mutex<BTreeMap<ShardId, AffectedMail>>,
}

/// Messages that need a replica's damaged chunks.
struct AffectedMail {
    chunk_keys: Vec<Vec<u8>>,
    messages: Vec<DamagedMessage>,
}

/// Scrub requests as JSON. Older versions refuse them.
struct NetworkScrubPeers(Arc<dyn ClusterNetwork>);

impl ScrubPeers for NetworkScrubPeers {
    fn call(&self, node: NodeId, request: ScrubRequest) -> BoxFuture<'_, Option<ScrubResponse>> {
        async move {
            let request = serde_json::to_vec(&request).ok()?;
            let response = call_peer(&self.0, node, request, PEER_TIMEOUT).await;
            serde_json::from_slice(&response.ok()?).ok()
        }
        .boxed()
    }
}

impl ScrubService {
    /// Creates the service, which does nothing before [`ScrubService::run`].
    pub fn new(store: &StoreServices, config: &Config) -> Arc<ScrubService> {
        let options = ScrubOptions {
            every: config.store.scrub_every.0,
            bytes_per_second: config.store.scrub_rate_max.0,
        };
        let peers = Arc::new(NetworkScrubPeers(Arc::clone(&store.network)));
        Arc::new(ScrubService {
            scrubber: Scrubber::new(&store.node, options, peers),
            every: options.every,
            affected: Mutex::default(),
        })
    }

    /// Scrubs until the server stops.
    pub async fn run(self: Arc<Self>, store: Arc<StoreServices>, mut shutdown: ShutdownSignal) {
        tokio::select! {
            () = shutdown.wait_for_request() => {}
            _ = self.scrubber.run() => {}
            _ = self.track_affected_mail(&store) => {}
        }
    }

    /// Answers another node.
    pub async fn answer(&self, request: ScrubRequest) -> ScrubResponse {
        self.scrubber.answer(request).await
    }

    /// Starts a pass on all nodes.
    ///
    /// # Errors
    /// Names the nodes that have not started one.
    pub async fn start_everywhere(&self, store: &StoreServices) -> Result<(), String> {
        self.scrubber.start_pass();
        let peers = &NetworkScrubPeers(Arc::clone(&store.network));
        let members = store
            .others
            .as_ref()
            .map(|others| others.neighbours.members());
        let calls = members
            .unwrap_or_default()
            .into_iter()
            .map(|(node, name)| async move {
                peers
                    .call(node, ScrubRequest::Start)
                    .await
                    .is_none()
                    .then_some(name)
            });
        let missing: Vec<String> = join_all(calls).await.into_iter().flatten().collect();
        match missing.is_empty() {
            true => Ok(()),
            false => Err(format!(
                "the scrub has started, but not on {}: unreachable, or an older version",
                missing.join(", ")
            )),
        }
    }

    /// Status of the scrub; `None` on a node without replicas.
    pub fn status(&self) -> Option<ScrubStatus> {
        let report = self.scrubber.report();
        let replicas = &report.replicas;
        let unverified = replicas
            .iter()
            .map(|replica| replica.unverified_for)
            .max()?;
        let affected = self.affected.lock();
        let damage = replicas.iter().filter_map(|replica| {
            let damage = replica.damage.as_ref()?;
            let mail = affected.get(&replica.shard);
            let mail = mail.filter(|mail| mail.chunk_keys == damage.chunk_keys);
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
            "Time since which every replica on this node was read in full; 0 before the first full pass.",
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

    /// Looks up the messages of each replica's damaged chunks, once for each set of chunks.
    async fn track_affected_mail(&self, store: &StoreServices) -> Infallible {
        loop {
            tokio::time::sleep(LOOKUP_INTERVAL).await;
            for replica in self.scrubber.report().replicas {
                let chunk_keys = replica
                    .damage
                    .map(|damage| damage.chunk_keys)
                    .unwrap_or_default();
                let is_known = (self.affected.lock().get(&replica.shard))
                    .is_some_and(|mail| mail.chunk_keys == chunk_keys);
                if chunk_keys.is_empty() || is_known {
                    continue;
                }
                let owners = chunk_owners(store, replica.shard, chunk_keys.clone()).await;
                let owners = owners.inspect_err(|cause| {
                    warn!(shard = %replica.shard, %cause, "the messages of damaged chunks cannot be determined");
                });
                let mut messages = Vec::new();
                for owner in owners.unwrap_or_default() {
                    messages.push(with_address(store, owner).await);
                }
                let mail = AffectedMail {
                    chunk_keys,
                    messages,
                };
                self.affected.lock().insert(replica.shard, mail);
            }
        }
    }
}

/// Start of the oldest of the replicas' last passes; `None` if one has had none.
fn last_full_pass(report: &ScrubReport) -> Option<Timestamp> {
    report
        .replicas
        .iter()
        .map(|replica| replica.last_pass)
        .min()?
}

fn pending_replicas(report: &ScrubReport) -> usize {
    report
        .replicas
        .iter()
        .filter(|replica| replica.is_pending)
        .count()
}

async fn chunk_owners(
    store: &StoreServices,
    shard: ShardId,
    chunk_keys: Vec<Vec<u8>>,
) -> Result<Vec<ChunkOwner>, String> {
    let group = store.node.group(shard).ok_or("the replica is gone")?;
    let found = tokio::task::spawn_blocking(move || {
        let mut owners = Ok(Vec::new());
        // This kind of read neither fills the block cache nor stops the replica at more damage.
        let visited = group.visit_state_at_index(0, &mut |view, _| {
            owners = find_chunk_owners(view, &chunk_keys, MESSAGES_MAX);
        });
        visited.map_err(|error| error.to_string())?;
        owners.map_err(|error| error.to_string())
    });
    found.await.map_err(|error| error.to_string())?
}

async fn with_address(store: &StoreServices, owner: ChunkOwner) -> DamagedMessage {
    let account = match store
        .client
        .query(MetaQuery::AccountById(owner.account))
        .await
    {
        Ok(MetaAnswer::Account(Some(account))) => account.address.to_string(),
        _ => owner.account.to_string(),
    };
    DamagedMessage {
        account,
        mailbox: owner.mailbox,
        uid: owner.uid,
    }
}
