//! The one instantiation of moka. It sits behind a trait object, so that neither its methods nor
//! its destructor can be compiled into another crate.

use std::{
    any::Any,
    hash::{Hash, Hasher},
    sync::Arc,
    time::{Duration, Instant},
};

use moka::{Expiry, policy, sync::Cache};

use crate::EvictionPolicy;

type Key = Box<dyn ErasedKey>;
pub(crate) type Value = Arc<dyn Any + Send + Sync>;
type Weigher = Box<dyn Fn(&dyn Any, &dyn Any) -> u32 + Send + Sync>;
type ValueTtl = Box<dyn Fn(&dyn Any) -> Duration + Send + Sync>;

#[derive(Default)]
pub(crate) struct Settings {
    pub max_capacity: Option<u64>,
    pub max_entry_weight: u64,
    pub weigher: Option<Weigher>,
    pub eviction_policy: EvictionPolicy,
    pub time_to_live: Option<Duration>,
    pub time_to_idle: Option<Duration>,
    pub value_ttl: Option<ValueTtl>,
}

/// Untyped methods of [`Cache`](crate::Cache).
pub(crate) trait ErasedCache: Send + Sync {
    fn get(&self, key: &dyn ErasedKey) -> Option<Value>;
    fn contains_key(&self, key: &dyn ErasedKey) -> bool;
    fn get_with(&self, key: Key, init: &mut dyn FnMut() -> Value) -> Value;
    fn try_get_with(
        &self,
        key: Key,
        init: &mut dyn FnMut() -> Result<Value, Value>,
    ) -> Result<Value, Value>;
    fn insert(&self, key: Key, value: Value);
    fn invalidate(&self, key: &dyn ErasedKey);
    fn invalidate_all(&self);
    fn values(&self) -> Vec<Value>;
    fn entry_count(&self) -> u64;
    fn weighted_size(&self) -> u64;
    fn run_pending_tasks(&self);
}

#[inline(never)]
pub(crate) fn build(settings: Settings) -> Arc<dyn ErasedCache> {
    let mut builder = Cache::builder().eviction_policy(match settings.eviction_policy {
        EvictionPolicy::TinyLfu => policy::EvictionPolicy::tiny_lfu(),
        EvictionPolicy::Lru => policy::EvictionPolicy::lru(),
    });
    if let Some(max_capacity) = settings.max_capacity {
        builder = builder.max_capacity(max_capacity);
    }
    if let Some(weigher) = settings.weigher {
        let capacity = u32::try_from(settings.max_capacity.unwrap_or(u64::MAX)).unwrap_or(u32::MAX);
        let max_entry_weight = settings.max_entry_weight;
        builder =
            builder.weigher(move |key: &Key, value: &Value| match weigher(&**key, &**value) {
                weight if u64::from(weight) <= max_entry_weight => weight.min(capacity),
                weight => weight,
            });
    }
    if let Some(duration) = settings.time_to_live {
        builder = builder.time_to_live(duration);
    }
    if let Some(duration) = settings.time_to_idle {
        builder = builder.time_to_idle(duration);
    }
    if let Some(ttl) = settings.value_ttl {
        builder = builder.expire_after(ValueExpiry(ttl));
    }
    Arc::new(Moka(builder.build()))
}

struct Moka(Cache<Key, Value>);

impl ErasedCache for Moka {
    fn get(&self, key: &dyn ErasedKey) -> Option<Value> {
        self.0.get(key)
    }

    fn contains_key(&self, key: &dyn ErasedKey) -> bool {
        self.0.contains_key(key)
    }

    fn get_with(&self, key: Key, init: &mut dyn FnMut() -> Value) -> Value {
        self.0.get_with(key, init)
    }

    fn try_get_with(
        &self,
        key: Key,
        init: &mut dyn FnMut() -> Result<Value, Value>,
    ) -> Result<Value, Value> {
        self.0.try_get_with(key, init).map_err(Arc::unwrap_or_clone)
    }

    fn insert(&self, key: Key, value: Value) {
        self.0.insert(key, value);
    }

    fn invalidate(&self, key: &dyn ErasedKey) {
        self.0.invalidate(key);
    }

    fn invalidate_all(&self) {
        self.0.invalidate_all();
    }

    fn values(&self) -> Vec<Value> {
        self.0.iter().map(|(_, value)| value).collect()
    }

    fn entry_count(&self) -> u64 {
        self.0.entry_count()
    }

    fn weighted_size(&self) -> u64 {
        self.0.weighted_size()
    }

    fn run_pending_tasks(&self) {
        self.0.run_pending_tasks();
    }
}

struct ValueExpiry(ValueTtl);

impl Expiry<Key, Value> for ValueExpiry {
    fn expire_after_create(&self, _: &Key, value: &Value, _: Instant) -> Option<Duration> {
        Some(self.0(&**value))
    }

    fn expire_after_update(
        &self,
        _: &Key,
        value: &Value,
        _: Instant,
        _: Option<Duration>,
    ) -> Option<Duration> {
        Some(self.0(&**value))
    }
}

/// `Hash` and `Eq` for trait objects. A stored [`Key`] borrows as `dyn ErasedKey`, so a lookup
/// needs no box.
pub(crate) trait ErasedKey: Any + Send + Sync {
    fn hash_into(&self, hasher: &mut dyn Hasher);
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<K: Hash + Eq + Send + Sync + 'static> ErasedKey for K {
    fn hash_into(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

impl Hash for dyn ErasedKey {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.hash_into(hasher);
    }
}

impl PartialEq for dyn ErasedKey {
    fn eq(&self, other: &Self) -> bool {
        self.equals(other)
    }
}

impl Eq for dyn ErasedKey {}
