//! Per-client token buckets that refill at a constant rate. Clients consume tokens on this front
//! end and on others.

use std::{
    collections::HashMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use super::ClientUsage;

/// Maximum number of tracked clients: about 5 MB.
const CLIENTS_MAX: usize = 65_536;

/// Maximum number of clients whose usage is shared with other front ends per sync: 80 KB. The rest
/// follow in the next sync.
const SHARED_CLIENTS_MAX: usize = 4_096;

/// Fraction of its bucket that a client must consume before its usage is shared. A flood from a
/// million addresses is therefore not shared, and a client that stays below the threshold on eight
/// front ends still stays within the limit.
const SHARED_FROM_FRACTION: f64 = 1.0 / 8.0;

/// Minimum number of consumed tokens that is shared, even for a low limit.
const SHARED_FROM_MIN: f64 = 2.0;

#[derive(Debug)]
pub(super) struct TokenBuckets {
    /// Bucket capacity, which is also the refill per minute.
    max: f64,
    by_client: HashMap<IpAddr, TokenBucket>,
    unshared_usage: HashMap<IpAddr, u32>,
}

#[derive(Clone, Copy, Debug)]
struct TokenBucket {
    /// Tokens left. Negative if other front ends have accepted more than were available.
    left: f64,
    at: Instant,
    /// Last time when the bucket was full.
    full_until: Instant,
    /// Tokens consumed locally that have not been shared yet.
    taken_unshared: u32,
}

impl TokenBuckets {
    pub(super) fn new(per_minute: u32) -> TokenBuckets {
        TokenBuckets {
            max: f64::from(per_minute),
            by_client: HashMap::new(),
            unshared_usage: HashMap::new(),
        }
    }

    /// Takes a token out of the client's bucket. Returns false if it is empty.
    pub(super) fn take(&mut self, client: IpAddr, now: Instant) -> bool {
        let mut bucket = self.bucket(client, now);
        if bucket.left < 1.0 {
            return false;
        }
        bucket.left -= 1.0;
        bucket.taken_unshared = bucket.taken_unshared.saturating_add(1);
        let is_news =
            self.max - bucket.left >= (self.max * SHARED_FROM_FRACTION).max(SHARED_FROM_MIN);
        if is_news
            && (self.unshared_usage.len() < SHARED_CLIENTS_MAX
                || self.unshared_usage.contains_key(&client))
        {
            let usage = self.unshared_usage.entry(client).or_default();
            *usage = usage.saturating_add(std::mem::take(&mut bucket.taken_unshared));
        }
        self.by_client.insert(client, bucket);
        true
    }

    /// Returns the usage to share with other front ends, and marks it as shared.
    pub(super) fn take_unshared_usage(&mut self, now: Instant) -> ClientUsage {
        let changes = std::mem::take(&mut self.unshared_usage).into_iter();
        changes
            .map(|(client, taken)| (client, taken, self.bucket(client, now).left.ceil() as i32))
            .collect()
    }

    /// Deducts tokens consumed at other front ends; `ago` is the time since then. A client that
    /// exceeded its limit must wait, but for at most a minute.
    pub(super) fn apply_remote_usage(&mut self, taken: ClientUsage, ago: Duration, now: Instant) {
        for (client, taken, left_there) in taken {
            let mut bucket = self.bucket(client, now);
            // Credit the refill that was discarded since then because the local bucket was full.
            let full_for = (bucket.full_until + ago).saturating_duration_since(now);
            let taken = (f64::from(taken) - refill_amount(self.max, full_for)).max(0.0);
            // Cap at the tokens that the client had left on the reporting front end, which knows
            // about earlier usage.
            let left_there = f64::from(left_there) + refill_amount(self.max, ago);
            bucket.left = (bucket.left - taken).min(left_there).max(-self.max);
            self.by_client.insert(client, bucket);
        }
    }

    /// Returns the client's up-to-date bucket, evicting other buckets if the table is full.
    fn bucket(&mut self, client: IpAddr, now: Instant) -> TokenBucket {
        if let Some(bucket) = self.by_client.get(&client) {
            return bucket.refilled(self.max, now);
        }
        if self.by_client.len() >= CLIENTS_MAX {
            self.make_room(now);
        }
        TokenBucket { left: self.max, at: now, full_until: now, taken_unshared: 0 }
    }

    /// Evicts a quarter of the buckets, fullest first. This amortizes the scan, and no client can
    /// force the eviction of another's empty bucket.
    fn make_room(&mut self, now: Instant) {
        let max = self.max;
        let left = self.by_client.values();
        let mut left: Vec<f64> = left.map(|bucket| bucket.refilled(max, now).left).collect();
        let keep = left.len() - left.len().div_ceil(4);
        let (_, limit, _) = left.select_nth_unstable_by(keep, f64::total_cmp);
        let limit = *limit;
        self.by_client.retain(|_, bucket| bucket.refilled(max, now).left < limit);
    }
}

impl TokenBucket {
    fn refilled(self, max: f64, now: Instant) -> TokenBucket {
        let left = self.left + refill_amount(max, now.saturating_duration_since(self.at));
        if left < max {
            return TokenBucket { left, at: now, ..self };
        }
        TokenBucket {
            left: max,
            at: now,
            full_until: now,
            // After an idle minute, a client's usage is no longer worth sharing.
            taken_unshared: 0,
        }
    }
}

/// Tokens that a bucket gains in the elapsed time.
fn refill_amount(max: f64, passed: Duration) -> f64 {
    passed.as_secs_f64() * max / 60.0
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    fn taken(buckets: &mut TokenBuckets, now: Instant) -> usize {
        (0..100).filter(|_| buckets.take(CLIENT, now)).count()
    }

    #[test]
    fn a_bucket_empties_and_fills() {
        let (mut buckets, now) = (TokenBuckets::new(60), Instant::now());
        assert_eq!(taken(&mut buckets, now), 60);
        assert_eq!(taken(&mut buckets, now), 0);
        assert_eq!(taken(&mut buckets, now + Duration::from_secs(10)), 10);
        assert!(buckets.take([192, 0, 2, 2].into(), now));
        assert_eq!(taken(&mut buckets, now + Duration::from_secs(600)), 60);
    }

    #[test]
    fn two_front_ends_give_no_more_than_one() {
        let (mut first, mut second) = (TokenBuckets::new(60), TokenBuckets::new(60));
        let now = Instant::now();
        let sum: usize = (0..600)
            .map(|second_of_ten_minutes| {
                let now = now + Duration::from_secs(second_of_ten_minutes);
                let sum = taken(&mut first, now) + taken(&mut second, now);
                let changes = first.take_unshared_usage(now);
                first.apply_remote_usage(second.take_unshared_usage(now), Duration::ZERO, now);
                second.apply_remote_usage(changes, Duration::ZERO, now);
                sum
            })
            .sum();
        // Ten minutes' worth, the content of a bucket, and that once more, taken before the first report.
        assert!((600..=720).contains(&sum), "{sum}");
    }

    /// Covers a front end that was just started, or that had no clients.
    #[test]
    fn what_is_heard_late_counts_as_long_as_what_is_heard_at_once() {
        let heard = Instant::now() + Duration::from_secs(600);
        for (ago, left) in [(0, 0), (2, 2), (45, 45), (60, 60), (600, 60)] {
            // The client may have connected a moment before, or not at all.
            for came in [0, 1] {
                let mut buckets = TokenBuckets::new(60);
                (0..came).for_each(|_| assert!(buckets.take(CLIENT, heard)));
                buckets.apply_remote_usage(vec![(CLIENT, 60, 0)], Duration::from_secs(ago), heard);
                assert_eq!(taken(&mut buckets, heard), (left - came).max(0) as usize);
            }
        }
        // Tokens that arrived here since then were given here.
        let (mut buckets, begun) = (TokenBuckets::new(60), heard - Duration::from_secs(30));
        assert_eq!(taken(&mut buckets, begun), 60);
        assert_eq!(taken(&mut buckets, heard), 30);
        buckets.apply_remote_usage(vec![(CLIENT, 30, 30)], Duration::from_secs(30), heard);
        assert_eq!(taken(&mut buckets, heard + Duration::from_secs(30)), 0);
    }

    /// Each report is small, and all together are large.
    #[test]
    fn who_sends_all_the_time_has_no_more_where_he_is_new() {
        let begun = Instant::now();
        let second = |number: u64| begun + Duration::from_secs(number);
        let mut there = TokenBuckets::new(60);
        let rows: Vec<_> = (0..120)
            .map(|number| {
                while there.take(CLIENT, second(number)) {}
                (number, there.take_unshared_usage(second(number)))
            })
            .collect();
        let mut here = TokenBuckets::new(60);
        for (number, row) in &rows[60..] {
            here.apply_remote_usage(row.clone(), second(120) - second(*number), second(120));
        }
        assert!(taken(&mut here, second(120)) <= 2);

        // The clock here is five seconds ahead.
        let mut here = TokenBuckets::new(60);
        for (number, row) in rows {
            here.apply_remote_usage(row, Duration::from_secs(5), second(number));
        }
        assert!(taken(&mut here, second(120)) <= 7);
    }

    #[test]
    fn only_who_sends_much_is_news() {
        let (mut buckets, now) = (TokenBuckets::new(80), Instant::now());
        for _ in 0..9 {
            buckets.take(CLIENT, now);
        }
        assert!(buckets.take_unshared_usage(now).is_empty());
        buckets.take(CLIENT, now);
        assert_eq!(buckets.take_unshared_usage(now), [(CLIENT, 10, 70)]);
        buckets.take(CLIENT, now);
        assert_eq!(buckets.take_unshared_usage(now), [(CLIENT, 1, 69)]);
        assert!(buckets.take_unshared_usage(now).is_empty());
    }

    #[test]
    fn a_flood_from_everywhere_is_bounded_and_hides_nobody() {
        let (mut buckets, now) = (TokenBuckets::new(60), Instant::now());
        taken(&mut buckets, now);
        buckets.take_unshared_usage(now);
        for n in 0..300_000_u32 {
            buckets.take(IpAddr::from(n.to_be_bytes()), now);
            assert!(buckets.by_client.len() <= CLIENTS_MAX);
        }
        assert!(buckets.take_unshared_usage(now).is_empty());
        assert!(!buckets.take(CLIENT, now));
    }
}
