//! Hit counts of rules, in a cluster-wide table.
//!
//! Hits are counted in memory and written in batches, so a node that dies loses its last second.
//! The table has two entries for each rule that has been applied: the count, and the time of the
//! last hit.

use std::{collections::HashMap, mem, sync::Arc, time::Duration};

use mailrook_shared_state::{Change, Codec, Table, table_ids::RULE_HITS};
use mailrook_store_api::{SharedTables, StoreError, meta::POLICIES_MAX};
use mailrook_supervisor::catch_panic;
use mailrook_types::Timestamp;
use parking_lot::Mutex;

/// Delay before hits are written.
const FLUSH_DELAY: Duration = Duration::from_secs(1);

/// Time after the last hit at which the entries expire. Expiry cleans up after rules that were
/// deleted together with their domain or account.
const RETENTION: Duration = Duration::from_secs(2 * 365 * 86_400);

/// Counts, and times in milliseconds.
const HITS: Table<i64> = Table::new(RULE_HITS, Codec::COUNTER);

const COUNT_TAG: u8 = b'c';
const LAST_TAG: u8 = b't';

/// Hit statistics of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hits {
    /// Number of times that the rule was applied.
    pub count: u64,
    /// Time at which the rule was last applied.
    pub last: Option<Timestamp>,
}

/// Counts rule hits in this process.
pub struct HitCounter {
    tables: Arc<dyn SharedTables>,
    /// Unwritten count and last hit by rule id. A write is scheduled whenever this is not empty.
    pending: Mutex<HashMap<String, (i64, Timestamp)>>,
}

impl HitCounter {
    /// Creates a counter that writes to `tables`.
    pub fn new(tables: Arc<dyn SharedTables>) -> Arc<HitCounter> {
        Arc::new(HitCounter { tables, pending: Mutex::default() })
    }

    /// Counts a hit of the rule `id`, without waiting.
    pub fn count(self: &Arc<Self>, id: &str, now: Timestamp) {
        let mut pending = self.pending.lock();
        if pending.is_empty() {
            tokio::spawn(catch_panic("rule-hits", Arc::clone(self).flush()));
        }
        let (count, last) = pending.entry(id.to_owned()).or_default();
        *count += 1;
        *last = now;
    }

    async fn flush(self: Arc<Self>) {
        tokio::time::sleep(FLUSH_DELAY).await;
        let pending = mem::take(&mut *self.pending.lock());
        let mut changes = Vec::with_capacity(2 * pending.len());
        for (id, (delta, last)) in pending {
            let expires = Some(last.saturating_add(RETENTION));
            changes.push(HITS.add(&key(COUNT_TAG, &id), delta, expires).ignore_result());
            changes.push(HITS.put(&key(LAST_TAG, &id), &last.0, expires));
        }
        // A retry could count twice.
        if let Err(error) = Change::apply_all(&*self.tables, changes).await {
            tracing::warn!(%error, "cannot store the hit counts of rules: some hits are not counted");
        }
    }
}

/// Reads the hits of all rules, by id.
pub async fn read_hits(tables: &dyn SharedTables) -> Result<HashMap<String, Hits>, StoreError> {
    // Two entries for each rule, and as many for deleted rules.
    let limit = u32::try_from(4 * POLICIES_MAX).unwrap_or(u32::MAX);
    let mut all: HashMap<String, Hits> = HashMap::new();
    for (key, value) in HITS.scan(tables, &[], limit).await?.rows {
        let Some((tag, id)) = key.split_first() else {
            continue;
        };
        let id = String::from_utf8_lossy(id).into_owned();
        let hits = all.entry(id).or_default();
        match *tag {
            COUNT_TAG => hits.count = value.cast_unsigned(),
            _ => hits.last = Some(Timestamp(value)),
        }
    }
    Ok(all)
}

/// Deletes the hits of rules that were removed.
pub async fn forget_hits(tables: &dyn SharedTables, ids: &[String]) -> Result<(), StoreError> {
    let keys = (ids.iter()).flat_map(|id| [key(COUNT_TAG, id), key(LAST_TAG, id)]);
    let changes = keys.map(|key| HITS.delete(&key)).collect();
    Change::apply_all(tables, changes).await.map(drop)
}

fn key(tag: u8, id: &str) -> Vec<u8> {
    [&[tag], id.as_bytes()].concat()
}
