//! Copy-on-write hash map: clones share all buckets and values that neither has changed.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
    sync::Arc,
};

/// Number of buckets: about the square root of the maximum number of rules, since a clone copies a
/// pointer per bucket, and a change copies the keys of one bucket.
const BUCKETS: usize = 512;

#[derive(Clone, Debug)]
pub(crate) struct CowMap<K, V> {
    buckets: Vec<Arc<HashMap<K, Arc<V>>>>,
    hasher: RandomState,
    len: usize,
}

impl<K, V> Default for CowMap<K, V> {
    fn default() -> CowMap<K, V> {
        let empty = Arc::new(HashMap::new());
        CowMap { buckets: vec![empty; BUCKETS], hasher: RandomState::new(), len: 0 }
    }
}

impl<K: Clone + Eq + Hash, V: Clone> CowMap<K, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.buckets[self.bucket_of(key)].get(key).map(Arc::as_ref)
    }

    /// Sets or removes a key, and returns its previous value.
    pub(crate) fn replace(&mut self, key: &K, value: Option<Arc<V>>) -> Option<Arc<V>> {
        let at = self.bucket_of(key);
        let bucket = Arc::make_mut(&mut self.buckets[at]);
        self.len -= bucket.len();
        let previous = match value {
            Some(value) => bucket.insert(key.clone(), value),
            None => bucket.remove(key),
        };
        self.len += bucket.len();
        previous
    }

    /// Edits a key's value or the default, and keeps the key only if `edit` returns true.
    pub(crate) fn edit(&mut self, key: &K, edit: impl FnOnce(&mut V) -> bool)
    where
        V: Default,
    {
        let mut value = self.replace(key, None).unwrap_or_default();
        if edit(Arc::make_mut(&mut value)) {
            self.replace(key, Some(value));
        }
    }

    fn bucket_of(&self, key: &K) -> usize {
        self.hasher.hash_one(key) as usize % BUCKETS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_copies_one_bucket_and_leaves_clones_alone() {
        let mut map = CowMap::default();
        for key in 0..2_000_u32 {
            map.replace(&key, Some(Arc::new(key)));
        }
        let before = map.clone();
        map.edit(&7, |value| {
            *value += 1;
            true
        });
        assert_eq!((before.get(&7), map.get(&7)), (Some(&7), Some(&8)));
        let pairs = map.buckets.iter().zip(&before.buckets);
        assert_eq!(pairs.filter(|(a, b)| !Arc::ptr_eq(a, b)).count(), 1);
    }
}
