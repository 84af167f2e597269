//! Ordered key-value store that holds the state of the replicated state machines.
//!
//! A state machine reads through [`ReadView`], collects its writes in a [`WriteOverlay`], which it
//! can read back at once, and hands the finished [`KvWriteBatch`] to a [`KvStore`], which applies
//! it atomically. [`MemoryStore`] behaves like the RocksDB store, so that most tests need no
//! RocksDB.
//!
//! *Architecture Invariant:* this crate knows nothing about mail, Raft or disks. Keys and values
//! are byte strings, and keys are ordered lexicographically.

mod answer_budget;
mod assertion;
mod cost_limit;
mod memory;
mod overlay;
mod record;
mod state_machine;
mod wire;

use std::ops::ControlFlow;

use thiserror::Error;

pub use answer_budget::{ANSWER_BYTES_MAX, AnswerBudget};
pub use assertion::{assert_or_log, decrease_counter};
pub use cost_limit::{CostLimitedView, LOOK_UP_COST};
pub use memory::{MemorySnapshot, MemoryStore};
pub use overlay::{KvWriteBatch, WriteOp, WriteOverlay};
pub use record::{RecordError, decode, decode_prefix, encode, encode_exact, encoded_len};
pub use state_machine::{
    ApplyError, ApplyResult, BodyKeyDecoder, SpaceChange, SpaceCharge, StateMachine, StateView,
    WorkEstimate,
};
#[doc(hidden)]
pub use wire::Versioned;

/// Part of the store that a key belongs to. Spaces differ in how the engine stores them, not in
/// their semantics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeySpace {
    /// Small records that are listed and looked up: indexes, mailboxes, counters, tables.
    Index,
    /// Per-message metadata of a few hundred bytes to a few KiB: envelopes, body structures, search
    /// signatures.
    Detail,
    /// Chunks of message bodies, already compressed.
    Body,
}

impl KeySpace {
    /// All key spaces.
    pub const ALL: [KeySpace; 3] = [KeySpace::Index, KeySpace::Detail, KeySpace::Body];
}

/// Placeholder in [`KeySpace::Body`] for a chunk that a transfer could not read. Readers must treat
/// it as damage. To earlier releases it is an LZ4 chunk with an invalid length, which they refuse too.
pub const LOST_BODY: &[u8] = b"\xff\xff\xff\xfflost\x02";

/// Direction of a range scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanDirection {
    /// Ascending keys.
    Forward,
    /// Descending keys.
    Backward,
}

impl ScanDirection {
    /// True if `target` comes after `key` in this scan direction.
    pub fn is_ahead(self, target: &[u8], key: &[u8]) -> bool {
        match self {
            ScanDirection::Forward => target > key,
            ScanDirection::Backward => target < key,
        }
    }
}

/// Next step of a [skip scan](ReadView::skip_scan).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// Continues with the adjacent key.
    Next,
    /// Narrows the range to this bound: the inclusive start of a forward scan, or the exclusive end
    /// of a backward one. A bound that is not ahead of the current key acts as [`ScanStep::Next`],
    /// so no key is visited twice.
    Seek(Vec<u8>),
    /// Ends the scan.
    Stop,
}

/// Callback for each key-value pair in a [skip scan](ReadView::skip_scan).
pub type SkipVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ScanStep;

/// Failure of the storage engine, caused by a bug or by the disk, never by the caller. The node
/// cannot continue to serve this shard.
#[derive(Clone, Debug, Error)]
pub enum KvError {
    /// Reading or writing failed.
    #[error("storage engine error: {0}")]
    Engine(String),
    /// A checksum does not match, or a record cannot be decoded.
    #[error("the store is damaged: {0}")]
    Damaged(String),
    /// The disk is full. Nothing is damaged; writes succeed again once there is space.
    #[error("the disk is full: {0}")]
    Full(String),
}

impl From<RecordError> for KvError {
    fn from(error: RecordError) -> KvError {
        KvError::Damaged(error.to_string())
    }
}

/// Readable view of the store. All reads of one snapshot, or of one overlay, are consistent with
/// each other.
pub trait ReadView {
    /// Returns the value of `key`.
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError>;

    /// Calls `visit` for each key-value pair with `start <= key < end`, until it returns `Break`.
    #[expect(clippy::type_complexity, reason = "an alias would hide the visitor's lifetime")]
    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError>;

    /// Scans like [`ReadView::scan`], but lets `visit` seek past keys.
    ///
    /// The default implementation starts a new scan for each seek, which is slow on RocksDB. A view
    /// that wraps a RocksDB view should therefore forward this method too.
    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        let (mut start, mut end) = (start.to_vec(), end.to_vec());
        while start < end {
            let mut bound = None;
            let mut visit_until_seek = |key: &[u8], value: &[u8]| match visit(key, value) {
                ScanStep::Seek(target) if direction.is_ahead(&target, key) => {
                    bound = Some(target);
                    ControlFlow::Break(())
                }
                ScanStep::Next | ScanStep::Seek(_) => ControlFlow::Continue(()),
                ScanStep::Stop => ControlFlow::Break(()),
            };
            self.scan(space, &start, &end, direction, &mut visit_until_seek)?;
            match (bound, direction) {
                (Some(bound), ScanDirection::Forward) => start = bound,
                (Some(bound), ScanDirection::Backward) => end = bound,
                (None, _) => break,
            }
        }
        Ok(())
    }

    /// Notes work that an overlay has done without reading this view, so that a long command is not
    /// mistaken for a hung disk.
    fn record_progress(&self) {}
}

/// Store that holds the state of one Raft group.
pub trait KvStore: Send + Sync + 'static {
    /// Consistent view that later writes do not change.
    type Snapshot<'a>: ReadView
    where
        Self: 'a;

    /// Takes a snapshot of the current state.
    fn snapshot(&self) -> Self::Snapshot<'_>;

    /// Applies `batch` atomically. The write need not be durable, because the caller can replay it
    /// from the Raft log.
    fn write(&self, batch: KvWriteBatch) -> Result<(), KvError>;
}

/// Returns the first key after all keys that start with `prefix`: the exclusive end of a scan.
///
/// A prefix consisting only of `0xff` bytes has no such key. All prefixes in use start with a
/// smaller table tag.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0xff; prefix.len() + 1]
}
