//! One lock per account, which exists only while it is in use.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use mailrook_types::AccountId;
use tokio::sync::Mutex;

/// Locks by account.
#[derive(Default)]
pub(crate) struct AccountLocks(parking_lot::Mutex<HashMap<AccountId, Weak<Mutex<()>>>>);

impl AccountLocks {
    /// Returns the account's lock. Its strong count is the number of tasks that hold or await it.
    pub(crate) fn get(&self, account: AccountId) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        if let Some(lock) = locks.get(&account).and_then(Weak::upgrade) {
            return lock;
        }
        if locks.len() == locks.capacity() {
            locks.retain(|_, lock| lock.strong_count() > 0);
        }
        let lock = Arc::new(Mutex::new(()));
        locks.insert(account, Arc::downgrade(&lock));
        lock
    }
}
