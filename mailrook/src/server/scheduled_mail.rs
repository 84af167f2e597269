//! Connects the Scheduled mailboxes to the queue runner and to housekeeping.

use mailrook_jmap_submission::ScheduledMail;
use mailrook_sender::ReleaseCheck;
use mailrook_store_api::{StoreError, StoreFuture};
use mailrook_store_client::StoreClient;
use mailrook_types::{AccountId, Timestamp};

/// The Scheduled mailboxes of the cluster.
#[derive(Clone)]
pub(super) struct ScheduledMailboxes(pub(super) StoreClient);

impl ScheduledMailboxes {
    pub(super) async fn sweep(&self) -> Result<(), StoreError> {
        self.mail().sweep(Timestamp::now()).await?;
        Ok(())
    }

    pub(super) fn mail(&self) -> ScheduledMail<'_> {
        ScheduledMail { mailstore: &self.0, tables: &self.0, queue: &self.0 }
    }
}

impl ReleaseCheck for ScheduledMailboxes {
    fn release<'a>(&'a self, account: AccountId, log_id: &'a str) -> StoreFuture<'a, bool> {
        Box::pin(async move { self.mail().release(account, log_id).await })
    }
}
