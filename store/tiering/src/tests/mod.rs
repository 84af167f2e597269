//! Seeded simulation of the cold tier, and the cases that it does not generate.
//! `MAILROOK_SIM_SEED` repeats one seed.

mod node;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use mailrook_kv::{KeySpace, KvWriteBatch};
use mailrook_mailbox::cold::{PackState, body_parts};
use parking_lot::Mutex;
use rand::RngExt;

use self::{
    node::run_round,
    world::{ACCOUNTS, BINARY, DAY_MS, World, account_id, parts},
};
use crate::{LostPack, TierReport};

const STEPS: u32 = 250;

/// Number of seeds within which each of [`EVENTS`] must happen.
const SEEDS_MAX: u64 = 40;

const EVENTS: [&str; 21] = [
    "commit",
    "rewrite",
    "recall",
    "forget",
    "lost",
    "found",
    "repair",
    "move",
    "recovery",
    "restore",
    "deletion refused",
    "overlap",
    "crash",
    "crash after a command",
    "late command",
    "corrupt write",
    "lost write",
    "lagging read",
    "lagging listing",
    "lost at the end",
    "unknown at the end",
];

#[test]
fn no_byte_is_lost_and_every_pack_is_used_deleted_or_reported() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    if let Some(seed) = number("MAILROOK_SIM_SEED") {
        simulate(seed);
        return;
    }
    let seeds = number("MAILROOK_SIM_SEEDS").unwrap_or(3);
    let mut missing = Vec::from(EVENTS);
    for seed in 0..seeds.max(SEEDS_MAX) {
        if seed < seeds || !missing.is_empty() {
            println!("MAILROOK_SIM_SEED={seed}");
            let events = simulate(seed);
            missing.retain(|event| !events.contains_key(event));
        }
    }
    assert_eq!(missing, [""; 0], "the faults are too mild");
}

#[test]
fn broken_bucket_is_a_failure_and_is_retried_ever_more_rarely() {
    let world = with_old_mail(&[4_000]);
    world.lock().is_bucket_down = true;
    for _ in 0..1_000 {
        world.lock().now += 3_000;
        run_round(&world, 0, false);
        assert_eq!(report(&world, 0).failure.as_deref(), Some("the bucket is down"));
    }
    assert!(world.lock().events["begin"] < 20);
    world.lock().is_bucket_down = false;
    settle(&world);
    let done = report(&world, 0);
    assert_eq!((done.local_bytes, done.packs, done.failure), (0, 1, None));

    world.lock().is_bucket_down = true;
    settle(&world);
    let down = report(&world, 0);
    assert_eq!((down.lost_packs, down.failure.is_some()), (0, true));
}

#[test]
fn damaged_local_part_stays_and_the_others_move() {
    let world = with_old_mail(&[4_000; 3]);
    let damaged = parts(&world.lock().history.shards[0])[1];
    let mut batch = KvWriteBatch::default();
    batch.put(KeySpace::Body, damaged.key(), b"damaged".to_vec());
    world.lock().write(0, batch);
    run_until_idle(&world, 0);
    let mut local = parts(&world.lock().history.shards[0]);
    local.retain(|part| part.location.is_none());
    assert_eq!((local, report(&world, 0).failure), (vec![damaged], None));
}

#[test]
fn lost_pack_is_forgotten_once_its_mail_is_deleted() {
    let world = with_old_mail(&[4_000]);
    run_until_idle(&world, 0);
    world.lock().files.clear();
    world.lock().advance(DAY_MS);
    run_until_idle(&world, 0);
    assert_eq!(report(&world, 0).lost_packs, 1);

    world.lock().expunge();
    // The second day frees the body, whenever the message was purged.
    (0..2).for_each(|_| world.lock().advance(DAY_MS));
    settle(&world);
    assert_eq!(report(&world, 0), TierReport { has_totals: true, ..TierReport::default() });
}

#[test]
fn recall_waits_for_space_and_deletion_survives_a_clock_that_is_set_back() {
    let world = with_old_mail(&[400_000]);
    world.lock().policy.pack_bytes = 1 << 20;
    run_until_idle(&world, 0);
    world.lock().policy.is_recalling = true;
    world.lock().spare_bytes = 300_000;
    run_until_idle(&world, 0);
    let waiting = report(&world, 0);
    assert_eq!((waiting.local_bytes, waiting.waiting.is_some()), (0, true));

    world.lock().spare_bytes = 1 << 20;
    world.lock().now += 1_000 * DAY_MS;
    run_until_idle(&world, 0);
    let recalled = report(&world, 0);
    assert_eq!((recalled.cold_bytes, recalled.packs, recalled.waiting), (0, 1, None));
    world.lock().now -= 999 * DAY_MS;
    settle(&world);
    assert!(world.lock().files.is_empty());
}

/// Returns the events that have happened.
fn simulate(seed: u64) -> BTreeMap<&'static str, u32> {
    let world = Mutex::new(World::new(seed));
    world.lock().has_faults = true;
    for step in 1..=STEPS {
        let shard = disturb(&mut world.lock(), step);
        let is_rival = world.lock().rng.random_ratio(1, 8);
        for _ in 0..4 {
            if !run_round(&world, shard, is_rival) {
                break;
            }
        }
    }
    end_faults(&mut world.lock());
    settle(&world);
    for shard in 0..2 {
        check_settled(&mut world.lock(), shard);
    }

    world.lock().repair();
    world.lock().policy.is_recalling = true;
    settle(&world);
    for shard in 0..2 {
        check_settled(&mut world.lock(), shard);
        assert_eq!(report(&world, shard).packs, 0);
    }
    world.into_inner().events
}

/// Changes the world between two rounds. Returns the shard of the next one.
fn disturb(world: &mut World, step: u32) -> usize {
    let shard = world.rng.random_range(0..2);
    world.random_event();
    world.now += 660_000;
    match world.rng.random_range(0..100) {
        0..14 => world.advance(DAY_MS),
        14..19 => world.leaders[shard].swap(0, 1),
        19 => world.policy.is_recalling = true,
        20..32 => world.policy.is_recalling = false,
        _ => {}
    }
    if step.is_multiple_of(50) {
        world.check();
    }
    shard
}

fn end_faults(world: &mut World) {
    (world.has_faults, world.policy.is_recalling, world.abandoned) = (false, false, None);
    while !world.late.is_empty() {
        world.apply_late();
    }
    // Parts that are no longer pinned move with the next new ones.
    for account in 0..ACCOUNTS {
        let file = world.new_file();
        world.deliver(account, &[(BINARY, file, 4_000)]);
    }
    world.back_up();
}

/// Runs the leaders until everything is old, and every delay has passed.
fn settle(world: &Mutex<World>) {
    for day in 0..6 {
        world.lock().advance(DAY_MS + 1);
        if day % 3 == 0 {
            world.lock().check();
        }
        (0..2).for_each(|shard| run_until_idle(world, shard));
    }
}

fn run_until_idle(world: &Mutex<World>, shard: usize) {
    assert!((0..500).any(|_| !run_round(world, shard, false)), "the work never ends");
}

/// Compares a shard's report and records with its mail and the bucket.
fn check_settled(world: &mut World, shard: usize) {
    let (view, packs) = (&world.history.shards[shard], world.packs(shard));
    let mut expected = TierReport {
        has_totals: true,
        is_recalling: world.policy.is_recalling,
        packs: packs.len() as u64,
        ..TierReport::default()
    };
    let mail = world.history.mail.iter().filter(|mail| world.history.homes[mail.account] == shard);
    let text: BTreeSet<_> = mail.clone().flat_map(|mail| &mail.text).collect();
    let mut lost = BTreeMap::new();
    for part in parts(view) {
        let Some(cold) = part.cold() else {
            assert!(world.policy.is_recalling || text.contains(&part.digest), "a part stays local");
            expected.local_bytes += u64::from(part.len);
            continue;
        };
        expected.cold_bytes += u64::from(part.len);
        if world.open(&cold).is_err() {
            lost.insert(cold.location.pack, BTreeSet::new());
        }
    }
    for mail in mail {
        for at in body_parts(view, &mail.hash).unwrap().iter().filter_map(|part| part.location) {
            if let Some(accounts) = lost.get_mut(&at.pack) {
                accounts.insert(account_id(mail.account));
            }
        }
    }
    for (pack, state) in &packs {
        let PackState::Stored { len, live_bytes, is_lost } = *state else { panic!("{state:?}") };
        assert_eq!(is_lost, lost.contains_key(pack));
        assert!(live_bytes > 0 && (is_lost || 2 * live_bytes >= len), "{state:?}");
        expected.pack_bytes += len;
    }
    for (pack, content) in &world.files {
        if pack.shard.0 as usize == shard && !packs.contains_key(pack) {
            expected.unknown_packs += 1;
            expected.unknown_bytes += content.len() as u64;
        }
    }
    for (pack, accounts) in lost {
        expected.lost_packs += 1;
        expected.lost.push(LostPack { pack, accounts: Vec::from_iter(accounts) });
    }
    assert_eq!(*world.leaders[shard][0].report(), expected);
    if expected.lost_packs > 0 {
        world.note("lost at the end");
    }
    if expected.unknown_packs > 0 {
        world.note("unknown at the end");
    }
}

/// Creates a world whose first shard has one due attachment of each length.
fn with_old_mail(lengths: &[usize]) -> Mutex<World> {
    let mut world = World::new(0);
    for &len in lengths {
        let file = world.new_file();
        world.deliver(0, &[(BINARY, file, len)]);
    }
    world.back_up();
    world.advance(3 * DAY_MS);
    Mutex::new(world)
}

fn report(world: &Mutex<World>, shard: usize) -> TierReport {
    world.lock().leaders[shard][0].report().clone()
}
