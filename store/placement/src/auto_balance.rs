//! Automatic account rebalancing. It is more conservative than a manual `rebalance`: it needs a
//! larger imbalance, and load that is sustained.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mailrook_types::{AccountId, ShardId};

use crate::{
    AccountUsage, PlannedAccountMove,
    account_balance::{MoveRules, plan_moves_by_rules},
    max_load_ratio,
};

/// Load ratio above which a shard starts shedding accounts. It continues until it is close to the
/// average, so it must grow by a fifth before it starts again.
const START_RATIO: f64 = 1.25;

/// Number of rounds for which load must be sustained before it is acted on.
const LOAD_ROUNDS: usize = 3;

/// Plans automatic account moves, using the history of earlier rounds. Losing that history only
/// delays moves.
#[derive(Debug, Default)]
pub struct AutoBalancer {
    /// Load of the busy accounts in recent rounds, newest last.
    loads: VecDeque<BTreeMap<AccountId, u64>>,
    /// Shards that shed accounts in the last plan, which may not have been fully executed.
    giving: BTreeSet<ShardId>,
}

impl AutoBalancer {
    /// Starts a round: records each account's load, and replaces it with the minimum over the
    /// recent rounds.
    pub fn smooth_loads(&mut self, accounts: &mut [AccountUsage]) {
        let busy = accounts.iter().filter(|account| account.load > 0);
        self.loads.push_back(busy.map(|account| (account.account, account.load)).collect());
        if self.loads.len() > LOAD_ROUNDS {
            self.loads.pop_front();
        }
        for account in accounts {
            let load = |round| self.loads.get(round)?.get(&account.account).copied();
            let lowest = (0..LOAD_ROUNDS).map(|round| load(round).unwrap_or(0)).min();
            account.load = lowest.unwrap_or(0);
        }
    }

    /// False if [`AutoBalancer::plan`] would return no moves, regardless of which accounts are
    /// pinned.
    pub fn has_work(&self, shards: &BTreeSet<ShardId>, accounts: &[AccountUsage]) -> bool {
        !self.giving.is_empty() || max_load_ratio(shards, accounts) > START_RATIO
    }

    /// Plans at most `moves_max` moves, most useful first, skipping `fixed` accounts. Any prefix of
    /// the plan may be executed.
    pub fn plan(
        &mut self,
        shards: &BTreeSet<ShardId>,
        accounts: &[AccountUsage],
        fixed: &BTreeSet<AccountId>,
        moves_max: usize,
    ) -> Vec<PlannedAccountMove> {
        let rules = MoveRules { start_ratio: START_RATIO, resumed: &self.giving, fixed };
        let planned = plan_moves_by_rules(shards, accounts, moves_max, &rules);
        self.giving = planned.iter().map(|planned| planned.from).collect();
        planned
    }
}
