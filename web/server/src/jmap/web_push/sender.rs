//! The push sender, which runs a task per verified subscription while its node holds the lease.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, stream};
use mailrook_shared_state::{ClusterBroadcast, Codec, Table, table_ids::PUSH};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_supervisor::supervise;
use mailrook_types::{AccountId, Timestamp};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};

use super::{
    WebPush,
    lease::{SenderLease, SenderRequest},
    subscription::{LIFETIME_MAX, Subscription, Subscriptions},
    subscription_task::SubscriptionTask,
};
use crate::jmap::{
    JmapServer,
    account_row::{self, account_key},
};

/// Empty rows that list the accounts with subscriptions.
const INDEX: Table<Vec<u8>> = Table::new(PUSH, Codec::BYTES);

/// First byte of the keys of [`INDEX`].
const INDEX_PREFIX: u8 = b'i';

/// Maximum number of accounts with subscriptions that a new sender lists; they take about 3 MB.
const ACCOUNTS_MAX: u32 = 200_000;

/// Interval at which the sender polls for announcements of changed subscriptions.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Retention of an announcement of changed subscriptions. It also allows a single read to return
/// 600 announcements.
const ANNOUNCEMENT_RETENTION: Duration = Duration::from_secs(300);

/// Interval at which all accounts are read again, in case an announcement was missed.
const SCAN_INTERVAL: Duration = Duration::from_secs(3600);

/// Maximum number of accounts read per poll, which spreads out the load when a sender starts.
const BATCH_MAX: usize = 1_000;

/// Number of accounts that are read concurrently.
const READ_AHEAD: usize = 32;

/// Notifies the current sender and all later ones that an account's subscriptions have changed.
pub(super) async fn announce(
    tables: &Arc<dyn SharedTables>,
    account: AccountId,
) -> Result<(), StoreError> {
    let expires = Timestamp::now().saturating_add(LIFETIME_MAX);
    let key = account_key(INDEX_PREFIX, account);
    let mark = INDEX.put(&key, &Vec::new(), Some(expires));
    // In this order, a scan that follows a read of the request finds the account.
    mark.apply(&**tables).await?;
    SenderRequest::renew(&**tables, expires).await?;
    announcements(tables).publish(key).await
}

/// Sends changes whenever this node holds the lease. Never returns.
pub(super) async fn run(server: Arc<JmapServer>, push: Arc<WebPush>) {
    let mut lease = SenderLease::new(Arc::clone(&push.tables));
    loop {
        lease.acquire().await;
        tracing::info!("this node now sends the cluster's push messages");
        let sender = Sender {
            server: Arc::clone(&server),
            push: Arc::clone(&push),
            request: None,
            due: VecDeque::new(),
            running: HashMap::new(),
            tasks: JoinSet::new(),
        };
        tokio::select! {
            biased;
            () = lease.hold() => {}
            () = sender.run() => {}
        }
        tracing::info!("this node no longer sends push messages");
    }
}

fn announcements(tables: &Arc<dyn SharedTables>) -> ClusterBroadcast {
    ClusterBroadcast::new(Arc::clone(tables), PUSH, ANNOUNCEMENT_RETENTION)
}

fn account_of(index_key: &[u8]) -> Option<AccountId> {
    let number = index_key.get(1..)?.try_into().ok()?;
    Some(AccountId(u64::from_be_bytes(number)))
}

struct Sender {
    server: Arc<JmapServer>,
    push: Arc<WebPush>,
    /// The [`SenderRequest`] as read before the last scan of all accounts; `None` if reading an
    /// account has failed since then.
    request: Option<SenderRequest>,
    /// Accounts whose subscriptions are to be read.
    due: VecDeque<AccountId>,
    running: HashMap<AccountId, Vec<RunningTask>>,
    /// One task per subscription. Each returns its account's id when the subscription has ended.
    tasks: JoinSet<AccountId>,
}

struct RunningTask {
    id: String,
    types: Option<Vec<String>>,
    handle: AbortHandle,
}

impl RunningTask {
    fn serves(&self, subscription: &Subscription) -> bool {
        self.id == subscription.id && self.types == subscription.types && !self.handle.is_finished()
    }
}

impl Sender {
    /// Keeps the tasks in sync with the stored subscriptions. Failed reads are retried.
    async fn run(mut self) {
        let mut announcements = announcements(&self.push.tables);
        let mut next_scan = Instant::now();
        loop {
            if self.due.is_empty() && next_scan <= Instant::now() {
                match self.scan().await {
                    Ok(()) => next_scan = Instant::now() + SCAN_INTERVAL,
                    Err(error) => tracing::debug!(%error, "cannot list push subscriptions"),
                }
            }
            for key in announcements.receive().await.unwrap_or_default() {
                if let Some(account) = account_of(&key) {
                    self.due.push_front(account);
                }
            }
            while let Some(ended) = self.tasks.try_join_next() {
                self.due.extend(ended.ok());
            }
            self.read_due().await;
            let is_idle = self.due.is_empty() && self.running.is_empty();
            if let Some(request) = self.request.take_if(|_| is_idle) {
                // This ends the lease. If the request remains, the next scan reads it again.
                let _ = request.withdraw(&*self.push.tables).await;
                next_scan = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn scan(&mut self) -> Result<(), StoreError> {
        let request = SenderRequest::read(&*self.push.tables).await?;
        let index = INDEX.scan(&*self.push.tables, &[INDEX_PREFIX], ACCOUNTS_MAX).await?.rows;
        if index.len() >= ACCOUNTS_MAX as usize {
            tracing::error!(
                "more than {ACCOUNTS_MAX} accounts have push subscriptions: some get no messages"
            );
        }
        self.due.extend(index.iter().filter_map(|(key, _)| account_of(key)));
        self.request = request;
        Ok(())
    }

    async fn read_due(&mut self) {
        let mut reads = Vec::new();
        for account in self.due.drain(..self.due.len().min(BATCH_MAX)) {
            let tables = Arc::clone(&self.push.tables);
            reads.push(async move {
                (account, account_row::read::<Subscriptions>(&*tables, account).await)
            });
        }
        let mut reads = stream::iter(reads).buffered(READ_AHEAD);
        while let Some((account, row)) = reads.next().await {
            match row {
                Ok(row) => self.adjust(account, row.list),
                Err(StoreError::Unavailable(_)) => self.due.push_back(account),
                Err(error) => {
                    tracing::warn!(%account, %error, "cannot read push subscriptions");
                    self.request = None;
                }
            }
        }
    }

    /// Starts and stops tasks, so that each verified subscription of an account has one.
    fn adjust(&mut self, account: AccountId, mut subscriptions: Vec<Subscription>) {
        subscriptions.retain(|subscription| subscription.is_verified);
        let mut running = self.running.remove(&account).unwrap_or_default();
        running.retain(|task| {
            let is_needed = subscriptions.iter().any(|subscription| task.serves(subscription));
            if !is_needed {
                task.handle.abort();
            }
            is_needed
        });
        for Subscription { id, types, .. } in subscriptions {
            if running.iter().all(|task| task.id != id) {
                let (server, push, task_id) = (self.server.clone(), self.push.clone(), id.clone());
                let run =
                    move || SubscriptionTask::new(&server, &push, account, task_id.clone()).run();
                let handle = self.tasks.spawn(async move {
                    supervise("web-push-subscription", run).await;
                    account
                });
                running.push(RunningTask { id, types, handle });
            }
        }
        if !running.is_empty() {
            self.running.insert(account, running);
        }
    }
}
