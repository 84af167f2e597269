//! Interning of values that many emails share, such as their set of mailboxes.

use std::{collections::HashMap, hash::Hash, sync::Arc};

/// Id of an interned value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct InternedId(u32);

/// Table of unique values.
#[derive(Debug)]
pub(crate) struct Interner<T> {
    values: Vec<Arc<T>>,
    numbers: HashMap<Arc<T>, u32>,
}

impl<T> Default for Interner<T> {
    fn default() -> Interner<T> {
        Interner { values: Vec::new(), numbers: HashMap::new() }
    }
}

impl<T: Eq + Hash> Interner<T> {
    /// Returns the id of a value, adding the value if it is new.
    pub(crate) fn intern(&mut self, value: T) -> InternedId {
        if let Some(number) = self.numbers.get(&value) {
            return InternedId(*number);
        }
        // There are fewer values than emails, and an account has at most ten million emails.
        let number = u32::try_from(self.values.len()).unwrap_or(u32::MAX);
        let value = Arc::new(value);
        self.values.push(Arc::clone(&value));
        self.numbers.insert(value, number);
        InternedId(number)
    }

    pub(crate) fn get(&self, id: InternedId) -> &T {
        &self.values[id.0 as usize]
    }

    /// Number of values.
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    /// Precomputes the values that satisfy a predicate, for fast lookup per email.
    pub(crate) fn select(&self, holds: impl Fn(&T) -> bool) -> InternedSet {
        InternedSet(self.values.iter().map(|value| holds(value)).collect())
    }
}

/// A subset of the interned values.
#[derive(Clone, Debug)]
pub(crate) struct InternedSet(Box<[bool]>);

impl InternedSet {
    pub(crate) fn contains(&self, id: InternedId) -> bool {
        self.0.get(id.0 as usize).copied().unwrap_or_default()
    }
}
