//! Cache of MTA-STS policies (RFC 8461 §3.3, §5.1). A cached policy stays valid until it expires,
//! even if it can no longer be fetched, so that an attacker who temporarily spoofs DNS cannot
//! disable it.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use mailrook_dns::{
    DnsName,
    https::HttpsError,
    resolve::{LookupError, QueryType, Resolve},
};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::Mutex as AsyncMutex;

use super::{MtaStsMode, MtaStsPolicy, MtaStsPolicyError, MtaStsPolicyFetcher, MtaStsRecord};
use crate::tls::MtaStsStatus;

/// Maximum number of cached domains. The least recently used are evicted first.
pub const DOMAINS_MAX: usize = 10_000;

/// Backoff after a failed fetch (RFC 8461 §3.3).
pub const FETCH_RETRY_DELAY: Duration = Duration::from_secs(300);

/// Age after which a policy is refreshed even if its ID is unchanged (RFC 8461 §10.2). To remove a
/// policy, an attacker must then impersonate the web server for the policy's entire lifetime, not
/// just when it expires.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(86_400);

/// Failure to get the current policy. A cached policy may still be valid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MtaStsError {
    /// The TXT record lookup failed.
    #[error("cannot look up the MTA-STS record: {0}")]
    Lookup(LookupError),
    /// The fetch failed (RFC 8460 §4.3.2.2: `sts-policy-fetch-error` or `sts-webpki-invalid`).
    #[error("cannot fetch the MTA-STS policy: {0}")]
    Fetch(HttpsError),
    /// The policy is malformed (RFC 8460 §4.3.2.2: `sts-policy-invalid`).
    #[error("the MTA-STS policy is not valid: {0}")]
    Invalid(MtaStsPolicyError),
}

/// Result of an MTA-STS lookup: the domain's policy, and any error for the TLS report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MtaStsLookupResult {
    /// Policy to apply.
    pub policy: Option<Arc<MtaStsPolicy>>,
    /// Error for the TLS report.
    pub error: Option<MtaStsError>,
}

/// Store through which policies outlive a process and reach other nodes.
pub trait MtaStsPolicyStore: Send + Sync {
    /// Returns a domain's policy; `None` if there is none, or the store is unavailable.
    fn load<'a>(&'a self, domain: &'a DnsName) -> BoxFuture<'a, Option<StoredPolicy>>;

    /// Replaces a domain's policy. Returns false if the store is unavailable.
    fn save<'a>(&'a self, domain: &'a DnsName, stored: StoredPolicy) -> BoxFuture<'a, bool>;
}

/// Policy in an [`MtaStsPolicyStore`].
pub struct StoredPolicy {
    /// ID from the TXT record.
    pub id: Box<str>,
    /// The policy.
    pub policy: Arc<MtaStsPolicy>,
    /// Time since it was fetched.
    pub age: Duration,
}

struct CachedPolicy {
    id: Box<str>,
    policy: Arc<MtaStsPolicy>,
    fetched_at: Instant,
    until: Instant,
}

#[derive(Default)]
struct DomainEntry {
    cached: Option<CachedPolicy>,
    /// Time from which to save the cached policy, if the store lacks it.
    save_at: Option<Instant>,
    last_failure: Option<(Instant, Box<str>, MtaStsError)>,
}

impl DomainEntry {
    /// Replaces the cached policy, unless it was fetched later.
    fn adopt(&mut self, StoredPolicy { id, policy, age }: StoredPolicy, now: Instant) {
        let fetched_at = now.checked_sub(age).unwrap_or(now);
        if self.cached.as_ref().is_none_or(|own| own.fetched_at < fetched_at) {
            let until = now + policy.max_age.saturating_sub(age);
            self.cached = Some(CachedPolicy { id, policy, fetched_at, until });
        }
    }
}

struct CacheSlot {
    last_used: Instant,
    entry: Arc<AsyncMutex<DomainEntry>>,
}

/// MTA-STS policies by domain.
pub struct MtaStsPolicyCache {
    resolver: Arc<dyn Resolve>,
    fetcher: Arc<dyn MtaStsPolicyFetcher>,
    store: Option<Arc<dyn MtaStsPolicyStore>>,
    domains: Mutex<HashMap<DnsName, CacheSlot>>,
}

/// Evaluates a domain's policy for one of its hosts.
pub fn mta_sts_status(policy: Option<&MtaStsPolicy>, host: &DnsName) -> MtaStsStatus {
    match policy {
        Some(policy) if policy.mode == MtaStsMode::Enforce => {
            MtaStsStatus::Enforce { matches: policy.matches(host) }
        }
        Some(policy) if policy.mode == MtaStsMode::Testing => {
            MtaStsStatus::Testing { matches: policy.matches(host) }
        }
        _ => MtaStsStatus::NoPolicy,
    }
}

impl MtaStsPolicyCache {
    /// Creates an empty cache.
    pub fn new(
        resolver: Arc<dyn Resolve>,
        fetcher: Arc<dyn MtaStsPolicyFetcher>,
    ) -> MtaStsPolicyCache {
        MtaStsPolicyCache { resolver, fetcher, store: None, domains: Mutex::default() }
    }

    /// Shares the policies through a store.
    #[must_use]
    pub fn with_store(mut self, store: Arc<dyn MtaStsPolicyStore>) -> MtaStsPolicyCache {
        self.store = Some(store);
        self
    }

    /// Returns the domain's policy, refetching it daily or when its TXT record has a new ID.
    pub async fn look_up_policy(&self, domain: &DnsName) -> MtaStsLookupResult {
        self.look_up_policy_at(domain, Instant::now()).await
    }

    async fn look_up_policy_at(&self, domain: &DnsName, now: Instant) -> MtaStsLookupResult {
        let Ok(name) = domain.with_prefix("_mta-sts") else {
            return MtaStsLookupResult::default();
        };
        // The store is asked even if there is no record, which an attacker may have suppressed.
        let stored = async { self.store.as_ref()?.load(domain).await };
        let (answer, stored) =
            futures::future::join(self.resolver.lookup(&name, QueryType::Txt), stored).await;
        let announced = match answer {
            Ok(answer) => Ok(MtaStsRecord::from_txt_records(answer.txt_records())),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(MtaStsError::Lookup(error)),
        };
        let id = match &announced {
            Ok(Some(record)) => Some(&*record.id),
            // Most domains have no policy, and get no entry.
            Ok(None) | Err(_) if stored.is_none() && !self.domains.lock().contains_key(domain) => {
                return MtaStsLookupResult { policy: None, error: announced.err() };
            }
            Ok(None) | Err(_) => None,
        };
        let entry = self.entry(domain, now);
        // Concurrent callers wait for the same fetch.
        let mut entry = entry.lock().await;
        if let Some(stored) = stored {
            entry.adopt(stored, now);
        }
        entry.cached.take_if(|cached| cached.until <= now);
        let fault = match id {
            Some(id) => self.refresh(&mut entry, domain, id, now).await,
            None => announced.err(),
        };
        self.save(&mut entry, domain, now).await;
        MtaStsLookupResult {
            policy: entry.cached.as_ref().map(|cached| Arc::clone(&cached.policy)),
            error: fault,
        }
    }

    async fn save(&self, entry: &mut DomainEntry, domain: &DnsName, now: Instant) {
        if let (Some(store), Some(cached)) = (&self.store, &entry.cached)
            && entry.save_at.is_some_and(|at| at <= now)
        {
            let stored = StoredPolicy {
                id: cached.id.clone(),
                policy: Arc::clone(&cached.policy),
                age: now.saturating_duration_since(cached.fetched_at),
            };
            let is_saved = store.save(domain, stored).await;
            entry.save_at = (!is_saved).then_some(now + FETCH_RETRY_DELAY);
        }
    }

    async fn refresh(
        &self,
        entry: &mut DomainEntry,
        domain: &DnsName,
        id: &str,
        now: Instant,
    ) -> Option<MtaStsError> {
        let is_fresh = |cached: &CachedPolicy| {
            let age = now.saturating_duration_since(cached.fetched_at);
            *cached.id == *id && age < REFRESH_INTERVAL
        };
        if entry.cached.as_ref().is_some_and(is_fresh) {
            return None;
        }
        if let Some((when, failed, fault)) = &entry.last_failure
            && **failed == *id
            && now.saturating_duration_since(*when) < FETCH_RETRY_DELAY
        {
            return Some(fault.clone());
        }
        let fetched = self.fetcher.fetch(domain).await.map_err(MtaStsError::Fetch);
        let policy =
            fetched.and_then(|body| MtaStsPolicy::parse(&body).map_err(MtaStsError::Invalid));
        match policy {
            Ok(policy) => {
                entry.last_failure = None;
                entry.save_at = Some(now);
                entry.cached = Some(CachedPolicy {
                    id: id.into(),
                    fetched_at: now,
                    until: now + policy.max_age,
                    policy: Arc::new(policy),
                });
                None
            }
            Err(error) => {
                tracing::info!(%domain, %error, "cannot refresh an MTA-STS policy: using the cached policy until it expires");
                entry.last_failure = Some((now, id.into(), error.clone()));
                Some(error)
            }
        }
    }

    fn entry(&self, domain: &DnsName, now: Instant) -> Arc<AsyncMutex<DomainEntry>> {
        let mut domains = self.domains.lock();
        if !domains.contains_key(domain) && domains.len() >= DOMAINS_MAX {
            // Evict a sixteenth of the entries at once, so that the scan for the oldest is rare.
            let mut ages: Vec<Instant> = domains.values().map(|slot| slot.last_used).collect();
            let (_, oldest, _) = ages.select_nth_unstable(DOMAINS_MAX / 16);
            let oldest = *oldest;
            domains.retain(|_, slot| slot.last_used > oldest);
        }
        let slot = domains
            .entry(domain.clone())
            .or_insert_with(|| CacheSlot { last_used: now, entry: Arc::default() });
        slot.last_used = now;
        Arc::clone(&slot.entry)
    }
}

#[cfg(test)]
mod tests;
