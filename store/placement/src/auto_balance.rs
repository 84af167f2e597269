//! Account moves that nobody asked for. They need more reason than those of `rebalance`: a wider margin, and
//! load that lasts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use mailrook_types::{AccountId, ShardId};

use crate::{
    AccountUsage, PlannedAccountMove,
    account_balance::{MoveRules, plan_moves_by_rules},
    max_load_ratio,
};

/// Load ratio above which a shard starts to give accounts. It goes on until it is close to the average, so
/// it must gain a fifth before it starts again.
const START_RATIO: f64 = 1.25;

/// Rounds for which load must last before it counts.
const LOAD_ROUNDS: usize = 3;

/// Planner of automatic account moves, with its memory of earlier rounds. Losing that memory only delays
/// moves.
#[derive(Debug, Default)]
pub struct AutoBalancer {
    /// Load of the busy accounts in the last rounds, the newest last.
    loads: VecDeque<BTreeMap<AccountId, u64>>,
    /// Shards that gave accounts in the last plan, which may not have been completed.
    giving: BTreeSet<ShardId>,
}

impl AutoBalancer {
    /// Starts a round: records the load of each account, and replaces it with the lowest of the last rounds.
    pub fn smooth_loads(&mut self, accounts: &mut [AccountUsage]) {
        let busy = accounts.iter().filter(|account| account.load > 0);
        self.loads.push_back(
            busy.map(|account| (account.account, account.load))
                .collect(),
        );
        if self.loads.len() > LOAD_ROUNDS {
            self.loads.pop_front();
        }
        for account in accounts {
            let load = |round| self.loads.get(round)?.get(&account.account).copied();
            let lowest = (0..LOAD_ROUNDS).map(|round| load(round).unwrap_or(0)).min();
            account.load = lowest.unwrap_or(0);
        }
    }

    /// False if [`AutoBalancer::plan`] would find nothing, whichever accounts are fixed.
    pub fn has_work(&self, shards: &BTreeSet<ShardId>, accounts: &[AccountUsage]) -> bool {
        !self.giving.is_empty() || max_load_ratio(shards, accounts) > START_RATIO
    }

    /// Plans at most `moves_max` moves, the most useful first, and none of a `fixed` account. The moves may be
    /// carried out in part, in their order.
    pub fn plan(
        &mut self,
        shards: &BTreeSet<ShardId>,
        accounts: &[AccountUsage],
        fixed: &BTreeSet<AccountId>,
        moves_max: usize,
    ) -> Vec<PlannedAccountMove> {
        let rules = MoveRules {
            start_ratio: START_RATIO,
            resumed: &self.giving,
            fixed,
        };
        let planned = plan_moves_by_rules(shards, accounts, moves_max, &rules);
        self.giving = planned.iter().map(|planned| planned.from).collect();
        planned
    }
}
