//! Changes of the accounts that are shared with the user.
//!
//! The list of accounts only determines which accounts are checked. Each state is read with the
//! user's current rights just before it is reported, so nothing is pushed after a share is revoked.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt, stream, stream::FuturesUnordered};
use mailrook_jmap::{SharedAccount, TypeStates};
use mailrook_store_api::AccountWatch;
use mailrook_types::AccountId;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep_until, timeout};

use super::{Consumer, JmapServer, digest_of};

/// Interval at which a connection checks the node's cached list of shared accounts.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for reading an account, because the read delays the changes of the other accounts.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Delay before an account that could not be read is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Number of accounts that are read concurrently.
const READ_AHEAD: usize = 16;

/// Watches the accounts that are shared with a user.
pub(super) struct SharedAccounts {
    server: Arc<JmapServer>,
    user: AccountId,
    types: Vec<&'static str>,
    consumer: Consumer,
    accounts: BTreeMap<AccountId, WatchedAccount>,
    /// Time of the next check of the shared account list; `None` before the first.
    list_at: Option<Instant>,
}

#[derive(Default)]
struct WatchedAccount {
    watch: Option<AccountWatch>,
    /// Time at which the account's states must be reread; `None` while they are up to date.
    read_at: Option<Instant>,
    /// States that the client knows; `None` if the account has not been reported to it.
    told: Option<TypeStates>,
}

/// Watch and states of an account; `None` if it cannot be read. The states are absent if the user
/// has no access.
type Reading = Option<(AccountWatch, Option<TypeStates>)>;

impl SharedAccounts {
    /// Starts tracking data types, with no state sent yet. Without types, nothing is ever read.
    pub(super) fn new(
        server: &Arc<JmapServer>,
        user: AccountId,
        types: Vec<&'static str>,
        consumer: Consumer,
    ) -> SharedAccounts {
        SharedAccounts {
            server: Arc::clone(server),
            user,
            types,
            consumer,
            accounts: BTreeMap::new(),
            list_at: None,
        }
    }

    /// Digest of the states that the client knows; `None` if there are none.
    pub(super) fn digest(&self) -> Option<String> {
        let told = self.accounts.iter();
        let told = told.filter_map(|(id, account)| Some((id.0, account.told.as_ref()?)));
        let told: Vec<_> = told.collect();
        (!told.is_empty()).then(|| digest_of(&json!(told)))
    }

    /// Forces all states to be sent again.
    pub(super) fn forget_told(&mut self) {
        for account in self.accounts.values_mut() {
            account.told = Some(TypeStates::new());
            account.read_at = Some(Instant::now());
        }
    }

    /// Waits until [`SharedAccounts::take_changed`] has something to read. Cancel-safe.
    pub(super) async fn wait_for_change(&mut self) {
        let Some(mut list_at) = self.list_at else {
            return std::future::pending().await;
        };
        loop {
            let reads = self.accounts.values().filter_map(|account| account.read_at);
            let due_at = reads.fold(list_at, Instant::min);
            let accounts = self.accounts.values_mut();
            let mut notices: FuturesUnordered<_> = accounts.map(WatchedAccount::wait).collect();
            tokio::select! {
                Some(()) = notices.next() => return,
                () = sleep_until(due_at) => drop(notices),
            }
            if due_at < list_at || self.consumer == Consumer::Subscription {
                return;
            }
            let listed = self.server.shared_accounts.cached(self.user);
            list_at = self.compare_with(&listed);
        }
    }

    /// Reads the accounts that may have changed, and returns the states that the client has not
    /// seen, by account id.
    pub(super) async fn take_changed(&mut self) -> Map<String, Value> {
        let is_list_due = |at| self.consumer == Consumer::Subscription && at <= Instant::now();
        if !self.types.is_empty() && self.list_at.is_none_or(is_list_due) {
            let listed = self.server.shared_accounts.read(self.user).await;
            self.compare_with(&listed);
        }
        let (now, mut reads) = (Instant::now(), Vec::new());
        for (owner, account) in &mut self.accounts {
            if account.read_at.take_if(|at| *at <= now).is_some() {
                let server = Arc::clone(&self.server);
                reads.push(read(server, self.user, *owner, account.watch.take()));
            }
        }
        let readings: Vec<_> = stream::iter(reads).buffer_unordered(READ_AHEAD).collect().await;
        let mut changed = Map::new();
        for (owner, reading) in readings {
            let states = self.record(owner, reading);
            changed.extend(states.map(|states| (owner.to_string(), json!(states))));
        }
        changed
    }

    /// Schedules a read of each account that was added to or removed from the shared accounts, and
    /// returns the time of the next check.
    fn compare_with(&mut self, listed: &[SharedAccount]) -> Instant {
        let now = Instant::now();
        let due = || WatchedAccount { read_at: Some(now), ..WatchedAccount::default() };
        for shared in listed {
            self.accounts.entry(shared.account).or_insert_with(due);
        }
        if self.accounts.len() > listed.len() {
            for (owner, account) in &mut self.accounts {
                if !listed.iter().any(|shared| shared.account == *owner) {
                    account.read_at.get_or_insert(now);
                }
            }
        }
        let interval = match self.consumer {
            Consumer::Subscription => self.consumer.poll_interval(),
            Consumer::Stream | Consumer::LongPoll => LIST_INTERVAL,
        };
        *self.list_at.insert(now + interval)
    }

    /// Stores the states read from an account, and returns those to push to the client.
    fn record(&mut self, owner: AccountId, reading: Reading) -> Option<TypeStates> {
        let account = self.accounts.get_mut(&owner)?;
        let Some((watch, states)) = reading else {
            account.read_at = Some(Instant::now() + RETRY_PAUSE);
            return None;
        };
        // Listing an account without states makes a connected client refetch the JMAP session.
        // That is not worth waking a phone by push.
        let names_account = self.consumer != Consumer::Subscription;
        let Some(mut states) = states else {
            self.accounts.remove(&owner)?.told?;
            return names_account.then(TypeStates::new);
        };
        account.watch = Some(watch);
        states.retain(|name, _| self.types.contains(name));
        let Some(told) = account.told.replace(states.clone()) else {
            states.remove(super::EMAIL_DELIVERY);
            return (names_account || !states.is_empty()).then_some(states);
        };
        states.retain(|name, state| told.get(name) != Some(state));
        (!states.is_empty()).then_some(states)
    }
}

impl WatchedAccount {
    /// Waits for a change notice, and schedules a read. Cancel-safe.
    async fn wait(&mut self) {
        let Some(watch) = &mut self.watch else {
            return std::future::pending().await;
        };
        self.read_at = Some(match watch.wait_for_change().await {
            Ok(_) => Instant::now(),
            Err(_) => {
                self.watch = None;
                Instant::now() + LIST_INTERVAL
            }
        });
    }
}

/// Reads the states of an account. The watch is set up first, so that no later change is missed.
async fn read(
    server: Arc<JmapServer>,
    user: AccountId,
    owner: AccountId,
    watch: Option<AccountWatch>,
) -> (AccountId, Reading) {
    let reading = async {
        let watch = match watch {
            Some(watch) => watch,
            None => server.mailstore.watch_account(owner).await.ok()?,
        };
        let states = server.shared_accounts.states(user, owner).await.ok()?;
        Some((watch, states))
    };
    (owner, timeout(READ_TIMEOUT, reading).await.ok().flatten())
}
