//! Configuration of a cache.

use std::{marker::PhantomData, time::Duration};

use crate::{
    Cache, downcast,
    erased::{self, Settings},
};

/// Builder of a [`Cache`]. By default, the cache is unbounded and its entries do not expire.
#[must_use]
pub struct CacheBuilder<K, V> {
    settings: Settings,
    types: PhantomData<fn(K, V) -> V>,
}

/// Policy by which a full cache admits and evicts entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EvictionPolicy {
    /// Admits an entry only if it is requested more often than the entries that it would evict.
    #[default]
    TinyLfu,
    /// Admits every entry, and evicts the least recently used ones.
    Lru,
}

impl<K: 'static, V: 'static> CacheBuilder<K, V> {
    pub(crate) fn new() -> Self {
        CacheBuilder { settings: Settings::default(), types: PhantomData }
    }

    /// Limits the total weight of the entries.
    pub fn max_capacity(mut self, max_capacity: u64) -> Self {
        self.settings.max_capacity = Some(max_capacity);
        self
    }

    /// Admits an entry that outweighs the capacity, up to `max_weight`. It evicts all others.
    pub fn max_entry_weight(mut self, max_weight: u64) -> Self {
        self.settings.max_entry_weight = max_weight;
        self
    }

    /// Sets the function that weighs an entry when it is inserted. The default weight is 1.
    pub fn weigher(mut self, weigher: impl Fn(&K, &V) -> u32 + Send + Sync + 'static) -> Self {
        self.settings.weigher =
            Some(Box::new(move |key, value| weigher(downcast(key), downcast(value))));
        self
    }

    /// Sets the eviction policy.
    pub fn eviction_policy(mut self, policy: EvictionPolicy) -> Self {
        self.settings.eviction_policy = policy;
        self
    }

    /// Expires each entry this long after it was inserted or replaced.
    pub fn time_to_live(mut self, duration: Duration) -> Self {
        self.settings.time_to_live = Some(duration);
        self
    }

    /// Expires each entry this long after it was last read or written.
    pub fn time_to_idle(mut self, duration: Duration) -> Self {
        self.settings.time_to_idle = Some(duration);
        self
    }

    /// Expires each entry after the time that `ttl` returns when its value is inserted or replaced.
    pub fn expire_after(mut self, ttl: impl Fn(&V) -> Duration + Send + Sync + 'static) -> Self {
        self.settings.value_ttl = Some(Box::new(move |value| ttl(downcast(value))));
        self
    }

    /// Creates the cache.
    pub fn build(self) -> Cache<K, V> {
        Cache { erased: erased::build(self.settings), types: PhantomData }
    }
}
