//! An account in the tables of a returned node, or in the record of the fork.

use std::collections::BTreeMap;

use mailrook_kv::{StateView, WriteOverlay};
use mailrook_mailbox::{account_digest, finish_purges, stored_messages::counters};
use mailrook_recovery::ReturnedState;
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::{AccountId, ShardId, Timestamp};

use crate::{
    account_state::AccountState,
    error::{RestoreError, damaged},
    moving_account::LastMove,
};

/// State of an account on the shard that has its latest data.
pub(crate) struct StoredAccount<'a> {
    view: StateView<'a>,
    account: AccountId,
    pub(crate) shard: ShardId,
    /// Log time of that shard.
    pub(crate) time: Timestamp,
    /// Digest of all its records.
    pub(crate) digest: [u8; 32],
    /// Lower bound of the IDs of later messages, on any shard.
    pub(crate) next_id: u64,
}

impl<'a> StoredAccount<'a> {
    /// Finds the account, even in the middle of a move; `None` if these shards lack it.
    pub(crate) fn open(
        shards: &BTreeMap<ShardId, ReturnedState<'a>>,
        record: &AccountRecord,
    ) -> Result<Option<StoredAccount<'a>>, RestoreError> {
        let account = record.id;
        let mut found: Option<(LastMove, StoredAccount<'a>)> = None;
        let home = shards.get_key_value(&record.shard);
        for (shard, state) in home.into_iter().chain(shards) {
            let mut view: StateView<'a> = WriteOverlay::new(state.view);
            let time = Timestamp(state.position.time_ms);
            let last = LastMove::unfence(&mut view, account, time.0)?;
            let Some(counters) = counters(&view, account).map_err(damaged)? else { continue };
            let digest = account_digest(&view, account).map_err(damaged)?;
            let (shard, next_id) = (*shard, counters.next_id);
            let stored = StoredAccount { view, account, shard, time, digest, next_id };
            if shard == record.shard && last.is_served() {
                return Ok(Some(stored));
            } else if found.as_ref().is_none_or(|(best, _)| last.recency() > best.recency()) {
                found = Some((last, stored));
            }
        }
        Ok(found.map(|(_, stored)| stored))
    }

    /// Turns the latest deletions into kept mail, without changing the tables.
    pub(crate) fn finish_purges(&mut self) -> Result<(), RestoreError> {
        finish_purges(&mut self.view, self.time.0, self.account).map_err(damaged)
    }

    pub(crate) fn state(&self) -> AccountState<'_> {
        AccountState::of_view(&self.view, self.account)
    }
}
