//! Reputation of domains and networks, from the verdicts on their earlier mail.
//!
//! Each filtered message counts as ham or spam for its [`ReputationSubject`]s, unless only the
//! classifier found it to be spam. The counts are kept in the table [`REPUTATION`], one entry per subject
//! and week, and decay: the last three weeks have weights 4, 2 and 1. Each entry packs both counts
//! into one counter, so that front ends can increment it without reading it.
//!
//! A front end flushes its counts in one call every [`SYNC_DELAY`], and caches reads for
//! [`CACHE_LIFETIME`], so a verdict reaches the other front ends within the sum of the two. If a
//! front end dies, its unflushed counts are lost, which is harmless.

use std::{
    collections::{BTreeMap, HashMap},
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{join_all, try_join_all};
use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_shared_state::{Change, Codec, Edit, Table, table_ids::REPUTATION};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_supervisor::catch_panic;
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::reputation_subject::{ReputationSubject, table_key};

/// Packed [`WeekCounts`].
const COUNTS: Table<i64> = Table::new(REPUTATION, Codec::COUNTER).discarding_undecodable();

/// Delay before new reputation counts are flushed to the cluster-wide table.
pub const SYNC_DELAY: Duration = Duration::from_secs(10);

/// Time for which a reputation is cached.
pub const CACHE_LIFETIME: Duration = Duration::from_secs(60);

/// Timeout for a reputation lookup, after which the message is scored without it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Estimated memory of a cache entry.
const CACHED_SUBJECT_BYTES: u64 = 256;

/// Maximum number of domains and networks with unflushed counts; further ones are not counted. A
/// front end sees at most a few thousand per second.
const PENDING_SUBJECTS_MAX: usize = 50_000;

/// Maximum entries updated per call.
const SYNC_BATCH_MAX: usize = 1_000;

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// Weights of the last three weeks' message counts, current week first.
const WEIGHTS: [u32; 3] = [4, 2, 1];

/// Minimum weighted message count for a reputation to be used: five messages this week, or ten last
/// week. Postgrey likewise stops delaying a client after five.
const KNOWN_WEIGHT_MIN: u32 = 5 * WEIGHTS[0];

/// Reputation of a domain or network: its ham and spam counts, weighted by [`WEIGHTS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReputationRecord {
    /// Number of ham messages.
    pub good: u32,
    /// Number of spam messages.
    pub junk: u32,
}

impl ReputationRecord {
    fn is_known(self) -> bool {
        self.good.saturating_add(self.junk) >= KNOWN_WEIGHT_MIN
    }

    /// True if at most a tenth of the mail was spam.
    pub fn is_good(self) -> bool {
        self.is_known() && self.junk <= self.good / 9
    }

    /// True if more than half of the mail was spam.
    pub fn is_bad(self) -> bool {
        self.is_known() && self.junk > self.good
    }
}

/// One user's verdicts against the filter's, for one domain or network and one week.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Correction {
    pub(crate) reports: u32,
    pub(crate) rescues: u32,
}

impl Correction {
    /// A user's first verdict counts twice, because it must outweigh the filter's own count. All
    /// together count for at most four messages, which is too few for a reputation.
    fn counts(self) -> WeekCounts {
        let weigh = |verdicts: u32| match verdicts {
            0 => 0,
            _ => verdicts.clamp(2, 4),
        };
        WeekCounts { good: weigh(self.rescues), junk: weigh(self.reports) }
    }
}

/// Store for the reputation of domains and networks.
pub struct ReputationStore {
    shared: Arc<dyn SharedTables>,
    known: Cache<ReputationSubject, ReputationRecord>,
    pending: Mutex<HashMap<ReputationSubject, WeekCounts>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct WeekCounts {
    good: u32,
    junk: u32,
}

impl WeekCounts {
    /// Packs the ham and spam counts into one number, with spam in the upper half.
    fn packed(self) -> i64 {
        i64::from(self.good) | i64::from(self.junk) << 32
    }

    fn unpacked(packed: i64) -> WeekCounts {
        let packed = packed.cast_unsigned();
        WeekCounts {
            good: u32::try_from(packed & u64::from(u32::MAX)).unwrap_or(u32::MAX),
            junk: u32::try_from(packed >> 32).unwrap_or(u32::MAX),
        }
    }
}

impl ReputationStore {
    /// Creates a reputation store backed by the cluster-wide tables.
    pub fn new(shared: Arc<dyn SharedTables>) -> Arc<ReputationStore> {
        Arc::new(ReputationStore {
            shared,
            known: Cache::builder()
                .max_capacity(cache_bytes() / CACHED_SUBJECT_BYTES)
                .time_to_live(CACHE_LIFETIME)
                .build(),
            pending: Mutex::default(),
        })
    }

    /// Looks up the reputation of a domain or network.
    ///
    /// # Errors
    /// Fails if the cluster-wide tables are unreachable.
    pub async fn lookup(&self, origin: &ReputationSubject) -> Result<ReputationRecord, StoreError> {
        if let Some(known) = self.known.get(origin) {
            return Ok(known);
        }
        let read = timeout(LOOKUP_TIMEOUT, self.read(origin)).await;
        let record = read.unwrap_or_else(|_| {
            let text = "the reputation lookup timed out";
            Err(StoreError::Unavailable(text.to_owned()))
        })?;
        self.known.insert(origin.clone(), record);
        Ok(record)
    }

    async fn read(&self, origin: &ReputationSubject) -> Result<ReputationRecord, StoreError> {
        let week = week_of(Timestamp::now());
        let weeks = (0..).zip(WEIGHTS).map(|(ago, weight)| async move {
            let packed = COUNTS.get(&*self.shared, &key(origin, week - ago)).await?;
            Ok::<_, StoreError>((WeekCounts::unpacked(packed.unwrap_or(0)), weight))
        });
        let mut record = ReputationRecord::default();
        for (count, weight) in try_join_all(weeks).await? {
            let weigh = |count: u32| count.saturating_mul(weight);
            record.good = record.good.saturating_add(weigh(count.good));
            record.junk = record.junk.saturating_add(weigh(count.junk));
        }
        Ok(record)
    }

    /// Counts a message as ham or spam for these domains and networks.
    pub fn record_message(
        self: &Arc<ReputationStore>,
        origins: impl IntoIterator<Item = ReputationSubject>,
        is_junk: bool,
    ) {
        let mut untold = self.pending.lock();
        let was_empty = untold.is_empty();
        for origin in origins {
            if untold.len() >= PENDING_SUBJECTS_MAX && !untold.contains_key(&origin) {
                continue;
            }
            let count = untold.entry(origin).or_default();
            let of_its_kind = if is_junk { &mut count.junk } else { &mut count.good };
            *of_its_kind = of_its_kind.saturating_add(1);
        }
        if was_empty && !untold.is_empty() {
            let reputation = Arc::clone(self);
            tokio::spawn(async move {
                sleep(SYNC_DELAY).await;
                catch_panic("reputation-sync", reputation.sync()).await;
            });
        }
    }

    /// Replaces a user's corrections, which are given by the keys of their counters, and drops the
    /// cached reputation of `subjects`.
    pub(crate) async fn correct(
        &self,
        before: &BTreeMap<[u8; 16], Correction>,
        after: &BTreeMap<[u8; 16], Correction>,
        subjects: &[ReputationSubject],
    ) {
        let mut keys = before.clone();
        keys.extend(after);
        let mut updates = Vec::new();
        for key in keys.into_keys() {
            let [old, new] =
                [before, after].map(|all| all.get(&key).copied().unwrap_or_default().counts());
            if old != new {
                updates.push(self.replace_counts(key, old, new));
            }
        }
        join_all(updates).await;
        for subject in subjects {
            self.known.invalidate(subject);
        }
    }

    /// Reads before it writes, because a subtraction would wrap if the addition was lost or has expired.
    async fn replace_counts(&self, key: [u8; 16], old: WeekCounts, new: WeekCounts) {
        let expires = Timestamp::now().saturating_add(WEEK * 3);
        let edit = |packed: Option<i64>| {
            let mut counts = WeekCounts::unpacked(packed.unwrap_or(0));
            counts.good = counts.good.saturating_sub(old.good).saturating_add(new.good);
            counts.junk = counts.junk.saturating_sub(old.junk).saturating_add(new.junk);
            (Edit::Put(counts.packed(), Some(expires)), ())
        };
        if let Err(error) = COUNTS.update(&*self.shared, &key, edit).await {
            tracing::debug!(%error, "cannot correct a reputation");
        }
    }

    /// Flushes the pending reputation counts to the cluster-wide table.
    pub async fn sync(&self) {
        let (begun, now) = (Instant::now(), Timestamp::now());
        let untold = mem::take(&mut *self.pending.lock());
        let week = week_of(now);
        // Keep the entry as long as it has a weight.
        let expires = now.saturating_add(WEEK * 3);
        let add = |(origin, count): &(&ReputationSubject, &WeekCounts)| {
            COUNTS.add(&key(origin, week), count.packed(), Some(expires))
        };
        for some in Vec::from_iter(&untold).chunks(SYNC_BATCH_MAX) {
            let changes = some.iter().map(add).collect();
            if let Err(error) = Change::apply_all(&*self.shared, changes).await {
                // Some counts may have been added. Losing the rest is better than adding any twice.
                tracing::debug!(%error, origins = some.len(), "cannot store reputation counts");
            }
        }
        for origin in untold.keys() {
            self.known.invalidate(origin);
        }
        tracing::trace!(origins = untold.len(), elapsed = ?begun.elapsed(), "stored reputation counts");
    }
}

/// Memory for each of the caches of reputations, users' histories and their contacts.
pub(crate) fn cache_bytes() -> u64 {
    MemoryShare::Reputation.bytes() / 3
}

/// Returns the key of this week's counter.
pub(crate) fn current_key(origin: &ReputationSubject) -> [u8; 16] {
    key(origin, week_of(Timestamp::now()))
}

fn week_of(now: Timestamp) -> i64 {
    now.as_secs() / 604_800
}

fn key(origin: &ReputationSubject, week: i64) -> [u8; 16] {
    let state = [origin.to_key_text(), week.to_string()];
    table_key("mailrook reputation 1", &[&state[0], &state[1]])
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    fn origin(text: &str) -> ReputationSubject {
        ReputationSubject::Domain(mailrook_dns::DnsName::parse(text).unwrap())
    }

    #[test]
    fn both_counts_fit_one_counter() {
        for (good, junk) in [(0, 0), (7, 0), (0, 7), (u32::MAX, 5)] {
            let count = WeekCounts { good, junk };
            let stored = COUNTS.decode(Some(&count.packed().to_le_bytes()));
            assert_eq!(stored.unwrap().map(WeekCounts::unpacked), Some(count));
        }
        assert_eq!(COUNTS.decode(Some(b"short")).unwrap(), None);
    }

    #[test]
    fn few_messages_make_no_reputation() {
        let of = |good, junk| {
            let record = ReputationRecord { good, junk };
            (record.is_good(), record.is_bad())
        };
        assert_eq!(of(19, 0), (false, false));
        assert_eq!(of(20, 0), (true, false));
        assert_eq!(of(20, 3), (false, false));
        assert_eq!(of(36, 4), (true, false));
        assert_eq!(of(8, 12), (false, true));
    }

    #[tokio::test]
    async fn what_one_front_end_learns_another_knows() {
        let twin = MemoryCluster::new();
        let [first, second] =
            [0, 1].map(|_| ReputationStore::new(Arc::new(twin.connect_process())));
        for n in 0..6 {
            let of = if n % 2 == 0 { &first } else { &second };
            of.record_message([origin("a.test")], false);
            of.record_message([origin("b.test")], true);
        }
        first.sync().await;
        second.sync().await;
        let third = ReputationStore::new(Arc::new(twin.connect_process()));
        let a = third.lookup(&origin("a.test")).await.unwrap();
        assert_eq!(a, ReputationRecord { good: 24, junk: 0 });
        assert!(third.lookup(&origin("b.test")).await.unwrap().is_bad());
        let nobody = third.lookup(&origin("c.test")).await.unwrap();
        assert!(!nobody.is_good() && !nobody.is_bad());
        // The cache does not read it again for a while.
        twin.set_reachable(false);
        assert!(third.lookup(&origin("a.test")).await.unwrap().is_good());
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_told_by_itself() {
        let twin = MemoryCluster::new();
        let reputation = ReputationStore::new(Arc::new(twin.clone()));
        for _ in 0..5 {
            reputation.record_message([origin("a.test")], false);
        }
        sleep(SYNC_DELAY + Duration::from_secs(1)).await;
        assert!(reputation.lookup(&origin("a.test")).await.unwrap().is_good());
    }
}
