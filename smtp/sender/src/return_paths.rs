//! Finds where failed mail goes back to: the account that forwarded it, or its sender.

use std::{fmt, sync::Arc};

use mailrook_directory::restored::current_account;
use mailrook_store_api::{
    AccountDirectory, SharedTables, StoreError, batch_jobs,
    meta::RecipientResolution,
    shard::{LocalTarget, NewDeliveryJob, QueuedEnvelope, QueuedRecipient},
};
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

    /// Jobs that take a bounce straight to the members of an alias, none of whom has a mailbox here.
    /// If the local transport forwarded it, the queue would release the original too early.
    pub(crate) async fn alias_jobs(&self, alias: &Address) -> Option<Vec<NewDeliveryJob>> {
        // A catch-all must not get what the local transport may yet unwrap.
        if alias.local.as_str().get(..3).is_some_and(|tag| tag.eq_ignore_ascii_case("SRS")) {
            return None;
        }
        let resolution = self.directory.resolve(alias).await.ok()?;
        let RecipientResolution::Local { accounts, elsewhere, external } = resolution else {
            return None;
        };
        if !accounts.is_empty() || (elsewhere.is_empty() && external.len() < 2) {
            return None;
        }
        let remote = elsewhere.into_iter().map(|address| (address, None));
        let members = remote.chain(external.into_iter().map(|to| (to.address, to.account)));
        let recipients = members.map(|(address, account)| QueuedRecipient {
            address,
            original_recipient: None,
            notify: None,
            last_diagnostic: None,
            target: account.map(|account| LocalTarget { account, filing: None }),
        });
        // One member who gets the bounce is enough, so a huge alias needs no further batch.
        batch_jobs(recipients.collect()).into_iter().next()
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
