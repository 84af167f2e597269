//! Backup worker: reads this node's replicas and Raft logs, and writes them to the repository on
//! behalf of the coordinator.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_backup::{ArchivedEntry, BackupWriter, timeline_of};
use mailrook_budget::sizing::MemoryShare;
use mailrook_cluster::{CommittedEntries, CommittedEntry, Node};
use mailrook_cold::ColdReader;
use mailrook_supervisor::supervise_blocking;
use mailrook_types::{ShardId, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tracing::{info, warn};

use super::{
    error::TaskError,
    group_reader::{StoredGroup, back_up_group},
    job::BackupJob,
    omissions::Omissions,
    pacer::Pacer,
    progress::ReadProgress,
    retention_marks::RetentionMark,
};

/// Nice value of the threads that read, encrypt and upload. Under CPU contention, each gets a tenth
/// of a session thread's share. At a lower priority, even a small backup takes minutes on a busy
/// machine.
const NICENESS: i32 = 10;

/// Size of the batches in which a log is archived. Eight logs are archived concurrently.
fn log_part_bytes() -> usize {
    MemoryShare::BackupLogs.as_usize() / 8
}

/// Timeout for a replica to apply the entries that its leader has committed. An idle leader sends
/// its commit index every 1.5 s.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

/// Time in which a follower of a busy shard learns the commit index. Archiving earlier would put
/// the last entries in a second file.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(100);

/// Maximum number of results that the coordinator has not fetched yet; the oldest are dropped.
const TASKS_MAX: usize = 256;

/// State of a group's backup on this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum GroupProgress {
    /// The group is being read.
    Reading {
        bytes: u64,
        /// Log index of the state being read, once known.
        #[serde(default)]
        position: Option<u64>,
    },
    /// The group is stored. `manifest` is its Base64-encoded part of the snapshot.
    Done { bytes: u64, manifest: String },
    /// The backup of the group failed.
    Failed {
        cause: String,
        /// Manifest and omissions, if all but some bodies is stored.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        partial: Option<(String, Omissions)>,
    },
}

/// Archived part of a group's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedLog {
    /// Index of the last log entry in the archive.
    pub index: u64,
    /// First and last index of the entries that do not continue the archive. A gap calls for a new
    /// snapshot.
    #[serde(default)]
    pub gap: Option<(u64, u64)>,
    /// Cause of the gap, if there is one.
    #[serde(default)]
    pub cause: Option<GapCause>,
}

impl ArchivedLog {
    /// An archive that reaches `index` without a gap.
    pub fn up_to(index: u64) -> ArchivedLog {
        ArchivedLog { index, ..ArchivedLog::default() }
    }
}

/// Cause of a gap in a group's archived log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GapCause {
    /// The replica has purged the entries, or was initialized from a later snapshot.
    Purged,
    /// A quorum recovery or a rollback has started a new timeline.
    Recovery,
}

/// Task that reads one group for one snapshot.
struct GroupTask {
    /// Repository location of the snapshot.
    to: String,
    progress: Arc<ReadProgress>,
    /// Raft log index at which the group's state is being read.
    position: OnceLock<u64>,
    result: OnceLock<Result<StoredGroup, TaskError>>,
    /// Runtime for fetching damaged bodies from other nodes.
    runtime: Handle,
}

impl GroupTask {
    fn poll(&self) -> GroupProgress {
        let bytes = self.progress.poll();
        match self.result.get() {
            None => GroupProgress::Reading { bytes, position: self.position.get().copied() },
            Some(Ok(group)) if group.omissions.is_empty() => {
                GroupProgress::Done { bytes, manifest: STANDARD.encode(group.manifest.encode()) }
            }
            Some(Ok(group)) => GroupProgress::Failed {
                cause: TaskError::BodiesDamaged.to_string(),
                partial: Some((STANDARD.encode(group.manifest.encode()), group.omissions.clone())),
            },
            Some(Err(cause)) => GroupProgress::Failed { cause: cause.to_string(), partial: None },
        }
    }
}

/// State that the groups of one snapshot share on this node.
struct OpenRun {
    id: String,
    /// Writer, with one index of stored objects for the groups that this node reads.
    writer: BackupWriter,
    pacer: Arc<Pacer>,
}

/// This node's backup worker.
pub struct BackupWorker {
    node: Arc<Node>,
    cold: ColdReader,
    /// Tasks, keyed by snapshot run and group.
    tasks: Mutex<BTreeMap<(String, ShardId), Arc<GroupTask>>>,
    /// The last snapshot run.
    run: Mutex<Option<Arc<OpenRun>>>,
    /// Writer for log archiving.
    archive: Mutex<Option<(BackupJob, Arc<BackupWriter>)>>,
    /// Raft log retention marks: for each repository the last archived index, and for each running
    /// snapshot its starting index. Later entries are not purged.
    archived: Mutex<BTreeMap<(ShardId, String), u64>>,
    /// Directory of the pack index cache.
    cache: PathBuf,
}

impl BackupWorker {
    /// Creates the worker for this node's replicas. `cache` is the directory of the pack index
    /// cache.
    pub fn new(node: Arc<Node>, cold: ColdReader, cache: PathBuf) -> Arc<BackupWorker> {
        Arc::new(BackupWorker {
            node,
            cold,
            tasks: Mutex::default(),
            run: Mutex::default(),
            archive: Mutex::default(),
            archived: Mutex::default(),
            cache,
        })
    }

    /// Starts backing up a group for a snapshot, or returns its progress.
    pub fn back_up(self: &Arc<Self>, job: &BackupJob, run: &str, shard: ShardId) -> GroupProgress {
        let name = (run.to_owned(), shard);
        let mut tasks = self.tasks.lock();
        if let Some(task) = tasks.get(&name) {
            let progress = task.poll();
            if matches!(progress, GroupProgress::Failed { .. }) {
                // The next request tries again.
                tasks.remove(&name);
            }
            return progress;
        }
        while tasks.len() >= TASKS_MAX {
            tasks.pop_first();
        }
        let task = Arc::new(GroupTask {
            to: job.to.clone(),
            progress: ReadProgress::new(),
            position: OnceLock::new(),
            result: OnceLock::new(),
            runtime: Handle::current(),
        });
        let (worker, job, reading) = (Arc::clone(self), job.clone(), Arc::clone(&task));
        let run = run.to_owned();
        // Use a dedicated thread, because its priority cannot be raised again.
        let spawned = std::thread::Builder::new().name("backup".to_owned()).spawn(move || {
            let read = || {
                let result = worker.read_group(&job, &run, shard, &reading);
                if let Err(cause) = &result {
                    let cause = cause.to_string();
                    warn!(%shard, cause, "the backup of a shard failed on this node");
                }
                reading.result.get_or_init(|| result);
            };
            // No restart after a panic: the coordinator retries, on another node if possible.
            supervise_blocking("backup-read", read, |_| false);
            reading.result.get_or_init(|| Err(TaskError::Panicked));
        });
        if let Err(error) = spawned {
            return GroupProgress::Failed {
                cause: format!("cannot spawn a thread: {error}"),
                partial: None,
            };
        }
        tasks.insert(name, task);
        GroupProgress::Reading { bytes: 0, position: None }
    }

    fn read_group(
        &self,
        job: &BackupJob,
        run: &str,
        shard: ShardId,
        task: &GroupTask,
    ) -> Result<StoredGroup, TaskError> {
        lower_priority();
        let open = self.open_run(job, run)?;
        let (writer, pacer) = (&open.writer, &open.pacer);
        // Archiving continues meanwhile and releases entries that this snapshot still needs, so the
        // snapshot has its own retention mark.
        let begins = |index| {
            self.record_archived(shard, run, Some(index));
            task.position.get_or_init(|| index);
        };
        let sources = (&*self.node, &self.cold);
        let read =
            back_up_group(sources, writer, pacer, shard, &task.progress, &begins, &task.runtime);
        if read.is_err() {
            self.record_archived(shard, run, None);
        }
        read
    }

    /// Discards a snapshot run, and cancels its remaining reads. Blocks while the kernel frees the
    /// temporary files.
    pub fn end_run(&self, run: &str) {
        self.tasks.lock().retain(|(of, _), task| {
            if of == run {
                task.progress.cancel();
            }
            of != run
        });
        self.release_logs(run);
        let mut open = self.run.lock();
        if open.as_ref().is_some_and(|open| open.id == run) {
            *open = None;
        }
    }

    /// Cancels all reads.
    pub fn stop(&self) {
        for task in self.tasks.lock().values() {
            task.progress.cancel();
        }
    }

    /// Archives a group's log after index `after`, at least up to `until`. Without `after`, an
    /// existing archive resumes where it ends, and a new one starts at the group's first entry, or
    /// at the next entry if the first ones are purged. Blocks.
    ///
    /// # Errors
    /// Fails if the replica is unreadable or lagging, or the repository cannot be written.
    pub fn archive_log(
        &self,
        job: &BackupJob,
        shard: ShardId,
        after: Option<u64>,
        until: u64,
    ) -> Result<ArchivedLog, TaskError> {
        let writer = self.archive(job)?;
        let group = self.node.group(shard).ok_or(TaskError::NoReplica(shard))?;
        let timeline = timeline_of(group.status().term);
        let mut archived = match after {
            Some(index) => ArchivedLog::up_to(index),
            None => self.archive_end(&writer, shard, timeline)?,
        };
        let (first, begun) = (archived.index, Instant::now());
        while group.status().applied_index < until && begun.elapsed() < COMMIT_DELAY_MAX {
            std::thread::sleep(COMMIT_DELAY_MAX / 10);
        }
        loop {
            match self.node.export_log(shard, archived.index, log_part_bytes())? {
                CommittedEntries::Purged { last_index } => {
                    let stored = writer.archived_after(shard.0, timeline, archived.index)?;
                    if stored > archived.index {
                        archived.index = stored;
                        continue;
                    }
                    let first = archived.gap.map_or(archived.index + 1, |(first, _)| first);
                    archived.gap = Some((first, last_index));
                    archived.cause.get_or_insert(GapCause::Purged);
                    archived.index = last_index;
                }
                CommittedEntries::Read(entries) => match entries.last() {
                    Some(last) => {
                        let last_index = last.index;
                        let entries: Vec<ArchivedEntry> =
                            entries.into_iter().map(archived_entry).collect();
                        writer.archive_on(shard.0, timeline, &entries)?;
                        archived.index = last_index;
                        // Under load there are always more entries; leave them to the next round.
                        if last_index >= until {
                            break;
                        }
                    }
                    None if archived.index >= until => break,
                    None if begun.elapsed() < APPLIED_WITHIN => {
                        std::thread::sleep(Duration::from_millis(50));
                    }
                    None => return Err(TaskError::ReplicaLagging),
                },
            }
        }
        self.record_archived(shard, &job.to, Some(archived.index));
        self.release_log_of_snapshots(&job.to, shard, first..=archived.index);
        Ok(archived)
    }

    /// Releases the retention marks of running snapshots once their repository's archive has passed
    /// their starting index. The archive's own mark retains the remaining entries.
    fn release_log_of_snapshots(&self, to: &str, shard: ShardId, archived: RangeInclusive<u64>) {
        let tasks = self.tasks.lock();
        let of_place = tasks.iter().filter(|((_, of), task)| *of == shard && task.to == to);
        for ((run, _), task) in of_place {
            if task.position.get().is_some_and(|position| archived.contains(position)) {
                self.record_archived(shard, run, None);
            }
        }
    }

    /// Records in the repository that all logs are archived up to this time and these indexes.
    /// Blocks.
    ///
    /// # Errors
    /// Fails if the repository cannot be written.
    pub fn record_all_archived(
        &self,
        job: &BackupJob,
        until: Timestamp,
        last_entries: &BTreeMap<ShardId, u64>,
    ) -> Result<(), TaskError> {
        let last_entries = last_entries.iter().map(|(shard, index)| (shard.0, *index));
        let recorded = self.archive(job)?.record_all_archived(until.0, last_entries.collect());
        Ok(recorded?)
    }

    /// Damage recorded in the job's repository since the snapshot at `snapshot_ms`. Blocks.
    ///
    /// # Errors
    /// Fails if the location is unreachable or has no repository.
    pub fn damage_since(
        &self,
        job: &BackupJob,
        snapshot_ms: i64,
    ) -> Result<Vec<String>, TaskError> {
        Ok(self.archive(job)?.damage_since(snapshot_ms)?)
    }

    /// Returns the log index after which archiving resumes for a group.
    fn archive_end(
        &self,
        writer: &BackupWriter,
        shard: ShardId,
        timeline: u64,
    ) -> Result<ArchivedLog, TaskError> {
        let Some(last) = writer.resume_position(shard.0)? else {
            // A new group is in no snapshot, so its entire log is needed.
            let is_new = self.log_begin(shard)? == 0 || !writer.snapshots()?.is_empty();
            return Ok(ArchivedLog::up_to(match is_new {
                true => 0,
                false => (self.node.group(shard)).map_or(0, |group| group.status().applied_index),
            }));
        };
        if timeline <= last.timeline() {
            return Ok(ArchivedLog::up_to(last.index));
        }
        // Restores locate the fork in the new timeline's first file, so start before the recovery.
        // Snapshots may contain abandoned entries, so report a gap, which triggers a new snapshot.
        Ok(ArchivedLog {
            index: self.log_begin(shard)?,
            gap: Some((last.index, last.index)),
            cause: Some(GapCause::Recovery),
        })
    }

    /// Returns the index just before the first entry in this node's Raft log of a group.
    fn log_begin(&self, shard: ShardId) -> Result<u64, TaskError> {
        match self.node.export_log(shard, 0, 1)? {
            CommittedEntries::Read(_) => Ok(0),
            CommittedEntries::Purged { last_index } => Ok(last_index),
        }
    }

    /// Prevents purging of the Raft logs for a repository whose archive position is not known yet.
    pub fn keep_logs(&self, to: &str) {
        let shards: Vec<ShardId> = self.node.groups().map(|group| group.shard()).collect();
        for shard in shards {
            self.record_archived(shard, to, Some(0));
        }
    }

    /// Moves this node's retention marks for a repository to the end of its archive. Adds none,
    /// because a node without that repository in its configuration would never release them.
    pub fn move_marks(&self, to: &str, marks: &[RetentionMark]) {
        for mark in marks {
            let Some(group) = self.node.group(mark.shard) else {
                continue;
            };
            let Some(index) = mark.index_on(timeline_of(group.status().term)) else {
                continue;
            };
            let mut archived = self.archived.lock();
            if let Some(retained) = archived.get_mut(&(mark.shard, to.to_owned())) {
                *retained = index;
                self.apply_lowest_mark(&archived, mark.shard);
            }
        }
    }

    /// Releases the logs retained for a repository or a snapshot.
    pub fn release_logs(&self, to: &str) {
        let shards: Vec<ShardId> = (self.archived.lock().keys())
            .filter(|(_, of)| of == to)
            .map(|(shard, _)| *shard)
            .collect();
        for shard in shards {
            self.record_archived(shard, to, None);
        }
    }

    /// Records how far a repository or snapshot has stored a group's log, which protects later
    /// entries from purging.
    fn record_archived(&self, shard: ShardId, to: &str, index: Option<u64>) {
        let mut archived = self.archived.lock();
        let name = (shard, to.to_owned());
        match index {
            Some(index) => {
                archived.insert(name, index);
            }
            None => {
                archived.remove(&name);
            }
        }
        self.apply_lowest_mark(&archived, shard);
    }

    fn apply_lowest_mark(&self, archived: &BTreeMap<(ShardId, String), u64>, shard: ShardId) {
        let all = archived.iter().filter(|((of, _), _)| *of == shard);
        self.node.keep_log_after(shard, all.map(|(_, index)| *index).min());
    }

    fn open_run(&self, job: &BackupJob, run: &str) -> Result<Arc<OpenRun>, TaskError> {
        let mut open = self.run.lock();
        match &*open {
            Some(last) if last.id == run => Ok(Arc::clone(last)),
            _ => {
                let writer = job.open()?;
                writer.cache_indexes(&self.cache);
                let pacer = Arc::new(Pacer::new(&self.node));
                let of_uploads = Arc::clone(&pacer);
                writer.after_each_upload(move || of_uploads.charge_thread());
                let id = run.to_owned();
                let opened = Arc::new(OpenRun { id, writer, pacer });
                *open = Some(Arc::clone(&opened));
                Ok(opened)
            }
        }
    }

    /// Returns the writer for archiving. It is reused only while the same repository is at the
    /// location, because files signed for another repository would be unreadable. Blocks.
    ///
    /// # Errors
    /// Fails if the location is unreachable or has no usable repository.
    pub fn archive(&self, job: &BackupJob) -> Result<Arc<BackupWriter>, TaskError> {
        let open = self.archive.lock().clone();
        if let Some((of, writer)) = open
            && of == *job
            && writer.is_current()?
        {
            return Ok(writer);
        }
        let writer = Arc::new(job.open()?);
        *self.archive.lock() = Some((job.clone(), Arc::clone(&writer)));
        Ok(writer)
    }
}

/// Lowers the current thread's priority. This cannot be undone, so the thread must not be reused.
pub fn lower_priority() {
    if let Err(error) = rustix::process::nice(NICENESS) {
        info!(%error, "cannot lower the backup's priority; it runs at normal priority");
    }
}

fn archived_entry(entry: CommittedEntry) -> ArchivedEntry {
    ArchivedEntry {
        index: entry.index,
        term: entry.term,
        time_ms: entry.time_ms,
        command: entry.command.unwrap_or_default(),
    }
}
