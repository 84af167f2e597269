//! Record of who placed an account on its shard, so that automatic rebalancing never undoes an administrator's
//! `mailbox move`.
//!
//! The record is a setting in the directory, written before the move is requested. An account that has moved and
//! has no record was moved by an older program, and counts as pinned.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_store_api::meta::{MetaAnswer, MetaCommand, MetaQuery};
use mailrook_types::{AccountId, Timestamp};

use super::request_handler::{AdminError, RequestHandler, unexpected_answer};

/// Records that are read or written at a time.
pub(super) const RECORDS_AT_ONCE: usize = 16;

/// Time for which automatic rebalancing leaves an account alone after a move, also a failed or cancelled one: a
/// week, so that no weekly pattern of load moves it back and forth.
const MOVE_COOLDOWN: Duration = Duration::from_secs(7 * 24 * 3600);

/// Chooser of an account's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlacedBy {
    /// `mailbox move`.
    Administrator,
    /// `rebalance`, by hand or automatic.
    Balancer,
}

impl PlacedBy {
    /// Value of the setting. Stored: never changed.
    fn stored(self) -> &'static [u8] {
        match self {
            PlacedBy::Administrator => b"administrator",
            PlacedBy::Balancer => b"balancer",
        }
    }
}

/// Name of the setting. Stored: never changed.
fn setting_name(account: AccountId) -> String {
    format!("placed-by-{}", account.0)
}

impl RequestHandler {
    /// Records who places these accounts.
    pub(super) async fn record_placed_by(
        &self,
        accounts: Vec<AccountId>,
        placed_by: PlacedBy,
    ) -> Result<(), AdminError> {
        let writes = stream::iter(accounts).map(|account| {
            self.change(MetaCommand::PutSetting {
                name: setting_name(account),
                value: Some(placed_by.stored().to_vec()),
            })
        });
        let written = writes.buffer_unordered(RECORDS_AT_ONCE);
        written.try_collect::<Vec<_>>().await.map(drop)
    }

    /// Deletes the record of a removed account.
    pub(super) async fn forget_placed_by(&self, account: AccountId) -> Result<(), AdminError> {
        let name = setting_name(account);
        if self.setting(&name).await?.is_some() {
            self.change(MetaCommand::PutSetting { name, value: None })
                .await?;
        }
        Ok(())
    }

    /// True if the account is not pinned, and has not moved lately.
    pub(super) async fn may_move_automatically(
        &self,
        account: AccountId,
    ) -> Result<bool, AdminError> {
        let query = MetaQuery::LastAccountMove(account);
        let (has_moved, last) = match self.directory.query(query).await? {
            MetaAnswer::LastAccountMove { moved, last } => (moved, last),
            other => return Err(unexpected_answer(&other)),
        };
        let now = Timestamp::now();
        if last.is_some_and(|last| now.saturating_since(last.state_changed_at) < MOVE_COOLDOWN) {
            return Ok(false);
        }
        Ok(match self.setting(&setting_name(account)).await? {
            Some(value) => value == PlacedBy::Balancer.stored(),
            None => !has_moved,
        })
    }
}
