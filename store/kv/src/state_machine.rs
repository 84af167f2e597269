//! Contract between a Raft group, which orders commands, and the state machine that executes them.

use thiserror::Error;

use crate::{KvError, ReadView, RecordError, WriteOverlay};

/// State of a group, including the uncommitted changes of the commands being applied.
pub type StateView<'a> = WriteOverlay<'a, dyn ReadView + 'a>;

/// Function that returns the keys of the bodies that an index record references, given the record's
/// key and value.
pub type BodyKeyDecoder = fn(&[u8], &[u8]) -> Result<Vec<Vec<u8>>, KvError>;

/// Deterministic state machine: the same commands at the same log times give the same state and the
/// same replies on every replica, in this version and every later one. It has no clock, no
/// randomness and no floating-point numbers, and it parses no mail.
///
/// A key of [`KeySpace::Body`](crate::KeySpace::Body) must identify its content, because a damaged
/// value may be repaired from an older copy.
pub trait StateMachine: Send + Sync + 'static {
    /// Executes one command from the Raft log.
    ///
    /// `time_ms` is the log time: the leader's timestamp, in Unix milliseconds. It decreases only
    /// at a command that [rewinds it](StateMachine::rewinds_time). A command that is refused (no
    /// such mailbox, over quota) does not return an error: the refusal is encoded in its reply.
    fn apply(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError>;

    /// True if a command frees disk space, or is a step towards that, and needs little space
    /// itself. Only such commands are accepted while the disk is nearly full; otherwise it would
    /// stay full. The result is not replicated, so it may differ between versions.
    fn frees_space(&self, command: &[u8]) -> bool;

    /// Estimates a command's work with a few lookups, before it is proposed. `view` may change
    /// meanwhile. The result is not replicated, so it may differ between versions.
    fn estimate_work(&self, _view: &dyn ReadView, _command: &[u8]) -> WorkEstimate {
        WorkEstimate::default()
    }

    /// Returns a function that derives all keys of [`KeySpace::Body`](crate::KeySpace::Body) from
    /// the index, so that replicas can be compared without reading bodies. Provide it only if every
    /// body is referenced by an index record, and never changes unless such a record changes too.
    fn body_key_decoder(&self) -> Option<BodyKeyDecoder> {
        None
    }

    /// True if the command resets the log time to the command's own timestamp, even if that is
    /// earlier. This undoes the effect of a clock that ran ahead. The result must be the same in
    /// every version.
    fn rewinds_time(&self, _command: &[u8]) -> bool {
        false
    }

    /// Returns the log time of a command with the timestamp `stamp_ms`, given the previous log time
    /// `log_ms`. All code that replays a log must use this function.
    fn log_time_at(&self, log_ms: i64, stamp_ms: i64, command: &[u8]) -> i64 {
        match stamp_ms >= log_ms || self.rewinds_time(command) {
            true => stamp_ms,
            false => log_ms,
        }
    }
}

/// Expected work of a command, and the account that is charged for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkEstimate {
    /// ID of the account; `None` for the server's own work.
    pub account: Option<u64>,
    /// Name of an account's command in reports.
    pub kind: &'static str,
    /// Number of items, such as messages, that the command may change.
    pub items: u64,
}

/// Result of applying a command, apart from its writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyResult {
    /// Encoded reply for the proposer.
    pub reply: Vec<u8>,
    /// Change notifications: each changed key (such as an account ID) with the highest version that
    /// it has reached (such as its MODSEQ). Sent to watchers; not part of the state.
    pub change_notifications: Vec<(u64, u64)>,
    /// Changes in disk usage, for the node's own accounting; not part of the state.
    pub space_changes: Vec<SpaceChange>,
}

/// Effect of a command on disk usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceChange {
    /// An account has stored data of its own, as opposed to incoming mail.
    Uploaded(SpaceCharge),
    /// An account no longer uses data, which stays on the disk for now.
    Released(SpaceCharge),
    /// Released data was freed ahead of its expiry.
    Freed {
        /// Latest expiry among the freed data, in log time.
        expires_ms: i64,
    },
}

/// Bytes that count against an account for a limited time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceCharge {
    /// ID of the account.
    pub account: u64,
    /// Uncompressed size.
    pub bytes: u64,
    /// Log time at which the charge ends.
    pub expires_ms: i64,
}

/// Error from applying a command in the Raft log. The replica must stop, because it would otherwise
/// diverge from the other replicas.
#[derive(Clone, Debug, Error)]
pub enum ApplyError {
    /// The storage engine failed.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// The command is damaged, or of a version that this build does not know.
    #[error("cannot decode a command in the Raft log (it may be from a newer version): {0}")]
    UnknownCommand(#[from] RecordError),
}
