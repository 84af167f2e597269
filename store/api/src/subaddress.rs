//! Case-insensitive lookup of the mailbox that a subaddress names: `user+shops@` reaches `Shops`.
//!
//! The name is resolved before the delivery is proposed. The state machine compares names exactly, so
//! replicas of different versions, and a replay of an old log, choose the same mailbox.

use futures::future::join_all;
use mailrook_types::{AccountId, MailboxName, SpecialUse};

use crate::{MailboxRecipient, Mailstore};

impl dyn Mailstore {
    /// Replaces each requested mailbox that does not exist with one whose name differs only in case.
    pub async fn resolve_subaddresses(&self, recipients: &mut [MailboxRecipient]) {
        let mut lookups = Vec::new();
        for recipient in recipients {
            if let Some(name) = recipient.mailbox.as_mut().filter(|name| !name.is_inbox()) {
                lookups.push(self.resolve_subaddress(recipient.account, name));
            }
        }
        join_all(lookups).await;
    }

    async fn resolve_subaddress(&self, account: AccountId, name: &mut MailboxName) {
        // On error, keep the name: the delivery either fails too and is retried, or goes to INBOX.
        let Ok(Some(list)) = self.mailboxes(account).await else {
            return;
        };
        if list.mailboxes.iter().any(|mailbox| mailbox.name == *name) {
            return;
        }
        let wanted = name.as_str().to_lowercase();
        // Users hand out `user+junk@` and `user+trash@`, and expect that mail in a mailbox that
        // they read.
        let mut names = (list.mailboxes.into_iter())
            .filter(|mailbox| matches!(mailbox.special_use, None | Some(SpecialUse::Archive)))
            .map(|mailbox| mailbox.name);
        if let Some(found) = names.find(|known| known.as_str().to_lowercase() == wanted) {
            *name = found;
        }
    }
}
