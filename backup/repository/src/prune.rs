//! Pruning: removal of data that no retained snapshot needs.
//!
//! Pruning can be interrupted after any step: a snapshot is removed before its data, and an index
//! before its pack. The next run removes any leftovers.

use std::{collections::HashSet, ops::RangeInclusive};

use bytes::Bytes;

use crate::{
    BackupError, BackupWriter, GroupPosition, Retention, SnapshotId, SnapshotSummary,
    archive::{GroupLog, LOG_BEGIN_FILE, LogBegin},
    damage::{DamageMark, DamageMarks},
    latest::unless_damaged,
    pack::PackId,
    pack_owners::PackOwners,
    removal::{self, Marks, REMOVAL_AFTER_MS},
    sequence,
    snapshot::PackUses,
    writer::WriterState,
};

/// Grace period for unreferenced packs, which may belong to a first backup that is still running or
/// will be resumed.
const UNUSED_FOR_MS: i64 = 7 * 24 * 3600 * 1000;

/// Result of pruning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// Number of snapshots that were removed.
    pub snapshots: u64,
    /// Number of snapshots that remain.
    pub kept: u64,
    /// Bytes freed.
    pub bytes: u64,
    /// Unreferenced bytes that a later prune will free, one day from now or one week after they
    /// were written, whichever is later.
    pub bytes_to_come: u64,
}

impl BackupWriter {
    /// Removes the snapshots that `keep` does not retain, and then the data that only they needed.
    ///
    /// Backups may run concurrently and may need that data, so space is freed a day later, or
    /// immediately if the disk is full.
    pub fn prune(&self, keep: &Retention, now_ms: i64) -> Result<Pruned, BackupError> {
        self.shared.repository.storage.remove_unfinished()?;
        Pruning::new(&self.shared, false).run(keep, now_ms)
    }

    /// Reports what [`BackupWriter::prune`] would do, without removing anything.
    pub fn plan_prune(&self, keep: &Retention, now_ms: i64) -> Result<Pruned, BackupError> {
        Pruning::new(&self.shared, true).run(keep, now_ms)
    }
}

/// State of one prune run.
struct Pruning<'a> {
    writer: &'a WriterState,
    is_dry: bool,
    pruned: Pruned,
}

impl Pruning<'_> {
    fn new(writer: &WriterState, is_dry: bool) -> Pruning<'_> {
        Pruning { writer, is_dry, pruned: Pruned::default() }
    }

    fn remove(&self, name: &str) -> Result<(), BackupError> {
        match self.is_dry {
            true => Ok(()),
            false => self.writer.repository.storage.remove(name),
        }
    }

    fn remove_index(&self, pack: PackId) -> Result<(), BackupError> {
        pack.index_files().iter().try_for_each(|name| self.remove(name))
    }

    fn run(mut self, keep: &Retention, now_ms: i64) -> Result<Pruned, BackupError> {
        let repository = &self.writer.repository;
        // Read the marks first: a snapshot committed after this read references no pack that has
        // been marked for long.
        let marks = removal::marks(repository)?;
        let damage = DamageMarks::read(repository)?;
        let (snapshots, damaged) = self.writer.snapshots()?;
        self.give_up_snapshots(damaged, &damage, &snapshots)?;
        // Otherwise a server whose clock is far ahead would treat all backups as expired.
        let now_ms = now_ms.min(marks.now_ms.saturating_add(REMOVAL_AFTER_MS));
        // Point-in-time recovery must reach the end of each history that a rollback has abandoned.
        let held = repository.abandoned_ends()?.into_iter();
        let now_ms = held.map(|end_ms| keep.expiry_ms(end_ms)).fold(now_ms, i64::min);
        let kept = keep.choose(&snapshots, now_ms);
        let (mut kept_snapshots, mut expired): (Vec<_>, Vec<_>) =
            snapshots.iter().cloned().partition(|snapshot| kept.snapshots.contains(&snapshot.id));
        let last_copies = repository.snapshots_before_omissions(&snapshots, &kept_snapshots)?;
        kept_snapshots.extend(expired.extract_if(.., |one| last_copies.contains(&one.id)));
        let mut needed = self.needed_packs(&kept_snapshots)?;
        // The first snapshot after a pack was damaged holds the replacement objects that older
        // snapshots depend on.
        let is_needed = |mark: &&DamageMark| mark.pack().is_some_and(|pack| needed.contains(&pack));
        let repairs = damage
            .0
            .iter()
            .filter(is_needed)
            .filter_map(|mark| Some(&sequence::after(&snapshots, mark.snapshot_ms)?.id));
        let repairs: HashSet<&SnapshotId> = repairs.collect();
        let repairs: Vec<_> = expired.extract_if(.., |one| repairs.contains(&one.id)).collect();
        needed.extend(self.needed_packs(&repairs)?);
        kept_snapshots.extend(repairs);
        self.pruned.kept = kept_snapshots.len() as u64;
        let log_from =
            kept_snapshots.iter().find(|snapshot| kept.log_from.as_ref() == Some(&snapshot.id));
        // Update `log-begin` first, so that verification does not report the pruned snapshots and
        // entries as missing.
        let is_full = removal::is_full(self.write_log_begin(log_from))? || marks.is_full;
        for snapshot in &expired {
            self.remove_snapshot(&snapshot.id)?;
            self.pruned.snapshots += 1;
        }
        self.prune_lists(&marks, &kept_snapshots, snapshots.last())?;
        if let Some(log_from) = log_from {
            self.prune_logs(&kept_snapshots, log_from)?;
        }
        if is_full && !self.is_dry {
            self.remove_packs_now(&needed, &kept_snapshots)?;
            self.write_log_begin(log_from)?;
        }
        self.prune_packs(&marks, &needed)?;
        if !self.is_dry {
            repository.prune_tombstones(marks.now_ms)?;
            repository.prune_omissions(marks.now_ms)?;
        }
        Ok(self.pruned)
    }

    fn remove_snapshot(&self, id: &SnapshotId) -> Result<(), BackupError> {
        match self.is_dry {
            true => Ok(()),
            false => self.writer.repository.remove_snapshot(id),
        }
    }

    /// Abandons corrupt and missing snapshots that verification has reported and a later backup has
    /// replaced, or could not replace for lack of space. Fails for any other damaged or unreadable
    /// snapshot, because it may reappear and its packs are unknown.
    fn give_up_snapshots(
        &self,
        damaged: Vec<(SnapshotId, BackupError)>,
        damage: &DamageMarks,
        snapshots: &[SnapshotSummary],
    ) -> Result<(), BackupError> {
        let repository = &self.writer.repository;
        let marked = damage.by_file();
        let lost = repository.lost_snapshots()?;
        let has_damage = !damaged.is_empty() || !lost.is_empty();
        // Without an intact snapshot, every pack would count as unused.
        let cannot_wait = has_damage && !snapshots.is_empty() && removal::lacks_space(repository)?;
        let is_known = |id: &SnapshotId| {
            let marked_ms = marked.get(id.file().as_str());
            marked_ms.is_some_and(|ms| cannot_wait || sequence::after(snapshots, *ms).is_some())
        };
        for (id, error) in damaged {
            if !is_known(&id) || !repository.is_corrupt(&id).is_ok_and(|corrupt| corrupt) {
                return Err(blocked(error));
            }
            self.remove_snapshot(&id)?;
        }
        for id in lost {
            if !is_known(&id) {
                return Err(blocked(repository.missing(&id.file())));
            }
            self.remove_snapshot(&id)?;
        }
        Ok(())
    }

    /// Packs that these snapshots need. A snapshot whose pack list is lost may need any pack
    /// written before it.
    fn needed_packs(&self, snapshots: &[SnapshotSummary]) -> Result<HashSet<PackId>, BackupError> {
        let repository = &self.writer.repository;
        let mut needed = HashSet::new();
        for snapshot in snapshots {
            match repository.pack_uses(snapshot) {
                Ok(uses) => needed.extend(uses.packs.iter().map(|(pack, _)| *pack)),
                Err(error) if error.is_damage() => {
                    let files = repository.storage.list("snapshots")?;
                    let name = snapshot.id.to_string();
                    let file = files.iter().find(|file| file.name == name).ok_or(error)?;
                    // Allow an extra day, because files in a copied repository carry the time of
                    // the copy.
                    let until_ms = file.modified_ms + REMOVAL_AFTER_MS;
                    let packs = repository.storage.list("packs")?;
                    let older = packs.iter().filter(|pack| pack.modified_ms <= until_ms);
                    needed.extend(older.filter_map(|pack| PackId::parse(&pack.name)));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(needed)
    }

    /// Advances `log-begin`. It never moves back, because a longer retention cannot restore pruned
    /// entries.
    fn write_log_begin(&self, from: Option<&SnapshotSummary>) -> Result<(), BackupError> {
        let Some(from) = from.filter(|_| !self.is_dry) else {
            return Ok(());
        };
        let before_ms = unless_damaged(self.writer.repository.log_begin_ms())?;
        let begin = LogBegin(before_ms.map_or(from.time_ms, |ms| ms.max(from.time_ms)));
        self.writer.write_signed(LOG_BEGIN_FILE, begin.encode())?;
        self.writer.add_to_inventory(LOG_BEGIN_FILE)
    }

    /// Removes all but the `needed` packs without the one-day grace period. Used when the disk is
    /// full.
    ///
    /// The packs are first marked as damaged, and then the snapshots are listed again. A commit
    /// checks for such marks after writing its snapshot. So either the commit withdraws its
    /// snapshot, or the snapshot is seen here and keeps its packs.
    fn remove_packs_now(
        &mut self,
        needed: &HashSet<PackId>,
        kept: &[SnapshotSummary],
    ) -> Result<(), BackupError> {
        let repository = &self.writer.repository;
        let mark = |pack: &PackId| DamageMark { file: pack.file(), snapshot_ms: 0 };
        let mut packs = repository.file_lengths("packs")?;
        packs.retain(|pack, _| !needed.contains(pack));
        packs.keys().try_for_each(|pack| mark(pack).write(repository))?;
        let (mut new, mut damaged) = self.writer.snapshots()?;
        if let Some((_, error)) = damaged.pop() {
            let mut marks = packs.keys().map(mark);
            marks.try_for_each(|mark| mark.remove(repository))?;
            return Err(blocked(error));
        }
        new.retain(|snapshot| kept.iter().all(|known| known.id != snapshot.id));
        let needed = self.needed_packs(&new)?;
        for (pack, bytes) in &packs {
            if !needed.contains(pack) {
                self.remove_index(*pack)?;
                self.remove(&pack.file())?;
                self.pruned.bytes += bytes;
            }
            mark(pack).remove(repository)?;
        }
        Ok(())
    }

    /// Removes pack lists that belong to no snapshot, and all lists by group but the newest.
    fn prune_lists(
        &self,
        marks: &Marks,
        kept: &[SnapshotSummary],
        newest: Option<&SnapshotSummary>,
    ) -> Result<(), BackupError> {
        let mut kept: HashSet<String> =
            kept.iter().map(|snapshot| PackUses::file(&snapshot.uses)).collect();
        kept.extend(newest.map(|newest| PackOwners::file(&newest.uses)));
        for file in self.writer.repository.storage.list("uses")? {
            let name = format!("uses/{}", file.name);
            // A recent list may belong to a snapshot that is being committed.
            let old = marks.now_ms - file.modified_ms > REMOVAL_AFTER_MS;
            if old && !kept.contains(&name) {
                self.remove(&name)?;
            }
        }
        Ok(())
    }

    /// Marks unreferenced packs, and removes those whose grace period has expired.
    fn prune_packs(&mut self, marks: &Marks, needed: &HashSet<PackId>) -> Result<(), BackupError> {
        let storage = &self.writer.repository.storage;
        let mut indexed = self.writer.repository.file_lengths("indexes")?;
        indexed.extend(self.writer.repository.file_lengths("index-copies")?);
        let mut left = HashSet::new();
        for file in storage.list("packs")? {
            let Some(pack) = PackId::parse(&file.name) else {
                continue;
            };
            let marked_for = marks.age_ms.get(&pack);
            if needed.contains(&pack) {
                if marked_for.is_some() {
                    self.remove(&pack.removal_file())?;
                }
            } else if marked_for.is_some_and(|age| *age >= REMOVAL_AFTER_MS) {
                self.remove_index(pack)?;
                self.remove(&pack.file())?;
                self.remove(&pack.removal_file())?;
                self.pruned.bytes += file.bytes;
                continue;
            } else {
                let is_old = marks.now_ms - file.modified_ms >= UNUSED_FOR_MS;
                if marked_for.is_none() && is_old && !self.is_dry {
                    storage.write(&pack.removal_file(), Bytes::new())?;
                }
                self.pruned.bytes_to_come += file.bytes;
            }
            left.insert(pack);
        }
        let is_orphan = |pack: &&PackId| !left.contains(*pack) && !needed.contains(*pack);
        for pack in indexed.keys().filter(is_orphan) {
            self.remove_index(*pack)?;
        }
        // Marks whose pack is gone: the removal was interrupted before its last step.
        for pack in marks.age_ms.keys().filter(|pack| !left.contains(pack)) {
            self.remove(&pack.removal_file())?;
        }
        Ok(())
    }

    /// Removes log entries before the snapshot `from`, where point-in-time recovery starts. Each
    /// older snapshot keeps the entries up to its own time: its groups were read one after another,
    /// and those entries bring the groups to a common point in time.
    fn prune_logs(
        &mut self,
        kept: &[SnapshotSummary],
        from: &SnapshotSummary,
    ) -> Result<(), BackupError> {
        let repository = &self.writer.repository;
        let folders = repository.storage.list_folders("logs")?;
        for group in folders.iter().filter_map(|name| name.parse::<u32>().ok()) {
            let log = repository.log(group)?;
            let positions = kept.iter().enumerate().filter_map(|(at, snapshot)| {
                let found = snapshot.groups.iter().find(|found| found.group == group)?;
                let time_ms = snapshot.time_ms;
                let times = if time_ms < from.time_ms {
                    i64::MIN..=time_ms
                } else if time_ms > from.time_ms && kept[at..].iter().any(|one| one.id == from.id) {
                    // The snapshot is dated in the future: its entries end where the log's time was
                    // set back.
                    time_ms.saturating_sub(REMOVAL_AFTER_MS)..=time_ms
                } else {
                    i64::MIN..=i64::MAX
                };
                Some((found.position, time_ms, times))
            });
            let positions: Vec<_> = positions.collect();
            let needed = match positions.is_empty() {
                true => vec![is_recent(&log, from); log.files().len()],
                // The group is newer than the snapshot, so its log is needed from the first entry.
                false if positions.iter().all(|(_, time_ms, _)| *time_ms > from.time_ms) => {
                    continue;
                }
                false => needed_files(&log, &positions),
            };
            let unneeded = log.files().iter().zip(needed).filter(|(_, needed)| !needed);
            for ((file, bytes), _) in unneeded {
                self.remove(&file.path(group))?;
                self.pruned.bytes += bytes;
            }
        }
        Ok(())
    }
}

fn blocked(cause: BackupError) -> BackupError {
    BackupError::PruneBlocked { cause: Box::new(cause) }
}

/// True if a Raft group that is absent from all snapshots is new and may appear in the next one;
/// false if it was removed.
fn is_recent(log: &GroupLog, from: &SnapshotSummary) -> bool {
    let last_ms = log.files().iter().map(|(file, _)| file.last.time_ms).max();
    last_ms.is_some_and(|last_ms| last_ms >= from.time_ms.saturating_sub(REMOVAL_AFTER_MS))
}

/// Returns for each archived log file whether a snapshot needs it. A snapshot needs the files after
/// its position, timeline by timeline, up to the first one that ends outside its time range.
fn needed_files(
    log: &GroupLog,
    positions: &[(GroupPosition, i64, RangeInclusive<i64>)],
) -> Vec<bool> {
    let mut needed = vec![false; log.files().len()];
    let mut files: Vec<_> = log.files().iter().enumerate().collect();
    files.sort_by_key(|(_, (file, _))| file.last.timeline());
    for (position, _, times) in positions {
        for (at, (file, _)) in &files {
            if file.last.is_after(*position) {
                needed[*at] = true;
                if !times.contains(&file.last.time_ms) {
                    break;
                }
            }
        }
    }
    needed
}
