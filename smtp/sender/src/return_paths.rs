//! Finds where failed mail goes back to: the account that forwarded it, or its sender.

use std::{fmt, sync::Arc};

use mailrook_restored_accounts::current_account;
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError, shard::QueuedEnvelope};
use mailrook_types::{Address, Timestamp};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::SrsRewriter;

/// Maximum number of whole messages that are in memory at once to be returned to their owners.
const COPIES_MAX: usize = 4;

/// Directory lookups for the mail that a failure causes.
pub struct ReturnPaths {
    directory: Arc<dyn AccountDirectory>,
    srs: SrsRewriter,
    copies: Semaphore,
}

impl ReturnPaths {
    /// Reads accounts and SRS keys from `directory`, and overlong SRS senders from `tables`.
    pub fn new(
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
    ) -> Arc<ReturnPaths> {
        let srs = SrsRewriter::new(Arc::clone(&directory), tables);
        let copies = Semaphore::new(COPIES_MAX);
        Arc::new(ReturnPaths { directory, srs, copies })
    }

    /// Waits until another whole message may be read into memory.
    pub(crate) async fn reserve_copy(&self) -> Option<SemaphorePermit<'_>> {
        // The semaphore is never closed.
        self.copies.acquire().await.ok()
    }

    /// Current address of the account that forwarded a message. `None` if no account did, or if it
    /// has been removed.
    pub(crate) async fn forward_owner(
        &self,
        envelope: &QueuedEnvelope,
    ) -> Result<Option<Address>, StoreError> {
        let Some(owner) = &envelope.custody.forwarded_by else {
            return Ok(None);
        };
        let account = current_account(&*self.directory, owner.account).await?;
        Ok(account.map(|account| account.address))
    }

    /// Original sender behind one of this cluster's SRS addresses. After a store error the result
    /// is `None`, and the local transport unwraps the address later.
    ///
    /// Held mail can outlive its SRS address, so one that was valid when the message was `received`
    /// counts too. Its bounce would otherwise fail, or go to a catch-all.
    pub(crate) async fn original_sender(
        &self,
        sender: &Address,
        received: Timestamp,
    ) -> Option<Address> {
        for at in [Timestamp::now(), received] {
            if let Some(original) = self.srs.original_sender(sender, at).await.ok()? {
                return Some(original);
            }
        }
        None
    }
}

impl fmt::Debug for ReturnPaths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReturnPaths").finish_non_exhaustive()
    }
}
