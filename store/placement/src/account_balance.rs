//! Selects accounts to move, in order to balance size, account count and request load across the
//! shards.
//!
//! A shard's load ratio is the highest of three ratios to the average shard: bytes, accounts and
//! requests. The most loaded shard sheds accounts to the least loaded one, starting with those that
//! give the most relief for the cost of the move. There is hysteresis: a shard starts shedding when
//! it is well above the average, and stops when it is close to it, so a balanced cluster can
//! fluctuate without triggering moves.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::{AccountId, ShardId};

/// Metric by which shards are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShardBalanceMetric {
    /// Bytes of mail.
    Size,
    /// Number of accounts.
    Accounts,
    /// Request rate.
    Load,
}

impl ShardBalanceMetric {
    const ALL: [ShardBalanceMetric; 3] =
        [ShardBalanceMetric::Size, ShardBalanceMetric::Accounts, ShardBalanceMetric::Load];

    /// Weight of the metric. Size matters most, because a full disk stops its node. Idle accounts
    /// are cheap, so a shard may have twice as many as others. Load varies by the hour, so being a
    /// quarter above the others does not justify moving mail.
    fn weight(self) -> f64 {
        match self {
            ShardBalanceMetric::Size => 1.0,
            ShardBalanceMetric::Accounts => 0.5,
            ShardBalanceMetric::Load => 0.8,
        }
    }

    /// Lower bound for the per-shard average, so that insignificant differences cause no moves: the
    /// [`MOVE_COST_BYTES`] of ten accounts, one account, or one request per second.
    fn negligible_average(self) -> u64 {
        match self {
            ShardBalanceMetric::Size => 10 * MOVE_COST_BYTES,
            ShardBalanceMetric::Accounts => 1,
            ShardBalanceMetric::Load => 3_600,
        }
    }

    fn label(self) -> &'static str {
        match self {
            ShardBalanceMetric::Size => "mail",
            ShardBalanceMetric::Accounts => "accounts",
            ShardBalanceMetric::Load => "load",
        }
    }
}

/// Fixed cost of moving an account (mailboxes, records, the pause), expressed in bytes: about ten
/// typical messages.
const MOVE_COST_BYTES: u64 = 100_000;

/// A shard starts shedding accounts when its load ratio exceeds this.
const REBALANCE_START_RATIO: f64 = 1.10;

/// A shard stops shedding accounts when its load ratio falls to this.
const REBALANCE_STOP_RATIO: f64 = 1.05;

/// Minimum fraction of a shard's excess that must come from accounts other than the heaviest. Below
/// this, the heaviest account is the cause, and the shard keeps the others.
const MOVABLE_PART_MIN: f64 = 0.1;

/// A move must reduce the higher load ratio of the two shards by at least this fraction of the
/// account's own share.
const GAIN_PART_MIN: f64 = 0.5;

/// A shard's heaviest account is not moved if its own share reaches this ratio, because it would
/// make any other shard the most loaded. The shard's other accounts can be moved instead.
const KEPT_ACCOUNT_RATIO: f64 = 1.0;

/// Maximum number of planning passes, each refining the previous result. A second pass helps in
/// clusters with few accounts of unequal size; later passes rarely do.
const PLANNING_PASSES_MAX: usize = 8;

/// Shard, size and load of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountUsage {
    /// Account id.
    pub account: AccountId,
    /// Shard that holds the account.
    pub shard: ShardId,
    /// Bytes of mail.
    pub bytes: u64,
    /// Requests per hour; 0 for all accounts if unknown.
    pub load: u64,
}

impl AccountUsage {
    fn metric_values(&self) -> MetricValues {
        MetricValues([self.bytes, 1, self.load])
    }
}

/// Move of one account to another shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedAccountMove {
    /// Account to move.
    pub account: AccountId,
    /// Source shard.
    pub from: ShardId,
    /// Target shard.
    pub to: ShardId,
    /// Metric by which the source shard is overloaded.
    pub metric: ShardBalanceMetric,
    /// Human-readable reason.
    pub reason: String,
}

/// Bytes, accounts and requests, in the order of [`ShardBalanceMetric`].
#[derive(Clone, Copy, Debug, Default)]
struct MetricValues([u64; 3]);

impl MetricValues {
    fn get(&self, metric: ShardBalanceMetric) -> u64 {
        self.0[metric as usize]
    }

    fn plus(mut self, other: MetricValues) -> MetricValues {
        for (sum, value) in self.0.iter_mut().zip(other.0) {
            *sum += value;
        }
        self
    }

    fn minus(mut self, other: MetricValues) -> MetricValues {
        for (sum, value) in self.0.iter_mut().zip(other.0) {
            *sum -= value;
        }
        self
    }
}

/// Per-shard totals, and the accounts that can still be moved.
struct ShardBalance {
    shard_totals: BTreeMap<ShardId, MetricValues>,
    movable_accounts: BTreeMap<ShardId, Vec<AccountUsage>>,
    cluster_totals: MetricValues,
}

/// Plans at most `moves_max` moves, most useful first. No account is moved twice.
///
/// No move increases the highest load ratio. Accounts on shards that are not in `shards` are not
/// moved.
pub fn plan_account_moves(
    shards: &BTreeSet<ShardId>,
    accounts: &[AccountUsage],
    moves_max: usize,
) -> Vec<PlannedAccountMove> {
    let rules = MoveRules {
        start_ratio: REBALANCE_START_RATIO,
        resumed: &BTreeSet::new(),
        fixed: &BTreeSet::new(),
    };
    plan_moves_by_rules(shards, accounts, moves_max, &rules)
}

/// Conditions under which shards shed accounts.
pub(crate) struct MoveRules<'a> {
    /// Load ratio above which a shard starts shedding accounts.
    pub(crate) start_ratio: f64,
    /// Shards that started shedding accounts in an earlier plan.
    pub(crate) resumed: &'a BTreeSet<ShardId>,
    /// Pinned accounts, which count towards the load but are not moved.
    pub(crate) fixed: &'a BTreeSet<AccountId>,
}

pub(crate) fn plan_moves_by_rules(
    shards: &BTreeSet<ShardId>,
    accounts: &[AccountUsage],
    moves_max: usize,
    rules: &MoveRules<'_>,
) -> Vec<PlannedAccountMove> {
    let mut after: BTreeMap<AccountId, AccountUsage> =
        accounts.iter().map(|account| (account.account, *account)).collect();
    let mut planned: Vec<PlannedAccountMove> = Vec::new();
    for _ in 0..PLANNING_PASSES_MAX {
        let present: Vec<AccountUsage> = after.values().copied().collect();
        let further = plan_pass(shards, &present, moves_max, rules);
        for planned_move in &further {
            if let Some(account) = after.get_mut(&planned_move.account) {
                account.shard = planned_move.to;
            }
        }
        let is_all = further.is_empty() || further.len() == moves_max;
        planned.extend(further);
        if is_all {
            break;
        }
    }
    let mut balance = ShardBalance::new(shards, accounts);
    let mut planned = merge_repeated_moves(planned);
    let mut ordered = Vec::new();
    while ordered.len() < moves_max {
        let weighed =
            planned.iter().position(|planned_move| balance.keeps_balance(planned_move, &after));
        let Some(at) = weighed else {
            break;
        };
        let planned_move = planned.remove(at);
        balance.transfer_amounts(&after[&planned_move.account], planned_move.from, planned_move.to);
        ordered.push(planned_move);
    }
    ordered
}

/// Merges each account's moves into one, from its current shard to its final shard, ordered by each
/// account's first move.
fn merge_repeated_moves(planned: Vec<PlannedAccountMove>) -> Vec<PlannedAccountMove> {
    let mut destinations: BTreeMap<AccountId, ShardId> = BTreeMap::new();
    for planned_move in &planned {
        destinations.insert(planned_move.account, planned_move.to);
    }
    let firsts = planned.into_iter().filter_map(|mut planned_move| {
        planned_move.to = destinations.remove(&planned_move.account)?;
        Some(planned_move)
    });
    firsts.filter(|planned_move| planned_move.from != planned_move.to).collect()
}

/// Plans one pass, in which no account moves twice.
fn plan_pass(
    shards: &BTreeSet<ShardId>,
    accounts: &[AccountUsage],
    moves_max: usize,
    rules: &MoveRules<'_>,
) -> Vec<PlannedAccountMove> {
    let mut balance = ShardBalance::new(shards, accounts);
    for movable in balance.movable_accounts.values_mut() {
        movable.retain(|account| !rules.fixed.contains(&account.account));
    }
    let mut planned: Vec<PlannedAccountMove> = Vec::new();
    let (mut giving, mut settled) = (rules.resumed.clone(), BTreeSet::new());
    while planned.len() < moves_max {
        let Some((from, load_ratio, metric)) = balance.most_loaded_shard(&settled) else {
            break;
        };
        let is_new = !giving.contains(&from);
        let enough = if is_new { rules.start_ratio } else { REBALANCE_STOP_RATIO };
        if load_ratio <= enough || (is_new && !balance.can_relieve(from, load_ratio, metric)) {
            settled.insert(from);
            continue;
        }
        giving.insert(from);
        match balance.best_move(from, load_ratio, metric) {
            Some((at, to)) => planned.push(balance.apply_move(from, at, to, metric)),
            None => {
                settled.insert(from);
            }
        }
    }
    planned
}

/// Load ratio of the most loaded shard, as a multiple of the average: the value that [`plan_account_moves`]
/// lowers.
pub fn max_load_ratio(shards: &BTreeSet<ShardId>, accounts: &[AccountUsage]) -> f64 {
    let balance = ShardBalance::new(shards, accounts);
    let worst = balance.most_loaded_shard(&BTreeSet::new());
    worst.map_or(0.0, |(_, load_ratio, _)| load_ratio)
}

impl ShardBalance {
    fn new(shards: &BTreeSet<ShardId>, accounts: &[AccountUsage]) -> ShardBalance {
        let mut balance = ShardBalance {
            shard_totals: shards.iter().map(|id| (*id, MetricValues::default())).collect(),
            movable_accounts: BTreeMap::new(),
            cluster_totals: MetricValues::default(),
        };
        for account in accounts {
            let Some(sum) = balance.shard_totals.get_mut(&account.shard) else {
                continue;
            };
            *sum = sum.plus(account.metric_values());
            balance.cluster_totals = balance.cluster_totals.plus(account.metric_values());
            let movable = balance.movable_accounts.entry(account.shard).or_default();
            movable.push(*account);
        }
        balance
    }

    /// Returns the weighted ratio of `amount` to the shard average.
    fn weighted_ratio(&self, metric: ShardBalanceMetric, amount: u64) -> f64 {
        let shards = self.shard_totals.len().max(1) as f64;
        let average = (self.cluster_totals.get(metric) as f64 / shards)
            .max(metric.negligible_average() as f64);
        amount as f64 / average * metric.weight()
    }

    fn load_ratio(&self, amounts: &MetricValues) -> (f64, ShardBalanceMetric) {
        let shares = ShardBalanceMetric::ALL
            .map(|metric| (self.weighted_ratio(metric, amounts.get(metric)), metric));
        let worse = |a: (f64, ShardBalanceMetric), b: (f64, ShardBalanceMetric)| {
            if b.0 > a.0 { b } else { a }
        };
        shares.into_iter().fold((0.0, ShardBalanceMetric::Size), worse)
    }

    /// Returns the most loaded shard that is not in `excluded`. Ties go to the first.
    fn most_loaded_shard(
        &self,
        excluded: &BTreeSet<ShardId>,
    ) -> Option<(ShardId, f64, ShardBalanceMetric)> {
        let others = self.shard_totals.iter().filter(|(shard, _)| !excluded.contains(shard));
        let judged = others.map(|(shard, sums)| {
            let (load_ratio, metric) = self.load_ratio(sums);
            (*shard, load_ratio, metric)
        });
        judged.max_by(|a, b| a.1.total_cmp(&b.1).then(b.0.cmp(&a.0)))
    }

    /// True if accounts other than the heaviest make up enough of the shard's excess.
    fn can_relieve(&self, shard: ShardId, load_ratio: f64, metric: ShardBalanceMetric) -> bool {
        let held = self.movable_accounts.get(&shard).into_iter().flatten();
        let heaviest = held.map(|account| account.metric_values().get(metric)).max();
        let rest = (self.shard_totals[&shard].get(metric)).saturating_sub(heaviest.unwrap_or(0));
        self.weighted_ratio(metric, rest) >= (load_ratio - 1.0) * MOVABLE_PART_MIN
    }

    /// Returns the index of the best account to move off `from`, and the least loaded shard that
    /// can accept it.
    fn best_move(
        &self,
        from: ShardId,
        load_ratio: f64,
        metric: ShardBalanceMetric,
    ) -> Option<(usize, ShardId)> {
        let others = self.shard_totals.iter().filter(|(shard, _)| **shard != from);
        let mut targets: Vec<_> =
            others.map(|(shard, sums)| (self.load_ratio(sums).0, *shard, sums)).collect();
        targets.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)));
        let held = self.movable_accounts.get(&from)?;
        let heaviest = (held.iter()).max_by_key(|account| {
            (account.metric_values().get(metric), account.bytes, account.account)
        });
        let stays = heaviest
            .filter(|account| {
                self.weighted_ratio(metric, account.metric_values().get(metric))
                    >= KEPT_ACCOUNT_RATIO
            })
            .map(|account| account.account);
        targets.into_iter().find_map(|(_, to, sums)| {
            let others = held.iter().enumerate();
            let others = others.filter(|(_, account)| Some(account.account) != stays);
            let judged = others.filter_map(|(at, account)| {
                let share = self.weighted_ratio(metric, account.metric_values().get(metric));
                let (after, _) = self.load_ratio(&sums.plus(account.metric_values()));
                let pays = share > 0.0
                    && after < load_ratio
                    && after + share * GAIN_PART_MIN <= load_ratio;
                // Moving more than the excess brings no further relief.
                let relief = share.min(load_ratio - 1.0);
                let cost = (account.bytes + MOVE_COST_BYTES) as f64;
                pays.then_some((relief / cost, account.account, at))
            });
            let best = judged.max_by(|a, b| a.0.total_cmp(&b.0).then(b.1.cmp(&a.1)));
            best.map(|(_, _, at)| (at, to))
        })
    }

    /// Moves the account at index `at` of `from`. It does not move again in this pass.
    fn apply_move(
        &mut self,
        from: ShardId,
        at: usize,
        to: ShardId,
        metric: ShardBalanceMetric,
    ) -> PlannedAccountMove {
        let held = self.movable_accounts.entry(from).or_default();
        let account = held.swap_remove(at);
        let (has, is) = (self.shard_totals[&from].get(metric), account.metric_values().get(metric));
        let shards = self.shard_totals.len() as f64;
        let times = has as f64 * shards / self.cluster_totals.get(metric).max(1) as f64;
        let reason = match metric {
            ShardBalanceMetric::Accounts => {
                format!("{from} has {times:.1} times its share of accounts")
            }
            _ => format!(
                "{from} has {times:.1} times its share of {}, {:.0} % of it from this account",
                metric.label(),
                is as f64 * 100.0 / has.max(1) as f64,
            ),
        };
        self.transfer_amounts(&account, from, to);
        PlannedAccountMove { account: account.account, from, to, metric, reason }
    }

    fn transfer_amounts(&mut self, account: &AccountUsage, from: ShardId, to: ShardId) {
        for (shard, sums) in &mut self.shard_totals {
            if *shard == from {
                *sums = sums.minus(account.metric_values());
            } else if *shard == to {
                *sums = sums.plus(account.metric_values());
            }
        }
    }

    /// True if the move does not increase the highest load ratio.
    fn keeps_balance(
        &self,
        planned_move: &PlannedAccountMove,
        accounts: &BTreeMap<AccountId, AccountUsage>,
    ) -> bool {
        let worst = self.most_loaded_shard(&BTreeSet::new());
        let (Some((_, worst, _)), Some(account)) = (worst, accounts.get(&planned_move.account))
        else {
            return false;
        };
        let sums = self.shard_totals.get(&planned_move.to).copied().unwrap_or_default();
        self.load_ratio(&sums.plus(account.metric_values())).0 <= worst
    }
}
