//! Reading backups with the administrator's secret key.

use std::{
    collections::{BTreeSet, HashMap},
    ops::{ControlFlow, Range},
    path::Path,
    sync::Arc,
};

use mailrook_kv::KeySpace;
use parking_lot::Mutex;

use crate::{
    ArchivedEntry, BackupError, BackupTarget, GroupPosition, GroupSummary, Identity, SnapshotId,
    SnapshotSummary, age,
    archive::{self, GroupLog, LogFile, LogPart},
    group_writer::space_number,
    index_cache::IndexCache,
    latest::unless_damaged,
    object_reader::ObjectReader,
    parallel,
    records::{self, RecordVisitor},
    recovery_points::{self, MissingEntries},
    repository::Repository,
    scratch::ScratchSpace,
    secrets::{ObjectId, ObjectNames},
    storage,
    timeline::{ForkCache, History, Timelines, follows_rollback},
};

/// Number of record runs read in one batch.
const RUNS_AT_A_TIME: usize = 64;
/// Size in bytes of the cache of record runs, which serves single-record lookups.
const KEPT_RUN_BYTES: usize = 64 * 1024 * 1024;
/// Number of log files read in one batch, to hide S3 request latency.
const LOG_FILES_AT_A_TIME: usize = 64;
/// Maximum size of a batch of log files; a single file can hold 8 MB.
const LOG_BYTES_AT_A_TIME: u64 = 32 * 1024 * 1024;
/// Number of threads that read log files.
const LOG_READERS: usize = 16;

/// Reads backups. Calls block, and may come from several threads.
pub struct BackupReader {
    pub(crate) objects: Arc<ObjectReader>,
    names: Arc<[ObjectNames]>,
    /// Cache of snapshots, which are immutable.
    snapshots: Mutex<HashMap<SnapshotId, SnapshotSummary>>,
    forks: ForkCache,
    /// Shared by all groups, so that memory does not grow with the number of shards.
    kept_runs: Arc<Mutex<KeptRuns>>,
}

/// Newest of `snapshots` in which no Raft group's state is later than `time_ms`.
pub(crate) fn newest_before(
    snapshots: &[SnapshotSummary],
    time_ms: i64,
) -> Option<&SnapshotSummary> {
    let reaches = |snapshot: &&SnapshotSummary| snapshot.recovery_point_ms() <= time_ms;
    match time_ms {
        i64::MAX => snapshots.last(),
        _ => snapshots.iter().filter(reaches).max_by_key(|one| one.time_ms),
    }
}

impl BackupReader {
    /// Opens the repository at `target` with the secret key.
    pub fn open(target: &BackupTarget, identity: &Identity) -> Result<BackupReader, BackupError> {
        BackupReader::open_in(open_repository(target)?, identity, ScratchSpace::default())
    }

    /// Opens the repository, and keeps temporary files in the local `directory` if possible.
    pub fn open_with_scratch(
        target: &BackupTarget,
        identity: &Identity,
        directory: &Path,
    ) -> Result<BackupReader, BackupError> {
        let scratch = ScratchSpace::preferring(directory);
        BackupReader::open_in(open_repository(target)?, identity, scratch)
    }

    /// Opens the repository, using the index cache that a local server keeps under `folder`, if
    /// any. See [`BackupWriter::cache_indexes`](crate::BackupWriter::cache_indexes).
    pub fn open_with_copies(
        target: &BackupTarget,
        identity: &Identity,
        folder: &Path,
    ) -> Result<BackupReader, BackupError> {
        let repository = open_repository(target)?;
        if let Some(cache) = IndexCache::find(folder, repository.format.repository) {
            // Cannot fail: the cache is not set yet.
            let _ = repository.cache.set(cache);
        }
        let scratch = repository.cache.get().map(IndexCache::scratch);
        BackupReader::open_in(repository, identity, scratch.unwrap_or_default())
    }

    fn open_in(
        repository: Repository,
        identity: &Identity,
        scratch: ScratchSpace,
    ) -> Result<BackupReader, BackupError> {
        let names = repository.format.unlock(repository.target(), identity)?;
        Ok(BackupReader {
            objects: Arc::new(ObjectReader::new(repository, identity.clone(), scratch)?),
            names: names.into(),
            snapshots: Mutex::default(),
            forks: ForkCache::default(),
            kept_runs: Arc::default(),
        })
    }

    pub(crate) fn repository(&self) -> &Repository {
        &self.objects.repository
    }

    /// Limits the average rate of pack reads; 0 means unlimited.
    pub fn set_rate_limit(&self, bytes_per_second: u64) {
        self.objects.rate.set_rate(Some(bytes_per_second));
    }

    /// Lists snapshots, oldest first.
    pub fn snapshots(&self) -> Result<Vec<SnapshotSummary>, BackupError> {
        let mut read = self.snapshots.lock();
        let (snapshots, _) = self.repository().snapshots(&read)?;
        *read = snapshots.iter().map(|snapshot| (snapshot.id.clone(), snapshot.clone())).collect();
        Ok(snapshots)
    }

    /// Returns the newest snapshot in which no Raft group's state is later than `time_ms`.
    pub fn snapshot_before(&self, time_ms: i64) -> Result<SnapshotSummary, BackupError> {
        let snapshots = self.snapshots()?;
        let oldest_ms = snapshots.first().map(SnapshotSummary::recovery_point_ms);
        let newest = newest_before(&snapshots, time_ms);
        if let Some(base) = newest {
            self.check_not_abandoned(&snapshots, base, time_ms)?;
        }
        newest.cloned().ok_or_else(|| {
            BackupError::NoSnapshot(match oldest_ms {
                None => "there is no complete backup yet: create one with `mailrook backup create`"
                    .to_owned(),
                Some(oldest_ms) => format!(
                    "no backup is that old: the earliest time that can be restored is {}",
                    recovery_points::argument(oldest_ms)
                ),
            })
        })
    }

    /// Time up to which the backup is known to be complete for every group, in Unix milliseconds.
    pub fn complete_until_ms(&self) -> Result<i64, BackupError> {
        // A damaged `log-end` only makes the result conservative. Verification reports the damage.
        let end = self.repository().log_end().ok().flatten();
        let archived_ms = end.map_or(i64::MIN, |end| end.time_ms);
        let snapshots = self.snapshots()?;
        let newest = snapshots.last().map(SnapshotSummary::recovery_point_ms);
        Ok(archived_ms.max(newest.unwrap_or(i64::MIN)))
    }

    /// Decrypts the snapshot metadata that only the holder of the secret key may read.
    pub fn private_facts(&self, snapshot: &SnapshotSummary) -> Result<Vec<u8>, BackupError> {
        age::decrypt(&self.objects.identity, &snapshot.private).map_err(|error| {
            let file = snapshot.id.file();
            self.repository().undecryptable(&file, &self.objects.identity, error)
        })
    }

    /// Opens a reader for one Raft group of a snapshot.
    pub fn group(&self, snapshot: &SnapshotId, group: u32) -> Result<GroupReader, BackupError> {
        let summary = self.objects.repository.snapshot(snapshot)?;
        let found = summary.groups.into_iter().find(|found| found.group == group);
        match found {
            Some(summary) => Ok(self.group_reader(summary)),
            None => {
                Err(BackupError::NoSnapshot(format!("the backup {snapshot} has no group {group}")))
            }
        }
    }

    /// Opens a reader for each Raft group of each snapshot, newest first.
    pub fn all_groups(&self) -> Result<Vec<GroupReader>, BackupError> {
        let groups = self.snapshots()?.into_iter().rev().flat_map(|of| of.groups);
        Ok(groups.map(|summary| self.group_reader(summary)).collect())
    }

    fn group_reader(&self, summary: GroupSummary) -> GroupReader {
        GroupReader {
            objects: self.objects.clone(),
            names: self.names.clone(),
            summary,
            kept_runs: self.kept_runs.clone(),
        }
    }

    /// Returns the snapshot from which to replay a group up to `until_ms`. That is `snapshot`,
    /// unless a recovery had abandoned the group's state in it by then, and an older one precedes
    /// the fork.
    pub fn base_snapshot(
        &self,
        snapshot: &SnapshotId,
        group: u32,
        until_ms: i64,
    ) -> Result<SnapshotId, BackupError> {
        let (snapshots, log) = (self.snapshots()?, self.repository().log(group)?);
        let base = self.find_base(group, &log, &snapshots, snapshot, until_ms)?;
        Ok(base.map_or(snapshot, |base| &base.id).clone())
    }

    fn find_base<'s>(
        &self,
        group: u32,
        log: &GroupLog,
        snapshots: &'s [SnapshotSummary],
        newest: &SnapshotId,
        until_ms: i64,
    ) -> Result<Option<&'s SnapshotSummary>, BackupError> {
        for snapshot in snapshots.iter().rev().skip_while(|of| of.id != *newest) {
            let Some(found) = snapshot.groups.iter().find(|of| of.group == group) else {
                break;
            };
            let start = found.position;
            let history = self.history(group, log, snapshots, start, until_ms)?;
            if history.unreachable.is_none() {
                // The log after an older snapshot may have been pruned.
                let reaches_fork = || history.log.end(start).timeline() > start.timeline();
                return Ok((snapshot.id == *newest || reaches_fork()).then_some(snapshot));
            }
        }
        Ok(None)
    }

    fn history(
        &self,
        group: u32,
        log: &GroupLog,
        snapshots: &[SnapshotSummary],
        start: GroupPosition,
        until_ms: i64,
    ) -> Result<History, BackupError> {
        let timelines = Timelines { group, log, snapshots };
        let read = |file| self.read_log_file(group, file);
        timelines.history(start, until_ms, &self.forks, &read)
    }

    /// Calls `visit` for each entry of a group's log after `position` and up to `until_ms`, in
    /// order and without gaps, until `visit` breaks. Returns the position of the last visited
    /// entry. The entries are those of the timeline that was valid at `until_ms`.
    ///
    /// Fails at the end if entries of that period may be missing, or follow entries with wrong
    /// timestamps.
    pub fn entries(
        &self,
        group: u32,
        mut position: GroupPosition,
        until_ms: i64,
        visit: &mut dyn FnMut(ArchivedEntry) -> Result<ControlFlow<()>, BackupError>,
    ) -> Result<GroupPosition, BackupError> {
        // List snapshots before the log, so that the log listing includes all entries that they
        // refer to.
        let snapshots = self.snapshots()?;
        let last_entries = self.repository().last_entries(snapshots.last())?;
        let log = self.repository().expected_log(group, snapshots.last(), &last_entries)?;
        let History { log, .. } = self.history(group, &log, &snapshots, position, until_ms)?;
        let lacks_entries = |part: &LogPart| {
            let reason = "it lacks log entries in the range given by its name";
            self.repository().damaged(&part.file.path(group), reason)
        };
        let parts = log.parts(position, until_ms);
        let (mut parts, mut at_once) = (&parts[..], 1);
        while !parts.is_empty() {
            let (now, later) = parts.split_at(count_at_once(parts, at_once));
            let read = match self.read_parts(group, now) {
                // The files before a damaged one are still visited.
                Err(BackupError::Damaged { .. } | BackupError::Missing { .. }) if now.len() > 1 => {
                    at_once = now.len() / 2;
                    continue;
                }
                read => read?,
            };
            for (part, entries) in now.iter().zip(read) {
                for entry in entries {
                    if entry.index <= position.index || entry.index > part.last {
                        continue;
                    }
                    if entry.index != position.index + 1 {
                        return Err(lacks_entries(part));
                    }
                    if entry.time_ms > until_ms {
                        recovery_points::check_none_later(
                            group, &log, position, &snapshots, until_ms,
                        )?;
                        return Ok(position);
                    }
                    position = GroupPosition {
                        index: entry.index,
                        term: entry.term,
                        time_ms: entry.time_ms,
                    };
                    if visit(entry)?.is_break() {
                        return Ok(position);
                    }
                }
                if position.index < part.last {
                    return Err(lacks_entries(part));
                }
            }
            // Batch only from the second read, because some callers need just the first entry.
            (parts, at_once) = (later, LOG_FILES_AT_A_TIME);
        }
        match recovery_points::missing_after(group, &log, position, &snapshots) {
            Some(missing) if missing.whole_until_ms < until_ms => {
                Err(gap(&snapshots, &[(group, log)], group, missing, until_ms))
            }
            _ => Ok(position),
        }
    }

    /// Checks that every group can be restored to `until_ms`, before any data is read.
    pub fn check_recoverable(&self, until_ms: i64) -> Result<(), BackupError> {
        let snapshots = self.snapshots()?;
        let from = self.snapshot_before(until_ms)?;
        let groups = snapshots.iter().flat_map(|snapshot| &snapshot.groups);
        let groups: BTreeSet<u32> = groups.map(|group| group.group).collect();
        let last_entries = self.repository().last_entries(snapshots.last())?;
        let (mut logs, mut starts) = (Vec::new(), Vec::new());
        for group in groups {
            let log = self.repository().expected_log(group, snapshots.last(), &last_entries)?;
            let base = self.find_base(group, &log, &snapshots, &from.id, until_ms)?;
            let start = recovery_points::position_in(base.unwrap_or(&from), group);
            let history = self.history(group, &log, &snapshots, start, until_ms)?;
            logs.push((group, history.log));
            starts.push(start);
        }
        for ((group, log), start) in logs.iter().zip(starts) {
            let parts = log.parts(start, until_ms);
            let end = parts.last().map_or(start, LogPart::end);
            if end.time_ms > until_ms {
                recovery_points::check_none_later(*group, log, end, &snapshots, until_ms)?;
                continue;
            }
            match recovery_points::missing_after(*group, log, end, &snapshots) {
                Some(missing) if missing.whole_until_ms < until_ms => {
                    return Err(gap(&snapshots, &logs, *group, missing, until_ms));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the position from which a log continues after [`BackupReader::entries`] failed at `position`: the end
    /// of the damaged file, or of the gap. `None` if no file follows.
    pub fn skip_damage(
        &self,
        group: u32,
        position: GroupPosition,
        until_ms: i64,
    ) -> Result<Option<GroupPosition>, BackupError> {
        let (snapshots, all) = (self.snapshots()?, self.repository().log(group)?);
        let history = self.history(group, &all, &snapshots, position, until_ms)?;
        if let Some(damaged) = history.log.next_part(position) {
            return Ok(Some(damaged.end()));
        }
        if let Some(first) = history.log.first_after_gap(position) {
            let index = first - 1;
            return Ok(Some(GroupPosition { index, ..position }));
        }
        // After a rollback, the same account id can belong to another person.
        let next = history.unreachable.filter(|of| !follows_rollback(*of));
        Ok(next.and_then(|timeline| {
            let mut start = all.start_of(timeline)?;
            // The entries before the fork must not be applied twice.
            if let Some(shared) = self.forks.lock().get(&(group, timeline))?.shared {
                start.index = shared.index;
            }
            Some(start)
        }))
    }

    /// True if entries of a group are recorded as archived, whether or not their files exist.
    pub fn expects_log(&self, group: u32) -> Result<bool, BackupError> {
        let last_entries = self.repository().last_entries(self.snapshots()?.last())?;
        Ok(last_entries.contains_key(&group))
    }

    /// Returns the errors of the damaged snapshot files that [`BackupReader::snapshots`] skips, and
    /// an error if the newest snapshot is missing.
    pub fn damaged_snapshots(&self) -> Result<Vec<BackupError>, BackupError> {
        let repository = self.repository();
        let latest = unless_damaged(repository.latest())?;
        let (snapshots, mut damaged) = repository.snapshots(&self.snapshots.lock())?;
        if let Some(latest) = latest
            && snapshots.last().is_none_or(|newest| newest.time_ms < latest.time_ms)
            && snapshots.iter().all(|other| other.id != latest.id)
            && damaged.iter().all(|(id, _)| *id != latest.id)
        {
            let error = repository.damaged(&latest.id.file(), "it is missing");
            damaged.push((latest.id, error));
        }
        Ok(damaged.into_iter().map(|(_, error)| error).collect())
    }

    /// Reads a batch of a group's log files.
    fn read_parts(
        &self,
        group: u32,
        parts: &[LogPart],
    ) -> Result<Vec<Vec<ArchivedEntry>>, BackupError> {
        let read = Mutex::new(vec![Vec::new(); parts.len()]);
        let numbers: Vec<usize> = (0..parts.len()).collect();
        parallel::for_each(LOG_READERS, &numbers, |number| {
            let entries = self.read_log_file(group, parts[*number].file)?;
            read.lock()[*number] = entries;
            Ok(())
        })?;
        Ok(read.into_inner())
    }

    fn read_log_file(&self, group: u32, file: LogFile) -> Result<Vec<ArchivedEntry>, BackupError> {
        let (repository, name) = (self.repository(), file.path(group));
        let sealed = repository.read_signed(&name)?;
        let entries = age::decrypt(&self.objects.identity, &sealed)
            .map_err(|error| repository.undecryptable(&name, &self.objects.identity, error))?;
        archive::decode(&entries)
            .ok_or_else(|| repository.damaged(&name, "its entries cannot be read"))
    }
}

fn open_repository(target: &BackupTarget) -> Result<Repository, BackupError> {
    Repository::open(storage::open(target)?, target).map_err(BackupError::for_reader)
}

/// Number of log file parts to read in the next batch: at most `files`, and at most
/// [`LOG_BYTES_AT_A_TIME`] unless a single part is larger.
fn count_at_once(parts: &[LogPart], files: usize) -> usize {
    let mut bytes = 0;
    let fits = |part: &&LogPart| {
        bytes += part.bytes;
        bytes <= LOG_BYTES_AT_A_TIME
    };
    parts.iter().take(files).take_while(fits).count().max(1)
}

fn gap(
    snapshots: &[SnapshotSummary],
    logs: &[(u32, GroupLog)],
    group: u32,
    missing: MissingEntries,
    wanted_ms: i64,
) -> BackupError {
    BackupError::LogGap {
        group,
        first: missing.first,
        last: missing.last,
        nearest: recovery_points::nearest(snapshots, logs, wanted_ms),
    }
}

/// Reads one group of a snapshot.
pub struct GroupReader {
    objects: Arc<ObjectReader>,
    names: Arc<[ObjectNames]>,
    summary: GroupSummary,
    kept_runs: Arc<Mutex<KeptRuns>>,
}

/// Cache of record runs read for single-record lookups.
#[derive(Default)]
struct KeptRuns {
    runs: HashMap<ObjectId, Arc<Vec<u8>>>,
    bytes: usize,
}

impl KeptRuns {
    fn insert(&mut self, id: ObjectId, run: &Arc<Vec<u8>>) {
        if self.bytes + run.len() > KEPT_RUN_BYTES {
            *self = KeptRuns::default();
        }
        self.bytes += run.len();
        self.runs.insert(id, Arc::clone(run));
    }
}

impl GroupReader {
    /// Position of the last log entry applied to the group's state in the snapshot.
    pub fn position(&self) -> GroupPosition {
        self.summary.position
    }

    /// Summary statistics of the group.
    pub fn summary(&self) -> &GroupSummary {
        &self.summary
    }

    /// Calls `visit` for each record with `start <= key < end`, in order, until it breaks.
    pub fn records(
        &self,
        space: KeySpace,
        range: Range<&[u8]>,
        visit: &mut RecordVisitor<'_>,
    ) -> Result<(), BackupError> {
        if let Some(root) = self.summary.roots[space_number(space)] {
            let runs = [ObjectId(root.run)];
            // An early break by the visitor is not an error.
            let _ = self.visit_runs(&runs, root.height, &range, visit)?;
        }
        Ok(())
    }

    fn visit_runs(
        &self,
        runs: &[ObjectId],
        height: u8,
        range: &Range<&[u8]>,
        visit: &mut RecordVisitor<'_>,
    ) -> Result<ControlFlow<()>, BackupError> {
        for some in runs.chunks(RUNS_AT_A_TIME) {
            for (id, run) in some.iter().zip(self.read_runs(some)?) {
                let damaged = || self.objects.damaged(*id);
                let mut flow = ControlFlow::Continue(());
                if height == 0 {
                    let mut visit_record = |key: &[u8], value: &[u8]| {
                        if key < range.start {
                            return ControlFlow::Continue(());
                        }
                        flow = if key < range.end {
                            visit(key, value)
                        } else {
                            ControlFlow::Break(())
                        };
                        flow
                    };
                    records::visit_run(&run, &mut visit_record).ok_or_else(damaged)?;
                } else {
                    let below = runs_in_range(&run, range).ok_or_else(damaged)?;
                    flow = self.visit_runs(&below, height - 1, range, visit)?;
                }
                if flow.is_break() {
                    return Ok(flow);
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Reads record runs. A single run is cached, because the next lookup may need it too.
    fn read_runs(&self, ids: &[ObjectId]) -> Result<Vec<Arc<Vec<u8>>>, BackupError> {
        if let [id] = ids
            && let Some(run) = self.kept_runs.lock().runs.get(id)
        {
            return Ok(vec![Arc::clone(run)]);
        }
        let stored = self.objects.read(ids)?.into_iter().zip(ids);
        let runs = stored.map(|(stored, id)| {
            let run = records::decompress(&stored).ok_or_else(|| self.objects.damaged(*id))?;
            Ok(Arc::new(run))
        });
        let runs: Vec<_> = runs.collect::<Result<_, BackupError>>()?;
        if let ([id], [run]) = (ids, &runs[..]) {
            self.kept_runs.lock().insert(*id, run);
        }
        Ok(runs)
    }

    /// Reads several large values with few requests, and returns them in the order of `keys`. A
    /// value that is not stored is `None`.
    pub fn stored_values(&self, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, BackupError> {
        let group = self.summary.group;
        let id = |key: &&[u8]| {
            let ids = self.names.iter().map(|names| names.large_value(group, key));
            self.objects.find_one(ids)
        };
        let ids: Vec<Option<ObjectId>> = keys.iter().map(id).collect::<Result<_, _>>()?;
        let stored: Vec<ObjectId> = ids.iter().flatten().copied().collect();
        let mut values = self.objects.read(&stored)?.into_iter();
        let values = ids.iter().map(|id| id.and_then(|_| values.next()));
        Ok(values.collect())
    }
}

/// Returns the IDs of the children of `run` in the record tree that may hold keys in the range.
fn runs_in_range(run: &[u8], range: &Range<&[u8]>) -> Option<Vec<ObjectId>> {
    let mut below: Vec<ObjectId> = Vec::new();
    let mut whole = true;
    let mut visit = |first_key: &[u8], id: &[u8]| {
        if first_key >= range.end {
            return ControlFlow::Break(());
        }
        if first_key <= range.start {
            // All earlier runs end before this one starts, so they are outside the range.
            below.clear();
        }
        match id.try_into() {
            Ok(id) => below.push(ObjectId(id)),
            Err(_) => whole = false,
        }
        ControlFlow::Continue(())
    };
    records::visit_run(run, &mut visit)?;
    whole.then_some(below)
}
