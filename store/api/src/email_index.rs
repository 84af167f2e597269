//! On-demand indexing of an account's emails that were stored before feature level 12.

use mailrook_shard::{account_operation, shard_query};
use mailrook_types::{AccountId, MessageId};

use crate::{
    Mailstore, MailstoreCalls, OperationTracker, ParsedMessageDetail, StoreError,
    thread_keys::derive_thread_keys,
};

impl dyn Mailstore {
    /// Indexes all emails of an account by ID. This takes a few seconds per hundred thousand
    /// messages, once; progress is kept if the caller is cancelled. Concurrent calls are safe.
    ///
    /// # Errors
    /// The store cannot be reached.
    pub async fn index_emails(&self, account: AccountId) -> Result<(), StoreError> {
        let mut sequence = self.open_operation_sequence().await?;
        while !self.index_some_emails(&mut sequence, account).await? {}
        Ok(())
    }

    /// Performs one step of [`index_emails`](#method.index_emails). Returns true if indexing is
    /// complete.
    ///
    /// # Errors
    /// Same as `index_emails`.
    pub async fn index_some_emails(
        &self,
        sequence: &mut OperationTracker,
        account: AccountId,
    ) -> Result<bool, StoreError> {
        let unindexed = shard_query::unindexed_emails(account);
        let Some(emails) = self.read_account(account, unindexed).await? else {
            return Ok(true);
        };
        let emails = emails.into_iter().map(with_thread_keys).collect();
        let index = account_operation::index_emails(emails);
        let outcome = self.write_account(sequence, account, index).await?;
        outcome.map_err(|refusal| {
            StoreError::Unavailable(format!("cannot index the emails of {account}: {refusal}"))
        })
    }
}

/// Derives the thread keys of a stored message. A message whose parsed details cannot be read forms
/// its own thread.
fn with_thread_keys((message, detail): (MessageId, Vec<u8>)) -> (MessageId, Vec<u64>) {
    let Ok(detail) = ParsedMessageDetail::decode(&detail) else {
        return (message, Vec::new());
    };
    let references = detail.references.unwrap_or_default();
    (message, derive_thread_keys(&detail.envelope, &references))
}
