//! Selection of an account's messages by mailbox, words and time of deletion.

use mailrook_types::{AccountId, ShardId, Timestamp};

use super::{
    account_state::{AccountState, PastMailbox, PastMessage},
    error::RestoreError,
    source::GroupSource,
};

/// Selection of messages; by default all.
#[derive(Clone, Default)]
pub struct Selection {
    pub(super) folder: Option<String>,
    /// Search words, lowercase.
    pub(super) words: Vec<String>,
    pub(super) deleted_since: Option<Timestamp>,
    /// Shard whose offline copy is read instead of the account.
    pub(super) kept_copy: Option<ShardId>,
}

impl Selection {
    /// Passes the selected copy of an account to `read`.
    pub(super) fn read_account<T>(
        &self,
        source: &dyn GroupSource,
        (home, account): (ShardId, AccountId),
        read: impl FnOnce(&AccountState<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let Some(shard) = self.kept_copy else {
            return AccountState::salvage(source, (home, account), self.deleted_since, read);
        };
        let missing = RestoreError::Refused(format!(
            "the backup has no kept copy of the account on shard {shard}: name the target of the \
             failed move in `mailrook cluster move list --all`, and back up after that move"
        ));
        if shard == ShardId::META || !source.shards().contains(&shard) {
            return Err(missing);
        }
        AccountState::salvage_on_shard(source, (shard, account), None, |state| {
            match state.replay.last_move.is_offline_copy() {
                true => read(&state),
                false => Err(missing),
            }
        })
    }

    /// Returns the mailboxes with the messages that match the time options, before the other
    /// criteria are applied.
    pub(super) fn candidates(
        &self,
        state: &AccountState<'_>,
    ) -> Result<Vec<PastMailbox>, RestoreError> {
        let contents = state.contents()?;
        Ok(match self.deleted_since {
            Some(_) => state.replay.deletions.contents(&contents),
            None => contents,
        })
    }

    /// True if no option restricts the selection.
    pub(super) fn is_everything(&self) -> bool {
        self.folder.is_none() && self.words.is_empty() && self.deleted_since.is_none()
    }

    pub(super) fn takes_folder(&self, name: &str) -> bool {
        let Some(folder) = &self.folder else {
            return true;
        };
        let is_inbox = folder.eq_ignore_ascii_case("INBOX") && name == "INBOX";
        is_inbox || is_within(name, folder)
    }

    pub(super) fn takes_message(&self, message: &PastMessage) -> bool {
        message.has_words(&self.words)
    }
}

/// True if the mailbox `name` is `folder` or one of its descendants.
pub(super) fn is_within(name: &str, folder: &str) -> bool {
    let below = name.strip_prefix(folder);
    below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
