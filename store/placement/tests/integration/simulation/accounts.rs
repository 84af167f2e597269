//! Automatic rebalancing over many rounds, each of which carries out only part of its plan.

use std::collections::BTreeSet;

use mailrook_placement::{AccountUsage, AutoBalancer, max_load_ratio};
use mailrook_types::{AccountId, ShardId};
use proptest::{collection, prelude::*, test_runner::RngSeed};

const MB: u64 = 1_000_000;

struct Cluster {
    shards: BTreeSet<ShardId>,
    accounts: Vec<AccountUsage>,
    pinned: BTreeSet<AccountId>,
    balancer: AutoBalancer,
}

impl Cluster {
    /// Builds accounts from their shard, megabytes and load.
    fn new(shards: u32, accounts: impl IntoIterator<Item = (u32, u64, u64)>) -> Cluster {
        let account = |(id, (shard, mb, load)): (u64, (u32, u64, u64))| AccountUsage {
            account: AccountId(id),
            shard: ShardId(shard),
            bytes: mb * MB,
            load,
        };
        Cluster {
            shards: (0..shards).map(ShardId).collect(),
            accounts: (0..).zip(accounts).map(account).collect(),
            pinned: BTreeSet::new(),
            balancer: AutoBalancer::default(),
        }
    }

    /// Plans, makes at most `budget` moves, and returns their number.
    fn round(&mut self, budget: usize) -> usize {
        let mut seen = self.accounts.clone();
        self.balancer.smooth_loads(&mut seen);
        let has_work = self.balancer.has_work(&self.shards, &seen);
        let planned = self.balancer.plan(&self.shards, &seen, &self.pinned, 1000);
        assert!(has_work || planned.is_empty());
        for planned in planned.iter().take(budget) {
            assert!(!self.pinned.contains(&planned.account), "{planned:?}");
            let account = &mut self.accounts[usize::try_from(planned.account.0).unwrap()];
            assert_eq!(account.shard, planned.from);
            account.shard = planned.to;
        }
        planned.len().min(budget)
    }

    /// Runs rounds until several in a row move nothing, and returns the number of moves.
    fn settle(&mut self, budget: usize) -> usize {
        let (mut moves, mut quiet) = (0, 0);
        while quiet < 5 {
            let made = self.round(budget);
            quiet = if made == 0 { quiet + 1 } else { 0 };
            moves += made;
            assert!(moves <= 2 * self.accounts.len(), "moves do not end");
        }
        moves
    }

    fn ratio(&self) -> f64 {
        max_load_ratio(&self.shards, &self.accounts)
    }
}

#[test]
fn new_shards_are_filled_to_the_stop_ratio() {
    let mut cluster = Cluster::new(4, (0..200).map(|id| (id % 2, 10, 0)));
    let moves = cluster.settle(3);
    assert!(cluster.ratio() <= 1.05, "{}", cluster.ratio());
    assert!(moves <= 100, "{moves}");
    // A shard that then grows by a seventh starts no new moves.
    for account in &mut cluster.accounts {
        account.bytes += u64::from(account.shard == ShardId(0)) * account.bytes / 7;
    }
    assert!(cluster.ratio() > 1.1);
    assert_eq!(cluster.settle(3), 0);
}

#[test]
fn lasting_load_moves_accounts_and_a_burst_does_not() {
    let mut cluster = Cluster::new(4, (0..200).map(|id| (id % 4, 10, 100)));
    let set_load = |cluster: &mut Cluster, load| {
        let hot = cluster.accounts.iter_mut().step_by(4).take(5);
        hot.for_each(|account| account.load = load);
    };
    for load in [100, 100, 100, 5000, 5000, 100, 5000, 100] {
        set_load(&mut cluster, load);
        assert_eq!(cluster.round(10), 0);
    }
    set_load(&mut cluster, 5000);
    let before = cluster.ratio();
    assert!(cluster.settle(10) > 0);
    assert!(cluster.ratio() < before * 0.6, "{before} to {}", cluster.ratio());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(35), ..ProptestConfig::default() })]

    #[test]
    fn automatic_moves_end_and_spare_pinned_accounts(
        accounts in collection::vec((0..3_u32, prop_oneof![9 => 0..50_u64, 1 => 0..2000_u64], 0..2000_u64), 0..80),
        shards in 3..8_u32,
        pinned in collection::btree_set(0..80_u64, 0..30),
        budget in 1..10_usize,
    ) {
        let mut cluster = Cluster::new(shards, accounts);
        cluster.pinned = pinned.into_iter().map(AccountId).collect();
        // The load counts from the third round on.
        cluster.round(0);
        cluster.round(0);
        let before = cluster.ratio();
        cluster.settle(budget);
        prop_assert!(cluster.ratio() <= before);
    }
}
