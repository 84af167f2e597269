//! JMAP for Mail (RFC 8621) over the store: mailboxes, threads, emails and search snippets, and the blobs behind them.
//!
//! [`MailMethods`] implements the methods, and [finds blobs](MailMethods::find_blob) for downloads.
//! `index` caches what queries and counts need for each email, `email` renders messages, and
//! `compose` creates them. `account` and `sharing` restrict a shared account to what its ACLs allow.
//!
//! *Architecture Invariant:* this crate knows no sockets, no sessions and no other capability.

mod account;
mod blob;
mod blob_id;
mod blob_methods;
mod changes_page;
mod compose;
mod deleted;
mod email;
mod error;
mod header;
mod ids;
mod index;
mod mailbox;
mod query;
mod sharing;
mod snippet;
mod stored_body;
mod thread;
mod whole_object;

#[cfg(test)]
mod tests;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_bayes::JunkTrainer;
use mailrook_cache::Cache;
use mailrook_jmap::{Arguments, CallContext, Invocation, MethodError, MethodErrorType, Methods};
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables, StoreError};
use mailrook_types::{AccountId, MailboxName, MessageId, ModSeq};
use serde_json::{Value, json};

pub use crate::{
    blob::{Blob, UploadSource},
    blob_id::{BlobId, BlobSource},
    blob_methods::{BLOB_CAPABILITY, BlobMethods},
    deleted::{DELETED_CAPABILITY, DeletedEmailMethods},
    error::{limit_error, store_error, store_set_error},
    index::visible_copies,
    query::parse_words,
    sharing::{MAIL_SHARE_CAPABILITY, SharedMailAccounts},
    stored_body::read_range,
};
use crate::{
    error::unknown_account,
    index::IndexCache,
    query::{SORT_PROPERTIES, SortKeyCache},
    sharing::Sharing,
};

/// Capability of these methods.
pub const MAIL_CAPABILITY: &str = "urn:ietf:params:jmap:mail";

/// Capacity of the cache of accounts whose shards are known to track changes; a few megabytes.
const TRACKING_ACCOUNTS_MAX: u64 = 20_000;

/// The RFC 8621 methods, except those for sending mail.
pub struct MailMethods {
    store: Arc<dyn Mailstore>,
    uploads: Arc<dyn UploadSource>,
    /// Maximum size of a new message.
    message_bytes_max: Arc<AtomicU64>,
    trainer: Option<JunkTrainer>,
    sharing: Option<Sharing>,
    /// Accounts whose shards are known to track their changes.
    tracking_accounts: Cache<AccountId, ()>,
    indexes: IndexCache,
    sort_keys: SortKeyCache,
}

impl MailMethods {
    /// Creates the process-wide JMAP mail methods, which share their caches. New messages are
    /// limited to `message_bytes_max` bytes.
    pub fn new(
        store: Arc<dyn Mailstore>,
        uploads: Arc<dyn UploadSource>,
        message_bytes_max: usize,
    ) -> MailMethods {
        MailMethods {
            store,
            uploads,
            message_bytes_max: Arc::new(AtomicU64::new(message_bytes_max as u64)),
            trainer: None,
            sharing: None,
            tracking_accounts: Cache::new(TRACKING_ACCOUNTS_MAX),
            indexes: IndexCache::default(),
            sort_keys: SortKeyCache::default(),
        }
    }

    /// Replaces the maximum size of a new message with one that can change.
    #[must_use]
    pub fn with_size_limit(self, message_bytes_max: Arc<AtomicU64>) -> MailMethods {
        MailMethods { message_bytes_max, ..self }
    }

    fn message_bytes_max(&self) -> usize {
        usize::try_from(self.message_bytes_max.load(Ordering::Relaxed)).unwrap_or(usize::MAX)
    }

    /// Trains the spam filter from users' actions on their mail.
    #[must_use]
    pub fn with_trainer(self, trainer: JunkTrainer) -> MailMethods {
        MailMethods { trainer: Some(trainer), ..self }
    }

    /// Lets users share mailboxes, and access the mailboxes that are shared with them.
    #[must_use]
    pub fn with_sharing(
        self,
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
    ) -> MailMethods {
        MailMethods { sharing: Some(Sharing::new(directory, tables)), ..self }
    }

    /// Properties of the capability for each account, in the session object (RFC 8621 §1.3.1).
    pub fn account_properties(&self) -> Value {
        // Base64 expands 57 bytes to 78.
        let attachments = self.message_bytes_max() / 78 * 57;
        json!({
            "maxMailboxesPerEmail": mailrook_store_api::shard::limits::COPIES_MAX,
            "maxMailboxDepth": MailboxName::DEPTH_MAX,
            "maxSizeMailboxName": MailboxName::LEN_MAX,
            "maxSizeAttachmentsPerEmail": attachments,
            "emailQuerySortOptions": SORT_PROPERTIES,
            "mayCreateTopLevelMailbox": true,
        })
    }

    /// State string of a whole account, shared by emails, threads and mailboxes.
    async fn state(&self, account: AccountId) -> Result<String, MethodError> {
        if !self.tracking_accounts.contains_key(&account) {
            // A shard starts tracking changes at an account's first message or email query. Trigger
            // that now, so that no returned state predates it.
            match self.store.thread_ids(account, MessageId(0), 1).await {
                Ok(_) => self.tracking_accounts.insert(account, ()),
                Err(StoreError::Full(_)) => {}
                Err(error) => return Err(store_error(error)),
            }
        }
        let changes = self.store.account_changes(account, ModSeq::MAX).await;
        let changes = changes.map_err(store_error)?.ok_or_else(unknown_account)?;
        Ok(changes.modseq.to_string())
    }

    async fn run(
        &self,
        call: Invocation,
        context: &mut CallContext,
    ) -> Result<Vec<Invocation>, MethodError> {
        let arguments = Arguments::new(call.arguments);
        match &*call.name {
            "Mailbox/get" => mailbox::get(self, arguments, context).await,
            "Mailbox/changes" => mailbox::changes(self, arguments, context).await,
            "Mailbox/query" => mailbox::query(self, arguments, context).await,
            "Mailbox/queryChanges" => mailbox::query_changes(self, arguments, context).await,
            "Mailbox/set" => mailbox::set(self, arguments, context).await,
            "Thread/get" => thread::get(self, arguments, context).await,
            "Thread/changes" => email::thread_changes(self, arguments, context).await,
            "Email/get" => email::get(self, arguments, context).await,
            "Email/changes" => email::email_changes(self, arguments, context).await,
            "Email/query" => query::query(self, arguments, context).await,
            "Email/queryChanges" => query::query_changes(self, arguments, context).await,
            "Email/set" => email::set(self, arguments, context).await,
            "Email/copy" => email::copy(self, arguments, context).await,
            "Email/import" => email::import(self, arguments, context).await,
            "Email/parse" => email::parse(self, arguments, context).await,
            "SearchSnippet/get" => snippet::get(self, arguments, context).await,
            _ => Err(MethodErrorType::UnknownMethod.into()),
        }
    }
}

impl Methods for MailMethods {
    fn live_account_properties(&self, capability: &str) -> Option<Value> {
        (capability == MAIL_CAPABILITY).then(|| self.account_properties())
    }

    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        self.run(call, context).boxed()
    }
}
