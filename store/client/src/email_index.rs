//! Background indexing of emails stored before feature level 12. It starts when an account's mail
//! is first read, so that no client has to wait for it later.

use std::{
    collections::{HashSet, VecDeque},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_mailbox::ShardQuery;
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_supervisor::supervise;
use mailrook_types::AccountId;
use parking_lot::Mutex;

use crate::{StoreClient, client::Inner};

/// Pause between commands, each of which indexes 500 messages. An account of 100,000 messages takes
/// a minute, and the shard has time for other work.
const PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of accounts that a process caches as already seen. Checking one again costs a
/// query.
const REMEMBERED_MAX: usize = 100_000;

/// Accounts waiting to be indexed.
#[derive(Default)]
pub(crate) struct EmailIndexQueue {
    accounts: Mutex<QueuedAccounts>,
    has_task: AtomicBool,
}

#[derive(Default)]
struct QueuedAccounts {
    waiting: VecDeque<AccountId>,
    /// Accounts that have been queued since the process began.
    known: HashSet<AccountId>,
}

impl EmailIndexQueue {
    fn add(&self, account: AccountId) -> bool {
        let mut accounts = self.accounts.lock();
        if accounts.known.len() >= REMEMBERED_MAX && accounts.waiting.is_empty() {
            accounts.known.clear();
        }
        let is_new = accounts.known.len() < REMEMBERED_MAX && accounts.known.insert(account);
        if is_new {
            accounts.waiting.push_back(account);
        }
        is_new
    }

    /// Returns the next account to index. If there is none, marks the indexing task as finished.
    fn next(&self) -> Option<AccountId> {
        let mut accounts = self.accounts.lock();
        let next = accounts.waiting.pop_front();
        if next.is_none() {
            self.has_task.store(false, Ordering::SeqCst);
        }
        next
    }

    /// Lets an account be queued again when it is next used.
    fn forget(&self, account: AccountId) {
        self.accounts.lock().known.remove(&account);
    }
}

impl StoreClient {
    /// Indexes the account in the background if needed, provided that `query` reads its mail.
    pub(crate) fn index_in_background(&self, account: AccountId, query: &ShardQuery) {
        let is_read = matches!(query, ShardQuery::Mailboxes { .. } | ShardQuery::Status { .. });
        if !is_read {
            return;
        }
        let queue = &self.inner.email_index;
        if queue.add(account) && !queue.has_task.swap(true, Ordering::SeqCst) {
            let client = Arc::downgrade(&self.inner);
            tokio::spawn(supervise("email-indexing", move || {
                index_queued_accounts(Weak::clone(&client))
            }));
        }
    }
}

async fn index_queued_accounts(client: Weak<Inner>) {
    while let Some(inner) = client.upgrade() {
        let Some(account) = inner.email_index.next() else {
            return;
        };
        drop(inner);
        if let Err(error) = index_account(&client, account).await {
            tracing::debug!(%account, %error, "cannot index the account's existing emails, will retry later");
            if let Some(inner) = client.upgrade() {
                inner.email_index.forget(account);
            }
        }
    }
}

async fn index_account(client: &Weak<Inner>, account: AccountId) -> Result<(), StoreError> {
    while let Some(inner) = client.upgrade() {
        let client = StoreClient { inner };
        let mut sequence = client.borrow_operation_sequence().await?;
        let store: &dyn Mailstore = &client;
        if store.index_some_emails(&mut sequence, account).await? {
            return Ok(());
        }
        drop(sequence);
        drop(client);
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}
