//! A backup whose logs go on with the entries that only surviving replicas have.

use std::ops::ControlFlow::{Break, Continue};

use mailrook_cluster::{ImportPosition, ImportedEntry, LogAnchor};
use mailrook_kv::KeySpace;
use mailrook_types::{BlobHash, ShardId};

use super::{
    body_search::IntactBody,
    error::RestoreError,
    source::{EntryVisitor, GroupSource, RecordVisitor},
};

/// Reads a page of a survivor's log; empty at its end, or if it lacks the anchor.
pub(super) type LogTail<'a> =
    &'a dyn Fn(ShardId, LogAnchor) -> Result<Vec<ImportedEntry>, RestoreError>;

/// A backup with the survivors' logs.
pub struct ContinuedSource<'a> {
    /// The backup.
    pub source: &'a dyn GroupSource,
    /// Reader of the survivors' logs.
    pub tail: LogTail<'a>,
}

impl GroupSource for ContinuedSource<'_> {
    fn visit_entries(
        &self,
        shard: ShardId,
        position: ImportPosition,
        visit: EntryVisitor<'_>,
    ) -> Result<(), RestoreError> {
        // A snapshot's log time may be later than its last entry.
        let mut last = LogAnchor { time_ms: None, ..position.into() };
        let (mut from, mut gap) = (position, None);
        loop {
            let (mut is_stopped, mut has_forked) = (false, false);
            let read = self.source.visit_entries(shard, from, &mut |entry| {
                if entry.index == last.index {
                    has_forked = !last.matches(&entry);
                    return Ok(if has_forked { Break(()) } else { Continue(()) });
                }
                last = LogAnchor::from(&entry);
                let flow = visit(entry);
                is_stopped = !matches!(flow, Ok(Continue(())));
                flow
            });
            if has_forked {
                return gap.map_or(Ok(()), Err);
            } else if is_stopped || !matches!(read, Ok(()) | Err(RestoreError::Damaged(_))) {
                return read;
            }
            let archived = last;
            while let page = (self.tail)(shard, last)?
                && let Some(end) = page.last()
            {
                last = end.into();
                for entry in page {
                    from.time_ms = from.time_ms.max(entry.time_ms);
                    if visit(entry)?.is_break() {
                        return Ok(());
                    }
                }
            }
            if read.is_ok() || last == archived {
                return read;
            }
            // The survivor may have bridged the gap. The archive goes on if it has the same entry.
            (from.index, from.term, gap) = (last.index - 1, last.term, read.err());
        }
    }

    fn shards(&self) -> Vec<ShardId> {
        self.source.shards()
    }

    fn position(&self, shard: ShardId) -> Result<ImportPosition, RestoreError> {
        self.source.position(shard)
    }

    fn visit_records(
        &self,
        shard: ShardId,
        space: KeySpace,
        range: (&[u8], &[u8]),
        visit: RecordVisitor<'_>,
    ) -> Result<(), RestoreError> {
        self.source.visit_records(shard, space, range, visit)
    }

    fn bodies(
        &self,
        shard: ShardId,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, RestoreError> {
        self.source.bodies(shard, keys)
    }

    fn find_body(&self, hash: &BlobHash) -> Result<Option<IntactBody>, RestoreError> {
        self.source.find_body(hash)
    }

    fn skip_damage(
        &self,
        shard: ShardId,
        position: ImportPosition,
    ) -> Result<Option<ImportPosition>, RestoreError> {
        self.source.skip_damage(shard, position)
    }

    fn older(&self) -> Result<Option<Box<dyn GroupSource>>, RestoreError> {
        self.source.older()
    }
}
