//! [`GroupSource`] of a backup repository.

use std::{cell::Cell, collections::BTreeMap, ops::ControlFlow, time::Duration};

use mailrook_admin_cli::{CliError, Context};
use mailrook_backup::{
    ArchivedEntry, BackupReader, BackupTarget, GroupPosition, GroupReader, Identity, SnapshotId,
};
use mailrook_cluster::{ImportPosition, ImportedEntry};
use mailrook_kv::KeySpace;
use mailrook_types::{ShardId, Timestamp};

use super::source::{EntryVisitor, GroupSource, RecordVisitor};
use crate::server::backup_cache_dir;

/// Time by which some groups may be archived further than others, because a round of the archive is under way.
const ROUND_MAX: Duration = Duration::from_secs(60);

/// Backup, read up to one moment.
pub(super) struct RepositorySource {
    reader: BackupReader,
    /// Groups of the snapshot; `None` for one that was made after it, of which the log has everything.
    groups: BTreeMap<ShardId, Option<GroupReader>>,
    /// Last moment that counts; `None` for all that there is.
    until: Option<Timestamp>,
    snapshot: SnapshotId,
    /// Log's time of the last entry that was read, or of the snapshot.
    reached_ms: Cell<i64>,
    /// Moment up to which the backup had all of every group when it was opened.
    complete_until: Timestamp,
}

fn refused(error: impl std::fmt::Display) -> CliError {
    CliError::Refused(error.to_string())
}

fn to_import(position: GroupPosition) -> ImportPosition {
    ImportPosition {
        index: position.index,
        term: position.term,
        time_ms: position.time_ms,
    }
}

impl RepositorySource {
    /// Opens the newest backup that is not after `until`.
    pub(super) fn open(
        target: &BackupTarget,
        identity: &Identity,
        until: Option<Timestamp>,
    ) -> Result<RepositorySource, CliError> {
        let reader = BackupReader::open(target, identity).map_err(refused)?;
        RepositorySource::read_by(reader, until)
    }

    /// Opens it as the server on this machine knows it, if there is one.
    pub(super) fn open_beside_server(
        target: &BackupTarget,
        identity: &Identity,
        until: Option<Timestamp>,
        context: &Context,
    ) -> Result<RepositorySource, CliError> {
        match context.config() {
            Ok(config) => {
                let copies = backup_cache_dir(&config);
                let reader = BackupReader::open_with_copies(target, identity, &copies);
                RepositorySource::read_by(reader.map_err(refused)?, until)
            }
            Err(_) => RepositorySource::open(target, identity, until),
        }
    }

    fn read_by(
        reader: BackupReader,
        until: Option<Timestamp>,
    ) -> Result<RepositorySource, CliError> {
        let until_ms = until.map_or(i64::MAX, |until| until.0);
        let snapshot = reader.snapshot_before(until_ms).map_err(refused)?;
        let mut groups = BTreeMap::new();
        for summary in &snapshot.groups {
            let group = reader.group(&snapshot.id, summary.group).map_err(refused)?;
            groups.insert(ShardId(summary.group), Some(group));
        }
        let mut source = RepositorySource {
            complete_until: Timestamp(reader.complete_until_ms().map_err(refused)?),
            reader,
            groups,
            until,
            snapshot: snapshot.id,
            reached_ms: Cell::new(snapshot.time_ms),
        };
        source.find_new_groups()?;
        Ok(source)
    }

    /// Finds groups that were made after the snapshot: shards have consecutive numbers.
    fn find_new_groups(&mut self) -> Result<(), CliError> {
        while let Some((last, _)) = self.groups.last_key_value() {
            let next = ShardId(last.0 + 1);
            let mut is_there = false;
            self.visit_entries(next, ImportPosition::default(), &mut |_| {
                is_there = true;
                Ok(ControlFlow::Break(()))
            })?;
            if !is_there {
                break;
            }
            self.groups.insert(next, None);
        }
        Ok(())
    }

    /// The moment for people, as in `at 2026-12-22T13:00:00Z`.
    pub(super) fn moment_text(&self) -> String {
        match self.until {
            Some(until) => format!("at {}", until.rfc3339()),
            None => "at the end of the backup".to_owned(),
        }
    }

    /// Says so if the backup may lack something up to the moment, or one group's log ends long before another's.
    pub(super) fn warn_if_short(&self, context: &Context) {
        let is_short = match self.until {
            Some(until) => until > self.complete_until,
            None => {
                Timestamp(self.reached_ms.get()).saturating_since(self.complete_until) > ROUND_MAX
            }
        };
        if is_short {
            context.output.warn(&format!(
                "the backup is complete up to {}: of what happened later, something may be missing",
                self.complete_until.rfc3339()
            ));
        }
    }

    /// Fails if not every shard can be brought to the moment.
    pub(super) fn check_moment(&self) -> Result<(), CliError> {
        let until_ms = self.until.map_or(i64::MAX, |until| until.0);
        self.reader.check_moment(until_ms).map_err(refused)
    }

    /// Reads no faster than the configuration allows backups to be.
    pub(super) fn limit_rate(&self, context: &Context) {
        if let Ok(config) = context.config() {
            self.reader.set_rate_limit(config.backup.rate_max.0);
        }
    }

    /// Text that is the same only for the same backup and moment.
    pub(super) fn plan(&self) -> String {
        format!("{} {:?}", self.snapshot, self.until)
    }

    /// Bytes of records and bodies in the backup, as far as its groups know.
    pub(super) fn bytes(&self) -> u64 {
        let groups = self.groups.values().flatten();
        groups.map(|group| group.summary().bytes).sum()
    }

    fn group(&self, shard: ShardId) -> Result<Option<&GroupReader>, CliError> {
        match self.groups.get(&shard) {
            Some(group) => Ok(group.as_ref()),
            None => Err(refused(format!("the backup has no shard {shard}"))),
        }
    }
}

impl GroupSource for RepositorySource {
    fn shards(&self) -> Vec<ShardId> {
        self.groups.keys().copied().collect()
    }

    fn position(&self, shard: ShardId) -> Result<ImportPosition, CliError> {
        let group = self.group(shard)?;
        Ok(group.map_or_else(ImportPosition::default, |group| to_import(group.position())))
    }

    fn visit_records(
        &self,
        shard: ShardId,
        space: KeySpace,
        (start, end): (&[u8], &[u8]),
        visit: RecordVisitor<'_>,
    ) -> Result<(), CliError> {
        match self.group(shard)? {
            Some(group) => group.records(space, start..end, visit).map_err(refused),
            None => Ok(()),
        }
    }

    fn bodies(&self, shard: ShardId, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CliError> {
        let Some(group) = self.group(shard)? else {
            return Ok(vec![None; keys.len()]);
        };
        let all: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
        group.stored_values(&all).map_err(refused)
    }

    fn visit_entries(
        &self,
        shard: ShardId,
        position: ImportPosition,
        visit: EntryVisitor<'_>,
    ) -> Result<(), CliError> {
        let from = GroupPosition {
            index: position.index,
            term: position.term,
            time_ms: position.time_ms,
        };
        let until_ms = self.until.map_or(i64::MAX, |until| until.0);
        let mut failed = None;
        let mut visit = |entry: ArchivedEntry| {
            self.reached_ms
                .set(self.reached_ms.get().max(entry.time_ms));
            let entry = ImportedEntry {
                index: entry.index,
                term: entry.term,
                time_ms: entry.time_ms,
                command: entry.command,
            };
            Ok(visit(entry).unwrap_or_else(|error| {
                failed = Some(error);
                ControlFlow::Break(())
            }))
        };
        let read = self.reader.entries(shard.0, from, until_ms, &mut visit);
        match failed {
            Some(error) => Err(error),
            None => read.map(drop).map_err(refused),
        }
    }
}
