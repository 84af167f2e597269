//! Work of this node for backups, whichever node has them in hand: it reads its replicas and their logs, and writes them
//! into the repository.

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_backup::{ArchivedEntry, BackupWriter, GroupManifest, RepositoryId};
use mailrook_cluster::{CommittedEntries, CommittedEntry, Node};
use mailrook_types::{ShardId, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::{group_reader::back_up_group, order::BackupOrder, progress::ReadProgress};

/// Priority of the threads that read, encrypt and store: each gets a tenth of what a session's thread gets where cores are
/// short. With a lower one, a small backup takes minutes on a busy machine.
const NICENESS: i32 = 10;

/// Size of the parts in which a log is archived.
const LOG_PART_BYTES: usize = 8 << 20;

/// Time for a replica to apply what its leader has committed. An idle leader says so every 1.5 s.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

/// Results that nobody fetched, beyond which the oldest go.
const JOBS_MAX: usize = 256;

/// State of a group's backup on this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum GroupProgress {
    /// It is being read.
    Reading {
        bytes: u64,
        /// Entry of the log whose state is read, once it is known.
        #[serde(default)]
        position: Option<u64>,
    },
    /// Its part of the snapshot, in Base64.
    Done { bytes: u64, manifest: String },
    /// The problem.
    Failed { cause: String },
}

/// Archived part of a group's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedLog {
    /// Last entry in the archive.
    pub index: u64,
    /// Entries that were purged before they were archived: first and last.
    #[serde(default)]
    pub gap: Option<(u64, u64)>,
}

/// Reading of one group for one snapshot.
struct GroupJob {
    /// Place of the snapshot.
    to: String,
    progress: Arc<ReadProgress>,
    /// Entry of the log whose state is read.
    position: OnceLock<u64>,
    result: OnceLock<Result<GroupManifest, String>>,
}

impl GroupJob {
    fn look(&self) -> GroupProgress {
        let bytes = self.progress.ask();
        match self.result.get() {
            None => GroupProgress::Reading {
                bytes,
                position: self.position.get().copied(),
            },
            Some(Ok(manifest)) => GroupProgress::Done {
                bytes,
                manifest: STANDARD.encode(manifest.encode()),
            },
            Some(Err(cause)) => GroupProgress::Failed {
                cause: cause.clone(),
            },
        }
    }
}

/// Backup work of this node.
pub struct BackupWorker {
    node: Arc<Node>,
    /// By snapshot and group.
    jobs: Mutex<BTreeMap<(String, ShardId), Arc<GroupJob>>>,
    /// Open repository of the last snapshot: its groups share what is known of the stored objects.
    run: Mutex<Option<(String, Arc<BackupWriter>)>>,
    /// Open repository of the archive.
    archive: Mutex<Option<(BackupOrder, Arc<BackupWriter>)>>,
    /// Entry of each group after which the log is kept: for each repository the last archived one, and for each snapshot in the
    /// making the one that it begins with.
    archived: Mutex<BTreeMap<(ShardId, String), u64>>,
    /// Folder for copies of what is known of the stored objects.
    cache: PathBuf,
}

impl BackupWorker {
    /// Work with this node's replicas. `cache` is a folder for copies of what is known of repositories.
    pub fn new(node: Arc<Node>, cache: PathBuf) -> Arc<BackupWorker> {
        Arc::new(BackupWorker {
            node,
            jobs: Mutex::default(),
            run: Mutex::default(),
            archive: Mutex::default(),
            archived: Mutex::default(),
            cache,
        })
    }

    /// Begins to back up a group for a snapshot, or says how far that is.
    pub fn back_up(
        self: &Arc<Self>,
        order: &BackupOrder,
        run: &str,
        shard: ShardId,
    ) -> GroupProgress {
        let name = (run.to_owned(), shard);
        let mut jobs = self.jobs.lock();
        if let Some(job) = jobs.get(&name) {
            let progress = job.look();
            if matches!(progress, GroupProgress::Failed { .. }) {
                // The next request tries again.
                jobs.remove(&name);
            }
            return progress;
        }
        while jobs.len() >= JOBS_MAX {
            jobs.pop_first();
        }
        let job = Arc::new(GroupJob {
            to: order.to.clone(),
            progress: ReadProgress::new(),
            position: OnceLock::new(),
            result: OnceLock::new(),
        });
        let (worker, order, reading) = (Arc::clone(self), order.clone(), Arc::clone(&job));
        let run = run.to_owned();
        // A thread of its own, because its priority cannot be raised again.
        let spawned = std::thread::Builder::new()
            .name("backup".to_owned())
            .spawn(move || {
                let result = worker.read_group(&order, &run, shard, &reading);
                if let Err(cause) = &result {
                    warn!(%shard, cause, "the group is not in the backup yet");
                }
                // It is set once, here.
                let _ = reading.result.set(result);
            });
        if let Err(error) = spawned {
            return GroupProgress::Failed {
                cause: format!("no thread for it: {error}"),
            };
        }
        jobs.insert(name, job);
        GroupProgress::Reading {
            bytes: 0,
            position: None,
        }
    }

    fn read_group(
        &self,
        order: &BackupOrder,
        run: &str,
        shard: ShardId,
        job: &GroupJob,
    ) -> Result<GroupManifest, String> {
        lower_priority();
        let writer = self.writer_of_run(order, run)?;
        // The archive goes on meanwhile, and lets go what this snapshot still needs: so the snapshot has a mark of its own.
        let begins = |index| {
            self.record_archived(shard, run, Some(index));
            job.position.get_or_init(|| index);
        };
        let read = back_up_group(&self.node, &writer, shard, &job.progress, &begins);
        if read.is_err() {
            self.record_archived(shard, run, None);
        }
        read
    }

    /// Forgets a snapshot, and stops what is still read for it.
    pub fn end_run(&self, run: &str) {
        self.jobs.lock().retain(|(of, _), job| {
            if of == run {
                job.progress.cancel();
            }
            of != run
        });
        self.release_logs(run);
        let mut open = self.run.lock();
        if open.as_ref().is_some_and(|(of, _)| of == run) {
            *open = None;
        }
    }

    /// Stops all reading.
    pub fn stop(&self) {
        for job in self.jobs.lock().values() {
            job.progress.cancel();
        }
    }

    /// Archives the log of a group after entry `after`, at least up to `until`. Without `after` the archive goes on where it
    /// ends, and a new one begins with the group, or with the next entry if the group's first ones are purged. Blocks.
    ///
    /// # Errors
    /// The problem.
    pub fn archive_log(
        &self,
        order: &BackupOrder,
        shard: ShardId,
        after: Option<u64>,
        until: u64,
    ) -> Result<ArchivedLog, String> {
        let writer = self.archive(order)?;
        let text = |error: &dyn std::fmt::Display| error.to_string();
        let mut archived = match after {
            Some(index) => ArchivedLog { index, gap: None },
            None => self.archive_end(&writer, shard, until)?,
        };
        let (first, begun) = (archived.index, Instant::now());
        loop {
            let read = self.node.export_log(shard, archived.index, LOG_PART_BYTES);
            match read.map_err(|error| text(&error))? {
                CommittedEntries::Purged { last_index } => {
                    let stored = writer.archived_after(shard.0, archived.index);
                    let stored = stored.map_err(|error| text(&error))?;
                    if stored > archived.index {
                        archived.index = stored;
                        continue;
                    }
                    let first = archived.gap.map_or(archived.index + 1, |(first, _)| first);
                    archived.gap = Some((first, last_index));
                    archived.index = last_index;
                }
                CommittedEntries::Read(entries) => match entries.last() {
                    Some(last) => {
                        let last_index = last.index;
                        let entries: Vec<ArchivedEntry> =
                            entries.into_iter().map(archived_entry).collect();
                        writer
                            .archive(shard.0, &entries)
                            .map_err(|error| text(&error))?;
                        archived.index = last_index;
                        // Under load there are always more, which the next round takes.
                        if last_index >= until {
                            break;
                        }
                    }
                    None if archived.index >= until => break,
                    None if begun.elapsed() < APPLIED_WITHIN => {
                        std::thread::sleep(Duration::from_millis(50));
                    }
                    None => return Err("the copy here is behind the others".to_owned()),
                },
            }
        }
        self.record_archived(shard, &order.to, Some(archived.index));
        self.release_log_of_snapshots(&order.to, shard, first..=archived.index);
        Ok(archived)
    }

    /// Lets the marks of snapshots in the making go whose beginning the archive of their place has passed. Its own mark
    /// keeps the rest.
    fn release_log_of_snapshots(&self, to: &str, shard: ShardId, archived: RangeInclusive<u64>) {
        let jobs = self.jobs.lock();
        let of_place = jobs
            .iter()
            .filter(|((_, of), job)| *of == shard && job.to == to);
        for ((run, _), job) in of_place {
            if job
                .position
                .get()
                .is_some_and(|position| archived.contains(position))
            {
                self.record_archived(shard, run, None);
            }
        }
    }

    /// Tells those who restore that all logs are archived up to this time and these entries. Blocks.
    ///
    /// # Errors
    /// The problem.
    pub fn record_all_archived(
        &self,
        order: &BackupOrder,
        until: Timestamp,
        last_entries: &BTreeMap<ShardId, u64>,
    ) -> Result<(), String> {
        let last_entries = last_entries.iter().map(|(shard, index)| (shard.0, *index));
        let recorded = self
            .archive(order)?
            .record_all_archived(until.0, last_entries.collect());
        recorded.map_err(|error| error.to_string())
    }

    /// Id of the repository that is in the order's place now. Blocks.
    ///
    /// # Errors
    /// The place cannot be reached, or has none.
    pub fn repository(&self, order: &BackupOrder) -> Result<RepositoryId, String> {
        Ok(self.archive(order)?.repository())
    }

    /// Damage that was recorded in the order's place since the snapshot of this time. Blocks.
    ///
    /// # Errors
    /// The place cannot be reached, or has no repository.
    pub fn damage_since(
        &self,
        order: &BackupOrder,
        snapshot_ms: i64,
    ) -> Result<Vec<String>, String> {
        let damage = self.archive(order)?.damage_since(snapshot_ms);
        damage.map_err(|error| error.to_string())
    }

    /// Entry after which the archive of a group goes on.
    fn archive_end(
        &self,
        writer: &BackupWriter,
        shard: ShardId,
        until: u64,
    ) -> Result<ArchivedLog, String> {
        let last = writer.resume_position(shard.0);
        let Some(last) = last.map_err(|error| error.to_string())? else {
            let index = match self.log_begin(shard)? {
                // No snapshot has a group that is new, so all of its log is needed.
                0 => 0,
                _ => (self.node.group(shard)).map_or(0, |group| group.status().applied_index),
            };
            return Ok(ArchivedLog { index, gap: None });
        };
        // Terms never fall. If the log has a higher one at an archived entry, a recovery has lost that entry, and its number
        // was given again.
        let index = last.index.min(until);
        let is_lost = match self.node.export_log(shard, index.saturating_sub(1), 1) {
            Ok(CommittedEntries::Read(entries)) => {
                (entries.first()).is_some_and(|entry| entry.term > last.term)
            }
            _ => false,
        };
        Ok(match is_lost {
            // The whole log is archived again, and outranks the lost entries by its term. Snapshots may have these, too, and a
            // gap has a new one made at once.
            true => ArchivedLog {
                index: self.log_begin(shard)?,
                gap: Some((index, last.index)),
            },
            false => ArchivedLog {
                index: last.index,
                gap: None,
            },
        })
    }

    /// Entry after which this node's log of a group begins.
    fn log_begin(&self, shard: ShardId) -> Result<u64, String> {
        match self.node.export_log(shard, 0, 1) {
            Ok(CommittedEntries::Read(_)) => Ok(0),
            Ok(CommittedEntries::Purged { last_index }) => Ok(last_index),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Keeps the logs for a repository whose archive is not known yet.
    pub fn keep_logs(&self, to: &str) {
        let shards: Vec<ShardId> = self.node.groups().map(|group| group.shard()).collect();
        for shard in shards {
            self.record_archived(shard, to, Some(0));
        }
    }

    /// Lets the log go that was kept for a repository or a snapshot.
    pub fn release_logs(&self, to: &str) {
        let shards: Vec<ShardId> = (self.archived.lock().keys())
            .filter(|(_, of)| of == to)
            .map(|(shard, _)| *shard)
            .collect();
        for shard in shards {
            self.record_archived(shard, to, None);
        }
    }

    /// Records how far a repository or a snapshot has a group's log, which keeps the rest from being purged.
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
        let all = archived.iter().filter(|((of, _), _)| *of == shard);
        self.node
            .keep_log_after(shard, all.map(|(_, index)| *index).min());
    }

    fn writer_of_run(&self, order: &BackupOrder, run: &str) -> Result<Arc<BackupWriter>, String> {
        let mut open = self.run.lock();
        match &*open {
            Some((of, writer)) if of == run => Ok(Arc::clone(writer)),
            _ => {
                let writer = Arc::new(order.open()?);
                writer.cache_indexes(&self.cache);
                *open = Some((run.to_owned(), Arc::clone(&writer)));
                Ok(writer)
            }
        }
    }

    /// Repository of the archive, which stays open while the place holds it. Files signed for another would be unreadable.
    fn archive(&self, order: &BackupOrder) -> Result<Arc<BackupWriter>, String> {
        let open = self.archive.lock().clone();
        if let Some((of, writer)) = open
            && of == *order
            && writer.is_current().map_err(|error| error.to_string())?
        {
            return Ok(writer);
        }
        let writer = Arc::new(order.open()?);
        *self.archive.lock() = Some((order.clone(), Arc::clone(&writer)));
        Ok(writer)
    }
}

/// Lets all other work of the process go first. The thread cannot be used for anything else from then on.
pub fn lower_priority() {
    if let Err(error) = rustix::process::nice(NICENESS) {
        info!(%error, "the backup runs with the same priority as all else");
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
