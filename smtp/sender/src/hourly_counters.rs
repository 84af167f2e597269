//! Cluster-wide counters of what each account has sent in the current hour.
//!
//! Counting needs no round trip: counts are kept in memory and added to the cluster's counters once
//! a second, and the response returns the total. If the counters are unreachable, each front end
//! continues with its local state. A front end that has not counted for an account lately reads the
//! total first.

use std::{collections::HashMap, sync::Arc, time::Duration};

use mailrook_shared_state::{Change, Codec, NotACounter, Table, table_ids};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_supervisor::supervise;
use mailrook_types::{AccountId, Timestamp};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// Interval at which local counts are added to the cluster's counters.
pub(crate) const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum age of a cached total. It exceeds the sync interval, so that a busy sender causes no
/// reads.
const TOTAL_AGE_MAX: Duration = Duration::from_secs(2);

/// Maximum time that a submission waits for a total to be read.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

const HOUR_MS: i64 = 3_600_000;

const RATES: Table<i64> = Table::new(table_ids::RATES, Codec::COUNTER).discarding_undecodable();

/// Quantity that is counted. The value is part of the counters' keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CountedUnit {
    /// Submitted messages.
    Messages = 1,
    /// Local and remote recipients of submitted messages.
    Recipients = 2,
    /// Recipients of the mail that the account's Sieve scripts send.
    ScriptRecipients = 3,
    /// Remote recipients of submitted messages, counted before the first delivery attempt.
    RemoteRecipients = 4,
    /// Remote recipients of submitted messages that failed permanently.
    Bounces = 5,
}

/// Name of one of an account's counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CounterName {
    /// Account whose sent mail is counted.
    pub account: AccountId,
    /// Counted quantity.
    pub unit: CountedUnit,
    /// Time of the last reset. A reset starts a new counter, so it takes effect on all front ends
    /// at once.
    pub reset_at: Option<Timestamp>,
}

/// This process's view of the hourly counters.
pub struct HourlyCounters {
    tables: Arc<dyn SharedTables>,
    clock: Box<dyn Fn() -> Timestamp + Send + Sync>,
    state: Mutex<State>,
    /// Lock held while local counts are added to the cluster's counters, so none is added twice.
    flushing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    counts: HashMap<CounterKey, HourlyCount>,
    /// True while the task that updates the cluster's counters runs.
    is_running: bool,
}

/// Key of a counter for one hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct CounterKey {
    name: CounterName,
    hour: i64,
}

/// Locally known value of a counter.
#[derive(Clone, Copy, Debug, Default)]
struct HourlyCount {
    /// Cluster-wide total at the last sync.
    in_cluster: u64,
    /// Local count since the last sync.
    not_synced: u64,
    /// Time of the last sync, or of the last attempt to read the total.
    synced_at: Option<Instant>,
}

impl CounterName {
    /// Creates the name of a counter that has no reset time.
    pub fn new(account: AccountId, unit: CountedUnit) -> CounterName {
        CounterName { account, unit, reset_at: None }
    }

    /// Reads the cluster's count for the current hour.
    pub async fn fetch(self, tables: &dyn SharedTables) -> Result<u64, StoreError> {
        let hour = hour_of(Timestamp::now());
        CounterKey { name: self, hour }.fetch(tables).await
    }
}

impl HourlyCounters {
    /// Creates counters without any counts from other front ends.
    pub fn new(tables: Arc<dyn SharedTables>) -> Arc<HourlyCounters> {
        HourlyCounters::with_clock(tables, Timestamp::now)
    }

    /// Creates counters that take the current hour from `clock`.
    pub fn with_clock(
        tables: Arc<dyn SharedTables>,
        clock: impl Fn() -> Timestamp + Send + Sync + 'static,
    ) -> Arc<HourlyCounters> {
        Arc::new(HourlyCounters {
            tables,
            clock: Box::new(clock),
            state: Mutex::default(),
            flushing: tokio::sync::Mutex::new(()),
        })
    }

    /// Adds to a counter.
    pub fn add(self: &Arc<Self>, name: CounterName, more: u64) {
        let mut state = self.state.lock();
        let key = self.current_key(name);
        state.counts.entry(key).or_default().not_synced += more;
        if !std::mem::replace(&mut state.is_running, true) {
            let counters = Arc::clone(self);
            let sync = move || Arc::clone(&counters).sync();
            tokio::spawn(supervise("sending-counters", sync));
        }
    }

    /// Returns this process's current view of the count.
    pub fn count(&self, name: CounterName) -> u64 {
        let state = self.state.lock();
        let count = state.counts.get(&self.current_key(name));
        count.map_or(0, |count| count.in_cluster + count.not_synced)
    }

    /// Reads the cluster's total, unless it is cached or a pending sync will return it.
    pub async fn refresh(&self, name: CounterName) {
        let key = self.current_key(name);
        let known = self.state.lock().counts.get(&key).copied();
        let known = known.unwrap_or_default();
        let is_recent = (known.synced_at).is_some_and(|at| at.elapsed() < TOTAL_AGE_MAX);
        if is_recent || known.not_synced > 0 {
            return;
        }
        let total = timeout(READ_TIMEOUT, key.fetch(&*self.tables)).await;
        let mut state = self.state.lock();
        let count = state.counts.entry(key).or_default();
        count.synced_at = Some(Instant::now());
        // Otherwise the total may include local counts, or belong to the next hour.
        if let Ok(Ok(total)) = total
            && count.not_synced == 0
            && key.hour == self.current_hour()
        {
            count.in_cluster = total.max(count.in_cluster);
        }
    }

    /// Adds the local counts to the cluster's counters, and learns their totals.
    pub(crate) async fn flush(&self) {
        let _flushing = self.flushing.lock().await;
        let pending = self.pending();
        if pending.is_empty() {
            return;
        }
        let changes: Vec<_> = (pending.iter()).map(|(key, more)| key.add(*more)).collect();
        match Change::apply_all(&*self.tables, changes).await {
            Ok(replies) => self.apply_totals(&pending, &replies),
            Err(error) => {
                tracing::debug!(%error, "cannot exchange sending counters with other front ends: limits count this front end only")
            }
        }
    }

    /// Flushes until no counts are pending.
    async fn sync(self: Arc<Self>) {
        loop {
            sleep(SYNC_INTERVAL).await;
            self.flush().await;
            let mut state = self.state.lock();
            if state.counts.values().all(|count| count.not_synced == 0) {
                state.is_running = false;
                return;
            }
        }
    }

    fn pending(&self) -> Vec<(CounterKey, u64)> {
        let mut state = self.state.lock();
        // Counters of past hours no longer limit anybody.
        let hour = self.current_hour();
        state.counts.retain(|key, _| key.hour >= hour);
        (state.counts.iter())
            .filter(|(_, count)| count.not_synced > 0)
            .map(|(key, count)| (*key, count.not_synced))
            .collect()
    }

    fn apply_totals(&self, sent: &[(CounterKey, u64)], replies: &[Result<i64, NotACounter>]) {
        let mut state = self.state.lock();
        for ((key, added), reply) in sent.iter().zip(replies) {
            if let (Some(count), Ok(total)) = (state.counts.get_mut(key), reply) {
                // The clock may have been set back, and the count restarted.
                count.not_synced = count.not_synced.saturating_sub(*added);
                count.in_cluster = u64::try_from(*total).unwrap_or_default();
                count.synced_at = Some(Instant::now());
            }
        }
    }

    fn current_key(&self, name: CounterName) -> CounterKey {
        let hour = self.current_hour();
        CounterKey { name, hour }
    }

    fn current_hour(&self) -> i64 {
        hour_of((self.clock)())
    }
}

impl CounterKey {
    async fn fetch(self, tables: &dyn SharedTables) -> Result<u64, StoreError> {
        let count = RATES.get(tables, &self.encode()).await?;
        Ok(count.map_or(0, i64::cast_unsigned))
    }

    fn encode(&self) -> Vec<u8> {
        let mut key = vec![self.name.unit as u8];
        key.extend_from_slice(&self.name.account.0.to_be_bytes());
        key.extend_from_slice(&self.hour.to_be_bytes());
        if let Some(reset_at) = self.name.reset_at {
            key.extend_from_slice(&reset_at.0.to_be_bytes());
        }
        key
    }

    fn add(&self, count: u64) -> Change<Result<i64, NotACounter>> {
        let delta = i64::try_from(count).unwrap_or(i64::MAX);
        // An hour longer than needed, as clocks differ.
        let expires = Timestamp((self.hour + 2) * HOUR_MS);
        RATES.add(&self.encode(), delta, Some(expires))
    }
}

fn hour_of(time: Timestamp) -> i64 {
    time.0 / HOUR_MS
}
