//! Access to a cluster's Raft groups in a backup, at a point in time.

use std::ops::ControlFlow;

use mailrook_cluster::{ImportPosition, ImportedEntry};
use mailrook_kv::KeySpace;
use mailrook_types::{BlobHash, ShardId, Timestamp};

use super::{body_search::IntactBody, error::RestoreError};

/// Callback for each record of a range.
pub type RecordVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// Callback for each entry of a log.
pub type EntryVisitor<'a> =
    &'a mut dyn FnMut(ImportedEntry) -> Result<ControlFlow<()>, RestoreError>;

/// Times of two consecutive snapshots, and a source that covers the period between them.
pub(super) type Period = ([Timestamp; 2], Box<dyn GroupSource>);

/// Backup of a cluster, read up to a target time.
pub trait GroupSource {
    /// Lists all Raft groups in ascending order, starting with the meta group.
    fn shards(&self) -> Vec<ShardId>;

    /// Log position of the group's records in the snapshot.
    fn position(&self, shard: ShardId) -> Result<ImportPosition, RestoreError>;

    /// Visits the records with `start <= key < end`, ascending. In them, no part is cold.
    fn visit_records(
        &self,
        shard: ShardId,
        space: KeySpace,
        range: (&[u8], &[u8]),
        visit: RecordVisitor<'_>,
    ) -> Result<(), RestoreError>;

    /// Values in [`KeySpace::Body`], in the order of their keys; `None` where one is missing or damaged.
    fn bodies(
        &self,
        shard: ShardId,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, RestoreError>;

    /// Searches all snapshots and shards for a body.
    fn find_body(&self, _hash: &BlobHash) -> Result<Option<IntactBody>, RestoreError> {
        Ok(None)
    }

    /// Visits the entries after `position` up to the target time, without gaps.
    fn visit_entries(
        &self,
        shard: ShardId,
        position: ImportPosition,
        visit: EntryVisitor<'_>,
    ) -> Result<(), RestoreError>;

    /// Position at which the log resumes after the first corrupt or missing part following
    /// `position`; `None` if no entries follow.
    fn skip_damage(
        &self,
        _shard: ShardId,
        _position: ImportPosition,
    ) -> Result<Option<ImportPosition>, RestoreError> {
        Ok(None)
    }

    /// Returns a source for the same target time, based on the previous snapshot. An empty state
    /// precedes the oldest snapshot.
    fn older(&self) -> Result<Option<Box<dyn GroupSource>>, RestoreError> {
        Ok(None)
    }

    /// Returns a source for the latest recovery point; `None` if that is the target time.
    fn latest(&self) -> Result<Option<Box<dyn GroupSource>>, RestoreError> {
        Ok(None)
    }

    /// True if the cluster was rolled back later, and so may have assigned the same ids again.
    fn precedes_rollback(&self) -> Result<bool, RestoreError> {
        Ok(false)
    }

    /// Returns the period between the previous snapshot and this source's snapshot; `None` if there
    /// is no previous one.
    fn previous_period(&self) -> Result<Option<Period>, RestoreError> {
        Ok(None)
    }
}

/// Calls `load` with successively older snapshots until it encounters no damage. Returns the result
/// of `load`, and the source that was used unless it is `newest`.
pub(super) fn newest_readable<T>(
    newest: &dyn GroupSource,
    mut load: impl FnMut(&dyn GroupSource) -> Result<T, RestoreError>,
) -> Result<(T, Option<Box<dyn GroupSource>>), RestoreError> {
    let mut older: Option<Box<dyn GroupSource>> = None;
    loop {
        let source = older.as_deref().unwrap_or(newest);
        match load(source) {
            Ok(loaded) => return Ok((loaded, older)),
            Err(RestoreError::Damaged(cause)) => {
                older = Some(source.older()?.ok_or(RestoreError::Damaged(cause))?);
            }
            Err(error) => return Err(error),
        }
    }
}
