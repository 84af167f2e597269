//! Messages of a live account that can stand for new messages of a returned node.
//!
//! A sender may have retried, both sides may have delivered from the same queue, and an interrupted
//! merge may have added some. Unlike in a restore, a deleted message counts as present.

use std::collections::HashMap;

use mailrook_admin_api::{StoredMessageInfo, restore_calls};
use mailrook_types::MessageId;

use crate::{account_state::PastMessage, error::RestoreError, live_account::LiveAccount};

/// IDs of the copies by their digest, each with true if it is kept mail.
#[derive(Default)]
pub(crate) struct LiveCopies(HashMap<String, Vec<(u64, bool)>>);

impl LiveCopies {
    pub(super) fn load(account: &mut LiveAccount<'_>) -> Result<LiveCopies, RestoreError> {
        let (mut copies, user) = (LiveCopies::default(), account.address.clone());
        for mailbox in account.list_mailboxes()? {
            let list = restore_calls::list(user.clone(), mailbox.name, None);
            copies.add(account.server.collect(list)?, false);
        }
        // In this order, a message that is deleted meanwhile is still found.
        copies.add(account.server.collect(restore_calls::list_kept(user, None))?, true);
        Ok(copies)
    }

    pub(crate) fn add(&mut self, messages: Vec<StoredMessageInfo>, is_kept: bool) {
        for StoredMessageInfo { id, digest, .. } in messages {
            let id = MessageId::parse(&id).map_or(0, |id| id.0);
            self.0.entry(digest).or_default().push((id, is_kept));
        }
    }

    /// Looks for the bytes of `message` under an ID from `first` on. A copy in a folder matches once,
    /// and kept mail any number of times, because it does not say how many copies were deleted.
    pub(crate) fn take(&mut self, message: &PastMessage, first: u64) -> bool {
        let Some(copies) = self.0.get_mut(&message.detail.hash.to_string()) else { return false };
        let Some(at) = copies.iter().position(|(id, _)| *id >= first) else { return false };
        if !copies[at].1 {
            copies.remove(at);
        }
        true
    }
}
