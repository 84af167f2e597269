//! Cached row of a cluster-wide table. While its shard is unavailable or full, the node works on
//! its own copy, because shaping must not stop the mail of the other shards.

use std::{sync::Arc, time::Duration};

use mailrook_shared_state::{Edit, Table};
use mailrook_store_api::SharedTables;
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// Age at which the copy is reread.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// Timeout of a read. It is short, because healthy delivery may wait for it.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Timeout of a change; it allows for a leader election.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which the store is left alone after a failed change.
const DETACHED_FOR: Duration = Duration::from_secs(30);

/// Value of a row. An absent row has the default value.
pub(super) trait RowValue: Clone + Default + PartialEq + Send + Sync {
    /// Time from which the value has no effect.
    fn expires(&self) -> Timestamp;
}

impl RowValue for Timestamp {
    fn expires(&self) -> Timestamp {
        // Log time may be ahead of this node's clock.
        self.saturating_add(Duration::from_secs(60))
    }
}

pub(super) struct SharedRow<T> {
    tables: Arc<dyn SharedTables>,
    table: Table<T>,
    key: Vec<u8>,
    /// The value, and the time at which it was read; `None` if readers must wait.
    copy: Mutex<(T, Option<Instant>)>,
    /// Time until which the store is left alone. Locked during each request to the store.
    detached_until: tokio::sync::Mutex<Instant>,
}

impl<T: RowValue> SharedRow<T> {
    pub(super) fn new(tables: &Arc<dyn SharedTables>, table: Table<T>, key: &str) -> Self {
        SharedRow {
            tables: Arc::clone(tables),
            table,
            key: key.as_bytes().to_vec(),
            copy: Mutex::default(),
            detached_until: tokio::sync::Mutex::new(Instant::now()),
        }
    }

    /// Returns the copy, whatever its age.
    pub(super) fn cached(&self) -> T {
        self.copy.lock().0.clone()
    }

    /// Returns a recent value. Of the callers on a busy node, only one waits for the store.
    pub(super) async fn get(&self) -> T {
        if self.is_newer_than(FRESH_FOR)
            || (self.is_newer_than(2 * FRESH_FOR) && self.detached_until.try_lock().is_err())
        {
            return self.cached();
        }
        self.read().await
    }

    /// Returns the current value.
    pub(super) async fn read(&self) -> T {
        let asked = Instant::now();
        let detached_until = self.detached_until.lock().await;
        if !self.is_newer_than(asked.elapsed()) {
            self.reread(*detached_until).await;
        }
        self.cached()
    }

    /// Changes the value atomically. Readers on this node wait for the result.
    pub(super) async fn update<R>(&self, change: impl Fn(&mut T) -> R) -> R {
        self.copy.lock().1 = None;
        let mut detached_until = self.detached_until.lock().await;
        self.copy.lock().1 = None;
        if *detached_until <= Instant::now() {
            let edit = |old: Option<T>| {
                let old = old.unwrap_or_default();
                let mut new = old.clone();
                let result = change(&mut new);
                match new == old {
                    true => (Edit::Keep, (new, result)),
                    false => (Edit::Put(new.clone(), Some(new.expires())), (new, result)),
                }
            };
            let updated = self.table.update(&*self.tables, &self.key, edit);
            if let Ok(Ok((new, result))) = timeout(WRITE_TIMEOUT, updated).await {
                *self.copy.lock() = (new, Some(Instant::now()));
                return result;
            }
            tracing::debug!("cannot share a rate or pause: applying it on this node only");
            *detached_until = Instant::now() + DETACHED_FOR;
        }
        change(&mut self.copy.lock().0)
    }

    fn is_newer_than(&self, age: Duration) -> bool {
        self.copy.lock().1.is_some_and(|at| at.elapsed() < age)
    }

    async fn reread(&self, detached_until: Instant) {
        if detached_until <= Instant::now() {
            let read = self.table.get(&*self.tables, &self.key);
            if let Ok(Ok(value)) = timeout(READ_TIMEOUT, read).await {
                self.copy.lock().0 = value.unwrap_or_default();
            }
        }
        self.copy.lock().1 = Some(Instant::now());
    }
}
