//! Counts of recent failures by key.

use std::{
    collections::HashMap,
    hash::Hash,
    time::{Duration, Instant},
};

/// Counts of failures for a bounded number of keys.
#[derive(Debug)]
pub(super) struct FailureCounts<K> {
    by_key: HashMap<K, FailureCount>,
    entries_max: usize,
    forget_after: Duration,
}

#[derive(Clone, Copy, Debug)]
struct FailureCount {
    count: u32,
    last_at: Instant,
    /// True once [`FailureCounts::take_above`] has returned this key.
    is_taken: bool,
}

impl<K: Copy + Eq + Hash> FailureCounts<K> {
    pub(super) fn new(entries_max: usize, forget_after: Duration) -> FailureCounts<K> {
        FailureCounts { by_key: HashMap::new(), entries_max, forget_after }
    }

    /// Adds `failures`, which may be negative, and returns the new count. An expired count restarts
    /// from zero.
    pub(super) fn add(&mut self, key: K, failures: i32, now: Instant) -> u32 {
        if failures <= 0 && !self.by_key.contains_key(&key) {
            return 0;
        }
        if self.by_key.len() >= self.entries_max && !self.by_key.contains_key(&key) {
            self.evict_oldest(now);
        }
        let fresh = FailureCount { count: 0, last_at: now, is_taken: false };
        let failed = self.by_key.entry(key).or_insert(fresh);
        if now.duration_since(failed.last_at) >= self.forget_after {
            *failed = fresh;
        }
        failed.count = failed.count.saturating_add_signed(failures);
        if failures > 0 {
            failed.last_at = now;
        }
        failed.count
    }

    /// Removes a key, and returns its count.
    pub(super) fn forget(&mut self, key: &K, now: Instant) -> u32 {
        let count = self.count(key, now);
        self.by_key.remove(key);
        count
    }

    /// Number of keys with more than `free` failures.
    pub(super) fn count_above(&self, free: u32, now: Instant) -> usize {
        let counts = self.by_key.keys().map(|key| self.count(key, now));
        counts.filter(|count| *count > free).count()
    }

    /// Returns the number of unexpired failures.
    pub(super) fn count(&self, key: &K, now: Instant) -> u32 {
        match self.by_key.get(key) {
            Some(failed) if now.duration_since(failed.last_at) < self.forget_after => failed.count,
            _ => 0,
        }
    }

    /// Returns the keys with at least `from` failures that have not been returned before.
    pub(super) fn take_above(&mut self, from: u32, now: Instant) -> Vec<K> {
        let forget_after = self.forget_after;
        let those = self.by_key.iter_mut().filter(|(_, failed)| {
            let lately = now.duration_since(failed.last_at) < forget_after;
            failed.count >= from && !failed.is_taken && lately
        });
        let take = |(key, failed): (&K, &mut FailureCount)| {
            failed.is_taken = true;
            *key
        };
        those.map(take).collect()
    }

    /// Evicts the oldest quarter of the entries, to amortise the scan over many insertions.
    fn evict_oldest(&mut self, now: Instant) {
        let ages = self.by_key.values();
        let mut ages: Vec<_> = ages.map(|f| now.duration_since(f.last_at)).collect();
        let keep = ages.len() - ages.len().div_ceil(4);
        let (_, limit, _) = ages.select_nth_unstable(keep.min(self.entries_max.saturating_sub(1)));
        let limit = *limit;
        self.by_key.retain(|_, f| now.duration_since(f.last_at) < limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_within_its_bounds() {
        let forget_after = Duration::from_secs(600);
        let mut failures = FailureCounts::new(100, forget_after);
        let start = Instant::now();
        for n in 0..10_000_u32 {
            failures.add(n, 1, start + Duration::from_millis(n.into()));
            assert!(failures.by_key.len() <= 100);
        }
        assert!(failures.by_key.contains_key(&9_999));
        // All at one time: the limit holds though no failure is older than another.
        let mut failures = FailureCounts::new(100, forget_after);
        for n in 0..1_000 {
            failures.add(n, 1, start);
            assert!(failures.by_key.len() <= 100);
        }
    }

    #[test]
    fn none_is_less_than_nothing() {
        let mut failures = FailureCounts::new(100, Duration::from_secs(600));
        let now = Instant::now();
        failures.add(1, -1, now);
        assert!(failures.by_key.is_empty());
        assert_eq!(failures.forget(&1, now), 0);
        assert_eq!(failures.add(1, 2, now), 2);
        assert_eq!(failures.add(1, -5, now), 0);
        assert_eq!(failures.count(&1, now), 0);
        failures.add(1, 3, now);
        assert_eq!(failures.forget(&1, now), 3);
        assert!(failures.by_key.is_empty());
    }
}
