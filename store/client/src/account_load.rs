//! Per-account request load, counted on the node that runs the sessions and deliveries.
//!
//! Load is counted per account, whichever shard and leader serve it; an account's total load is the
//! sum over all nodes. The counts are kept only in memory, and are lost when the process exits.

use std::{collections::HashMap, f64::consts::LN_2, time::Duration};

use mailrook_mailbox::ShardAnswer;
use mailrook_types::{AccountId, ShardId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::StoreClient;

/// Half-life of a request's weight in an account's load. With a shorter half-life, planned account
/// moves would react to every burst; with a longer one, to yesterday's load.
pub const LOAD_HALF_LIFE: Duration = Duration::from_secs(600);

/// Number of transferred bytes that counts as one additional request. Below this size, the fixed
/// cost of a request dominates.
const REQUEST_BYTES: usize = 64 << 10;

/// Bytes counted for each record that is scanned. `examples/reads.rs` measures 17 µs for a read of one message, and 1.1
/// µs for each further record.
const RECORD_BYTES: usize = REQUEST_BYTES / 16;

/// Maximum number of counted accounts, which take 2 MB. The least active are evicted first.
const ACCOUNTS_MAX: usize = 32_768;

/// Each eviction removes 1/N of the tracked accounts, so that eviction scans are rare.
const FORGOTTEN_PARTS: usize = 4;

/// Recent load of one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountLoad {
    /// The account.
    pub account: AccountId,
    /// Shard that served its last request.
    pub shard: ShardId,
    /// Requests per hour, weighted by [`LOAD_HALF_LIFE`]. Every 64 KiB transferred counts as
    /// another request.
    pub requests_per_hour: u64,
}

/// Load of all accounts, as caused by this process.
#[derive(Default)]
pub(crate) struct AccountLoadTracker {
    counts: Mutex<HashMap<AccountId, DecayingCount>>,
    /// Last request of the two accounts that were active last, the later one first.
    latest: Mutex<[Option<(AccountId, Instant)>; 2]>,
    /// Last request of another node to a local shard. Its account is not decoded.
    peer_request_at: Mutex<Option<Instant>>,
}

/// Decaying number of requests, as of the moment `at`.
struct DecayingCount {
    requests: f64,
    at: Instant,
    shard: ShardId,
}

impl DecayingCount {
    fn requests_at(&self, now: Instant) -> f64 {
        let age = now.saturating_duration_since(self.at);
        self.requests * (-age.as_secs_f64() / LOAD_HALF_LIFE.as_secs_f64()).exp2()
    }
}

impl AccountLoadTracker {
    /// Counts a completed request, with the bytes of request and response.
    pub(crate) fn record_request(&self, account: AccountId, shard: ShardId, bytes: usize) {
        self.count(account, shard, 1.0 + bytes as f64 / REQUEST_BYTES as f64);
    }

    /// Counts bytes that were uploaded before the request that uses them.
    pub(crate) fn record_bytes(&self, account: AccountId, shard: ShardId, bytes: usize) {
        self.count(account, shard, bytes as f64 / REQUEST_BYTES as f64);
    }

    /// True if no other account has made a request within `span`.
    pub(crate) fn is_alone(&self, account: AccountId, span: Duration) -> bool {
        let latest = *self.latest.lock();
        (latest.into_iter().flatten()).all(|(active, at)| active == account || at.elapsed() >= span)
    }

    pub(crate) fn record_peer_request(&self) {
        *self.peer_request_at.lock() = Some(Instant::now());
    }

    /// True if no other node has made a request within `span`.
    pub(crate) fn are_peers_quiet(&self, span: Duration) -> bool {
        let last = *self.peer_request_at.lock();
        last.is_none_or(|at| at.elapsed() >= span)
    }

    fn record_activity(&self, account: AccountId, now: Instant) {
        let mut latest = self.latest.lock();
        let previous = latest[0].replace((account, now));
        if previous.is_some_and(|(active, _)| active != account) {
            latest[1] = previous;
        }
    }

    fn count(&self, account: AccountId, shard: ShardId, requests: f64) {
        let now = Instant::now();
        self.record_activity(account, now);
        let mut counts = self.counts.lock();
        if counts.len() >= ACCOUNTS_MAX && !counts.contains_key(&account) {
            forget_least(&mut counts, now);
        }
        let count =
            counts.entry(account).or_insert(DecayingCount { requests: 0.0, at: now, shard });
        *count = DecayingCount { requests: count.requests_at(now) + requests, at: now, shard };
    }

    /// Load of all accounts, unordered, omitting accounts whose load is near zero.
    fn all(&self) -> Vec<AccountLoad> {
        let now = Instant::now();
        // At a steady rate the decaying count is the hourly rate times this.
        let mean_hours = LOAD_HALF_LIFE.as_secs_f64() / LN_2 / 3600.0;
        let counts = self.counts.lock();
        let loads = counts.iter().map(|(account, count)| AccountLoad {
            account: *account,
            shard: count.shard,
            requests_per_hour: (count.requests_at(now) / mean_hours).round() as u64,
        });
        loads.filter(|load| load.requests_per_hour > 0).collect()
    }
}

fn forget_least(counts: &mut HashMap<AccountId, DecayingCount>, now: Instant) {
    let mut requests: Vec<f64> = counts.values().map(|of| of.requests_at(now)).collect();
    let mut to_forget = requests.len() / FORGOTTEN_PARTS;
    let (_, bar, _) = requests.select_nth_unstable_by(to_forget, f64::total_cmp);
    let bar = *bar;
    counts.retain(|_, count| {
        let goes = to_forget > 0 && count.requests_at(now) <= bar;
        to_forget -= usize::from(goes);
        !goes
    });
}

/// Returns the bytes to charge for a response, including those charged for the records that were
/// scanned to build it.
pub(crate) fn answer_bytes(answer: &ShardAnswer) -> usize {
    match answer {
        ShardAnswer::Chunks(chunks) => chunks.iter().map(|chunk| chunk.bytes.len()).sum(),
        ShardAnswer::Signatures(all) => {
            let lens = all.iter().map(|(_, signature)| signature.len());
            lens.map(|len| len + RECORD_BYTES).sum()
        }
        ShardAnswer::Details(all) => {
            let lens = all.iter().map(|one| one.prefix.len() + one.detail.len());
            lens.map(|len| len + RECORD_BYTES).sum()
        }
        ShardAnswer::Index(entries) => entries.len() * RECORD_BYTES,
        ShardAnswer::Emails(emails) => {
            let details = emails.iter().filter_map(|email| email.detail.as_ref());
            let lens = details.map(|detail| detail.prefix.len() + detail.detail.len());
            lens.sum::<usize>() + emails.len() * RECORD_BYTES
        }
        _ => 0,
    }
}

impl StoreClient {
    /// Load that this process causes for each account, unordered.
    pub fn account_loads(&self) -> Vec<AccountLoad> {
        self.inner.loads.all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: ShardId = ShardId(1);

    fn rate(loads: &AccountLoadTracker, account: u64) -> Option<u64> {
        let all = loads.all();
        let of = all.iter().find(|load| load.account == AccountId(account));
        of.map(|load| load.requests_per_hour)
    }

    #[tokio::test(start_paused = true)]
    async fn a_steady_rate_is_measured_and_decays() {
        let loads = AccountLoadTracker::default();
        for _ in 0..3 * 3600 {
            loads.record_request(AccountId(1), HERE, 0);
            loads.record_request(AccountId(2), HERE, REQUEST_BYTES);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let (one, two) = (rate(&loads, 1).unwrap(), rate(&loads, 2).unwrap());
        assert!((3590..=3610).contains(&one), "{one}");
        assert!(two.abs_diff(2 * one) <= 1, "{one} {two}");
        tokio::time::advance(LOAD_HALF_LIFE).await;
        assert!(rate(&loads, 1).unwrap().abs_diff(one / 2) <= 1);
        tokio::time::advance(60 * LOAD_HALF_LIFE).await;
        assert_eq!(loads.all(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn the_load_of_an_account_does_not_depend_on_its_shard() {
        let loads = AccountLoadTracker::default();
        loads.record_bytes(AccountId(1), HERE, 100 * REQUEST_BYTES);
        let before = rate(&loads, 1).unwrap();
        loads.record_request(AccountId(1), ShardId(2), 0);
        assert!(rate(&loads, 1).unwrap() > before);
        assert_eq!(loads.all()[0].shard, ShardId(2));
    }

    #[tokio::test(start_paused = true)]
    async fn the_least_active_accounts_are_evicted_first() {
        let loads = AccountLoadTracker::default();
        for account in 0..2 * ACCOUNTS_MAX as u64 {
            loads.record_request(AccountId(account), HERE, 0);
            if account < 100 {
                loads.record_request(AccountId(account), HERE, 0);
            }
        }
        let count = loads.counts.lock().len();
        assert!((ACCOUNTS_MAX / 2..=ACCOUNTS_MAX).contains(&count), "{count}");
        assert!((0..100).all(|account| rate(&loads, account).is_some()));
    }

    #[tokio::test(start_paused = true)]
    async fn account_is_alone_once_the_others_are_quiet() {
        let (loads, span) = (AccountLoadTracker::default(), Duration::from_secs(1));
        let alone = || [1, 2].map(|id| loads.is_alone(AccountId(id), span));
        for id in [2, 1, 1, 1] {
            loads.record_request(AccountId(id), HERE, 0);
        }
        assert_eq!(alone(), [false, false]);
        tokio::time::advance(span).await;
        loads.record_request(AccountId(1), HERE, 0);
        assert_eq!(alone(), [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn request_of_a_peer_interrupts_the_quiet() {
        let (loads, span) = (AccountLoadTracker::default(), Duration::from_secs(1));
        assert!(loads.are_peers_quiet(span));
        loads.record_peer_request();
        assert!(!loads.are_peers_quiet(span));
        tokio::time::advance(span).await;
        assert!(loads.are_peers_quiet(span));
    }
}
