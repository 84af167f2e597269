//! Record of an account's last move on this shard, and the order of its steps.
//!
//! The record stays in the account permanently, because a client with a stale placement must be
//! refused, and so must a delayed step of a finished move. It takes less than 20 bytes.

use serde::{Deserialize, Serialize};

use crate::{AccountMoveProgress, AccountMoveStage, AccountMoveStep, MoveFencingToken};

/// Progress of the account's last move on this shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountMoveRecord(pub AccountMoveProgress);

/// Status of a step relative to the last executed step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MoveStepStatus {
    /// The step has not been executed yet.
    ToDo,
    /// The step was executed before.
    Done,
    /// The step belongs to a move that has finished or did not start on this shard, or to a mover
    /// that has been replaced.
    Stale,
}

impl AccountMoveRecord {
    pub(crate) fn new(by: MoveFencingToken, stage: AccountMoveStage) -> AccountMoveRecord {
        AccountMoveRecord(AccountMoveProgress { token: by, stage })
    }

    pub(crate) fn token(self) -> MoveFencingToken {
        self.0.token
    }

    pub(crate) fn stage(self) -> AccountMoveStage {
        self.0.stage
    }

    /// True if the account is served by this shard.
    pub(crate) fn is_served(self) -> bool {
        self.stage().is_served()
    }

    /// True if this shard may hold only part of the account's data.
    pub(crate) fn is_partial(self) -> bool {
        matches!(
            self.stage(),
            AccountMoveStage::Clearing
                | AccountMoveStage::Incoming
                | AccountMoveStage::Dropping
                | AccountMoveStage::Gone
        )
    }

    /// True if the account's data is arriving.
    pub(crate) fn is_incoming(self) -> bool {
        self.stage() == AccountMoveStage::Incoming
    }

    /// Returns the copy round under which the account's changes are tracked.
    pub(crate) fn copy_round(self) -> Option<u32> {
        match self.stage() {
            AccountMoveStage::Copying(round) => Some(round),
            _ => None,
        }
    }
}

/// Checks whether a step may follow the last one. `lives` is true if the account exists on this
/// shard.
pub(crate) fn check_step(
    known: Option<AccountMoveRecord>,
    lives: bool,
    by: MoveFencingToken,
    step: &AccountMoveStep,
) -> MoveStepStatus {
    use AccountMoveStage::{Clearing, Complete, Copying, Dropping, Fenced, Gone, Incoming, Served};
    let Some(known) = known else {
        return match step {
            AccountMoveStep::Begin | AccountMoveStep::Discard if !lives => MoveStepStatus::ToDo,
            // A move that is abandoned before it began still leaves a record, so that its delayed
            // steps are refused.
            AccountMoveStep::StartCopyRound { round: 1, .. } | AccountMoveStep::Return if lives => {
                MoveStepStatus::ToDo
            }
            _ => MoveStepStatus::Stale,
        };
    };
    let last = known.token();
    if by.move_id < last.move_id || (by.move_id == last.move_id && by.takeover < last.takeover) {
        return MoveStepStatus::Stale;
    }
    if by.move_id > last.move_id {
        return check_step_of_later_move(step, known.stage());
    }
    match (step, known.stage()) {
        (AccountMoveStep::Begin, Clearing)
        | (AccountMoveStep::Install(_) | AccountMoveStep::InstallUploaded { .. } | AccountMoveStep::Complete { .. }, Incoming)
        | (AccountMoveStep::Open, Complete)
        | (AccountMoveStep::Drop, Fenced(_) | Dropping)
        | (AccountMoveStep::Return, Copying(_) | Fenced(_))
        | (AccountMoveStep::Discard, Clearing | Incoming | Complete | Dropping) => MoveStepStatus::ToDo,
        (AccountMoveStep::StartCopyRound { round, .. }, Copying(now)) if *round == now + 1 => MoveStepStatus::ToDo,
        (AccountMoveStep::Fence, Copying(_)) => MoveStepStatus::ToDo,
        (AccountMoveStep::StartCopyRound { round, .. }, Copying(now) | Fenced(now)) if *round <= now => MoveStepStatus::Done,
        (AccountMoveStep::Begin, Incoming | Complete | Served)
        | (
            AccountMoveStep::Install(_) | AccountMoveStep::InstallUploaded { .. } | AccountMoveStep::Complete { .. },
            Complete | Served,
        )
        | (AccountMoveStep::Open | AccountMoveStep::Return, Served)
        // Execute again, so that the reply includes the record.
        | (AccountMoveStep::Fence, Fenced(_))
        | (AccountMoveStep::Drop | AccountMoveStep::Discard, Gone) => MoveStepStatus::Done,
        _ => MoveStepStatus::Stale,
    }
}

/// Checks the first step of a later move, which implies that the earlier move is over. If the
/// earlier move appears unfinished on this shard, the directory was restored from a replica that
/// lacked it, and the mover has located the account.
fn check_step_of_later_move(step: &AccountMoveStep, stage: AccountMoveStage) -> MoveStepStatus {
    use AccountMoveStage::{Clearing, Complete, Copying, Dropping, Fenced, Gone, Incoming, Served};
    match (step, stage) {
        (
            AccountMoveStep::Begin | AccountMoveStep::Discard,
            Gone | Dropping | Clearing | Incoming | Complete,
        )
        | (AccountMoveStep::StartCopyRound { round: 1, .. }, Served | Copying(_))
        | (AccountMoveStep::Return, Served | Copying(_) | Fenced(_))
        | (AccountMoveStep::Drop, Fenced(_) | Gone | Dropping | Clearing | Incoming) => {
            MoveStepStatus::ToDo
        }
        // The directory places the account on this shard, where the earlier move brought it.
        (AccountMoveStep::Open, Served | Copying(_)) => MoveStepStatus::Done,
        _ => MoveStepStatus::Stale,
    }
}
