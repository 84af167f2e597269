//! Listings of the domains in use on this node, so that search-as-you-type does not list the
//! directory on every keystroke.
//!
//! A listing is refreshed on use once it is stale. Larger listings become stale later, so a node
//! reads at most 1,000 records a second for a domain, however many users type.

use std::{sync::Arc, time::Duration};

use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::{Cache, EvictionPolicy};
use mailrook_directory::display_name::DisplayNameCache;
use mailrook_shared_state::policies::PolicyCache;
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::Domain;
use parking_lot::Mutex;
use tokio::{sync::OwnedMutexGuard, time::Instant};

use crate::listing::{LdapLink, LdapLinks, Listing, index_links};

/// Age at which the listing of an empty domain becomes stale.
const DUE_AFTER_MIN: Duration = Duration::from_millis(500);

/// Time added to a listing's refresh interval for each account and alias in the domain.
const DUE_AFTER_PER_RECORD: Duration = Duration::from_millis(1);

/// Maximum age, in refresh intervals, at which a stale listing is still served during its refresh.
const STALE_FACTOR_MAX: u32 = 3;

/// Estimated memory of a cached principal.
const PRINCIPAL_BYTES: u64 = 300;

/// Time after which an unused listing is dropped.
const IDLE_MAX: Duration = Duration::from_secs(3_600);

/// Cache of listings by domain.
pub(crate) struct ListingCache {
    directory: Arc<dyn AccountDirectory>,
    names: DisplayNameCache,
    links: PolicyCache<LdapLink, LdapLinks>,
    domains: Cache<Domain, Arc<Slot>>,
}

#[derive(Default)]
struct Slot {
    /// Cached listing of the domain, and the time at which reading it finished.
    current: Mutex<Option<(Arc<Listing>, Instant)>>,
    /// Lock held while the listing is read, so that concurrent calls share one read.
    reading: Arc<tokio::sync::Mutex<()>>,
}

impl ListingCache {
    pub(crate) fn new(directory: Arc<dyn AccountDirectory>) -> ListingCache {
        let domains = Cache::builder()
            .max_capacity(MemoryShare::JmapPrincipals.bytes() / PRINCIPAL_BYTES)
            .max_entry_weight(MemoryShare::JmapPrincipals.entry_bytes_max() / PRINCIPAL_BYTES)
            .weigher(|_: &Domain, slot: &Arc<Slot>| slot.weight())
            // The default policy may refuse a new listing, which would then be read for each call.
            .eviction_policy(EvictionPolicy::Lru)
            .time_to_idle(IDLE_MAX);
        ListingCache {
            directory,
            names: DisplayNameCache::default(),
            links: PolicyCache::new(index_links),
            domains: domains.build(),
        }
    }

    pub(crate) async fn get(self: &Arc<Self>, domain: &Domain) -> Result<Arc<Listing>, StoreError> {
        let slot = self.domains.get_with(domain.clone(), Arc::default);
        let refresh = |turn| {
            // In a task, because clients abandon a request at the next keystroke.
            tokio::spawn(Arc::clone(self).refresh(domain.clone(), Arc::clone(&slot), turn))
        };
        if let Some(listing) = slot.within(STALE_FACTOR_MAX) {
            if slot.within(1).is_none()
                && let Ok(turn) = Arc::clone(&slot.reading).try_lock_owned()
            {
                drop(refresh(turn));
            }
            return Ok(listing);
        }
        let turn = Arc::clone(&slot.reading).lock_owned().await;
        let refreshed = refresh(turn).await;
        refreshed.map_err(|error| StoreError::Internal(error.to_string()))?
    }

    async fn refresh(
        self: Arc<Self>,
        domain: Domain,
        slot: Arc<Slot>,
        _turn: OwnedMutexGuard<()>,
    ) -> Result<Arc<Listing>, StoreError> {
        // The previous holder of the turn may have just read it.
        if let Some(listing) = slot.within(1) {
            return Ok(listing);
        }
        let names = self.names.get(&*self.directory).await?;
        let links = self.links.get(&*self.directory).await?;
        let listing = Arc::new(Listing::read(&*self.directory, &domain, &names, &links).await?);
        *slot.current.lock() = Some((Arc::clone(&listing), Instant::now()));
        // Only an insertion updates the weight.
        self.domains.insert(domain, slot);
        Ok(listing)
    }
}

impl Slot {
    /// Returns the listing if it is younger than `factor` times its refresh interval.
    fn within(&self, factor: u32) -> Option<Arc<Listing>> {
        let (listing, read_at) = self.current.lock().clone()?;
        let due_after = DUE_AFTER_MIN + DUE_AFTER_PER_RECORD * listing.records;
        (read_at.elapsed() < due_after * factor).then_some(listing)
    }

    fn weight(&self) -> u32 {
        let current = self.current.lock();
        let listed = current.as_ref().map_or(0, |(listing, _)| listing.principals.len());
        u32::try_from(listed + 1).unwrap_or(u32::MAX)
    }
}
