//! Lookups of the nodes' host names, with the last known addresses as a fallback (as in RFC 8767).
//!
//! Every connection attempt looks its name up again, so a new address is used at once. A lookup
//! outlives the attempts that wait for it. A stale address is safe, because peers authenticate.

use std::{collections::HashMap, io, net::SocketAddr, sync::Arc, time::Duration};

use mailrook_types::ProcessLocal;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// Time to wait for a lookup if an address is known; shorter than a direct connection's head start
/// over a relay.
const STALE_AFTER: Duration = Duration::from_millis(150);

/// Time to wait otherwise. By default, glibc tries three name servers twice, for 5 seconds each.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Time after which an unfinished lookup no longer prevents another. A container engine may leave
/// queries unanswered while a container is recreated, and answer later ones at once.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Maximum number of addresses tried per name.
const ADDRESSES_MAX: usize = 8;

/// Number of names at which the cache is emptied; more than the largest cluster has.
const NAMES_MAX: usize = 8_192;

/// Last known addresses, by `host:port`.
#[derive(Default)]
pub struct AddressCache(Mutex<HashMap<String, Arc<Mutex<CachedName>>>>);

#[derive(Default)]
struct CachedName {
    addresses: Vec<SocketAddr>,
    /// Start and result of the latest lookup, whose task holds the sender until it ends.
    lookup: Option<(Instant, watch::Receiver<Result<(), LookupFailure>>)>,
}

/// Addresses of a name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Resolution {
    pub(crate) addresses: Vec<SocketAddr>,
    /// Failure of the current lookup, if the addresses are from an earlier one.
    pub(crate) stale_because: Option<ResolveError>,
}

/// Failure to resolve a name.
#[derive(Debug, PartialEq, Eq, Error)]
#[error("looking up {name}: {cause}")]
pub(crate) struct ResolveError {
    name: String,
    cause: LookupFailure,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
enum LookupFailure {
    #[error("no response from DNS")]
    Timeout,
    #[error("{0}")]
    Resolver(String),
}

impl AddressCache {
    /// Returns the cache of this process's connections.
    pub fn global() -> &'static AddressCache {
        static CACHE: ProcessLocal<AddressCache> = ProcessLocal::new(AddressCache::default);
        &CACHE
    }

    /// Returns the last known addresses of a name; none for an IP address.
    pub fn known(&self, name: &str) -> Vec<SocketAddr> {
        let entry = self.0.lock().get(name).cloned();
        entry.map_or_else(Vec::new, |entry| entry.lock().addresses.clone())
    }

    /// Adds the addresses that an earlier process saved, unless newer ones are known.
    pub fn restore(&self, name: &str, addresses: Vec<SocketAddr>) {
        let entry = self.entry(name);
        let mut cached = entry.lock();
        if cached.addresses.is_empty() {
            cached.addresses = addresses;
        }
    }

    /// Resolves `name`. Runs `lookup` unless a recent one for that name is in progress.
    pub(crate) async fn resolve(
        &self,
        name: &str,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> Result<Resolution, ResolveError> {
        if let Ok(address) = name.parse::<SocketAddr>() {
            return Ok(Resolution { addresses: vec![address], stale_because: None });
        }
        let entry = self.entry(name);
        let is_known = !entry.lock().addresses.is_empty();
        let limit = if is_known { STALE_AFTER } else { LOOKUP_TIMEOUT };
        let mut result = start_lookup(&entry, lookup);
        // On a timeout, the channel still holds its initial error.
        let _ = timeout(limit, result.changed()).await;
        let failure = result.borrow().clone().err();
        let addresses = entry.lock().addresses.clone();
        match failure.map(|cause| ResolveError { name: name.to_owned(), cause }) {
            Some(cause) if addresses.is_empty() => Err(cause),
            stale_because => Ok(Resolution { addresses, stale_because }),
        }
    }

    fn entry(&self, name: &str) -> Arc<Mutex<CachedName>> {
        let mut names = self.0.lock();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        Arc::clone(names.entry(name.to_owned()).or_default())
    }
}

fn start_lookup(
    entry: &Arc<Mutex<CachedName>>,
    lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
) -> watch::Receiver<Result<(), LookupFailure>> {
    let mut cached = entry.lock();
    if let Some((started, running)) = &cached.lookup
        && started.elapsed() < RETRY_AFTER
        && matches!(running.has_changed(), Ok(false))
    {
        return running.clone();
    }
    let (sender, result) = watch::channel(Err(LookupFailure::Timeout));
    cached.lookup = Some((Instant::now(), result.clone()));
    let entry = Arc::clone(entry);
    tokio::spawn(async move {
        let outcome = match lookup.await {
            Ok(mut addresses) => {
                addresses.truncate(ADDRESSES_MAX);
                entry.lock().addresses = addresses;
                Ok(())
            }
            Err(error) => Err(LookupFailure::Resolver(error.to_string())),
        };
        // Nobody may be waiting any more.
        let _ = sender.send(outcome);
    });
    result
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const NAME: &str = "mail2.test:7424";

    fn at(host: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, host], 7424))]
    }

    /// Resolves the name through a name server that responds with `host` after a delay.
    async fn resolve(cache: &AddressCache, delay_s: u64, host: u8) -> Vec<SocketAddr> {
        let lookup = async move {
            sleep(Duration::from_secs(delay_s)).await;
            Ok(at(host))
        };
        cache.resolve(NAME, lookup).await.unwrap().addresses
    }

    #[tokio::test(start_paused = true)]
    async fn first_lookup_outlasts_silent_name_servers() {
        for delay_s in [5, 10, 25] {
            assert_eq!(resolve(&AddressCache::default(), delay_s, 1).await, at(1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn last_known_address_is_used_until_the_lookup_finishes() {
        let cache = AddressCache::default();
        assert_eq!(resolve(&cache, 0, 1).await, at(1));
        assert_eq!(resolve(&cache, 5, 2).await, at(1));
        // No second lookup starts meanwhile.
        assert_eq!(resolve(&cache, 0, 3).await, at(1));
        sleep(Duration::from_secs(5)).await;
        assert_eq!(cache.known(NAME), at(2));
        assert_eq!(resolve(&cache, 0, 4).await, at(4));
    }

    #[tokio::test(start_paused = true)]
    async fn unanswered_lookup_does_not_hide_a_new_address() {
        let cache = AddressCache::default();
        cache.restore(NAME, at(1));
        assert_eq!(resolve(&cache, 14, 2).await, at(1));
        sleep(RETRY_AFTER).await;
        assert_eq!(resolve(&cache, 0, 2).await, at(2));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_lookup_keeps_the_address() {
        let cache = AddressCache::default();
        let failing = || std::future::ready(Err(io::Error::other("SERVFAIL")));
        let cause = cache.resolve(NAME, failing()).await.unwrap_err();
        cache.restore(NAME, at(1));
        let stale = cache.resolve(NAME, failing()).await.unwrap();
        assert_eq!((stale.addresses, stale.stale_because), (at(1), Some(cause)));
    }
}
