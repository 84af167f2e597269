//! Groups of a cluster as a backup has them at one moment.

use std::ops::ControlFlow;

use mailrook_admin_cli::CliError;
use mailrook_cluster::{ImportPosition, ImportedEntry};
use mailrook_kv::KeySpace;
use mailrook_types::{ShardId, Timestamp};

/// Callback for each record of a range.
pub(super) type RecordVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Callback for each entry of a log.
pub(super) type EntryVisitor<'a> =
    &'a mut dyn FnMut(ImportedEntry) -> Result<ControlFlow<()>, CliError>;

/// Time of a snapshot, and the backup from there up to the next one.
pub(super) type Period = (Timestamp, Box<dyn GroupSource>);

/// Failure to read from a backup.
#[derive(Debug)]
pub(super) enum ReadError {
    /// A file is damaged, truncated or missing. A retry does not help, and other files may be intact.
    Damaged(String),
    /// Any other failure, such as an unreachable bucket. It ends the restore.
    Failed(CliError),
}

impl From<CliError> for ReadError {
    fn from(error: CliError) -> ReadError {
        ReadError::Failed(error)
    }
}

impl From<ReadError> for CliError {
    fn from(error: ReadError) -> CliError {
        match error {
            ReadError::Damaged(cause) => CliError::Refused(cause),
            ReadError::Failed(error) => error,
        }
    }
}

/// Backup of a cluster, read up to one moment.
pub(super) trait GroupSource {
    /// All groups, ascending: the meta group comes first.
    fn shards(&self) -> Vec<ShardId>;

    /// Position of the state that the records have.
    fn position(&self, shard: ShardId) -> Result<ImportPosition, CliError>;

    /// Visits the records with `start <= key < end`, ascending.
    fn visit_records(
        &self,
        shard: ShardId,
        space: KeySpace,
        range: (&[u8], &[u8]),
        visit: RecordVisitor<'_>,
    ) -> Result<(), ReadError>;

    /// Values in [`KeySpace::Body`], in the order of their keys; `None` where one is missing or damaged.
    fn bodies(&self, shard: ShardId, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, CliError>;

    /// Visits the entries after `position` up to the moment, without gaps.
    fn visit_entries(
        &self,
        shard: ShardId,
        position: ImportPosition,
        visit: EntryVisitor<'_>,
    ) -> Result<(), ReadError>;

    /// Position from which the log continues after damage behind `position`; `None` if nothing follows.
    fn skip_damage(
        &self,
        _shard: ShardId,
        _position: ImportPosition,
    ) -> Result<Option<ImportPosition>, CliError> {
        Ok(None)
    }

    /// The same moment, reached from the previous snapshot. Before the oldest comes one without any records.
    fn older(&self) -> Result<Option<Box<dyn GroupSource>>, CliError> {
        Ok(None)
    }

    /// The period that ends with this source's snapshot; `None` if that is the oldest.
    fn previous_period(&self) -> Result<Option<Period>, CliError> {
        Ok(None)
    }
}

/// Calls `load` with older and older snapshots until it meets no damage. Returns its result, and the source if that
/// is not `newest`.
pub(super) fn newest_readable<T>(
    newest: &dyn GroupSource,
    mut load: impl FnMut(&dyn GroupSource) -> Result<T, ReadError>,
) -> Result<(T, Option<Box<dyn GroupSource>>), CliError> {
    let mut older: Option<Box<dyn GroupSource>> = None;
    loop {
        let source = older.as_deref().unwrap_or(newest);
        match load(source) {
            Ok(loaded) => return Ok((loaded, older)),
            Err(ReadError::Damaged(cause)) => {
                older = Some(source.older()?.ok_or(CliError::Refused(cause))?);
            }
            Err(ReadError::Failed(error)) => return Err(error),
        }
    }
}
