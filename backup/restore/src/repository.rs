//! Implementation of [`GroupSource`] for a backup repository.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    rc::Rc,
    time::Duration,
};

use chrono::NaiveDateTime;
use mailrook_backup::{
    ArchivedEntry, BackupError, BackupReader, BackupTarget, GroupPosition, GroupReader, Identity,
    SnapshotId, SnapshotSummary,
};
use mailrook_cluster::{ImportPosition, ImportedEntry};
use mailrook_kv::KeySpace;
use mailrook_mailbox::{PART_KEYS, cold::restored_record};
use mailrook_types::{BlobHash, ShardId, Timestamp};

use super::{
    body_search::{BodySearch, IntactBody},
    error::{RestoreError, damaged},
    source::{EntryVisitor, GroupSource, Period, RecordVisitor},
};

/// Tolerated difference between the groups' archive positions while an archiving round is in
/// progress.
const ROUND_MAX: Duration = Duration::from_secs(60);

/// Maximum number of damaged files listed in warnings; `mailrook backup verify` lists all.
const DAMAGE_SHOWN: usize = 20;

/// Reader of a backup's Raft groups, up to the restore's target time.
pub struct RepositorySource {
    reader: Rc<BackupReader>,
    /// Opened when the first body or part is missing.
    search: Rc<OnceCell<RefCell<BodySearch>>>,
    /// Errors of the damaged files encountered so far, including those in older snapshots.
    damage: Rc<RefCell<BTreeSet<String>>>,
    /// Error from a newer, damaged snapshot whose changes are not in the archived log either.
    lost_snapshot: Option<String>,
    /// Readers for the snapshot's groups; `None` for a group created after the snapshot, which is
    /// replayed entirely from the log. Each is opened on first use, because the choice of its base
    /// snapshot lists the group's log.
    groups: BTreeMap<ShardId, Option<OnceCell<GroupReader>>>,
    /// Point in time to restore to; `None` means the latest recovery point.
    until: Option<Timestamp>,
    /// Snapshot to restore from; `None` if all Raft groups are replayed from the start of their
    /// logs.
    snapshot: Option<SnapshotId>,
    /// Log timestamp of the last entry read, or of the snapshot.
    reached_ms: Cell<i64>,
    /// Time up to which the backup was complete for every group when it was opened.
    complete_until: Timestamp,
    /// Start of the backup, if the source could not be rewound as far as requested.
    late_start: Option<Timestamp>,
}

fn to_import(position: GroupPosition) -> ImportPosition {
    ImportPosition { index: position.index, term: position.term, time_ms: position.time_ms }
}

fn to_group(position: ImportPosition) -> GroupPosition {
    GroupPosition { index: position.index, term: position.term, time_ms: position.time_ms }
}

/// Time in the name of a damaged snapshot's file, truncated to seconds.
fn snapshot_time_ms(error: &BackupError) -> Option<i64> {
    let BackupError::Damaged { name, .. } = error else {
        return None;
    };
    let (time, _) = name.strip_prefix("snapshots/")?.split_once('Z')?;
    let time = NaiveDateTime::parse_from_str(time, "%Y%m%dT%H%M%S").ok()?;
    Some(time.and_utc().timestamp_millis())
}

/// Last time that the backup covers of a history that was abandoned at `end`. A quorum recovery
/// records its own time, which the backup does not cover if the recovery turns out to be a rollback.
fn covered_end(reader: &BackupReader, end: Timestamp) -> Result<Timestamp, RestoreError> {
    let Some(last_ms) = reader.abandoned_end_before(end.0)? else {
        return Ok(end);
    };
    // A damaged snapshot in between may have begun a later history, which is the one meant.
    let damaged = reader.damaged_snapshots()?;
    let is_between = |time_ms: i64| (last_ms..=end.0).contains(&time_ms);
    let is_uncertain = damaged.iter().filter_map(snapshot_time_ms).any(is_between);
    Ok(if is_uncertain { end } else { Timestamp(last_ms) })
}

impl RepositorySource {
    /// Opens the newest backup that is not after `until`.
    pub fn open(
        target: &BackupTarget,
        identity: &Identity,
        until: Option<Timestamp>,
    ) -> Result<RepositorySource, RestoreError> {
        let reader = BackupReader::open(target, identity)?;
        RepositorySource::read_by(reader, until)
    }

    /// Like [`RepositorySource::open`], for a repository that is already open.
    pub fn read_by(
        reader: BackupReader,
        until: Option<Timestamp>,
    ) -> Result<RepositorySource, RestoreError> {
        RepositorySource::sharing(Rc::new(reader), until)
    }

    /// Opens all of a history that was abandoned at `end`.
    pub(super) fn read_history(
        reader: BackupReader,
        end: Timestamp,
    ) -> Result<RepositorySource, RestoreError> {
        let until = covered_end(&reader, end)?;
        RepositorySource::read_by(reader, Some(until))
    }

    /// Returns the target time that restores all of a history that was abandoned at `end`.
    pub(super) fn history_end(&self, end: Timestamp) -> Result<Timestamp, RestoreError> {
        covered_end(&self.reader, end)
    }

    /// Returns the end of this history, if a rollback has abandoned it since.
    pub(crate) fn abandoned_at(&self) -> Result<Option<Timestamp>, RestoreError> {
        let ends = self.reader.rollback_ends()?.into_iter();
        let end_ms = ends.filter(|end_ms| *end_ms >= self.until_ms()).min();
        end_ms.map(|end_ms| self.history_end(Timestamp(end_ms))).transpose()
    }

    /// Returns a source for another target time in the same repository.
    pub fn at(&self, until: Timestamp) -> Result<RepositorySource, RestoreError> {
        RepositorySource::sharing(Rc::clone(&self.reader), Some(until))
    }

    /// Returns the recovery point of the first snapshot after `time`.
    pub fn snapshot_after(&self, time: Timestamp) -> Result<Option<Timestamp>, RestoreError> {
        let snapshots = self.reader.snapshots()?;
        let points = snapshots.iter().map(|of| Timestamp(of.recovery_point_ms()));
        Ok(points.filter(|point| *point > time).min())
    }

    fn sharing(
        reader: Rc<BackupReader>,
        until: Option<Timestamp>,
    ) -> Result<RepositorySource, RestoreError> {
        let until_ms = until.map_or(i64::MAX, |until| until.0);
        let snapshot = reader.snapshot_before(until_ms);
        let damaged = reader.damaged_snapshots()?;
        let snapshot = snapshot.map_err(|error| match damaged.first() {
            Some(damage) => RestoreError::Damaged(format!("{damage}; {error}")),
            None => error.into(),
        })?;
        let mut source = RepositorySource {
            complete_until: Timestamp(reader.complete_until_ms()?),
            reader,
            search: Rc::default(),
            damage: Rc::new(RefCell::new(damaged.iter().map(ToString::to_string).collect())),
            lost_snapshot: None,
            groups: BTreeMap::new(),
            until,
            snapshot: None,
            reached_ms: Cell::new(snapshot.time_ms),
            late_start: None,
        };
        source.start_from(&snapshot);
        source.find_new_groups()?;
        let unarchived = source.complete_until.0.saturating_sub(999)..=until_ms;
        let is_lost = |error: &&BackupError| {
            snapshot_time_ms(error).is_some_and(|time_ms| unarchived.contains(&time_ms))
        };
        source.lost_snapshot = damaged.iter().find(is_lost).map(ToString::to_string);
        Ok(source)
    }

    fn start_from(&mut self, snapshot: &SnapshotSummary) {
        for summary in &snapshot.groups {
            self.groups.insert(ShardId(summary.group), Some(OnceCell::new()));
        }
        self.snapshot = Some(snapshot.id.clone());
    }

    fn until_ms(&self) -> i64 {
        self.until.map_or(i64::MAX, |until| until.0)
    }

    /// Returns a source for the same groups and target time, based on another snapshot or on the
    /// logs alone.
    fn rebased(&self, snapshot: Option<&SnapshotSummary>) -> RepositorySource {
        let mut source = RepositorySource {
            reader: Rc::clone(&self.reader),
            search: Rc::clone(&self.search),
            damage: Rc::clone(&self.damage),
            lost_snapshot: self.lost_snapshot.clone(),
            groups: self.groups.keys().map(|shard| (*shard, None)).collect(),
            until: self.until,
            snapshot: None,
            reached_ms: self.reached_ms.clone(),
            complete_until: self.complete_until,
            late_start: None,
        };
        if let Some(snapshot) = snapshot {
            source.start_from(snapshot);
        }
        source
    }

    /// Returns a source for the same target time, based on a snapshot before `since`, so that the
    /// log contains all later changes.
    pub(super) fn rewound(&self, since: Timestamp) -> Result<RepositorySource, RestoreError> {
        let snapshots = self.reader.snapshots()?;
        let before = snapshots.iter().rfind(|of| of.recovery_point_ms() <= since.0);
        let oldest = snapshots.first().filter(|_| before.is_none());
        let late_start = oldest.map(|of| Timestamp(of.recovery_point_ms()));
        Ok(RepositorySource { late_start, ..self.rebased(before.or(oldest)) })
    }

    /// Returns the start of the backup, if [`Self::rewound`] was given an earlier time.
    pub(super) fn late_start(&self) -> Option<Timestamp> {
        self.late_start
    }

    /// Like [`GroupSource::previous_period`].
    pub(super) fn period_before(
        &self,
    ) -> Result<Option<([Timestamp; 2], RepositorySource)>, RestoreError> {
        let snapshots = self.reader.snapshots()?;
        let is_own = |of: &SnapshotSummary| Some(&of.id) == self.snapshot.as_ref();
        let Some([previous, own]) = snapshots.windows(2).find(|pair| is_own(&pair[1])) else {
            return Ok(None);
        };
        let source = RepositorySource {
            until: Some(Timestamp(own.recovery_point_ms())),
            // No mail is restored from this source, so its damage is not reported.
            damage: Rc::default(),
            lost_snapshot: None,
            ..self.rebased(Some(previous))
        };
        let times = [previous, own].map(|of| Timestamp(of.recovery_point_ms()));
        Ok(Some((times, source)))
    }

    /// Finds groups created after the snapshot, relying on consecutive shard numbers.
    fn find_new_groups(&mut self) -> Result<(), RestoreError> {
        while let Some((last, _)) = self.groups.last_key_value() {
            let (next, start) = (ShardId(last.0 + 1), ImportPosition::default());
            let mut is_there = false;
            let read = self.visit_entries(next, start, &mut |_| {
                is_there = true;
                Ok(ControlFlow::Break(()))
            });
            match read {
                // A shard whose whole log is lost must be reported, not left out.
                Err(RestoreError::Damaged(_)) => {
                    is_there = self.skip_damage(next, start)?.is_some()
                        || self.reader.expects_log(next.0)?;
                }
                read => read?,
            }
            if !is_there {
                break;
            }
            self.groups.insert(next, None);
        }
        Ok(())
    }

    /// Formats the target time for display, such as `at 2026-12-22T13:00:00Z`.
    pub(super) fn target_time_text(&self) -> String {
        let time = self.target_time().rfc3339();
        match self.until {
            Some(_) => format!("at {time}"),
            None => format!("at the latest recovery point ({time})"),
        }
    }

    /// Returns the requested point in time, or else the time of the last log entry read.
    pub fn target_time(&self) -> Timestamp {
        let end = Timestamp(self.reached_ms.get()).max(self.complete_until);
        self.until.unwrap_or(end)
    }

    /// True if a damaged or missing file was encountered.
    pub(super) fn has_damage(&self) -> bool {
        !self.damage.borrow().is_empty()
    }

    /// Describes the damaged files encountered so far.
    pub fn damage_warnings(&self) -> Vec<String> {
        let damage = self.damage.borrow();
        let more = "more files are damaged: `mailrook backup verify` lists them all";
        let more = (damage.len() > DAMAGE_SHOWN).then(|| more.to_owned());
        Vec::from_iter(damage.iter().take(DAMAGE_SHOWN).cloned().chain(more))
    }

    /// Converts an error, and records it for the warnings if it names a damaged file.
    fn record(&self, error: BackupError) -> RestoreError {
        if let BackupError::Damaged { .. } | BackupError::Missing { .. } = error {
            self.damage.borrow_mut().insert(error.to_string());
        }
        error.into()
    }

    /// Reads a batch of bodies, and bisects the keys to isolate damaged ones.
    fn readable_bodies(
        &self,
        group: &GroupReader,
        keys: &[&[u8]],
    ) -> Result<Vec<Option<Vec<u8>>>, RestoreError> {
        match group.stored_values(keys).map_err(|error| self.record(error)) {
            Err(RestoreError::Damaged(_)) if keys.len() > 1 => {
                let (first, second) = keys.split_at(keys.len() / 2);
                let mut bodies = self.readable_bodies(group, first)?;
                bodies.extend(self.readable_bodies(group, second)?);
                Ok(bodies)
            }
            Err(RestoreError::Damaged(_)) => Ok(vec![None; keys.len()]),
            read => read,
        }
    }

    /// Returns a warning if the backup may be incomplete up to the target time.
    pub(super) fn shortfall(&self) -> Option<String> {
        let is_short = match self.until {
            Some(until) => until > self.complete_until,
            None => {
                Timestamp(self.reached_ms.get()).saturating_since(self.complete_until) > ROUND_MAX
            }
        };
        is_short.then(|| {
            format!(
                "the backup is complete up to {}: later changes may be missing",
                self.complete_until.rfc3339()
            )
        })
    }

    /// Checks that every shard can be restored to the target time.
    pub(super) fn check_recoverable(&self) -> Result<(), RestoreError> {
        Ok(self.reader.check_recoverable(self.until_ms())?)
    }

    /// Limits reads to this many bytes per second.
    pub(super) fn set_rate_limit(&self, rate: u64) {
        self.reader.set_rate_limit(rate);
    }

    /// String that uniquely identifies the backup and the target time.
    pub fn plan(&self) -> String {
        let snapshot = self.snapshot.as_ref().map(ToString::to_string);
        format!("{} {:?}", snapshot.unwrap_or_default(), self.until)
    }

    /// Returns the present end of the archive, unless the target time is within it. Two restores
    /// with the same [plan](RepositorySource::plan) read the same entries if they agree on this.
    pub(super) fn open_end(&self) -> Result<Option<i64>, RestoreError> {
        let end_ms = self.reader.complete_until_ms()?;
        Ok((end_ms < self.until_ms()).then_some(end_ms))
    }

    /// Estimates the size of each group in the snapshot.
    pub fn sizes(&self) -> Result<BTreeMap<ShardId, u64>, RestoreError> {
        let sizes = match &self.snapshot {
            Some(id) => self.reader.group_sizes(id)?,
            None => BTreeMap::new(),
        };
        let size = |shard: &ShardId| (*shard, sizes.get(&shard.0).copied().unwrap_or(0));
        Ok(self.groups.keys().map(size).collect())
    }

    fn search(&self) -> Result<&RefCell<BodySearch>, RestoreError> {
        if let Some(search) = self.search.get() {
            return Ok(search);
        }
        let opened = BodySearch::open(&self.reader)?;
        Ok(self.search.get_or_init(|| RefCell::new(opened)))
    }

    fn group(&self, shard: ShardId) -> Result<Option<&GroupReader>, RestoreError> {
        let missing = || RestoreError::Damaged(format!("the backup has no shard {shard}"));
        let group = self.groups.get(&shard).ok_or_else(missing)?;
        let (Some(group), Some(snapshot)) = (group, &self.snapshot) else {
            return Ok(None);
        };
        if let Some(reader) = group.get() {
            return Ok(Some(reader));
        }
        let base = self.reader.base_snapshot(snapshot, shard.0, self.until_ms())?;
        let opened = self.reader.group(&base, shard.0)?;
        Ok(Some(group.get_or_init(|| opened)))
    }
}

impl GroupSource for RepositorySource {
    fn shards(&self) -> Vec<ShardId> {
        self.groups.keys().copied().collect()
    }

    fn position(&self, shard: ShardId) -> Result<ImportPosition, RestoreError> {
        let group = self.group(shard)?;
        Ok(group.map_or_else(ImportPosition::default, |group| to_import(group.position())))
    }

    fn visit_records(
        &self,
        shard: ShardId,
        space: KeySpace,
        (start, end): (&[u8], &[u8]),
        visit: RecordVisitor<'_>,
    ) -> Result<(), RestoreError> {
        let Some(group) = self.group(shard)? else {
            return Ok(());
        };
        let mut converted = Ok(());
        let read = group.records(space, start..end, &mut |key: &[u8], value: &[u8]| {
            if shard == ShardId::META || space != KeySpace::Index {
                return visit(key, value);
            }
            match restored_record(space, key, value) {
                Ok(Some(value)) => visit(key, &value),
                Ok(None) => ControlFlow::Continue(()),
                Err(error) => {
                    converted = Err(damaged(error));
                    ControlFlow::Break(())
                }
            }
        });
        read.map_err(|error| self.record(error)).and(converted)
    }

    fn bodies(
        &self,
        shard: ShardId,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, RestoreError> {
        let all: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
        let mut values = match self.group(shard)? {
            Some(group) => self.readable_bodies(group, &all)?,
            None => vec![None; keys.len()],
        };
        for (key, value) in keys.iter().zip(&mut values) {
            if value.is_none() && key.starts_with(PART_KEYS) {
                *value = self.search()?.borrow().find_part(shard, key)?;
            }
        }
        Ok(values)
    }

    fn find_body(&self, hash: &BlobHash) -> Result<Option<IntactBody>, RestoreError> {
        self.search()?.borrow_mut().find_body(hash)
    }

    fn visit_entries(
        &self,
        shard: ShardId,
        position: ImportPosition,
        visit: EntryVisitor<'_>,
    ) -> Result<(), RestoreError> {
        let from = to_group(position);
        let until_ms = self.until_ms();
        let (mut failed, mut is_stopped) = (None, false);
        let mut visit = |entry: ArchivedEntry| {
            self.reached_ms.set(self.reached_ms.get().max(entry.time_ms));
            let entry = ImportedEntry {
                index: entry.index,
                term: entry.term,
                time_ms: entry.time_ms,
                command: entry.command,
            };
            let flow = visit(entry).unwrap_or_else(|error| {
                failed = Some(error);
                ControlFlow::Break(())
            });
            is_stopped = flow.is_break();
            Ok(flow)
        };
        let read = self.reader.entries(shard.0, from, until_ms, &mut visit);
        if let Some(error) = failed {
            return Err(error);
        }
        read.map_err(|error| self.record(error))?;
        match &self.lost_snapshot {
            Some(cause) if !is_stopped => Err(RestoreError::Damaged(cause.clone())),
            _ => Ok(()),
        }
    }

    fn skip_damage(
        &self,
        shard: ShardId,
        position: ImportPosition,
    ) -> Result<Option<ImportPosition>, RestoreError> {
        let next = self.reader.skip_damage(shard.0, to_group(position), self.until_ms());
        Ok(next.map_err(|error| self.record(error))?.map(to_import))
    }

    fn older(&self) -> Result<Option<Box<dyn GroupSource>>, RestoreError> {
        let Some(id) = &self.snapshot else {
            return Ok(None);
        };
        let snapshots = self.reader.snapshots().map_err(|error| self.record(error))?;
        let mut older = snapshots.iter().rev().skip_while(|of| of.id != *id);
        let (own, previous) = (older.next(), older.next());
        let [start_ms, end_ms] =
            [previous, own].map(|of| of.map_or(i64::MIN, SnapshotSummary::recovery_point_ms));
        // Before a rollback, the same account id can belong to another person.
        let rollbacks = self.reader.rollback_ends()?;
        if rollbacks.iter().any(|ms| (start_ms..end_ms).contains(ms)) {
            return Ok(None);
        }
        Ok(Some(Box::new(self.rebased(previous))))
    }

    fn latest(&self) -> Result<Option<Box<dyn GroupSource>>, RestoreError> {
        let latest = self.until.map(|_| RepositorySource::sharing(Rc::clone(&self.reader), None));
        Ok(latest.transpose()?.map(|source| Box::new(source) as Box<dyn GroupSource>))
    }

    fn precedes_rollback(&self) -> Result<bool, RestoreError> {
        let base = self.reader.snapshot_before(self.until_ms())?;
        Ok(self.reader.has_rollback_after(base.recovery_point_ms())?)
    }

    fn previous_period(&self) -> Result<Option<Period>, RestoreError> {
        let period = self.period_before()?;
        Ok(period.map(|(times, source)| (times, Box::new(source) as Box<dyn GroupSource>)))
    }
}
