//! Rewinding of the log time after a clock ran ahead.

use super::{CommandHandler, HandlerResult};
use crate::{
    MetaReply, PENDING_MOVES_MAX, key,
    tables::{delete, put},
};

impl CommandHandler<'_, '_> {
    /// Removes or corrects deadlines that were set by the wrong clock. The log time has already
    /// been rewound.
    pub(super) fn rewind_time(&mut self) -> HandlerResult {
        for token in self.tables().join_tokens()? {
            if !token.used {
                delete(self.view, key::join_token(&token.secret_hash));
            }
        }
        for mut pending in self.tables().pending_moves(0, PENDING_MOVES_MAX as usize)? {
            if pending.state_changed_at > self.now {
                pending.state_changed_at = self.now;
                put(self.view, key::account_move(pending.id), &pending);
            }
        }
        Ok(MetaReply::Done)
    }
}
