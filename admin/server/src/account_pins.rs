//! Account pins, which keep automatic rebalancing from undoing an administrator's `cluster move`.
//!
//! A pin is a setting in the directory. An account that has moved but has no pin may have been
//! moved by an older version, so it counts as pinned unless a second setting releases it. Automatic
//! rebalancing writes only the release setting, so it cannot overwrite a pin.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::AdminReply;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{AccountMove, MetaCommand, meta_query},
};
use mailrook_types::{AccountId, Address, Timestamp};

use super::request_handler::{AdminError, AdminResult, DONE, PAGE, RequestHandler};

/// Number of records read or written concurrently.
pub(super) const RECORDS_AT_ONCE: usize = 16;

/// Time for which automatic rebalancing skips an account after a move, even a failed or cancelled
/// one. A week, so that weekly load patterns do not move the account back and forth.
const MOVE_COOLDOWN: Duration = Duration::from_secs(7 * 24 * 3600);

/// Initiator of the move that placed an account on its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlacedBy {
    /// `cluster move`, which pins the account.
    Administrator,
    /// `cluster rebalance`, which unpins the account.
    Rebalance,
    /// Automatic rebalancing, which leaves the account's pin unchanged.
    AutoRebalance,
}

/// Name of the setting that pins an account. Persisted; must not change.
fn pin(account: AccountId) -> String {
    format!("pinned-{}", account.0)
}

/// Name of the directory setting that marks an account as unpinned even though it has been moved.
/// Persisted; must not change.
fn release(account: AccountId) -> String {
    format!("released-{}", account.0)
}

/// Value of a pin that only this move has set.
fn set_by(of: &AccountMove) -> Vec<u8> {
    format!("move-{}", of.id).into_bytes()
}

impl RequestHandler {
    /// Records who initiated the moves of these accounts, which pins or unpins them.
    pub(super) async fn record_placed_by(
        &self,
        accounts: Vec<AccountId>,
        placed_by: PlacedBy,
    ) -> Result<(), AdminError> {
        let writes = stream::iter(accounts).map(|account| async move {
            match placed_by {
                PlacedBy::Administrator => self.pin_account(account).await,
                PlacedBy::Rebalance => self.unpin(account).await,
                PlacedBy::AutoRebalance => self.set_flag(release(account), true).await,
            }
        });
        writes.buffer_unordered(RECORDS_AT_ONCE).try_collect().await
    }

    async fn pin_account(&self, account: AccountId) -> Result<(), AdminError> {
        let name = pin(account);
        if !self.has_flag(&name).await? {
            let (_, last) = self.last_move(account).await?;
            let pending = last.filter(|last| !last.state.is_decided());
            let value = Some(pending.as_deref().map_or_else(|| b"1".to_vec(), set_by));
            self.change(MetaCommand::PutSetting { name, value }).await?;
        }
        Ok(())
    }

    /// Removes the pin that a cancelled move has set. An earlier pin stays.
    pub(super) async fn undo_pin(&self, cancelled: &AccountMove) -> Result<(), AdminError> {
        let name = pin(cancelled.account);
        if self.directory.setting(&name).await? == Some(set_by(cancelled)) {
            self.set_flag(name, false).await?;
        }
        Ok(())
    }

    /// Deletes the pin settings of a removed account.
    pub(super) async fn forget_placed_by(&self, account: AccountId) -> Result<(), AdminError> {
        self.set_flag(pin(account), false).await?;
        self.set_flag(release(account), false).await
    }

    /// Lists the pinned accounts within one page of accounts.
    pub(super) async fn pins(&self, after: Option<Address>) -> AdminResult {
        self.require_cluster()?;
        let call = meta_query::accounts(None, after, PAGE);
        let page = self.directory.read(call).await?;
        let next = page.last().map(|last| last.address.clone());
        let checks = stream::iter(page).map(|record| async move {
            let (has_moved, _) = self.last_move(record.id).await?;
            let is_pinned = self.is_pinned(record.id, has_moved).await?;
            Ok::<_, AdminError>(is_pinned.then_some(record.address))
        });
        let pinned: Vec<Option<Address>> = checks.buffered(RECORDS_AT_ONCE).try_collect().await?;
        let pinned = pinned.into_iter().flatten().collect();
        Ok(AdminReply::Pins { pinned, next })
    }

    /// Removes an account's pin, and refuses if it has none.
    pub(super) async fn unpin_account(&self, address: &Address) -> AdminResult {
        self.require_cluster()?;
        let account = self.known_account(address).await?.id;
        let (has_moved, _) = self.last_move(account).await?;
        if !self.is_pinned(account, has_moved).await? {
            return Err(AdminError::Refused(format!(
                "{address} is not pinned: `mailrook cluster move pins` lists the pinned accounts"
            )));
        }
        self.unpin(account).await?;
        Ok(DONE)
    }

    /// True if the account is not pinned and has not moved recently.
    pub(super) async fn may_move_automatically(
        &self,
        account: AccountId,
    ) -> Result<bool, AdminError> {
        let (has_moved, last) = self.last_move(account).await?;
        let now = Timestamp::now();
        if last.is_some_and(|last| now.saturating_since(last.state_changed_at) < MOVE_COOLDOWN) {
            return Ok(false);
        }
        Ok(!self.is_pinned(account, has_moved).await?)
    }

    async fn is_pinned(&self, account: AccountId, has_moved: bool) -> Result<bool, AdminError> {
        Ok(self.has_flag(&pin(account)).await?
            || has_moved && !self.has_flag(&release(account)).await?)
    }

    async fn unpin(&self, account: AccountId) -> Result<(), AdminError> {
        self.set_flag(release(account), true).await?;
        self.set_flag(pin(account), false).await
    }

    /// Returns whether the account has ever moved, and its last move if the record still exists.
    async fn last_move(
        &self,
        account: AccountId,
    ) -> Result<(bool, Option<Box<AccountMove>>), AdminError> {
        let call = meta_query::last_account_move(account);
        Ok(self.directory.read(call).await?)
    }

    async fn has_flag(&self, name: &str) -> Result<bool, AdminError> {
        Ok(self.directory.setting(name).await?.is_some())
    }

    async fn set_flag(&self, name: String, is_set: bool) -> Result<(), AdminError> {
        if self.has_flag(&name).await? != is_set {
            let value = is_set.then(|| b"1".to_vec());
            self.change(MetaCommand::PutSetting { name, value }).await?;
        }
        Ok(())
    }
}
