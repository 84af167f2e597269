//! Changes of the user's own account.

use std::{sync::Arc, time::Duration};

use mailrook_store_api::{AccountWatch, Mailstore, StoreError, shard::EmailLocation};
use mailrook_types::{AccountId, MessageId, ModSeq, SystemFlags};
use tokio::time::sleep;

/// Number of changed emails read per page when searching for new mail.
const CHANGES_PER_PAGE: u32 = 100;

/// Maximum number of pages of changes read in a search for unread mail. Beyond that, new mail is
/// reported even if there may be none.
const PAGES_MAX: usize = 50;

/// Retry delay after a node was unreachable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Mailboxes that are searched for new mail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MailboxScope {
    Inbox,
    All,
}

/// Watches an account for changes, across node failures.
pub(super) struct OwnAccount {
    mailstore: Arc<dyn Mailstore>,
    account: AccountId,
    /// Change watch on the account; `None` after the node that served it became unreachable.
    watch: Option<AccountWatch>,
    /// Latest state; `None` if notifications may have been missed.
    current: Option<ModSeq>,
    /// Account's MODSEQ when the last wait for a change ended.
    seen: ModSeq,
}

impl OwnAccount {
    /// Starts watching for changes after `since` if it is given, or else from now on.
    pub(super) async fn open(
        mailstore: Arc<dyn Mailstore>,
        account: AccountId,
        since: Option<ModSeq>,
    ) -> Result<OwnAccount, StoreError> {
        let mut own =
            OwnAccount { mailstore, account, watch: None, current: None, seen: ModSeq::ZERO };
        let current = own.read().await?;
        own.seen = match since {
            None => current,
            // The account has been restored from a backup: anything may have changed.
            Some(since) if since > current => ModSeq::ZERO,
            Some(since) => since,
        };
        Ok(own)
    }

    pub(super) fn account(&self) -> AccountId {
        self.account
    }

    /// Returns the account's MODSEQ as of the end of the last wait for a change.
    pub(super) fn state(&self) -> ModSeq {
        self.seen
    }

    /// Waits until the account has a later state. Cancel-safe.
    pub(super) async fn wait_for_change(&mut self) {
        loop {
            match (self.current, &mut self.watch) {
                (Some(state), _) if state > self.seen => {
                    self.seen = state;
                    return;
                }
                (Some(_), Some(watch)) => match watch.wait_for_change().await {
                    Ok(state) => self.current = state,
                    Err(_) => {
                        (self.current, self.watch) = (None, None);
                        sleep(RETRY_PAUSE).await;
                    }
                },
                _ => {
                    if self.read().await.is_err() {
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    }

    /// Reads the account's current MODSEQ. The watch is set up first, so that no later change is
    /// missed.
    async fn read(&mut self) -> Result<ModSeq, StoreError> {
        if self.watch.is_none() {
            self.watch = Some(self.mailstore.watch_account(self.account).await?);
        }
        let changes = self.mailstore.account_changes(self.account, ModSeq::MAX);
        let changes = changes.await?;
        let state = changes.map_or(ModSeq::ZERO, |changes| changes.modseq);
        self.current = Some(state);
        Ok(state)
    }

    /// True if emails may have been added after a state.
    pub(super) async fn may_have_new_emails(&self, since: ModSeq) -> bool {
        let changes = self.mailstore.email_changes(self.account, since, CHANGES_PER_PAGE);
        match changes.await {
            Ok(Some(changes)) => !changes.created.is_empty() || !changes.is_complete,
            // Assume new mail; the client will check.
            Ok(None) | Err(_) => true,
        }
    }

    /// True if an unread email, other than a draft, may have been added after a state.
    pub(super) async fn may_have_new_unread(&self, mut since: ModSeq, scope: MailboxScope) -> bool {
        for _ in 0..PAGES_MAX {
            let changes = self.mailstore.email_changes(self.account, since, CHANGES_PER_PAGE);
            let Ok(Some(changes)) = changes.await else {
                return true;
            };
            if self.is_any_unread(changes.created, scope).await.unwrap_or(true) {
                return true;
            }
            if changes.is_complete {
                return false;
            }
            since = changes.modseq;
        }
        true
    }

    async fn is_any_unread(
        &self,
        emails: Vec<MessageId>,
        scope: MailboxScope,
    ) -> Result<bool, StoreError> {
        let emails = self.mailstore.emails(self.account, emails, false).await?;
        let copies = emails.into_iter().flatten().flat_map(|email| email.locations);
        let is_unread = |copy: &EmailLocation| {
            let flags = copy.flags.system;
            !flags.contains(SystemFlags::SEEN) && !flags.contains(SystemFlags::DRAFT)
        };
        let unread: Vec<EmailLocation> = copies.filter(is_unread).collect();
        if unread.is_empty() || scope == MailboxScope::All {
            return Ok(!unread.is_empty());
        }
        let list = self.mailstore.mailboxes_by_prefix(self.account, "INBOX").await?;
        let mut mailboxes = list.into_iter().flat_map(|list| list.mailboxes);
        let inbox = mailboxes.find(|mailbox| mailbox.name.is_inbox());
        Ok(inbox.is_some_and(|inbox| unread.iter().any(|copy| copy.mailbox == inbox.status.id)))
    }
}
