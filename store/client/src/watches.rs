//! Account watches, which notify sessions of changes, whichever shard holds the account.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use mailrook_cluster::GroupChange;
use mailrook_store_api::{AccountWatch, StoreError};
use mailrook_supervisor::supervise;
use mailrook_types::{AccountId, ModSeq, ShardId};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::{StoreClient, client::Inner, remote_changes::follow_remote_changes};

/// One channel per watched account. Unused channels are removed when their account changes, and whenever the number of
/// channels has doubled.
#[derive(Clone, Default)]
pub(crate) struct AccountWatches {
    state: Arc<Mutex<WatchState>>,
    /// Shards for which a task is following the changes.
    followed: Arc<Mutex<BTreeSet<ShardId>>>,
}

#[derive(Default)]
struct WatchState {
    accounts: HashMap<AccountId, WatchedAccount>,
    sweep_at: usize,
    /// Shards whose changes another node reports, for the accounts to which this node has
    /// subscribed.
    remote_shards: HashMap<ShardId, UnsentAccounts>,
}

/// Watched accounts that have not yet been sent to the other node.
struct UnsentAccounts {
    accounts: Vec<AccountId>,
    added: Arc<Notify>,
}

impl WatchState {
    /// Queues a watched account to be sent to the node that reports the shard's changes.
    fn send_account(&mut self, account: AccountId, shard: Option<ShardId>) {
        let remote = shard.and_then(|shard| self.remote_shards.get_mut(&shard));
        if let Some(unsent) = remote {
            unsent.accounts.push(account);
            unsent.added.notify_one();
        }
    }
}

struct WatchedAccount {
    /// Shard of the account; `None` if the directory does not have it.
    shard: Option<ShardId>,
    changes: watch::Sender<Option<ModSeq>>,
}

/// Minimum number of watch channels at which unused ones are removed.
const SWEEP_AT_MIN: usize = 1024;

/// Pause between attempts to reach a shard.
const RETRY: Duration = Duration::from_millis(200);

/// Interval between checks that the local replica still reports changes.
const LOCAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between checks that it reports them again. It is longer, because each change of the
/// source wakes all watchers of the shard.
const RETURN_CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl StoreClient {
    pub(crate) async fn watch_now(&self, account: AccountId) -> Result<AccountWatch, StoreError> {
        let watches = &self.inner.watches;
        let shard = self.shard_of(account).await?;
        let watch = watches.watch(account, shard);
        if let Some(shard) = shard {
            self.ensure_shard_followed(shard);
        }
        Ok(watch)
    }

    fn ensure_shard_followed(&self, shard: ShardId) {
        if self.inner.watches.followed.lock().insert(shard) {
            // A subscription to a local replica starts here and misses nothing. A stream from
            // another node starts later, and reports the gap.
            let mut first = self.inner.groups.current_replica(shard).map(|copy| copy.watch());
            let client = Arc::downgrade(&self.inner);
            tokio::spawn(supervise("shard-changes", move || {
                follow_shard_changes(Weak::clone(&client), shard, first.take())
            }));
        }
    }

    /// Moves the watch on an account to its new shard.
    pub(crate) fn move_watch(&self, account: AccountId, shard: ShardId) {
        if self.inner.watches.update_shard(account, shard) {
            self.ensure_shard_followed(shard);
            // Earlier changes on the new shard are unknown.
            self.inner.watches.notify_shard(shard);
        }
    }
}

/// Forwards a shard's changes, from the local replica while it is current and otherwise from the
/// leader, until the client is dropped.
async fn follow_shard_changes(
    client: Weak<Inner>,
    shard: ShardId,
    mut first: Option<mailrook_cluster::GroupWatch>,
) {
    loop {
        let Some(inner) = client.upgrade() else {
            return;
        };
        let watches = inner.watches.clone();
        match inner.groups.current_replica(shard) {
            Some(copy) => {
                // A remote subscription that was cancelled or panicked has not ended itself.
                watches.end_remote(shard);
                let watch = first.take().unwrap_or_else(|| {
                    let watch = copy.watch();
                    // A watcher may have read before the subscription began.
                    watches.notify_shard(shard);
                    watch
                });
                drop((copy, inner));
                tokio::select! {
                    biased;
                    () = wait_until_current_is(false, &client, shard) => {}
                    () = follow_local_replica(shard, &watches, watch) => {}
                }
            }
            None => {
                first = None;
                let stream = inner.groups.open_change_stream(shard);
                drop(inner);
                if let Some((node, stream)) = stream {
                    tokio::select! {
                        biased;
                        () = wait_until_current_is(true, &client, shard) => {}
                        () = follow_remote_changes(&client, shard, &watches, node, stream) => {}
                    }
                }
            }
        }
        // Changes between two subscriptions are unknown.
        watches.notify_shard(shard);
        tokio::time::sleep(RETRY).await;
    }
}

/// Follows the local replica until it is removed. Damage and lag do not end the subscription.
async fn follow_local_replica(
    shard: ShardId,
    watches: &AccountWatches,
    mut watch: mailrook_cluster::GroupWatch,
) {
    while let Some(change) = watch.next().await {
        match change {
            GroupChange::Keys(keys) => drop(watches.notify_accounts(shard, &keys)),
            GroupChange::Everything => watches.notify_shard(shard),
        }
    }
}

/// Waits until this node has a current replica or, if not `wanted`, has none. Also returns once the
/// client is dropped.
async fn wait_until_current_is(wanted: bool, client: &Weak<Inner>, shard: ShardId) {
    let interval = match wanted {
        true => RETURN_CHECK_INTERVAL,
        false => LOCAL_CHECK_INTERVAL,
    };
    loop {
        tokio::time::sleep(interval).await;
        let inner = client.upgrade();
        if inner.is_none_or(|inner| inner.groups.current_replica(shard).is_some() == wanted) {
            return;
        }
    }
}

impl AccountWatches {
    /// Number of shards whose changes are followed.
    pub(crate) fn followed_shards(&self) -> usize {
        self.followed.lock().len()
    }

    /// Subscribes to the account's changes.
    pub(crate) fn watch(&self, account: AccountId, shard: Option<ShardId>) -> AccountWatch {
        let mut state = self.state.lock();
        if state.accounts.len() >= state.sweep_at.max(SWEEP_AT_MIN) {
            state.accounts.retain(|_, watched| watched.changes.receiver_count() > 0);
            state.sweep_at = state.accounts.len() * 2;
        }
        let known = state.accounts.get(&account);
        if let Some(watched) = known.filter(|watched| watched.shard == shard) {
            return AccountWatch::new(watched.changes.subscribe());
        }
        state.send_account(account, shard);
        let fresh = || WatchedAccount { shard, changes: watch::channel(None).0 };
        let watched = state.accounts.entry(account).or_insert_with(fresh);
        // An existing channel may have another shard, or none.
        watched.shard = shard;
        AccountWatch::new(watched.changes.subscribe())
    }

    /// Updates a watched account's shard. Returns true if the account is watched and its shard has
    /// changed.
    fn update_shard(&self, account: AccountId, shard: ShardId) -> bool {
        let mut state = self.state.lock();
        let watched = state.accounts.get_mut(&account);
        let has_moved = watched.is_some_and(|watched| watched.shard.replace(shard) != Some(shard));
        if has_moved {
            state.send_account(account, Some(shard));
        }
        has_moved
    }

    /// Starts collecting a shard's watched accounts for the node that reports its changes,
    /// beginning with all current ones. The returned `Notify` fires for each new one.
    pub(crate) fn begin_remote(&self, shard: ShardId) -> Arc<Notify> {
        let mut state = self.state.lock();
        let watched = state.accounts.iter();
        let watched = watched.filter(|(_, watched)| watched.shard == Some(shard));
        let accounts = watched.map(|(account, _)| *account).collect();
        let added = Arc::new(Notify::new());
        added.notify_one();
        let unsent = UnsentAccounts { accounts, added: Arc::clone(&added) };
        state.remote_shards.insert(shard, unsent);
        added
    }

    /// Stops the collection started by [`AccountWatches::begin_remote`].
    pub(crate) fn end_remote(&self, shard: ShardId) {
        self.state.lock().remote_shards.remove(&shard);
    }

    /// Takes the watched accounts that have not yet been sent to the node.
    pub(crate) fn take_unsent(&self, shard: ShardId) -> Vec<u64> {
        let mut state = self.state.lock();
        let unsent = state.remote_shards.get_mut(&shard);
        let accounts = unsent.map(|unsent| std::mem::take(&mut unsent.accounts));
        let accounts = accounts.into_iter().flatten();
        accounts.map(|account| account.0).collect()
    }

    /// Wakes the watchers of accounts that changed on `shard`. Returns the accounts that nobody
    /// watches.
    pub(crate) fn notify_accounts(&self, shard: ShardId, keys: &[(u64, u64)]) -> Vec<u64> {
        let mut state = self.state.lock();
        let mut unwatched = Vec::new();
        for (account, modseq) in keys {
            let watched = state.accounts.get(&AccountId(*account));
            // A channel keeps only its last notice. A lagging replica of the shard that an account
            // has left must not hide a later change behind an old MODSEQ.
            let is_current = watched.is_some_and(|watched| watched.shard == Some(shard));
            let notice = is_current.then_some(ModSeq(*modseq));
            if watched.is_some_and(|watched| watched.changes.send(notice).is_ok()) {
                continue;
            }
            state.accounts.remove(&AccountId(*account));
            unwatched.push(*account);
        }
        unwatched
    }

    /// Wakes the watchers of accounts that may have changed.
    pub(crate) fn wake_watchers(&self, accounts: &[u64]) {
        let state = self.state.lock();
        for account in accounts {
            if let Some(watched) = state.accounts.get(&AccountId(*account)) {
                watched.changes.send_replace(None);
            }
        }
    }

    /// Wakes all watchers of a shard, as anything on it may have changed.
    pub(crate) fn notify_shard(&self, shard: ShardId) {
        self.state.lock().accounts.retain(|_, watched| {
            if watched.shard == Some(shard) {
                watched.changes.send_replace(None);
            }
            watched.changes.receiver_count() > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_change_wakes_only_the_watchers_of_its_shard() {
        let watches = AccountWatches::default();
        let mut one = watches.watch(AccountId(1), Some(ShardId(1)));
        let mut two = watches.watch(AccountId(2), Some(ShardId(2)));
        watches.notify_shard(ShardId(1));
        let told = one.wait_for_change().now_or_never();
        assert!(matches!(told, Some(Ok(None))));
        assert!(two.wait_for_change().now_or_never().is_none());
        watches.notify_accounts(ShardId(2), &[(2, 7)]);
        let told = two.wait_for_change().now_or_never();
        assert!(matches!(told, Some(Ok(Some(ModSeq(7))))));
        watches.wake_watchers(&[2]);
        let told = two.wait_for_change().now_or_never();
        assert!(matches!(told, Some(Ok(None))), "an old state is no news");
    }

    #[test]
    fn a_late_notice_from_the_previous_shard_hides_no_change() {
        let watches = AccountWatches::default();
        let mut watch = watches.watch(AccountId(1), Some(ShardId(2)));
        watches.update_shard(AccountId(1), ShardId(3));
        watches.notify_accounts(ShardId(3), &[(1, 11)]);
        watches.notify_accounts(ShardId(2), &[(1, 10)]);
        let notice = watch.wait_for_change().now_or_never();
        assert!(matches!(notice, Some(Ok(None))));
    }
}
