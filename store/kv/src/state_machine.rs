//! Contract between a Raft group, which orders commands, and the state machine that executes them.

use thiserror::Error;

use crate::{KvError, ReadView, RecordError, WriteOverlay};

/// State of a group, including the uncommitted changes of the commands being applied.
pub type StateView<'a> = WriteOverlay<'a, dyn ReadView + 'a>;

/// Returns the keys of the bodies that an index record names, given its key and value.
pub type BodyKeyDecoder = fn(&[u8], &[u8]) -> Result<Vec<Vec<u8>>, KvError>;

/// Deterministic state machine: the same commands at the same log times give the same state and the
/// same replies on every replica, in this version and every later one. It has no clock, no
/// randomness and no floating-point numbers, and it parses no mail.
pub trait StateMachine: Send + Sync + 'static {
    /// Executes one command of the log.
    ///
    /// `time_ms` is the log time: milliseconds since 1970, stamped by the leader. It decreases only
    /// at a command that [rewinds it](StateMachine::rewinds_time).
    /// A command that is refused (no such mailbox, over quota) is not an error here: its reply says
    /// so.
    fn apply(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError>;

    /// True if a command frees disk space, or is a step towards that, and needs little itself. Only
    /// such commands are accepted while the disk is nearly full; without them it would stay full.
    /// The answer is not replicated, so it may differ between versions.
    fn frees_space(&self, command: &[u8]) -> bool;

    /// Function that finds all keys of [`KeySpace::Body`](crate::KeySpace::Body) in the index, so
    /// that replicas can be compared without reading their bodies. It may be provided if every body
    /// is named by an index record, and never changes its meaning unless such a record changes too.
    fn body_key_decoder(&self) -> Option<BodyKeyDecoder> {
        None
    }

    /// True if a command sets the log time to its own stamp even if that is earlier, which undoes
    /// the effect of a clock that ran ahead. The answer must be the same in every version.
    fn rewinds_time(&self, _command: &[u8]) -> bool {
        false
    }

    /// Log time of a command that was stamped at `stamp_ms`, in a log whose time was `log_ms`.
    /// Everything that replays a log must use it.
    fn log_time_at(&self, log_ms: i64, stamp_ms: i64, command: &[u8]) -> i64 {
        match stamp_ms >= log_ms || self.rewinds_time(command) {
            true => stamp_ms,
            false => log_ms,
        }
    }
}

/// Result of applying a command, apart from its writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyResult {
    /// Encoded reply for the proposer.
    pub reply: Vec<u8>,
    /// Highest number (its MODSEQ, for example) that each changed key (an account) has reached.
    /// Sent to watchers; not part of the state.
    pub change_notifications: Vec<(u64, u64)>,
}

/// A command of the log could not be applied. The replica must stop, as continuing would make it
/// differ from the others.
#[derive(Clone, Debug, Error)]
pub enum ApplyError {
    /// The storage engine failed.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// The command is damaged, or of a version that this build does not know.
    #[error("a command of the log cannot be read, it may be from a newer version: {0}")]
    UnknownCommand(#[from] RecordError),
}
