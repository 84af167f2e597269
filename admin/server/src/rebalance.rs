//! Rebalancing of storage and request load across shards.
//!
//! A plan is a list of account moves, computed from each account's size and the request load that
//! the nodes have measured. Executing the plan requests those moves, which can then be listed,
//! throttled, paused and cancelled like any others. Leadership is balanced separately and
//! continuously by placement.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{AccountMoveRequest, AdminReply, ShardLoad};
use mailrook_admin_host::AccountLoads;
use mailrook_placement::{AccountUsage, PlannedAccountMove, plan_account_moves};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{AccountRecord, MOVES_PER_COMMAND_MAX, meta_list},
};
use mailrook_types::{AccountId, ShardId};

use super::{
    account_pins::PlacedBy,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Maximum number of concurrent shard queries.
const ASKED_AT_ONCE: usize = 16;

/// All accounts, and the shards that can hold them.
pub(super) struct AccountLoadView {
    pub(super) shards: BTreeSet<ShardId>,
    pub(super) accounts: Vec<AccountUsage>,
    records: HashMap<AccountId, AccountRecord>,
}

impl RequestHandler {
    /// Rebalances accounts across shards, or only returns the plan.
    pub(super) async fn rebalance(&self, plan_only: bool) -> AdminResult {
        self.require_cluster()?;
        if self.moves_pending().await? && !plan_only {
            let text = "account moves are already in progress (see `mailrook cluster move list`); rebalance \
             after they finish";
            return Err(AdminError::Refused(text.to_owned()));
        }
        let counted = self.host.sessions().loads().await;
        // Partial load data is worse than none: shards whose clients are on an unreachable node
        // would look idle.
        let is_known = counted.unreached.is_empty();
        let known = is_known.then_some(&counted);
        let weighed = self.weigh_all(known).await?;
        let (shards, accounts) = (weighed.shards.clone(), weighed.accounts.clone());
        // Planning usually takes milliseconds, but seconds for a million accounts.
        let planning = tokio::task::spawn_blocking(move || {
            plan_account_moves(&shards, &accounts, MOVES_PER_COMMAND_MAX)
        });
        let planned = planning.await.map_err(|error| AdminError::Internal(error.to_string()))?;
        let shards = loads(&weighed, &planned, is_known);
        let moves = self.carry_out(&weighed, planned, plan_only).await?;
        Ok(AdminReply::Balance { shards, moves, unreached: counted.unreached })
    }

    /// Requests the planned moves, or only reports them.
    async fn carry_out(
        &self,
        weighed: &AccountLoadView,
        planned: Vec<PlannedAccountMove>,
        plan_only: bool,
    ) -> Result<Vec<AccountMoveRequest>, AdminError> {
        let mut by_target: BTreeMap<ShardId, (Vec<AccountRecord>, Vec<String>)> = BTreeMap::new();
        for of in planned {
            let Some(record) = weighed.records.get(&of.account) else {
                continue;
            };
            let (records, whys) = by_target.entry(of.to).or_default();
            records.push(record.clone());
            whys.push(of.reason);
        }
        let mut moves: Vec<AccountMoveRequest> = Vec::new();
        for (to, (records, whys)) in by_target {
            let asked = match plan_only {
                true => self.would_move(records, to).await?,
                false => self.place(records, to, PlacedBy::Rebalance).await?,
            };
            moves.extend(asked.into_iter().zip(whys).map(|(mut asked, why)| {
                asked.why = Some(why);
                asked
            }));
        }
        Ok(moves)
    }

    pub(super) async fn moves_pending(&self) -> Result<bool, AdminError> {
        let mut moves = self.directory.list(meta_list::account_moves(true));
        while let Some(pending) = moves.next_record().await? {
            if !pending.state.is_decided() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Collects the size and request load of every account.
    pub(super) async fn weigh_all(
        &self,
        counted: Option<&AccountLoads>,
    ) -> Result<AccountLoadView, AdminError> {
        let shards = self.shards().await?;
        let mut all = AccountLoadView {
            shards: shards.into_iter().map(|(shard, _)| shard).collect(),
            accounts: Vec::new(),
            records: HashMap::new(),
        };
        let mut accounts = self.directory.list(meta_list::accounts(None));
        while let Some(page) = accounts.next_page().await? {
            let weighed = stream::iter(page).map(async |record: AccountRecord| {
                let usage = self.mailstore.quota(record.id).await?.unwrap_or_default();
                Ok::<_, AdminError>((record, usage.storage_bytes))
            });
            let weighed = weighed.buffered(ASKED_AT_ONCE);
            for (record, bytes) in weighed.try_collect::<Vec<_>>().await? {
                let load = counted.and_then(|of| of.by_account.get(&record.id));
                all.accounts.push(AccountUsage {
                    account: record.id,
                    shard: record.shard,
                    bytes,
                    load: load.copied().unwrap_or(0),
                });
                all.records.insert(record.id, record);
            }
        }
        Ok(all)
    }
}

/// Computes each shard's load now and after the planned moves.
fn loads(
    weighed: &AccountLoadView,
    planned: &[PlannedAccountMove],
    is_known: bool,
) -> Vec<ShardLoad> {
    let targets: HashMap<AccountId, ShardId> =
        planned.iter().map(|of| (of.account, of.to)).collect();
    let nothing = |shard: &ShardId| ShardLoad {
        shard: shard.0,
        accounts: 0,
        bytes: 0,
        accounts_after: 0,
        bytes_after: 0,
        load: is_known.then_some(0),
        load_after: is_known.then_some(0),
    };
    let shards = weighed.shards.iter();
    let mut loads: BTreeMap<ShardId, ShardLoad> =
        shards.map(|shard| (*shard, nothing(shard))).collect();
    for one in &weighed.accounts {
        if let Some(load) = loads.get_mut(&one.shard) {
            load.accounts += 1;
            load.bytes += one.bytes;
            load.load = load.load.map(|sum| sum + one.load);
        }
        let then = targets.get(&one.account).copied().unwrap_or(one.shard);
        if let Some(load) = loads.get_mut(&then) {
            load.accounts_after += 1;
            load.bytes_after += one.bytes;
            load.load_after = load.load_after.map(|sum| sum + one.load);
        }
    }
    loads.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_told_as_they_are_and_as_they_will_be() {
        let account = |id, shard, bytes, load| AccountUsage {
            account: AccountId(id),
            shard: ShardId(shard),
            bytes,
            load,
        };
        let weighed = AccountLoadView {
            shards: [ShardId(1), ShardId(2)].into(),
            accounts: vec![account(1, 1, 10, 100), account(2, 1, 20, 200)],
            records: HashMap::new(),
        };
        let planned = [PlannedAccountMove {
            account: AccountId(2),
            from: ShardId(1),
            to: ShardId(2),
            metric: mailrook_placement::ShardBalanceMetric::Load,
            reason: String::new(),
        }];
        let told = loads(&weighed, &planned, true);
        let told: Vec<_> = (told.iter())
            .map(|of| {
                let before = (of.accounts, of.bytes, of.load);
                (before, (of.accounts_after, of.bytes_after, of.load_after))
            })
            .collect();
        let one = ((2, 30, Some(300)), (1, 10, Some(100)));
        let two = ((0, 0, Some(0)), (1, 20, Some(200)));
        assert_eq!(told, [one, two]);
        // Nobody takes what was not counted for nothing.
        let told = loads(&weighed, &[], false);
        assert!((told.iter()).all(|of| of.load.is_none() && of.load_after.is_none()));
    }
}
