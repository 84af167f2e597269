//! Retirement and deletion of packs that hold no parts.

use mailrook_mailbox::{
    ColdCommand,
    cold::{PackState, find_pack},
};
use mailrook_types::millis;

use crate::{
    Interruption,
    inventory::Inventory,
    round::{BATCH_PACKS_MAX, Round, Timer},
};

/// Time after a check in which deletions start. The rest of its minute is left for the request.
const PERMISSION_MS: i64 = 15_000;

/// Retires empty packs and abandoned uploads. This leader's own uploads end within their job.
pub(crate) fn retire(round: &Round<'_>, inventory: &Inventory) -> Result<bool, Interruption> {
    let now_ms = round.now_ms();
    let due = inventory.select(|state| match state {
        PackState::Uploading => true,
        PackState::Stored { live_bytes, .. } => live_bytes == 0,
        PackState::Retired { since_ms, .. } => since_ms > now_ms,
    });
    for &pack in due.iter().take(BATCH_PACKS_MAX) {
        round.propose(ColdCommand::Retire(pack))?;
        round.pause()?;
    }
    Ok(due.len() > BATCH_PACKS_MAX)
}

/// Deletes packs that have been retired for long enough.
pub(crate) fn delete(round: &Round<'_>, inventory: &Inventory) -> Result<bool, Interruption> {
    let until_ms = round.now_ms().saturating_sub(millis(round.policy.delete_after));
    let is_due =
        |state| matches!(state, PackState::Retired { since_ms, .. } if since_ms <= until_ms);
    let mut due = inventory.select(is_due);
    if due.is_empty() {
        return Ok(false);
    }
    // A pack that cannot be removed must not always come first.
    let first = round.host.random() as usize % due.len();
    due.rotate_left(first);
    let mut permission = Timer::default();
    for &pack in due.iter().take(BATCH_PACKS_MAX) {
        if !permission.is_running(round.now_ms()) {
            permission.start(round.now_ms(), PERMISSION_MS);
            round.host.check_deletion()?;
        }
        // The inventory may be from a history that has since been abandoned.
        if round.read(|view| find_pack(view, pack))?.is_some_and(is_due) {
            round.host.store().remove(pack)?;
            round.propose(ColdCommand::Forget(pack))?;
        }
        round.pause()?;
    }
    Ok(due.len() > BATCH_PACKS_MAX && round.has_proposed.get())
}
