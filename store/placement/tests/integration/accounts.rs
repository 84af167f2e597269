//! Tests of account moves: single situations, and properties of every plan.
#![allow(clippy::unwrap_used, reason = "tests may")]

use std::collections::{BTreeMap, BTreeSet};

use mailrook_placement::{
    AccountUsage, PlannedAccountMove, ShardBalanceMetric, max_load_ratio, plan_account_moves,
};
use mailrook_types::{AccountId, ShardId};
use proptest::{collection, prelude::*};

const MB: u64 = 1_000_000;

const MOVES_MAX: usize = 1_000;

/// Builds shards from 1 on with their accounts, each given as megabytes and requests an hour.
fn cluster(held: &[&[(u64, u64)]]) -> (BTreeSet<ShardId>, Vec<AccountUsage>) {
    let mut accounts = Vec::new();
    let shards = (1..).map(ShardId).zip(held);
    for (shard, held) in shards.clone() {
        for (mb, load) in *held {
            accounts.push(AccountUsage {
                account: AccountId(accounts.len() as u64 + 1),
                shard,
                bytes: mb * MB,
                load: *load,
            });
        }
    }
    (shards.map(|(shard, _)| shard).collect(), accounts)
}

fn plan(held: &[&[(u64, u64)]]) -> Vec<PlannedAccountMove> {
    let (shards, accounts) = cluster(held);
    plan_account_moves(&shards, &accounts, MOVES_MAX)
}

fn apply(accounts: &mut [AccountUsage], planned: &[PlannedAccountMove]) {
    for of in planned {
        let found = accounts.iter_mut().find(|one| one.account == of.account);
        let one = found.unwrap();
        assert_eq!(one.shard, of.from, "{of:?}");
        one.shard = of.to;
    }
}

/// Megabytes and requests of each shard after the plan.
fn after(held: &[&[(u64, u64)]], planned: &[PlannedAccountMove]) -> Vec<(u64, u64)> {
    let (shards, mut accounts) = cluster(held);
    apply(&mut accounts, planned);
    let of_shard = |shard| accounts.iter().filter(move |one| one.shard == shard);
    let sum = |shard| {
        let sums = of_shard(shard).map(|one| (one.bytes / MB, one.load));
        sums.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    };
    shards.into_iter().map(sum).collect()
}

#[test]
fn balanced_accounts_stay() {
    let even: &[&[(u64, u64)]] = &[&[(50, 9_000), (50, 0)], &[(104, 10_000)]];
    for held in [even, &[&[], &[]], &[&[(100, 0)], &[]], &[]] {
        assert_eq!(plan(held), []);
    }
    // An idle shard may differ from the only one with any load.
    assert_eq!(plan(&[&[(0, 400), (0, 400)], &[], &[]]), []);
}

#[test]
fn full_shard_gives_accounts_to_empty_ones() {
    let many = [(10, 0); 40];
    let held: &[&[_]] = &[&many, &[], &[]];
    let planned = plan(held);
    assert!(planned.iter().all(|of| of.from == ShardId(1)));
    for (mb, _) in after(held, &planned) {
        assert!((120..=140).contains(&mb), "{planned:?}");
    }
    assert!(planned[0].reason.contains("3.0 times its share of mail"));
}

#[test]
fn busy_shard_gives_the_cheapest_accounts() {
    // Two accounts with much load, of which one is small; the shards are equally full.
    let busy = [(90, 40_000), (10, 40_000), (100, 0)];
    let calm = [(100, 1_000), (100, 1_000)];
    let planned = plan(&[&busy, &calm, &calm]);
    assert_eq!(planned.len(), 1, "{planned:?}");
    assert_eq!(planned[0].account, AccountId(2));
    assert_eq!(planned[0].metric, ShardBalanceMetric::Load);
    let reason = &planned[0].reason;
    assert!(reason.contains("times its share of load, 50 %"), "{reason}");
}

#[test]
fn account_too_large_for_any_shard_stays() {
    let hot = [(10, 100_000)];
    let calm = [(10, 1_000)];
    assert_eq!(plan(&[&hot, &calm, &calm]), []);
    // The accounts beside a heavy one stay if they bring next to no relief.
    let beside = [(4, 100_000), (3, 10), (3, 10)];
    assert_eq!(plan(&[&beside, &calm, &calm]), []);
    // They move if that is a relief.
    let beside = [(10, 60_000), (10, 30_000), (10, 30_000)];
    let calm = [(15, 1_000), (15, 1_000)];
    let held: &[&[_]] = &[&beside, &calm, &calm, &calm];
    let planned = plan(held);
    assert!(planned.iter().all(|of| of.account != AccountId(1)));
    let worst = after(held, &planned).iter().map(|(_, load)| *load).max();
    assert_eq!(worst, Some(60_000), "{planned:?}");
}

#[test]
fn number_of_moves_is_limited() {
    let (shards, accounts) = cluster(&[&[(10, 0); 40], &[], &[]]);
    assert_eq!(plan_account_moves(&shards, &accounts, 5).len(), 5);
}

#[test]
fn accounts_on_unknown_shards_are_ignored() {
    let (shards, mut accounts) = cluster(&[&[(10, 0); 4], &[(10, 0); 4]]);
    accounts.push(AccountUsage {
        account: AccountId(99),
        shard: ShardId(7),
        bytes: 900 * MB,
        load: 1_000_000,
    });
    assert_eq!(plan_account_moves(&shards, &accounts, MOVES_MAX), []);
}

/// Sizes and loads of which a few make up much of the total, as in practice.
fn amount(of: u64) -> impl Strategy<Value = u64> {
    prop_oneof![
        3 => Just(0),
        10 => 0..of,
        3 => 0..of * 20,
        1 => 0..of * 400,
    ]
}

fn clusters() -> impl Strategy<Value = (BTreeSet<ShardId>, Vec<AccountUsage>)> {
    (1..12_u32).prop_flat_map(|shards| {
        let one = (1..=shards, amount(50 * MB), amount(500));
        collection::vec(one, 0..120).prop_map(move |all| {
            let accounts = (1..).zip(all).map(|(id, (shard, bytes, load))| AccountUsage {
                account: AccountId(id),
                shard: ShardId(shard),
                bytes,
                load,
            });
            ((1..=shards).map(ShardId).collect(), accounts.collect())
        })
    })
}

/// Number of cases of a property test.
fn cases() -> u32 {
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    if is_long { 400 } else { 150 }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    #[test]
    fn moves_never_make_the_worst_shard_worse((shards, mut accounts) in clusters()) {
        let planned = plan_account_moves(&shards, &accounts, MOVES_MAX);
        let mut moved = BTreeSet::new();
        let mut worst = max_load_ratio(&shards, &accounts);
        for of in &planned {
            prop_assert!(moved.insert(of.account), "{of:?} moves twice");
            prop_assert!(of.from != of.to && shards.contains(&of.to));
            apply(&mut accounts, std::slice::from_ref(of));
            let then = max_load_ratio(&shards, &accounts);
            prop_assert!(then <= worst, "{of:?}: {worst} to {then}");
            worst = then;
        }
    }

    #[test]
    fn executed_plan_leaves_little_to_do((shards, mut accounts) in clusters()) {
        let first = plan_account_moves(&shards, &accounts, MOVES_MAX);
        apply(&mut accounts, &first);
        let second = plan_account_moves(&shards, &accounts, MOVES_MAX);
        // Except for moves that one more pass would have found.
        prop_assert!(second.len() <= 2, "{} and then {}", first.len(), second.len());
        let mut left = second;
        for _ in 0..5 {
            apply(&mut accounts, &left);
            left = plan_account_moves(&shards, &accounts, MOVES_MAX);
        }
        prop_assert_eq!(left, []);
    }

    #[test]
    fn plans_are_deterministic((shards, accounts) in clusters()) {
        let planned = plan_account_moves(&shards, &accounts, MOVES_MAX);
        let mut backwards = accounts.clone();
        backwards.reverse();
        prop_assert_eq!(&planned, &plan_account_moves(&shards, &backwards, MOVES_MAX));
    }

    /// Evens out many ordinary accounts, wherever they are.
    #[test]
    fn balanceable_accounts_become_balanced(at in collection::vec(0..4_u32, 400)) {
        let accounts = (1..).zip(at).map(|(id, at)| AccountUsage {
            account: AccountId(id),
            shard: ShardId(at * at / 3),
            bytes: (5 + id % 10) * MB,
            load: 100 + id % 7 * 30,
        });
        let mut accounts: Vec<_> = accounts.collect();
        let shards: BTreeSet<_> = (0..4).map(ShardId).collect();
        let planned = plan_account_moves(&shards, &accounts, MOVES_MAX);
        apply(&mut accounts, &planned);
        let worst = max_load_ratio(&shards, &accounts);
        prop_assert!(worst <= 1.15, "{worst}");
        let mut counts = BTreeMap::new();
        for one in &accounts {
            *counts.entry(one.shard).or_insert(0_u32) += 1;
        }
        prop_assert_eq!(counts.len(), 4);
    }
}
