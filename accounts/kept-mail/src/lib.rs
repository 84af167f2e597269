//! Lists and restores the deleted mail that an account keeps, for its owner and for the help desk.
//!
//! Every call works on one page. Pages and messages are named by message ID, because gaps between
//! UIDs would reveal the drafts that a legal hold keeps.
//!
//! *Architecture Invariant:* nothing that this crate returns depends on a legal hold.

mod destinations;
mod listing;
mod readers;
mod restore;
#[cfg(test)]
mod tests;

use std::time::Duration;

use mailrook_limits::retention::{RetentionPolicy, complete_purge, expiry_clock::ExpiryClock};
use mailrook_namespaces::NamespaceCache;
use mailrook_store_api::{
    AccountDirectory, Mailstore, SharedTables, StoreError,
    meta::{AccountRecord, PolicySubject},
};
use mailrook_types::{MailboxName, MessageId, Timestamp};

use crate::destinations::Destinations;
pub use crate::{listing::ListedMessage, restore::RestoreCounts};

/// Dependencies of [`KeptMail`].
#[derive(Clone, Copy)]
pub struct KeptMailServices<'a> {
    /// Directory with the account's settings and shares.
    pub directory: &'a dyn AccountDirectory,
    /// Store of the mail.
    pub mailstore: &'a (dyn Mailstore + 'static),
    /// Tables with the clock of the autoexpunge sweep.
    pub tables: &'a dyn SharedTables,
    /// Layouts that the names of recreated mailboxes must suit.
    pub namespaces: &'a NamespaceCache,
}

/// Kept mail of one account, as its owner may see it.
pub struct KeptMail<'a> {
    /// Time for which the account keeps deleted mail; zero if it keeps none.
    pub period: Duration,
    services: KeptMailServices<'a>,
    owner: &'a AccountRecord,
    /// Mail that was deleted earlier is due. It is hidden even before the sweep has ended it, so that
    /// an account under a legal hold looks like any other.
    cutoff: Timestamp,
    destinations: Destinations,
}

/// Conditions that kept messages must all meet. The default selects every message.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// IDs that the messages had.
    pub messages: Option<Vec<MessageId>>,
    /// Folder that the messages return to: their former one, under its current name.
    pub folder: Option<MailboxName>,
    /// True to include the subfolders of `folder`.
    pub with_subfolders: bool,
    /// Earliest time of deletion.
    pub since: Option<Timestamp>,
    /// Time before which the messages were deleted.
    pub until: Option<Timestamp>,
}

/// Result for one page of the kept mail. An empty page need not be the last.
#[derive(Clone, Debug)]
pub struct Page<T> {
    /// The result.
    pub items: T,
    /// Cursor of the next page. If that message is no longer kept, the pages start again.
    pub next: Option<MessageId>,
}

/// Returns the time for which an account keeps deleted mail; zero if it keeps none.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn keep_period(
    directory: &dyn AccountDirectory,
    owner: &AccountRecord,
) -> Result<Duration, StoreError> {
    Ok(RetentionPolicy::read(directory, owner).await?.ages.keep_deleted())
}

impl<'a> KeptMail<'a> {
    /// Reads an account's settings and mailboxes.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn open(
        services: KeptMailServices<'a>,
        owner: &'a AccountRecord,
        now: Timestamp,
    ) -> Result<KeptMail<'a>, StoreError> {
        let period = keep_period(services.directory, owner).await?;
        if !period.is_zero() {
            complete_purge(services.mailstore, owner.id).await?;
        }
        let cutoff = ExpiryClock::read(services.tables, now).await?.cutoff(period);
        let subject = PolicySubject::Account(owner.id);
        let layout = services.namespaces.layout(services.directory, &subject).await?;
        let list = services.mailstore.mailboxes(owner.id).await?;
        let mailboxes = list.map(|list| list.mailboxes).unwrap_or_default();
        let destinations = Destinations::new(&mailboxes, layout);
        Ok(KeptMail { period, services, owner, cutoff, destinations })
    }
}
