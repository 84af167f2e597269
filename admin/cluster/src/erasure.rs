//! Forced erasure of deleted mail on all nodes: `mailrook cluster erase-deleted`.
//!
//! First, every node makes the shards drop the data that is retained only for active readers. Then
//! the nodes erase their files one at a time, up to the last Raft log entry that any node has
//! applied. Requests between nodes are JSON, and fields may only be added. A node with an older
//! version refuses them, and the report says so.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use mailrook_admin_api::{ErasureGap, ErasureReport};
use mailrook_admin_host::AdminError;
use mailrook_cluster::{ConsensusGroup, Node, simulation::run_blocking};
use mailrook_control::{MOVED_ACCOUNT_RETENTION, PeerService, call_peer};
use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::{
    has_bodies_to_free, has_overdue_cleanup,
    limits::UNREFERENCED_BODY_RETENTION_LOW_DISK as BODY_RETENTION,
};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{AccountMove, AccountMoveState, meta_list},
};
use mailrook_store_client::StoreClient;
use mailrook_transport::NODE_STOPPING;
use mailrook_types::{NodeId, ShardId, Timestamp};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::LocalNode;

/// Timeout of a request that only reads a node's state.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for expiring data: up to 200 commands of 20 ms for each of 63 shards.
const EXPIRE_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum number of times that expiry is run for a large deletion. A busy shard may never be done.
const PURGE_ROUNDS_MAX: usize = 20;

/// Polling interval for the completion of a node's erasure.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Margin added to the retention time of bodies, to allow for clock skew between nodes.
const CLOCK_MARGIN: Duration = Duration::from_secs(10);

const MOVE_IN_PROGRESS: &str = "an account was being moved to this shard; run the command again when `mailrook cluster move list` is empty";
const RECENTLY_DELETED: &str = "mail deleted in the last five minutes is kept for clients that are still reading it; run the command again";
const STILL_PURGING: &str = "a large deletion was still in progress; run the command again";
const QUARANTINED: &str = "store/quarantine in the node's data directory is not empty; delete its contents once you \
 no longer need them";

/// Request from the node that coordinates the erasure.
#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "ask")]
pub enum ErasureRequest {
    /// Drops expired data and unreferenced bodies. The response is `()`.
    #[serde(rename = "erasure-expire")]
    Expire,
    /// Requests a `ReplicaPosition` for each replica, covering mail deleted before the given Raft
    /// log times (default: now).
    #[serde(rename = "erasure-positions")]
    Positions {
        /// Cutoff time for each shard, by its Raft log clock.
        before_ms: Vec<(ShardId, i64)>,
    },
    /// Starts an erasure up to the given log entries, unless it has already started. The response
    /// is an optional `NodeErasure`.
    #[serde(rename = "erasure-poll")]
    Poll {
        /// ID of the erasure, the same in every poll.
        id: u64,
        /// Last Raft log entry that the erasure covers, per shard.
        indexes: Vec<(ShardId, u64)>,
    },
}

/// State of a replica before the erasure.
#[derive(Serialize, Deserialize)]
struct ReplicaPosition {
    shard: ShardId,
    applied_index: u64,
    log_time_ms: i64,
    /// True while deleted messages are still being purged from the replica's state machine.
    is_purging: bool,
    /// True if the replica's state machine still holds bodies of deleted messages.
    has_deleted_bodies: bool,
}

/// Result of a node's erasure.
#[derive(Serialize, Deserialize)]
struct NodeErasure {
    failures: Vec<(ShardId, String)>,
    has_quarantined_files: bool,
}

/// Handles [`ErasureRequest`]s on this node.
#[derive(Clone)]
pub struct ErasureService {
    node: Weak<Node>,
    client: StoreClient,
}

impl ErasureService {
    /// Creates the service, which holds only a weak reference to the node.
    pub fn new(store: &LocalNode) -> ErasureService {
        ErasureService { node: Arc::downgrade(&store.node), client: store.client.clone() }
    }

    /// Handles a request.
    ///
    /// # Errors
    /// Fails if the node is stopping, or a shard is unreachable.
    pub fn answer(
        self,
        request: ErasureRequest,
    ) -> BoxFuture<'static, Result<serde_json::Value, String>> {
        Box::pin(self.answer_unboxed(request))
    }

    async fn answer_unboxed(self, request: ErasureRequest) -> Result<serde_json::Value, String> {
        let node = self.node.upgrade().ok_or(NODE_STOPPING)?;
        let answer = match request {
            ErasureRequest::Expire => {
                let expired = self.client.remove_expired().await;
                let freed = self.client.remove_unused_bodies().await;
                expired.and(freed).map_err(text)?;
                serde_json::to_value(())
            }
            ErasureRequest::Positions { before_ms } => {
                let before_ms: BTreeMap<ShardId, i64> = before_ms.into_iter().collect();
                let read = move || -> Result<Vec<_>, String> {
                    let running = node.groups().filter(|group| !group.is_stopped());
                    let shards = running
                        .map(|group| position(&*group, before_ms.get(&group.shard()).copied()));
                    shards.collect()
                };
                serde_json::to_value(run_blocking(read).await.map_err(text)??)
            }
            ErasureRequest::Poll { id, indexes } => {
                let listed = Arc::clone(&node);
                let listed = run_blocking(move || listed.has_quarantined_files()).await;
                let has_quarantined_files = listed.flatten().map_err(text)?;
                let failures = node.poll_erasure(id, &indexes.into_iter().collect());
                serde_json::to_value(failures.map(|failures| NodeErasure {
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
        let freeable_ms =
            before_ms.unwrap_or(now_ms).saturating_add(BODY_RETENTION.as_millis() as i64);
        // At time zero nothing has expired, so only unfinished removals count.
        Ok((now_ms, has_overdue_cleanup(view, 0)?, has_bodies_to_free(view, freeable_ms)?))
    };
    let (log_time_ms, is_purging, has_deleted_bodies) =
        group.read_with_time(read).map_err(text)?.map_err(text)?;
    Ok(ReplicaPosition {
        shard,
        // Read the index after the check, so that it covers the deletions that the check saw.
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
    /// Makes all nodes drop expired deleted mail, then queries them for what remains.
    async fn take(
        store: &LocalNode,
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
                    positions.into_iter().for_each(|position| survey.add(position));
                    survey.reached.push((*node, name.clone()));
                }
                Err(cause) => survey.unreached.push(unanswered(name, &cause)),
            }
        }
        survey
    }

    /// Repeats `take`, which continues the purge of large deletions, until none is left.
    async fn once_purged<F: Future<Output = Survey>>(take: impl Fn() -> F) -> Survey {
        let mut survey = take().await;
        for _ in 1..PURGE_ROUNDS_MAX {
            if !survey.newest.values().any(|position| position.is_purging) {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            survey = take().await;
        }
        survey
    }

    fn add(&mut self, position: ReplicaPosition) {
        let known = self.newest.get(&position.shard);
        if known.is_none_or(|known| known.applied_index < position.applied_index) {
            self.newest.insert(position.shard, position);
        }
    }

    /// Returns an [`ErasureGap`] for the shards that satisfy `is_affected`, if any.
    fn gap(&self, reason: &str, is_affected: fn(&ReplicaPosition) -> bool) -> Option<ErasureGap> {
        let affected = self.newest.values().filter(|position| is_affected(position));
        let shards: Vec<u32> = affected.map(|position| position.shard.0).collect();
        (!shards.is_empty()).then(|| ErasureGap { node: None, shards, reason: reason.to_owned() })
    }
}

/// Erases all mail deleted so far, on all nodes of the cluster. `own_name` is this node's name.
/// Unless `no_wait` is set, first waits for the bodies of recently deleted mail to expire.
pub fn erase_deleted(
    store: Option<LocalNode>,
    own_name: String,
    no_wait: bool,
) -> BoxFuture<'static, Result<ErasureReport, AdminError>> {
    Box::pin(erase_deleted_unboxed(store, own_name, no_wait))
}

async fn erase_deleted_unboxed(
    store: Option<LocalNode>,
    own_name: String,
    no_wait: bool,
) -> Result<ErasureReport, AdminError> {
    let store = store.ok_or_else(|| AdminError::Unavailable("the server is stopping".into()))?;
    let mut nodes = vec![(store.node.node_id(), own_name)];
    nodes.extend(store.other_members());
    nodes.sort_by(|(_, a), (_, b)| a.cmp(b));
    let id = getrandom::u64().map_err(|error| AdminError::Internal(error.to_string()))?;

    // Before the survey: a copy that is dropped after it is not erased.
    let moved = match store.looking.list(meta_list::account_moves(true)).all().await {
        Ok(moves) => move_gaps(&moves),
        Err(error) => vec![ErasureGap {
            node: None,
            shards: Vec::new(),
            reason: format!("cannot check for old copies of moved accounts: {error}"),
        }],
    };
    let mut survey = Survey::once_purged(|| Survey::take(&store, &nodes, Vec::new())).await;
    let purging = survey.gap(STILL_PURGING, |position| position.is_purging);
    let recent =
        |survey: &Survey| survey.gap(RECENTLY_DELETED, |position| position.has_deleted_bodies);
    if !no_wait && recent(&survey).is_some() {
        let times = survey.newest.values().map(|position| (position.shard, position.log_time_ms));
        let before_ms = times.collect();
        tokio::time::sleep(BODY_RETENTION + CLOCK_MARGIN).await;
        survey = Survey::take(&store, &nodes, before_ms).await;
    }
    let mut report = ErasureReport::default();
    report.remaining.extend(purging.into_iter().chain(recent(&survey)).chain(moved));
    let Survey { newest, reached, unreached } = survey;
    report.remaining.extend(unreached);

    let indexes = newest.values().map(|position| (position.shard, position.applied_index));
    let request = ErasureRequest::Poll { id, indexes: indexes.collect() };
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

/// Reports the shards that hold a second copy of an account because of a move. Deletions do not
/// apply to that copy.
fn move_gaps(moves: &[AccountMove]) -> Vec<ErasureGap> {
    let (mut sources, mut targets) = (BTreeSet::new(), BTreeSet::new());
    let mut last_moved_at: Option<Timestamp> = None;
    for pending in moves {
        match pending.state {
            AccountMoveState::Moved => {
                sources.insert(pending.from.0);
                last_moved_at = last_moved_at.max(Some(pending.state_changed_at));
            }
            AccountMoveState::Copying | AccountMoveState::Abandoned(_) => {
                targets.insert(pending.to.0);
            }
            AccountMoveState::Waiting | AccountMoveState::Done | AccountMoveState::Failed(_) => {}
        }
    }
    let gap = |shards: BTreeSet<u32>, reason: String| ErasureGap {
        node: None,
        shards: shards.into_iter().collect(),
        reason,
    };
    let old = last_moved_at.map(|moved_at| {
        let until = moved_at.saturating_add(MOVED_ACCOUNT_RETENTION).rfc3339();
        gap(sources, format!("the old copy of a moved account is kept until {until}; run the command again after that"))
    });
    let new = (!targets.is_empty()).then(|| gap(targets, MOVE_IN_PROGRESS.to_owned()));
    old.into_iter().chain(new).collect()
}

async fn erase_on(
    store: &LocalNode,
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
    store: &LocalNode,
    node: NodeId,
    request: ErasureRequest,
    timeout: Duration,
) -> Result<T, String> {
    if node == store.node.node_id() {
        let response = ErasureService::new(store).answer(request).await?;
        return serde_json::from_value(response).map_err(text);
    }
    let response = call_peer(&store.network, node, PeerService::Erasure, &request, timeout);
    response.await.map_err(text)
}

fn unanswered(node: &str, cause: &str) -> ErasureGap {
    ErasureGap {
        node: Some(node.to_owned()),
        shards: Vec::new(),
        reason: format!("the node did not respond ({cause})"),
    }
}

/// Lists what a node could not erase, grouped by reason.
fn gaps(node: &str, erasure: NodeErasure) -> Vec<ErasureGap> {
    let mut by_reason: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for (shard, reason) in erasure.failures {
        by_reason.entry(reason).or_default().push(shard.0);
    }
    if erasure.has_quarantined_files {
        by_reason.insert(QUARANTINED.to_owned(), Vec::new());
    }
    let gap = |(reason, shards)| ErasureGap { node: Some(node.to_owned()), shards, reason };
    by_reason.into_iter().map(gap).collect()
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::AccountCopyProgress;
    use mailrook_types::AccountId;

    use super::*;

    fn account_move(from: u32, to: u32, state: AccountMoveState, at_ms: i64) -> AccountMove {
        AccountMove {
            id: 1,
            account: AccountId(1),
            from: ShardId(from),
            to: ShardId(to),
            takeover: 1,
            state,
            requested_at: Timestamp(0),
            state_changed_at: Timestamp(at_ms),
            copy_progress: AccountCopyProgress::default(),
            previous_move: None,
            is_urgent: false,
            paused: false,
            doubtful: false,
        }
    }

    #[test]
    fn second_copies_of_moving_accounts_are_gaps() {
        assert!(move_gaps(&[account_move(1, 2, AccountMoveState::Waiting, 0)]).is_empty());
        let gaps = move_gaps(&[
            account_move(3, 2, AccountMoveState::Moved, 60_000),
            account_move(1, 2, AccountMoveState::Moved, 0),
            account_move(4, 5, AccountMoveState::Copying, 0),
            account_move(4, 6, AccountMoveState::Abandoned(String::new()), 0),
        ]);
        let shards: Vec<_> = gaps.iter().map(|gap| gap.shards.clone()).collect();
        assert_eq!(shards, [[1, 3], [5, 6]]);
        assert!(gaps[0].reason.contains("until 1970-01-01T01:01:00Z"), "{gaps:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn erasure_waits_for_a_large_deletion_within_a_limit() {
        for (needed, expected) in [(1, 1), (3, 3), (usize::MAX, PURGE_ROUNDS_MAX)] {
            let rounds = std::cell::Cell::new(0);
            let take = || {
                rounds.set(rounds.get() + 1);
                let mut survey = Survey::default();
                survey.add(ReplicaPosition {
                    shard: ShardId(1),
                    applied_index: 1,
                    log_time_ms: 0,
                    is_purging: rounds.get() < needed,
                    has_deleted_bodies: false,
                });
                std::future::ready(survey)
            };
            Survey::once_purged(take).await;
            assert_eq!(rounds.get(), expected);
        }
    }
}
