//! States and changes of emails for a guest who can read only some mailboxes.
//!
//! The account's MODSEQ and its list of changed emails would reveal activity in hidden mailboxes, so
//! both are derived from the readable mailboxes alone. A state is `modseq.digest.uids`: the highest
//! MODSEQ of those mailboxes, a digest of their ids, and the UIDNEXT of each. The UIDNEXT values
//! distinguish an email that is new to the guest from one that has changed.
//!
//! The store identifies a removed message only by its UID. [`KnownCopies`] maps that to the email. If
//! it cannot, the client gets `cannotCalculateChanges`, and fetches its emails again.

use std::collections::{BTreeMap, BTreeSet};

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use mailrook_budget::sizing::MemoryShare;
use mailrook_cache::Cache;
use mailrook_jmap::{MethodError, MethodErrorType};
use mailrook_store_api::shard::{EmailChanges, EmailRecord, MailboxChanges};
use mailrook_types::{AccountId, MailboxId, MessageId, ModSeq, ThreadId, Uid};

use super::GuestView;
use crate::{account::MailAccount, error::store_error, ids::parse_state};

/// Maximum number of mailboxes whose UIDNEXT a state string holds, to keep it under a kilobyte.
/// With more readable mailboxes, changes are not calculated.
const STATE_MAILBOXES_MAX: usize = 100;

/// Number of changed or removed messages beyond which fetching the emails again is cheaper.
const CHANGES_MAX: u32 = 5_000;

/// Number of mailboxes whose changes are read concurrently.
const IN_FLIGHT_MAX: usize = 16;

/// Estimated memory of an entry of [`KnownCopies`].
const KNOWN_COPY_BYTES: u64 = 256;

/// Emails that guests have read through this process, by the location of each copy. UIDs are never
/// reused, so an entry cannot become wrong.
pub(crate) struct KnownCopies(Cache<(AccountId, MailboxId, Uid), (MessageId, ThreadId)>);

impl Default for KnownCopies {
    fn default() -> KnownCopies {
        KnownCopies(Cache::new(MemoryShare::JmapSharedEmails.bytes() / KNOWN_COPY_BYTES))
    }
}

impl KnownCopies {
    pub(crate) fn record(&self, account: AccountId, emails: &[EmailRecord]) {
        for email in emails {
            for copy in &email.locations {
                let location = (account, copy.mailbox, copy.uid);
                self.0.insert(location, (email.message, email.thread));
            }
        }
    }
}

/// The mailboxes that a guest can read, as they were at the state that the client sent.
struct EarlierState {
    modseq: ModSeq,
    uid_next: BTreeMap<MailboxId, u32>,
}

impl EarlierState {
    /// True if the copy with this UID had already been added to the mailbox at the client's state.
    fn had(&self, mailbox: MailboxId, uid: Uid) -> bool {
        let next = self.uid_next.get(&mailbox);
        next.is_some_and(|next| uid.get() < *next)
    }
}

impl GuestView {
    /// State string of emails and threads for a guest who can read only some mailboxes.
    pub(crate) fn email_state(&self) -> String {
        let statuses = self.readable_statuses();
        let mut uids: Vec<String> = statuses.map(|status| status.uid_next.to_string()).collect();
        if uids.len() > STATE_MAILBOXES_MAX {
            uids.clear();
        }
        let (modseq, digest) = (self.modseq(), self.readable_digest());
        format!("{modseq}.{digest}.{}", uids.join("_"))
    }

    /// State string that changes when a message enters a readable mailbox (RFC 8621 §1.5).
    pub(super) fn delivery_state(&self) -> String {
        let statuses = self.readable_statuses();
        // A mailbox that has never had a message adds nothing.
        let uids = statuses.map(|status| u64::from(status.uid_next.get() - 1));
        uids.sum::<u64>().to_string()
    }

    fn readable_digest(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        for status in self.readable_statuses() {
            hasher.update(&status.id.0.to_be_bytes());
        }
        hasher.finalize().to_hex()[..16].to_owned()
    }

    /// Parses a state; `None` unless it is an earlier state of the same set of mailboxes.
    fn parse_email_state(&self, state: &str) -> Option<EarlierState> {
        let (modseq, rest) = state.split_once('.')?;
        let (digest, uids) = rest.split_once('.')?;
        let modseq = parse_state(modseq).ok()?;
        if digest != self.readable_digest() || modseq > self.modseq() {
            return None;
        }
        let mut uids = uids.split('_');
        let uid_next = (self.readable_statuses())
            .map(|status| Some((status.id, uids.next()?.parse().ok()?)))
            .collect::<Option<_>>()?;
        Some(EarlierState { modseq, uid_next })
    }
}

/// Emails with a changed or removed copy.
#[derive(Default)]
struct TouchedEmails {
    /// For each email, true if one of its changed or removed copies existed at the client's state.
    existed: BTreeMap<MessageId, bool>,
    /// Threads of the emails with a removed copy.
    threads: BTreeMap<MessageId, ThreadId>,
}

impl MailAccount<'_> {
    /// Computes the changes in a partial view. All changed threads are listed as updated.
    ///
    /// # Errors
    /// `cannotCalculateChanges` if other mailboxes were readable at that state, if there are too many
    /// changes, or if a removed email is not known.
    pub(crate) async fn partial_changes(
        &self,
        view: &GuestView,
        state: &str,
    ) -> Result<EmailChanges, MethodError> {
        let mut changes =
            EmailChanges { modseq: view.modseq(), is_complete: true, ..EmailChanges::default() };
        if state == view.email_state() {
            return Ok(changes);
        }
        let earlier = view.parse_email_state(state).ok_or_else(cannot_calculate)?;
        let pages = self.read_mailbox_changes(view, earlier.modseq).await?;
        let touched = self.touched_emails(&earlier, pages);
        let mut touched = touched.ok_or_else(cannot_calculate)?;
        let messages = touched.existed.keys().copied().collect();
        let emails = self.read_emails(messages).await?;
        let restored = self.restored_emails(&earlier, &touched).await?;
        let mut threads = BTreeSet::new();
        for email in emails {
            let mut copies = email.locations.iter();
            let existed = touched.existed.remove(&email.message) == Some(true)
                || copies.any(|copy| earlier.had(copy.mailbox, copy.uid));
            if existed && !restored.contains(&email.message) {
                changes.updated.push(email.message);
            } else {
                changes.created.push(email.message);
                threads.insert(email.thread);
            }
        }
        for message in touched.existed.into_keys() {
            changes.destroyed.push(message);
            threads.extend(touched.threads.get(&message).copied());
        }
        changes.threads_updated = threads.into_iter().collect();
        Ok(changes)
    }

    async fn read_mailbox_changes(
        &self,
        view: &GuestView,
        since: ModSeq,
    ) -> Result<Vec<Option<MailboxChanges>>, MethodError> {
        let store = &*self.methods.store;
        let mut requests = Vec::new();
        for status in view.readable_statuses() {
            if status.highest_modseq > since {
                let page = (None, CHANGES_MAX);
                requests.push(store.changes(self.id, status.id, since, None, page).boxed());
            }
        }
        let pages = stream::iter(requests).buffered(IN_FLIGHT_MAX).boxed();
        pages.try_collect().await.map_err(store_error)
    }

    /// Finds the emails affected by mailbox changes; `None` if the changes are incomplete or too
    /// many.
    fn touched_emails(
        &self,
        earlier: &EarlierState,
        pages: Vec<Option<MailboxChanges>>,
    ) -> Option<TouchedEmails> {
        let known = &self.methods.sharing.as_ref()?.known_copies;
        let mut touched = TouchedEmails::default();
        for page in pages {
            let page = page.filter(|page| page.next.is_none())?;
            let mailbox = page.status.id;
            for entry in page.changed {
                *touched.existed.entry(entry.message).or_default() |=
                    earlier.had(mailbox, entry.uid);
            }
            let vanished = page.vanished?;
            for uid in vanished.iter() {
                let (message, thread) = known.0.get(&(self.id, mailbox, uid))?;
                *touched.existed.entry(message).or_default() |= earlier.had(mailbox, uid);
                touched.threads.insert(message, thread);
            }
        }
        (touched.existed.len() <= CHANGES_MAX as usize).then_some(touched)
    }

    /// Finds emails that the store counts as created again, because their `\Deleted` flag was
    /// cleared. The result includes hidden emails.
    async fn restored_emails(
        &self,
        earlier: &EarlierState,
        touched: &TouchedEmails,
    ) -> Result<BTreeSet<MessageId>, MethodError> {
        if !touched.existed.values().any(|existed| *existed) {
            return Ok(BTreeSet::new());
        }
        let store = &*self.methods.store;
        let changes = store.email_changes(self.id, earlier.modseq, u32::MAX).await;
        let changes = changes.map_err(store_error)?.unwrap_or_default();
        Ok(changes.created.into_iter().collect())
    }
}

fn cannot_calculate() -> MethodError {
    MethodErrorType::CannotCalculateChanges.into()
}
