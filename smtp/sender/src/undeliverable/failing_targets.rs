//! Cluster-wide list of the addresses whose mail is deferred while the undeliverable store is full.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_directory::subaddress::subaddress_owner;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{Address, RecipientDelimiters};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

/// Set only while the store is full.
const FULL_STORE: Setting<'static, FullStore> =
    Setting::new("undeliverable-full", Codec::VERSIONED);

/// Maximum failing addresses: 48 KB of digests, within the 64 KiB of a setting. An address that is
/// left out joins the list once it has more mail than another.
pub(super) const TARGETS_MAX: usize = 6_000;

/// Number of addresses that `status` names.
const NAMED_MAX: usize = 3;

/// Time for which a server reuses the list.
pub(super) const REUSED_FOR: Duration = Duration::from_secs(5);

/// Timeout for reading the list, so that a slow directory does not hold up RCPT.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

type AddressDigest = [u8; 8];

/// Addresses with undeliverable mail, while there is more of it than the limit allows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullStore {
    /// The few addresses with the most undeliverable mail.
    pub largest: Vec<Address>,
    /// Sorted digests of the addresses.
    digests: Vec<AddressDigest>,
}

impl FullStore {
    /// Reads the current state; `None` if the store has room.
    ///
    /// # Errors
    /// The directory cannot be reached.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<Option<FullStore>, StoreError> {
        FULL_STORE.get(directory).await
    }

    /// Number of addresses whose mail is deferred.
    pub fn address_count(&self) -> usize {
        self.digests.len()
    }

    /// Selects the addresses with the most bytes. An address may occur several times.
    pub(super) fn new<'a>(held: impl Iterator<Item = (&'a Address, u64)>) -> FullStore {
        let mut totals: BTreeMap<AddressDigest, (&Address, u64)> = BTreeMap::new();
        for (address, bytes) in held {
            totals.entry(digest(address)).or_insert((address, 0)).1 += bytes;
        }
        let mut ranked: Vec<_> = totals.into_iter().collect();
        ranked.sort_by_key(|(_, (_, bytes))| Reverse(*bytes));
        ranked.truncate(TARGETS_MAX);
        let named = ranked.iter().take(NAMED_MAX);
        let largest = named.map(|(_, (address, _))| (*address).clone()).collect();
        let mut digests: Vec<_> = ranked.into_iter().map(|(digest, _)| digest).collect();
        digests.sort_unstable();
        FullStore { largest, digests }
    }

    /// Stores the state, unless it is unchanged.
    pub(super) async fn publish(
        directory: &dyn AccountDirectory,
        full: Option<FullStore>,
    ) -> Result<(), StoreError> {
        let replace = |_| Ok::<_, StoreError>(full.clone());
        FULL_STORE.update(directory, replace).await.map(drop)
    }
}

/// A server's cache of the addresses whose mail is deferred. Clones share the cache.
#[derive(Clone)]
pub struct FailingTargets {
    directory: Arc<dyn AccountDirectory>,
    cache: Arc<Mutex<Cache>>,
}

#[derive(Default)]
struct Cache {
    digests: Vec<AddressDigest>,
    /// Start of the last read.
    read_at: Option<Instant>,
}

impl FailingTargets {
    /// Creates an empty cache, which the first lookup fills.
    pub fn new(directory: Arc<dyn AccountDirectory>) -> FailingTargets {
        FailingTargets { directory, cache: Arc::default() }
    }

    /// True if new mail for the address must be deferred. Ignores case and the subaddress. If the
    /// list cannot be read, the last one applies.
    pub async fn contains(&self, address: &Address) -> bool {
        if self.claim_refresh() {
            // Boxed to keep the future of RCPT small.
            Box::pin(self.refresh()).await;
        }
        if self.cache.lock().digests.is_empty() {
            return false;
        }
        if self.is_listed(address) {
            return true;
        }
        let owner =
            Box::pin(timeout(READ_TIMEOUT, subaddress_owner(&*self.directory, address))).await;
        matches!(owner, Ok(Ok(Some(owner))) if self.is_listed(&owner))
    }

    fn is_listed(&self, address: &Address) -> bool {
        self.cache.lock().digests.binary_search(&digest(address)).is_ok()
    }

    /// True for the one caller that must read the list again. The others use the last list.
    fn claim_refresh(&self) -> bool {
        let (now, mut cache) = (Instant::now(), self.cache.lock());
        let is_due = cache.read_at.is_none_or(|at| now >= at + REUSED_FOR);
        if is_due {
            cache.read_at = Some(now);
        }
        is_due
    }

    async fn refresh(&self) {
        if let Ok(Ok(full)) = timeout(READ_TIMEOUT, FullStore::read(&*self.directory)).await {
            self.cache.lock().digests = full.map(|full| full.digests).unwrap_or_default();
        }
    }
}

fn digest(address: &Address) -> AddressDigest {
    let user = RecipientDelimiters::default().users(address).pop();
    let local = &user.as_ref().unwrap_or(address).local;
    let text = format!("{}@{}", local.as_str(), address.domain).to_lowercase();
    let mut digest = AddressDigest::default();
    let mut hasher = blake3::Hasher::new_derive_key("mailrook failing target 1");
    hasher.update(text.as_bytes());
    hasher.finalize_xof().fill(&mut digest);
    digest
}
