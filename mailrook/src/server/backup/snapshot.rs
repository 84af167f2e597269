//! One snapshot: every group is read on some node, and the logs of all up to one moment belong to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::{
    future::join_all,
    stream::{self, StreamExt, TryStreamExt},
};
use mailrook_admin_api::{BackupOutcome, BackupRun};
use mailrook_backup::{GroupManifest, GroupSummary, SnapshotFacts};
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::Mutex;
use tracing::warn;

use super::{
    access::BackupWorkers,
    order::BackupOrder,
    records::SnapshotRecord,
    replicas::{BackedUpGroup, Replicas},
    worker::GroupProgress,
};

/// Pauses between questions how far a node is: a twentieth of the time so far, as most groups of a small server are read at
/// once. This node is asked without a request.
const LOOK_PAUSE_MIN: Duration = Duration::from_millis(5);
const LOOK_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Groups that a node reads at a time. While one waits for the last of its packs to be stored, the other is read.
const READ_AT_ONCE: usize = 2;

/// Logs that are archived at a time.
const ARCHIVE_AT_ONCE: usize = 8;

/// Interval at which the logs are archived while groups are read, in a place that has no archive of its own. A backup of
/// a small server is over before.
const FOLLOW_EVERY: Duration = Duration::from_secs(3);

/// Questions without an answer after which another node reads the group: it may only be busy.
const UNANSWERED_MAX: u32 = 3;

/// Rounds in which groups are read that failed before, each on another node if there is one.
const ROUNDS_MAX: u32 = 5;

/// Pause before the next round: a new leader is there within seconds.
const ROUND_PAUSE: Duration = Duration::from_secs(3);

/// Snapshot that is being made, as others see it.
pub struct RunState {
    pub id: String,
    to: String,
    started: Timestamp,
    groups: AtomicU32,
    /// Bytes read of each group, and whether that is all.
    read: Mutex<BTreeMap<ShardId, (u64, bool)>>,
    /// Logs of the groups whose reading has begun.
    logs: Mutex<BTreeMap<ShardId, FollowedLog>>,
    outcome: Mutex<Option<BackupOutcome>>,
}

/// Part of a group's log that a snapshot has archived.
#[derive(Clone, Copy)]
struct FollowedLog {
    /// Entry whose state is read.
    position: u64,
    last_archived: u64,
}

impl RunState {
    /// State of a snapshot that begins.
    pub fn new(id: String, to: String) -> Arc<RunState> {
        Arc::new(RunState {
            id,
            to,
            started: Timestamp::now(),
            groups: AtomicU32::new(0),
            read: Mutex::default(),
            logs: Mutex::default(),
            outcome: Mutex::default(),
        })
    }

    /// State for an administrator.
    pub fn to_info(&self) -> BackupRun {
        let read = self.read.lock();
        let done = read.values().filter(|(_, done)| *done).count();
        BackupRun {
            id: self.id.clone(),
            to: self.to.clone(),
            started: self.started.rfc3339(),
            groups_done: u32::try_from(done).unwrap_or(u32::MAX),
            groups: self.groups.load(Ordering::Relaxed),
            read_bytes: read.values().map(|(bytes, _)| bytes).sum(),
            outcome: self.outcome.lock().clone(),
        }
    }

    /// Place of the snapshot.
    pub fn to(&self) -> &str {
        &self.to
    }

    /// Records the end.
    pub fn end(&self, outcome: BackupOutcome) {
        *self.outcome.lock() = Some(outcome);
    }

    /// Notes the entry whose state is read of a group. Another node that reads it anew has another.
    fn note_position(&self, shard: ShardId, position: u64) {
        let mut logs = self.logs.lock();
        if logs.get(&shard).is_none_or(|log| log.position != position) {
            logs.insert(
                shard,
                FollowedLog {
                    position,
                    last_archived: position,
                },
            );
        }
    }

    /// True once it has ended.
    pub fn has_ended(&self) -> bool {
        self.outcome.lock().is_some()
    }
}

/// Snapshot in the making.
pub struct SnapshotMaker<'a> {
    pub workers: &'a BackupWorkers,
    pub replicas: &'a Replicas,
    pub order: &'a BackupOrder,
    pub run: &'a RunState,
    /// True if the place has an archive of the logs, which must stay without gaps.
    pub has_archive: bool,
}

impl SnapshotMaker<'_> {
    /// Makes the snapshot.
    ///
    /// # Errors
    /// The problem. What was written so far makes the next one shorter.
    pub async fn make(&self) -> Result<SnapshotRecord, String> {
        let groups = self.replicas.groups().await?;
        self.run.groups.store(
            u32::try_from(groups.len()).unwrap_or(u32::MAX),
            Ordering::Relaxed,
        );
        let nodes: BTreeSet<NodeId> = groups
            .iter()
            .flat_map(|group| group.nodes.clone())
            .collect();
        let made = self.read_and_commit(groups).await;
        self.workers.end_run(nodes.into_iter(), &self.run.id).await;
        made
    }

    async fn read_and_commit(&self, groups: Vec<BackedUpGroup>) -> Result<SnapshotRecord, String> {
        let read = tokio::select! {
            read = self.read_all(groups) => read?,
            never = self.follow_logs(), if !self.has_archive => match never {},
        };
        // Each group was read at another moment. With its log up to now, all are as of one.
        let moment = Timestamp::now();
        let mut groups = self.replicas.groups().await?;
        // A group that was made meanwhile is in the next one.
        groups.retain(|group| read.contains_key(&group.shard));
        let archived = groups.into_iter().map(|group| {
            let position = read[&group.shard].summary().position.index;
            let followed = self.run.logs.lock().get(&group.shard).copied();
            let followed = followed.filter(|log| log.position == position);
            let after = followed.map_or(position, |log| log.last_archived);
            async move { self.archive(&group, after).await.map(drop) }
        });
        let archived = stream::iter(archived).buffer_unordered(ARCHIVE_AT_ONCE);
        archived.try_collect::<()>().await?;
        let order = self.order.clone();
        let manifests: Vec<GroupManifest> = read.into_values().collect();
        let sum = |count: fn(&GroupSummary) -> u64| -> u64 {
            let counts = manifests.iter().map(|group| count(group.summary()));
            counts.sum()
        };
        let (bytes, new_bytes) = (sum(|group| group.bytes), sum(|group| group.new_bytes));
        let committed = tokio::task::spawn_blocking(move || {
            let writer = order.open()?;
            let facts = SnapshotFacts {
                time_ms: moment.0,
                program: env!("CARGO_PKG_VERSION").to_owned(),
                private: Vec::new(),
            };
            let id = writer
                .commit(manifests, facts)
                .map_err(|error| error.to_string())?;
            Ok::<_, String>((id, writer.repository()))
        });
        let (id, repository) = committed.await.map_err(|error| error.to_string())??;
        Ok(SnapshotRecord {
            id: id.to_string(),
            to: self.order.to.clone(),
            time_ms: moment.0,
            bytes,
            new_bytes,
            repository: Some(repository.to_string()),
            recipients: self.order.recipients.clone(),
        })
    }

    /// Archives the logs while the groups are read, which may take longer than the nodes can keep them. What fails here is
    /// tried again at the end.
    async fn follow_logs(&self) -> Infallible {
        loop {
            tokio::time::sleep(FOLLOW_EVERY).await;
            for group in self.replicas.groups().await.unwrap_or_default() {
                let known = self.run.logs.lock().get(&group.shard).copied();
                if let Some(known) = known.filter(|log| log.last_archived < group.committed_index)
                    && let Ok(last) = self.archive(&group, known.last_archived).await
                    && let Some(log) = self.run.logs.lock().get_mut(&group.shard)
                    && log.position == known.position
                {
                    log.last_archived = last;
                }
            }
        }
    }

    /// Reads all groups, each node a few at a time.
    async fn read_all(
        &self,
        mut groups: Vec<BackedUpGroup>,
    ) -> Result<BTreeMap<ShardId, GroupManifest>, String> {
        let mut read = BTreeMap::new();
        let mut failed: BTreeSet<(ShardId, NodeId)> = BTreeSet::new();
        for round in 1..=ROUNDS_MAX {
            let assigned = assign(
                &groups,
                &failed,
                self.order.only_seen_by(self.workers.own_id),
            )?;
            let of_nodes = assigned.into_iter().map(|(node, shards)| {
                let results = shards.into_iter().map(move |shard| async move {
                    let read = self.read_on(node, shard).await;
                    (shard, node, read)
                });
                stream::iter(results)
                    .buffer_unordered(READ_AT_ONCE)
                    .collect::<Vec<_>>()
            });
            let mut causes = Vec::new();
            for (shard, node, result) in join_all(of_nodes).await.into_iter().flatten() {
                match result {
                    Ok(group) => drop(read.insert(shard, group)),
                    Err(cause) => {
                        warn!(%shard, cause, "a group could not be backed up; trying again");
                        failed.insert((shard, node));
                        causes.push(cause);
                    }
                }
            }
            if causes.is_empty() {
                return Ok(read);
            }
            if round == ROUNDS_MAX {
                return Err(causes.swap_remove(0));
            }
            tokio::time::sleep(ROUND_PAUSE).await;
            groups = self.replicas.groups().await?;
            groups.retain(|group| !read.contains_key(&group.shard));
        }
        Err("no group was read".to_owned())
    }

    /// Has a node read a group, and waits for it.
    async fn read_on(&self, node: NodeId, shard: ShardId) -> Result<GroupManifest, String> {
        let (mut unanswered, begun) = (0, Instant::now());
        loop {
            let asked = self
                .workers
                .back_up(node, self.order, &self.run.id, shard)
                .await;
            let note = |bytes, done| {
                self.run.read.lock().insert(shard, (bytes, done));
            };
            match asked {
                Ok(GroupProgress::Reading { bytes, position }) => {
                    if let Some(position) = position {
                        self.run.note_position(shard, position);
                    }
                    unanswered = 0;
                    note(bytes, false);
                }
                Ok(GroupProgress::Done { bytes, manifest }) => {
                    note(bytes, true);
                    let manifest = STANDARD
                        .decode(manifest)
                        .map_err(|error| error.to_string())?;
                    let manifest =
                        GroupManifest::decode(&manifest).map_err(|error| error.to_string())?;
                    self.run
                        .note_position(shard, manifest.summary().position.index);
                    return Ok(manifest);
                }
                Ok(GroupProgress::Failed { cause }) => return Err(cause),
                Err(cause) => {
                    unanswered += 1;
                    if unanswered >= UNANSWERED_MAX {
                        return Err(cause);
                    }
                }
            }
            let pause = match node == self.workers.own_id {
                true => LOOK_PAUSE_MIN,
                false => (begun.elapsed() / 20).clamp(LOOK_PAUSE_MIN, LOOK_PAUSE_MAX),
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Archives the log of a group up to what is committed, and returns the last entry.
    async fn archive(&self, group: &BackedUpGroup, after: u64) -> Result<u64, String> {
        let mut cause = format!("no node has a copy of shard {} that runs", group.shard);
        for node in own_first(&group.nodes, self.order.only_seen_by(self.workers.own_id)) {
            let archive = |after, until| {
                self.workers
                    .archive_log(node, self.order, group.shard, after, until)
            };
            let archived = async {
                // The next node that has the archive in hand goes on behind the last file, so none may be left out before it.
                if self.has_archive {
                    archive(None, group.committed_index).await?;
                }
                archive(Some(after), group.committed_index).await
            };
            match archived.await {
                Ok(archived) if archived.gap.is_none() => return Ok(archived.index),
                Ok(_) => {
                    cause = format!(
                        "the log of shard {} was purged before it was archived: the backup is slower than what comes in. Raise store.log_max, or backup.rate_max",
                        group.shard
                    );
                }
                Err(error) => cause = error,
            }
        }
        Err(cause)
    }
}

/// Nodes in their order, but `own` first.
pub fn own_first(nodes: &[NodeId], own: Option<NodeId>) -> Vec<NodeId> {
    let mut nodes = nodes.to_vec();
    nodes.sort_by_key(|node| Some(*node) != own);
    nodes
}

/// Gives each group to a node: the first that did not fail with it, and among followers the one with the least to do.
fn assign(
    groups: &[BackedUpGroup],
    failed: &BTreeSet<(ShardId, NodeId)>,
    own: Option<NodeId>,
) -> Result<BTreeMap<NodeId, Vec<ShardId>>, String> {
    let mut assigned: BTreeMap<NodeId, Vec<ShardId>> = BTreeMap::new();
    for group in groups {
        let nodes = own_first(&group.nodes, own);
        let fresh = |node: &&NodeId| !failed.contains(&(group.shard, **node));
        let candidates: Vec<&NodeId> = match nodes.iter().any(|node| fresh(&node)) {
            true => nodes.iter().filter(fresh).collect(),
            false => nodes.iter().collect(),
        };
        let load = |node: &NodeId| assigned.get(node).map_or(0, Vec::len);
        let chosen = match own.filter(|own| candidates.contains(&own)) {
            Some(own) => Some(own),
            // The leader comes last, and reads only what no follower can.
            None => (candidates[..candidates
                .len()
                .saturating_sub(1)
                .max(1)
                .min(candidates.len())]
                .iter())
            .min_by_key(|node| load(node))
            .map(|node| **node),
        };
        let missing = || format!("no node has a copy of shard {} that runs", group.shard);
        assigned
            .entry(chosen.ok_or_else(missing)?)
            .or_default()
            .push(group.shard);
    }
    Ok(assigned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(shard: u32, nodes: &[u64]) -> BackedUpGroup {
        BackedUpGroup {
            shard: ShardId(shard),
            committed_index: 1,
            nodes: nodes.iter().copied().map(NodeId).collect(),
        }
    }

    #[test]
    fn followers_share_the_work_and_a_failed_node_is_spared() {
        let groups = [
            group(0, &[2, 3, 1]),
            group(1, &[2, 3, 1]),
            group(2, &[1, 3, 2]),
            group(3, &[1]),
        ];
        let none = BTreeSet::new();
        let assigned = assign(&groups, &none, None).unwrap();
        let of = |node: u64| assigned[&NodeId(node)].clone();
        assert_eq!(of(2), [ShardId(0)]);
        assert_eq!(of(3), [ShardId(1)]);
        assert_eq!(of(1), [ShardId(2), ShardId(3)]);
        // A folder may be here alone.
        let assigned = assign(&groups, &none, Some(NodeId(1))).unwrap();
        assert_eq!(assigned.len(), 1);
        let failed = BTreeSet::from([(ShardId(0), NodeId(1)), (ShardId(3), NodeId(1))]);
        let assigned = assign(&groups, &failed, Some(NodeId(1))).unwrap();
        assert_eq!(assigned[&NodeId(2)], [ShardId(0)]);
        assert!(
            assigned[&NodeId(1)].contains(&ShardId(3)),
            "there is no other"
        );
        assert!(assign(&[group(4, &[])], &none, None).is_err());
    }
}
