//! Records of accounts that move between shards.

use mailrook_types::{AccountId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

/// Maximum number of accounts in one [`MoveAccounts`](crate::MetaCommand::MoveAccounts).
pub const MOVES_PER_COMMAND_MAX: usize = 1_000;

/// Maximum number of pending moves, each a few hundred bytes: enough to empty a shard, and few
/// enough to list.
pub const PENDING_MOVES_MAX: u64 = 100_000;

/// Name of the setting that limits the combined rate of all moves, in bytes per second, as a
/// decimal number.
pub const SETTING_MOVE_RATE: &str = "move-rate";

/// Name of the setting that pauses all moves while it is set. Its value is `1`.
pub const SETTING_MOVES_PAUSED: &str = "moves-paused";

/// Number of finished moves that are kept for queries. Every finished move is kept for at least ten
/// minutes, regardless of this limit.
pub const FINISHED_MOVES_KEPT: u64 = 10_000;

/// Move of an account from one shard to another.
///
/// 1. [`MoveAccounts`](crate::MetaCommand::MoveAccounts) requests it: it is [`Waiting`](AccountMoveState::Waiting).
/// 2. A mover claims it ([`ClaimMove`](crate::MetaCommand::ClaimMove)), and copies the account while it is in use. A
///    mover that takes over from a dead one has a higher takeover number, and the shards refuse the steps of all
///    earlier ones.
/// 3. Once both shards have the same data and the source is fenced, [`CommitMove`](crate::MetaCommand::CommitMove)
///    assigns the account to the target. [`AbandonMove`](crate::MetaCommand::AbandonMove) leaves it on the source. The
///    first of the two to be applied decides, and nothing else does.
/// 4. The shards follow. The source keeps the old data for a while and then drops it, and
///    [`EndMove`](crate::MetaCommand::EndMove) ends the move. If the account is to move again before that, the old data
///    is dropped at once, and the next move waits for it as its [`previous_move`](AccountMove::previous_move).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountMove {
    /// Number of the move; later moves have higher ones.
    pub id: u64,
    /// The account.
    pub account: AccountId,
    /// Source shard.
    pub from: ShardId,
    /// Target shard.
    pub to: ShardId,
    /// Number of times that a mover has claimed the move.
    pub takeover: u32,
    /// Stage of the move.
    pub state: AccountMoveState,
    /// Log time of the request.
    pub requested_at: Timestamp,
    /// Log time of the last change of `state`.
    pub state_changed_at: Timestamp,
    /// Progress as the mover last reported it.
    pub copy_progress: AccountCopyProgress,
    /// Earlier move of the account that must end first.
    pub previous_move: Option<u64>,
    /// True if the account's next move is waiting for this one, so that the source shard drops the
    /// old data immediately.
    pub is_urgent: bool,
    /// True while copying is paused.
    pub paused: bool,
    /// True if the meta group has since been recovered from a replica that may not know whether
    /// this move was committed or abandoned.
    pub doubtful: bool,
}

impl AccountMove {
    /// True if the account may be unavailable until a mover continues. No pause stops such a move.
    pub fn may_block_account(&self) -> bool {
        match self.state {
            AccountMoveState::Waiting | AccountMoveState::Copying => {
                self.copy_progress.may_be_fenced
            }
            AccountMoveState::Moved => !self.copy_progress.is_open_at_target,
            AccountMoveState::Abandoned(_) => true,
            AccountMoveState::Done | AccountMoveState::Failed(_) => false,
        }
    }
}

/// Progress of a move, as reported by its mover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountCopyProgress {
    /// Number of copied messages.
    pub messages: u64,
    /// Number of copied bytes, bodies included.
    pub bytes: u64,
    /// Time for which the account was not served, in milliseconds.
    pub pause_ms: u32,
    /// True once the target shard serves the account.
    pub is_open_at_target: bool,
    /// True if the account may be fenced, and thus out of service until a mover continues.
    pub may_be_fenced: bool,
}

/// Stage of a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountMoveState {
    /// No mover has claimed the move yet.
    Waiting,
    /// The account is being copied.
    Copying,
    /// The account belongs to the target; the source still has the old data.
    Moved,
    /// The move was abandoned for this reason. The account stays on the source shard, and the
    /// target may still have copied data.
    Abandoned(String),
    /// The account has moved.
    Done,
    /// The account has not moved, for this reason.
    Failed(String),
}

impl AccountMoveState {
    /// True if the move has finished, successfully or not.
    pub fn is_over(&self) -> bool {
        matches!(self, AccountMoveState::Done | AccountMoveState::Failed(_))
    }

    /// True if the move has been committed or abandoned, which determines the account's shard.
    pub fn is_decided(&self) -> bool {
        !matches!(self, AccountMoveState::Waiting | AccountMoveState::Copying)
    }
}
