//! Size-bounded cache of lookup results. It also caches negative answers (RFC 2308) and, briefly,
//! failures (RFC 9520), so that a full queue does not query a dead server once per message.

use std::time::Duration;

use mailrook_cache::Cache;

use super::{LookupError, LookupResult, QueryType, RecordData};
use crate::DnsName;

/// Maximum TTL of a negative answer (RFC 2308 §5: one to three hours).
pub const NEGATIVE_TTL_MAX: Duration = Duration::from_secs(3_600);

/// TTL of a negative answer without an SOA record (RFC 2308 §5); just long enough to absorb a burst
/// of queries.
pub const NEGATIVE_TTL_MIN: Duration = Duration::from_secs(1);

/// Maximum TTL of a positive answer; limits the effect of a zone error to a day.
pub const POSITIVE_TTL_MAX: Duration = Duration::from_secs(86_400);

/// TTL of a failed or bogus lookup (RFC 9520 §3.2: 1 second to 5 minutes).
pub const FAILURE_TTL: Duration = Duration::from_secs(5);

/// Minimum size charged per entry, for key and bookkeeping. Makes the byte limit also bound the
/// number of entries.
pub const ENTRY_BYTES_MIN: u32 = 512;

/// Size of a record without its variable part.
const RECORD_BYTES: usize = size_of::<RecordData>();

type CacheKey = (DnsName, QueryType);

#[derive(Clone)]
struct CachedLookup {
    lookup: LookupResult,
    ttl: Duration,
}

/// Lookup results by name and type.
pub(super) struct AnswerCache {
    entries: Cache<CacheKey, CachedLookup>,
}

impl AnswerCache {
    pub(super) fn new(bytes_max: u64) -> AnswerCache {
        let entries = Cache::builder()
            .max_capacity(bytes_max)
            .weigher(weight)
            .expire_after(|entry: &CachedLookup| entry.ttl)
            .build();
        AnswerCache { entries }
    }

    pub(super) fn get(&self, name: &DnsName, kind: QueryType) -> Option<LookupResult> {
        let entry = self.entries.get(&(name.clone(), kind))?;
        Some(entry.lookup)
    }

    /// Caches a result for its TTL. `negative` is the zone's TTL for negative answers.
    pub(super) fn put(
        &self,
        name: &DnsName,
        kind: QueryType,
        lookup: &LookupResult,
        negative: Option<Duration>,
    ) {
        let holds = match lookup {
            Ok(answer) => answer.ttl.min(POSITIVE_TTL_MAX),
            Err(error) if error.is_not_found() => {
                negative.unwrap_or_default().clamp(NEGATIVE_TTL_MIN, NEGATIVE_TTL_MAX)
            }
            Err(_) => FAILURE_TTL,
        };
        if !holds.is_zero() {
            let lookup = lookup.clone();
            self.entries.insert((name.clone(), kind), CachedLookup { lookup, ttl: holds });
        }
    }

    pub(super) fn clear(&self) {
        self.entries.invalidate_all();
    }

    #[cfg(test)]
    fn settle(&self) -> (u64, u64) {
        self.entries.run_pending_tasks();
        (self.entries.entry_count(), self.entries.weighted_size())
    }
}

fn weight((name, _): &CacheKey, entry: &CachedLookup) -> u32 {
    let data = match &entry.lookup {
        Ok(answer) => answer.records.iter().map(record_bytes).sum(),
        Err(LookupError::Unavailable(why)) => why.len(),
        Err(_) => 0,
    };
    let bytes = u32::try_from(name.as_str().len() + data).unwrap_or(u32::MAX);
    bytes.saturating_add(ENTRY_BYTES_MIN)
}

fn record_bytes(data: &RecordData) -> usize {
    let own = match data {
        RecordData::A(_) | RecordData::Aaaa(_) => 0,
        RecordData::Mx(mx) => mx.exchange.as_str().len(),
        RecordData::Srv(record) => record.target.as_str().len(),
        RecordData::Txt(text) => text.len(),
        RecordData::Tlsa(record) => record.data.len(),
        RecordData::Ptr(name) | RecordData::Cname(name) => name.as_str().len(),
    };
    RECORD_BYTES + own
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{
        super::{DnsAnswer, DnssecStatus},
        *,
    };

    #[test]
    fn what_is_kept_is_bounded_by_bytes_and_so_by_entries() {
        let cache = AnswerCache::new(64 << 10);
        for i in 0..500 {
            let name = DnsName::parse(&format!("n{i}.test")).unwrap();
            let answer = DnsAnswer {
                records: vec![RecordData::Txt(vec![b'x'; 1_000].into())],
                canonical_name: name.clone(),
                security: DnssecStatus::Insecure,
                ttl: Duration::from_secs(60),
            };
            cache.put(&name, QueryType::Txt, &Ok(Arc::new(answer)), None);
        }
        let (entries, bytes) = cache.settle();
        assert!((1..=(64 << 10) / 1_500).contains(&entries), "{entries}");
        assert!(bytes <= 64 << 10);
    }

    #[test]
    fn an_answer_that_holds_for_no_time_is_not_kept() {
        let cache = AnswerCache::new(64 << 10);
        let name = DnsName::parse("a.test").unwrap();
        let answer = |ttl| {
            Ok(Arc::new(DnsAnswer {
                records: Vec::new(),
                canonical_name: name.clone(),
                security: DnssecStatus::Insecure,
                ttl,
            }))
        };
        cache.put(&name, QueryType::A, &answer(Duration::ZERO), None);
        assert!(cache.get(&name, QueryType::A).is_none());
        cache.put(&name, QueryType::A, &answer(Duration::from_secs(9)), None);
        assert!(cache.get(&name, QueryType::A).is_some());
    }
}
