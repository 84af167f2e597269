//! Bounded concurrent in-memory caches.
//!
//! moka is generic over keys and values, and each instantiation is slow to compile. [`Cache`] is a
//! typed facade over a single one, with type-erased keys and values. The erasure costs two
//! allocations and about 48 bytes per entry. Methods behave like their namesakes in moka.
//!
//! *Architecture Invariant:* only this crate depends on moka, and no generic code calls it.

mod builder;
mod erased;
#[cfg(test)]
mod tests;

use std::{any::Any, fmt, hash::Hash, marker::PhantomData, sync::Arc};

pub use builder::{CacheBuilder, EvictionPolicy};
use erased::{ErasedCache, Value};

/// Concurrent cache. Clones share their entries.
pub struct Cache<K, V> {
    erased: Arc<dyn ErasedCache>,
    types: PhantomData<fn(K, V) -> V>,
}

impl<K, V> Cache<K, V>
where
    K: Hash + Eq + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Creates a cache of at most `max_capacity` entries.
    pub fn new(max_capacity: u64) -> Self {
        Self::builder().max_capacity(max_capacity).build()
    }

    /// Returns a builder for a cache with weights, expiry or another eviction policy.
    pub fn builder() -> CacheBuilder<K, V> {
        CacheBuilder::new()
    }

    /// Returns a clone of the key's value. The lookup itself does not allocate.
    pub fn get(&self, key: &K) -> Option<V> {
        self.erased.get(key).map(Self::typed)
    }

    /// Returns true if the key has a value. Does not count as a use of the entry.
    pub fn contains_key(&self, key: &K) -> bool {
        self.erased.contains_key(key)
    }

    /// Returns the key's value, inserting the result of `init` if there is none. Concurrent calls
    /// for one key wait for a single `init`.
    pub fn get_with(&self, key: K, init: impl FnOnce() -> V) -> V {
        let mut init = once(|| Arc::new(init()) as Value);
        Self::typed(self.erased.get_with(Box::new(key), &mut init))
    }

    /// Like [`get_with`](Self::get_with), with an `init` that may fail.
    ///
    /// # Errors
    /// The error of `init`, which is shared with the waiting calls and is not cached. All calls on
    /// one cache must have the same error type.
    pub fn try_get_with<E: Send + Sync + 'static>(
        &self,
        key: K,
        init: impl FnOnce() -> Result<V, E>,
    ) -> Result<V, Arc<E>> {
        let mut init = once(|| match init() {
            Ok(value) => Ok(Arc::new(value) as Value),
            Err(error) => Err(Arc::new(error) as Value),
        });
        match self.erased.try_get_with(Box::new(key), &mut init) {
            Ok(value) => Ok(Self::typed(value)),
            Err(error) => Err(error.downcast().expect("a cache has one error type")),
        }
    }

    /// Inserts or replaces the key's value.
    pub fn insert(&self, key: K, value: V) {
        self.erased.insert(Box::new(key), Arc::new(value));
    }

    /// Removes the key's entry.
    pub fn invalidate(&self, key: &K) {
        self.erased.invalidate(key);
    }

    /// Removes all entries.
    pub fn invalidate_all(&self) {
        self.erased.invalidate_all();
    }

    /// Returns clones of all values, in arbitrary order. Does not count as a use of the entries.
    pub fn values(&self) -> Vec<V> {
        self.erased.values().into_iter().map(Self::typed).collect()
    }

    /// Number of entries, as of the last run of the pending tasks.
    pub fn entry_count(&self) -> u64 {
        self.erased.entry_count()
    }

    /// Total weight of the entries, as of the last run of the pending tasks.
    pub fn weighted_size(&self) -> u64 {
        self.erased.weighted_size()
    }

    /// Evicts entries and updates the counters, which otherwise happens in batches.
    pub fn run_pending_tasks(&self) {
        self.erased.run_pending_tasks();
    }

    fn typed(value: Value) -> V {
        downcast::<V>(&*value).clone()
    }
}

impl<K, V> Clone for Cache<K, V> {
    fn clone(&self) -> Self {
        Cache { erased: Arc::clone(&self.erased), types: PhantomData }
    }
}

impl<K, V> fmt::Debug for Cache<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache")
            .field("entry_count", &self.erased.entry_count())
            .finish_non_exhaustive()
    }
}

fn downcast<T: 'static>(erased: &dyn Any) -> &T {
    let typed = erased.downcast_ref();
    typed.expect("a cache holds only its own key and value types")
}

/// Adapts `init` to `FnMut`, which can be called as a trait object without a box.
fn once<T>(init: impl FnOnce() -> T) -> impl FnMut() -> T {
    let mut init = Some(init);
    move || init.take().expect("moka takes the closure as `FnOnce`")()
}
