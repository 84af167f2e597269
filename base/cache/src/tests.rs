use std::time::Duration;

use crate::{Cache, EvictionPolicy};

const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn oversized_entry_has_the_cache_to_itself() {
    let cache = Cache::builder()
        .max_capacity(10)
        .max_entry_weight(100)
        .weigher(|_: &u32, weight: &u32| *weight)
        .eviction_policy(EvictionPolicy::Lru)
        .build();
    for (weight, kept) in [(5, 5), (100, 100), (101, 100), (6, 6)] {
        cache.insert(weight, weight);
        cache.run_pending_tasks();
        assert_eq!(cache.values(), [kept]);
    }
}

#[test]
fn a_borrowed_key_finds_only_its_entry() {
    let cache = Cache::new(10);
    let key = |number: u32| ("inbox".to_owned(), number);
    cache.insert(key(1), 'a');
    cache.clone().insert(key(2), 'b');
    assert_eq!(cache.get(&key(1)), Some('a'));
    assert_eq!(cache.get(&key(3)), None);
    cache.invalidate(&key(1));
    assert!(!cache.contains_key(&key(1)) && cache.contains_key(&key(2)));
    assert_eq!(cache.values(), ['b']);
}

#[test]
fn the_weigher_gets_the_key_and_the_latest_value() {
    let weigher = |key: &u32, value: &u8| key + u32::from(*value);
    let cache = Cache::builder().max_capacity(1_000).weigher(weigher);
    let cache = cache.build();
    for (key, value) in [(100, 1), (200, 2), (200, 3)] {
        cache.insert(key, value);
        cache.run_pending_tasks();
    }
    assert_eq!((cache.entry_count(), cache.weighted_size()), (2, 304));
}

#[test]
fn an_entry_expires_after_the_ttl_of_its_latest_value() {
    let cache = Cache::builder().expire_after(|ttl: &Duration| *ttl).build();
    cache.insert(1, Duration::ZERO);
    cache.insert(2, HOUR);
    assert_eq!((cache.get(&1), cache.get(&2)), (None, Some(HOUR)));
    cache.insert(2, Duration::ZERO);
    assert_eq!(cache.get(&2), None);
}

#[test]
fn entries_expire_after_the_time_to_live_or_to_idle() {
    for (duration, expected) in [(Duration::ZERO, None), (HOUR, Some('a'))] {
        let live = Cache::builder().time_to_live(duration);
        let idle = Cache::builder().time_to_idle(duration);
        for cache in [live.build(), idle.build()] {
            cache.insert(1, 'a');
            assert_eq!(cache.get(&1), expected);
        }
    }
}

#[test]
fn only_lru_admits_an_unrequested_entry_to_a_full_cache() {
    for (policy, kept) in [(EvictionPolicy::TinyLfu, 1), (EvictionPolicy::Lru, 2)] {
        let cache = Cache::builder().max_capacity(1).eviction_policy(policy);
        let cache = cache.build();
        for number in [1, 2] {
            cache.insert(number, number);
            cache.run_pending_tasks();
        }
        assert_eq!(cache.values(), [kept]);
    }
}

#[test]
fn initial_values_are_cached_and_errors_are_not() {
    let cache = Cache::new(10);
    assert_eq!(*cache.try_get_with(1, || Err("down")).unwrap_err(), "down");
    assert_eq!(cache.try_get_with(1, || Ok::<_, &str>('a')), Ok('a'));
    assert_eq!(cache.get_with(1, || 'b'), 'a');
    assert_eq!(cache.get_with(2, || 'b'), 'b');
}
