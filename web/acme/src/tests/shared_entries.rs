//! Shared entries in memory, through which nodes can die at a chosen step.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures::FutureExt;
use parking_lot::Mutex;

use crate::{SharedState, StateFuture};

/// Entries with their expiry.
type Entries = BTreeMap<String, (Vec<u8>, Option<Instant>)>;

/// Entries as one node reaches them.
#[derive(Clone, Default)]
pub struct SharedEntries {
    entries: Arc<Mutex<Entries>>,
    /// Keys in the order in which they were set.
    written: Arc<Mutex<Vec<String>>>,
    /// Prefix of the keys at which the node gets stuck.
    stuck_at: Option<&'static str>,
    is_stuck: Arc<AtomicBool>,
}

impl SharedEntries {
    /// The same entries for a node that never gets beyond writing such a key.
    pub fn stuck_at(&self, prefix: &'static str) -> SharedEntries {
        SharedEntries { stuck_at: Some(prefix), is_stuck: Arc::default(), ..self.clone() }
    }

    pub fn is_stuck(&self) -> bool {
        self.is_stuck.load(Ordering::SeqCst)
    }

    /// Number of times that keys with this prefix were set.
    pub fn written(&self, prefix: &str) -> usize {
        let written = self.written.lock();
        written.iter().filter(|key| key.starts_with(prefix)).count()
    }

    /// Number of orders for a certificate.
    pub fn orders(&self, id: &str) -> usize {
        self.written(&format!("order/{id}"))
    }

    fn live(&self, key: &str) -> Option<Vec<u8>> {
        let entries = self.entries.lock();
        let (value, expires) = entries.get(key)?;
        let is_live = expires.is_none_or(|expires| Instant::now() < expires);
        is_live.then(|| value.clone())
    }

    fn set(&self, key: &str, value: Option<Vec<u8>>, lifetime: Option<Duration>) {
        let mut entries = self.entries.lock();
        match value {
            Some(value) => {
                self.written.lock().push(key.to_owned());
                let expires = lifetime.map(|lifetime| Instant::now() + lifetime);
                entries.insert(key.to_owned(), (value, expires));
            }
            None => drop(entries.remove(key)),
        }
    }
}

impl SharedState for SharedEntries {
    fn get<'a>(&'a self, key: &'a str) -> StateFuture<'a, Option<Vec<u8>>> {
        async move { Ok(self.live(key)) }.boxed()
    }

    fn list<'a>(&'a self, prefix: &'a str) -> StateFuture<'a, Vec<(String, Vec<u8>)>> {
        async move {
            let keys: Vec<String> = self.entries.lock().keys().cloned().collect();
            let found = keys.into_iter().filter(|key| key.starts_with(prefix));
            Ok(found.filter_map(|key| self.live(&key).map(|value| (key, value))).collect())
        }
        .boxed()
    }

    fn put<'a>(
        &'a self,
        key: &'a str,
        value: Option<Vec<u8>>,
        lifetime: Option<Duration>,
    ) -> StateFuture<'a, ()> {
        async move {
            if self.stuck_at.is_some_and(|prefix| key.starts_with(prefix)) {
                self.is_stuck.store(true, Ordering::SeqCst);
                std::future::pending::<()>().await;
            }
            self.set(key, value, lifetime);
            Ok(())
        }
        .boxed()
    }

    fn replace<'a>(
        &'a self,
        key: &'a str,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        lifetime: Duration,
    ) -> StateFuture<'a, bool> {
        async move {
            // Nothing waits between the two, and each test's nodes share one lock for the rest.
            static CHANGE: Mutex<()> = Mutex::new(());
            let _change = CHANGE.lock();
            let is_expected = self.live(key) == expected;
            if is_expected {
                self.set(key, Some(value), Some(lifetime));
            }
            Ok(is_expected)
        }
        .boxed()
    }
}
