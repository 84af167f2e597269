//! Creation of one snapshot: each group is read on some node, and all logs are archived up to a
//! common point in time.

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
use mailrook_supervisor::catch_panic;
use mailrook_types::{NodeId, ShardId, Timestamp};
use parking_lot::Mutex;
use tracing::warn;

use super::{
    access::BackupWorkers,
    archive::archive_group,
    election_wait::retry,
    error::TaskError,
    group_reader::StoredGroup,
    job::BackupJob,
    omissions::Omissions,
    records::SnapshotRecord,
    replicas::{BackedUpGroup, Replicas},
    rollback_guard::RollbackGuard,
    worker::GroupProgress,
};

/// Time for which a group may have no leader: a few elections on a busy cluster.
const ELECTION_WAIT: Duration = Duration::from_secs(10);

/// Name under which a panic of a snapshot run is reported.
pub const SNAPSHOT_JOB: &str = "backup-snapshot";

/// Minimum interval between polls of a node. The interval is a twentieth of the elapsed time,
/// because most groups of a small server are read almost instantly. The local node needs no network
/// request, and is polled ten times as often.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(5);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Number of Raft groups that a node backs up concurrently, so that one is read while another waits
/// for its last upload.
const READ_AT_ONCE: usize = 2;

/// Number of logs archived concurrently.
const ARCHIVE_AT_ONCE: usize = 8;

/// Interval at which logs are archived while groups are read, for a repository without continuous
/// archiving. A small server's backup finishes sooner.
const FOLLOW_EVERY: Duration = Duration::from_secs(3);

/// Number of unanswered polls before another node takes over a group's backup. Several are allowed
/// because the polled node may merely be busy.
const UNANSWERED_MAX: u32 = 3;

/// Maximum number of rounds of attempts to back up the Raft groups. A failed group is retried on
/// another node if possible.
const ROUNDS_MAX: u32 = 5;

/// Delay before failed group backups are retried; long enough to elect a new leader.
const ROUND_PAUSE: Duration = Duration::from_secs(3);

/// Observable state of a snapshot run.
pub struct RunState {
    pub id: String,
    to: String,
    started: Timestamp,
    groups: AtomicU32,
    /// Bytes read per group, and whether the group is complete.
    read: Mutex<BTreeMap<ShardId, (u64, bool)>>,
    /// Log archiving progress of each Raft group whose backup has started.
    logs: Mutex<BTreeMap<ShardId, FollowedLog>>,
    outcome: Mutex<Option<BackupOutcome>>,
}

/// Part of a group's log that a snapshot has archived.
#[derive(Clone, Copy)]
struct FollowedLog {
    /// Raft log index at which the group's state is being read.
    position: u64,
    last_archived: u64,
}

impl RunState {
    /// Creates the state of a new run.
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

    /// Converts the state for the admin API.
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

    /// Repository location of the snapshot.
    pub fn to(&self) -> &str {
        &self.to
    }

    /// Records the outcome of the run.
    pub fn end(&self, outcome: BackupOutcome) {
        *self.outcome.lock() = Some(outcome);
    }

    /// Records the log index at which a group is read. The index changes if another node retries
    /// the group.
    fn note_position(&self, shard: ShardId, position: u64) {
        let mut logs = self.logs.lock();
        if logs.get(&shard).is_none_or(|log| log.position != position) {
            logs.insert(shard, FollowedLog { position, last_archived: position });
        }
    }

    /// True once the run has ended.
    pub fn has_ended(&self) -> bool {
        self.outcome.lock().is_some()
    }
}

/// Executes a snapshot run.
pub struct SnapshotMaker<'a> {
    pub workers: &'a BackupWorkers,
    pub replicas: &'a Replicas,
    pub job: &'a BackupJob,
    pub run: &'a RunState,
    /// True if the repository has a continuous log archive, which must remain free of gaps.
    pub has_archive: bool,
}

impl SnapshotMaker<'_> {
    /// Creates the snapshot.
    ///
    /// # Errors
    /// Fails if a group cannot be read or stored. The next snapshot reuses the data written so far.
    pub async fn make(&self) -> Result<SnapshotRecord, TaskError> {
        let groups = self.groups().await?;
        let guard = RollbackGuard::open(self.workers, self.replicas, self.job).await?;
        guard.check_all(&groups).await?;
        if !self.has_archive {
            // No archiving round removes the mark that a clone has left here.
            guard.clear_mark().await?;
        }
        guard.raise_generation(&groups).await;
        self.run.groups.store(u32::try_from(groups.len()).unwrap_or(u32::MAX), Ordering::Relaxed);
        let nodes: BTreeSet<NodeId> = groups.iter().flat_map(|group| group.nodes.clone()).collect();
        // The nodes retain their logs until the run is ended, so end it after a panic too.
        let made = catch_panic(SNAPSHOT_JOB, self.read_and_commit(groups)).await;
        self.workers.end_run(nodes.into_iter(), &self.run.id).await;
        made.unwrap_or(Err(TaskError::Panicked))
    }

    /// Lists all groups, after any election among them.
    async fn groups(&self) -> Result<Vec<BackedUpGroup>, TaskError> {
        let is_election = |error: &TaskError| matches!(error, TaskError::NoLeader(_));
        retry(ELECTION_WAIT, is_election, || self.replicas.groups()).await
    }

    async fn read_and_commit(
        &self,
        groups: Vec<BackedUpGroup>,
    ) -> Result<SnapshotRecord, TaskError> {
        let read = tokio::select! {
            read = self.read_all(groups) => read?,
            never = self.follow_logs(), if !self.has_archive => match never {},
        };
        // Each group was read at a different time. Archiving all logs up to now makes them
        // consistent.
        let time = Timestamp::now();
        let mut groups = self.groups().await?;
        // A group created in the meantime goes into the next snapshot.
        groups.retain(|group| read.contains_key(&group.shard));
        for group in &groups {
            if read[&group.shard].manifest.summary().position.timeline() != group.timeline {
                return Err(TaskError::Recovered(group.shard));
            }
        }
        // A VM snapshot that includes memory can resume in the middle of a backup.
        let guard = RollbackGuard::open(self.workers, self.replicas, self.job).await?;
        guard.check_all(&groups).await?;
        let archived = groups.into_iter().map(|group| {
            let position = read[&group.shard].manifest.summary().position.index;
            let followed = self.run.logs.lock().get(&group.shard).copied();
            let followed = followed.filter(|log| log.position == position);
            let after = followed.map_or(position, |log| log.last_archived);
            async move { self.archive(&group, after).await.map(drop) }
        });
        let archived = stream::iter(archived).buffer_unordered(ARCHIVE_AT_ONCE);
        archived.try_collect::<()>().await?;
        let job = self.job.clone();
        let (mut manifests, mut omissions) = (Vec::new(), Omissions::default());
        for group in read.into_values() {
            manifests.push(group.manifest);
            omissions.extend(group.omissions);
        }
        let omission = omissions.describe(&self.replicas.directory).await;
        let sum = |count: fn(&GroupSummary) -> u64| -> u64 {
            let counts = manifests.iter().map(|group| count(group.summary()));
            counts.sum()
        };
        let (bytes, new_bytes) = (sum(|group| group.bytes), sum(|group| group.new_bytes));
        let positions = manifests.iter().map(GroupManifest::summary);
        let positions = positions
            .map(|read| (read.group, (read.position.timeline(), read.position.time_ms)))
            .collect();
        let committed = tokio::task::spawn_blocking(move || {
            let writer = job.open()?;
            let facts = SnapshotFacts {
                time_ms: time.0,
                program: env!("CARGO_PKG_VERSION").to_owned(),
                private: Vec::new(),
            };
            let id = writer.commit(manifests, facts, &omissions.values)?;
            Ok::<_, TaskError>((id, writer.repository()))
        });
        let (id, repository) = committed.await??;
        Ok(SnapshotRecord {
            id: id.to_string(),
            to: self.job.to.clone(),
            time_ms: time.0,
            bytes,
            new_bytes,
            repository: Some(repository.to_string()),
            recipients: self.job.recipients.clone(),
            omission,
            positions,
        })
    }

    /// Archives the logs while the groups are read, because reading may take longer than the nodes
    /// can retain their logs. Failures are retried at the end.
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

    /// Reads all groups, a few at a time on each node. A group is accepted with omissions only
    /// after its other replicas were tried.
    async fn read_all(
        &self,
        mut groups: Vec<BackedUpGroup>,
    ) -> Result<BTreeMap<ShardId, StoredGroup>, TaskError> {
        let mut read: BTreeMap<ShardId, StoredGroup> = BTreeMap::new();
        let mut failed: BTreeSet<(ShardId, NodeId)> = BTreeSet::new();
        for round in 1..=ROUNDS_MAX {
            let assigned = assign(&groups, &failed, self.job.only_seen_by(self.workers.own_id))?;
            let of_nodes = assigned.into_iter().map(|(node, shards)| {
                let results = shards.into_iter().map(move |shard| async move {
                    let read = self.read_on(node, shard).await;
                    (shard, node, read)
                });
                stream::iter(results).buffer_unordered(READ_AT_ONCE).collect::<Vec<_>>()
            });
            let mut causes = Vec::new();
            for (shard, node, result) in join_all(of_nodes).await.into_iter().flatten() {
                match result {
                    Ok(group) => {
                        let omitted = group.omissions.values.len();
                        if omitted > 0 {
                            failed.insert((shard, node));
                        }
                        if read
                            .get(&shard)
                            .is_none_or(|best| omitted <= best.omissions.values.len())
                        {
                            read.insert(shard, group);
                        }
                    }
                    Err(cause) => {
                        warn!(
                            %shard,
                            cause = cause.to_string(),
                            "a shard could not be backed up; trying again"
                        );
                        failed.insert((shard, node));
                        causes.extend((!read.contains_key(&shard)).then_some(cause));
                    }
                }
            }
            let is_due = |group: &BackedUpGroup| {
                let omitted = read.get(&group.shard).map(|best| best.omissions.values.len());
                needs_another_read(group, omitted, &failed)
            };
            if causes.is_empty() && (round == ROUNDS_MAX || !groups.iter().any(is_due)) {
                return Ok(read);
            }
            if round == ROUNDS_MAX {
                return Err(causes.swap_remove(0));
            }
            tokio::time::sleep(ROUND_PAUSE).await;
            groups = self.groups().await?;
            groups.retain(is_due);
        }
        Err(TaskError::Internal("no Raft group could be backed up".to_owned()))
    }

    /// Reads a group on `node`, and waits for the result.
    async fn read_on(&self, node: NodeId, shard: ShardId) -> Result<StoredGroup, TaskError> {
        let (mut unanswered, begun) = (0, Instant::now());
        loop {
            let response = self.workers.back_up(node, self.job, &self.run.id, shard).await;
            let note = |bytes, done| {
                self.run.read.lock().insert(shard, (bytes, done));
            };
            match response {
                Ok(GroupProgress::Reading { bytes, position }) => {
                    if let Some(position) = position {
                        self.run.note_position(shard, position);
                    }
                    unanswered = 0;
                    note(bytes, false);
                }
                Ok(GroupProgress::Done { bytes, manifest }) => {
                    note(bytes, true);
                    return self.stored_group(shard, &manifest, Omissions::default());
                }
                Ok(GroupProgress::Failed { cause, partial }) => {
                    let (manifest, omissions) = partial.ok_or(TaskError::Worker(cause))?;
                    let group = self.stored_group(shard, &manifest, omissions)?;
                    note(group.manifest.summary().bytes, true);
                    return Ok(group);
                }
                Err(cause) => {
                    unanswered += 1;
                    if unanswered >= UNANSWERED_MAX {
                        return Err(cause.into());
                    }
                }
            }
            let pause = match node == self.workers.own_id {
                true => begun.elapsed() / 200,
                false => begun.elapsed() / 20,
            };
            tokio::time::sleep(pause.clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX)).await;
        }
    }

    /// Decodes a worker's result, and records its position.
    fn stored_group(
        &self,
        shard: ShardId,
        manifest: &str,
        omissions: Omissions,
    ) -> Result<StoredGroup, TaskError> {
        let manifest =
            STANDARD.decode(manifest).map_err(|error| TaskError::Internal(error.to_string()))?;
        let manifest = GroupManifest::decode(&manifest)
            .map_err(|error| TaskError::Internal(error.to_string()))?;
        self.run.note_position(shard, manifest.summary().position.index);
        Ok(StoredGroup { manifest, omissions })
    }

    /// Archives a group's log up to its commit index, and returns the last archived index.
    async fn archive(&self, group: &BackedUpGroup, after: u64) -> Result<u64, TaskError> {
        // The next coordinator resumes after the last file, so there must be no gap before it.
        if self.has_archive {
            archive_group(self.workers, self.job, group, None).await?;
        }
        let archived = archive_group(self.workers, self.job, group, Some(after)).await?;
        match archived.gap {
            None => Ok(archived.index),
            Some(_) => Err(TaskError::LogPurged(group.shard)),
        }
    }
}

/// True if a group is not stored yet, or an untried replica may have its `omitted` values.
fn needs_another_read(
    group: &BackedUpGroup,
    omitted: Option<usize>,
    failed: &BTreeSet<(ShardId, NodeId)>,
) -> bool {
    let is_untried = |node: &NodeId| !failed.contains(&(group.shard, *node));
    omitted.is_none_or(|omitted| omitted > 0 && group.nodes.iter().any(is_untried))
}

/// Returns `nodes` in order, with `own` moved to the front.
pub fn own_first(nodes: &[NodeId], own: Option<NodeId>) -> Vec<NodeId> {
    let mut nodes = nodes.to_vec();
    nodes.sort_by_key(|node| Some(*node) != own);
    nodes
}

/// Assigns each Raft group to a node whose backup of it has not failed, preferring the least loaded
/// follower.
fn assign(
    groups: &[BackedUpGroup],
    failed: &BTreeSet<(ShardId, NodeId)>,
    own: Option<NodeId>,
) -> Result<BTreeMap<NodeId, Vec<ShardId>>, TaskError> {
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
            None => (candidates[..candidates.len().saturating_sub(1).max(1).min(candidates.len())]
                .iter())
            .min_by_key(|node| load(node))
            .map(|node| **node),
        };
        assigned
            .entry(chosen.ok_or(TaskError::NoReplica(group.shard))?)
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
            timeline: 0,
            leader: NodeId(1),
            nodes: nodes.iter().copied().map(NodeId).collect(),
            learners: Vec::new(),
            members: Vec::new(),
        }
    }

    #[test]
    fn omissions_are_accepted_only_after_every_replica_was_tried() {
        let group = group(1, &[1, 2]);
        let mut failed = BTreeSet::from([(ShardId(1), NodeId(1))]);
        assert!(needs_another_read(&group, Some(3), &failed));
        assert!(!needs_another_read(&group, Some(0), &failed));
        failed.insert((ShardId(1), NodeId(2)));
        assert!(!needs_another_read(&group, Some(3), &failed));
        assert!(needs_another_read(&group, None, &failed));
    }

    #[test]
    fn followers_share_the_work_and_a_failed_node_is_spared() {
        let groups =
            [group(0, &[2, 3, 1]), group(1, &[2, 3, 1]), group(2, &[1, 3, 2]), group(3, &[1])];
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
        assert!(assigned[&NodeId(1)].contains(&ShardId(3)), "there is no other");
        assert!(assign(&[group(4, &[])], &none, None).is_err());
    }
}
