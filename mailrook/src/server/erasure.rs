//! Forced erasure of deleted mail on all nodes: `mailrook erase-deleted`.
//!
//! First every node has the shards drop what is only kept for readers. Then the nodes erase their files, one
//! after the other, up to the last log entry that any of them has applied. Requests between nodes are JSON, and
//! fields may only be added. An older program refuses them, which is reported.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::join_all;
use mailrook_admin_api::{ErasureGap, ErasureReport};
use mailrook_admin_server::AdminError;
use mailrook_cluster::{ConsensusGroup, Node, simulation::run_blocking};
use mailrook_control::call_peer;
use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::{
    has_bodies_to_free, has_overdue_cleanup,
    limits::UNREFERENCED_BODY_RETENTION_LOW_DISK as BODY_RETENTION,
};
use mailrook_store_client::StoreClient;
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::store::StoreServices;

/// Timeout of a request that only reads a node's state.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for expiring data: up to 200 commands of 20 ms for each of 63 shards.
const EXPIRE_TIMEOUT: Duration = Duration::from_secs(300);

/// Interval of checks for the end of a node's erasure.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time beyond the retention of bodies, for clocks that differ between the nodes.
const CLOCK_MARGIN: Duration = Duration::from_secs(10);

const RECENTLY_DELETED: &str = "mail deleted in the last five minutes is kept for clients that are still reading it; run the command again";
const STILL_PURGING: &str = "a large deletion was still in progress; run the command again";
const QUARANTINED: &str = "the folder quarantine in its data directory is not empty; delete its contents once you no longer need them";

/// Request of the node that runs the command.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "ask")]
pub enum ErasureRequest {
    /// Drops expired data and unreferenced bodies. Answered by `()`.
    #[serde(rename = "erasure-expire")]
    Expire,
    /// Answered by a list of [`ReplicaPosition`], about mail deleted before these log times, or else until now.
    #[serde(rename = "erasure-positions")]
    Positions { before_ms: Vec<(ShardId, i64)> },
    /// Starts an erasure up to these entries, unless it is started. Answered by an optional [`NodeErasure`].
    #[serde(rename = "erasure-poll")]
    Poll {
        id: u64,
        indexes: Vec<(ShardId, u64)>,
    },
}

/// State of a replica before the erasure.
#[derive(Serialize, Deserialize)]
struct ReplicaPosition {
    shard: ShardId,
    applied_index: u64,
    log_time_ms: i64,
    /// True while deleted messages are still being removed from the state.
    is_purging: bool,
    /// True if the state still holds bodies of deleted messages.
    has_deleted_bodies: bool,
}

/// Result of a node's erasure.
#[derive(Serialize, Deserialize)]
struct NodeErasure {
    failures: Vec<(ShardId, String)>,
    has_quarantined_files: bool,
}

/// Carries out [`ErasureRequest`]s on this node.
#[derive(Clone)]
pub struct ErasureService {
    node: Weak<Node>,
    client: StoreClient,
}

impl ErasureService {
    pub fn new(store: &StoreServices) -> ErasureService {
        ErasureService {
            node: Arc::downgrade(&store.node),
            client: store.client.clone(),
        }
    }

    /// Encodes the answer to a request.
    ///
    /// # Errors
    /// The node stops, or a shard cannot be reached.
    pub async fn answer(self, request: ErasureRequest) -> Result<Vec<u8>, String> {
        let node = self.node.upgrade().ok_or("this node is stopping")?;
        let answer = match request {
            ErasureRequest::Expire => {
                let expired = self.client.remove_expired().await;
                let freed = self.client.remove_unused_bodies().await;
                expired.and(freed).map_err(text)?;
                serde_json::to_vec(&())
            }
            ErasureRequest::Positions { before_ms } => {
                let before_ms: BTreeMap<ShardId, i64> = before_ms.into_iter().collect();
                let read = move || -> Result<Vec<_>, String> {
                    let running = node.groups().filter(|group| !group.is_stopped());
                    let shards = running
                        .map(|group| position(&*group, before_ms.get(&group.shard()).copied()));
                    shards.collect()
                };
                serde_json::to_vec(&run_blocking(read).await.map_err(text)??)
            }
            ErasureRequest::Poll { id, indexes } => {
                let has_quarantined_files = node.has_quarantined_files().map_err(text)?;
                let failures = node.poll_erasure(id, &indexes.into_iter().collect());
                serde_json::to_vec(&failures.map(|failures| NodeErasure {
                    failures: failures.into_iter().collect(),
                    has_quarantined_files,
                }))
            }
        };
        answer.map_err(text)
    }
}

fn position(group: &dyn ConsensusGroup, before_ms: Option<i64>) -> Result<ReplicaPosition, String> {
    let shard = group.shard();
    let read = |view: &dyn ReadView, now_ms: i64| -> Result<_, KvError> {
        if shard == ShardId::META {
            return Ok((now_ms, false, false));
        }
        let freeable_ms = before_ms
            .unwrap_or(now_ms)
            .saturating_add(BODY_RETENTION.as_millis() as i64);
        // In 1970 nothing has expired, so only unfinished removals count.
        Ok((
            now_ms,
            has_overdue_cleanup(view, 0)?,
            has_bodies_to_free(view, freeable_ms)?,
        ))
    };
    let (log_time_ms, is_purging, has_deleted_bodies) =
        group.read_with_time(read).map_err(text)?.map_err(text)?;
    Ok(ReplicaPosition {
        shard,
        // Read afterwards, so that it includes the deletions that the check has seen.
        applied_index: group.status().applied_index,
        log_time_ms,
        is_purging,
        has_deleted_bodies,
    })
}

/// State of the cluster before the erasure.
#[derive(Default)]
struct Survey {
    /// Position of each shard's most advanced replica.
    newest: BTreeMap<ShardId, ReplicaPosition>,
    reached: Vec<(NodeId, String)>,
    unreached: Vec<ErasureGap>,
}

impl Survey {
    /// Has all nodes drop the deleted mail that may go, and asks them what is left.
    async fn take(
        store: &StoreServices,
        nodes: &[(NodeId, String)],
        before_ms: Vec<(ShardId, i64)>,
    ) -> Survey {
        // A failure here leaves deleted mail in the state, which the positions show.
        let expire = |node| ask::<()>(store, node, ErasureRequest::Expire, EXPIRE_TIMEOUT);
        join_all(nodes.iter().map(|(node, _)| expire(*node))).await;
        let request = ErasureRequest::Positions { before_ms };
        let mut survey = Survey::default();
        for (node, name) in nodes {
            match ask::<Vec<ReplicaPosition>>(store, *node, request.clone(), REQUEST_TIMEOUT).await
            {
                Ok(positions) => {
                    positions
                        .into_iter()
                        .for_each(|position| survey.add(position));
                    survey.reached.push((*node, name.clone()));
                }
                Err(cause) => survey.unreached.push(unanswered(name, &cause)),
            }
        }
        survey
    }

    fn add(&mut self, position: ReplicaPosition) {
        let known = self.newest.get(&position.shard);
        if known.is_none_or(|known| known.applied_index < position.applied_index) {
            self.newest.insert(position.shard, position);
        }
    }

    /// Gap of the shards for which `is_affected` holds, if there are any.
    fn gap(&self, reason: &str, is_affected: fn(&ReplicaPosition) -> bool) -> Option<ErasureGap> {
        let affected = self
            .newest
            .values()
            .filter(|position| is_affected(position));
        let shards: Vec<u32> = affected.map(|position| position.shard.0).collect();
        (!shards.is_empty()).then(|| ErasureGap {
            node: None,
            shards,
            reason: reason.to_owned(),
        })
    }
}

/// Erases the mail deleted so far on all nodes of the cluster. `own_name` is the name of this one. Unless `no_wait`
/// is set, it first waits until the bodies of recently deleted mail may go.
pub(super) async fn erase_deleted(
    store: Option<Arc<StoreServices>>,
    own_name: String,
    no_wait: bool,
) -> Result<ErasureReport, AdminError> {
    let store = store.ok_or_else(|| AdminError::Unavailable("the server is stopping".into()))?;
    let mut nodes = vec![(store.node.node_id(), own_name)];
    nodes.extend(
        store
            .others
            .iter()
            .flat_map(|others| others.neighbours.members()),
    );
    nodes.sort_by(|(_, a), (_, b)| a.cmp(b));
    let id = getrandom::u64().map_err(|error| AdminError::Internal(error.to_string()))?;

    let mut survey = Survey::take(&store, &nodes, Vec::new()).await;
    let purging = survey.gap(STILL_PURGING, |position| position.is_purging);
    let recent =
        |survey: &Survey| survey.gap(RECENTLY_DELETED, |position| position.has_deleted_bodies);
    if !no_wait && recent(&survey).is_some() {
        let times = survey
            .newest
            .values()
            .map(|position| (position.shard, position.log_time_ms));
        let before_ms = times.collect();
        tokio::time::sleep(BODY_RETENTION + CLOCK_MARGIN).await;
        survey = Survey::take(&store, &nodes, before_ms).await;
    }
    let mut report = ErasureReport::default();
    report
        .remaining
        .extend(purging.into_iter().chain(recent(&survey)));
    let Survey {
        newest,
        reached,
        unreached,
    } = survey;
    report.remaining.extend(unreached);

    let indexes = newest
        .values()
        .map(|position| (position.shard, position.applied_index));
    let request = ErasureRequest::Poll {
        id,
        indexes: indexes.collect(),
    };
    for (node, name) in reached {
        let gaps = match erase_on(&store, node, &request).await {
            Ok(erasure) => gaps(&name, erasure),
            Err(cause) => vec![unanswered(&name, &cause)],
        };
        if gaps.is_empty() {
            report.erased_on.push(name);
        }
        report.remaining.extend(gaps);
    }
    Ok(report)
}

async fn erase_on(
    store: &StoreServices,
    node: NodeId,
    request: &ErasureRequest,
) -> Result<NodeErasure, String> {
    loop {
        let answer = ask::<Option<NodeErasure>>(store, node, request.clone(), REQUEST_TIMEOUT);
        if let Some(erasure) = answer.await? {
            return Ok(erasure);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn ask<T: DeserializeOwned>(
    store: &StoreServices,
    node: NodeId,
    request: ErasureRequest,
    timeout: Duration,
) -> Result<T, String> {
    let answer = if node == store.node.node_id() {
        ErasureService::new(store).answer(request).await?
    } else {
        let request = serde_json::to_vec(&request).map_err(text)?;
        call_peer(&store.network, node, request, timeout)
            .await
            .map_err(text)?
    };
    serde_json::from_slice(&answer).map_err(text)
}

fn unanswered(node: &str, cause: &str) -> ErasureGap {
    ErasureGap {
        node: Some(node.to_owned()),
        shards: Vec::new(),
        reason: format!("the node is down, or runs an older version ({cause})"),
    }
}

/// Places that a node has left out, each reason once.
fn gaps(node: &str, erasure: NodeErasure) -> Vec<ErasureGap> {
    let mut by_reason: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for (shard, reason) in erasure.failures {
        by_reason.entry(reason).or_default().push(shard.0);
    }
    if erasure.has_quarantined_files {
        by_reason.insert(QUARANTINED.to_owned(), Vec::new());
    }
    let gap = |(reason, shards)| ErasureGap {
        node: Some(node.to_owned()),
        shards,
        reason,
    };
    by_reason.into_iter().map(gap).collect()
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
