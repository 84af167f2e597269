//! The check that stops a pass if the old server seems to have lost the account's mail.
//!
//! It compares totals, so moved messages and renamed folders do not count as lost.

use std::collections::BTreeMap;

use mailrook_imap_client::MailboxStatus;
use mailrook_migrate_mailbox::Folder;
use mailrook_types::{MailboxName, SpecialUse};

use crate::{SyncError, pass::Pass, plan::Plan};

/// Smallest loss that stops a pass. Users of small accounts delete fewer messages every day.
const LOST_MESSAGES_MIN: u64 = 20;

/// Largest share of an account that a pass removes without consent.
const LOST_PERCENT_MAX: u64 = 25;

impl Pass<'_> {
    /// Refuses a pass that would remove much of the account, or replace its INBOX.
    pub fn check_removal(
        &self,
        plan: &Plan,
        statuses: &[Option<MailboxStatus>],
        local: &BTreeMap<MailboxName, Folder>,
    ) -> Result<(), SyncError> {
        if self.remote.exceptions.accepts_removal {
            return Ok(());
        }
        let mut counts: BTreeMap<_, _> =
            local.iter().map(|(name, it)| (name, it.messages)).collect();
        for link in &self.checkpoint.links {
            if let Some(name) = &link.name
                && plan.skipped.contains(&link.source)
            {
                counts.remove(&name);
            }
        }
        let (mut there, mut replaced_inbox) = (0, None);
        for (planned, status) in plan.folders.iter().zip(statuses) {
            let (folder, status) = (local.get(&planned.name), status.unwrap_or_default());
            let copied = folder.map_or(0, |folder| folder.messages);
            let listed = status.messages.map_or(copied, u64::from);
            there += listed;
            // Emptying these folders is routine.
            if matches!(
                planned.special_use,
                Some(SpecialUse::Trash | SpecialUse::Junk)
            ) {
                counts.insert(&planned.name, copied.min(listed));
            }
            if planned.name.is_inbox()
                && let Some(validity) = status.uid_validity
            {
                replaced_inbox = folder.filter(|inbox| inbox.uid_validity != validity);
            }
        }
        let here: u64 = counts.into_values().sum();
        let lost = here.saturating_sub(there);
        let was_copied = |inbox: &Folder| {
            let mut links = self.checkpoint.links.iter();
            links.any(|link| link.mailbox == Some(inbox.id) && link.marks.is_some())
        };
        // A home directory that was created anew may already have received mail.
        let sign = if replaced_inbox
            .is_some_and(|inbox| inbox.messages > 0 || lost > 0 && was_copied(inbox))
        {
            "has a new INBOX, and"
        } else if lost >= LOST_MESSAGES_MIN && 100 * lost > LOST_PERCENT_MAX * here {
            "has only"
        } else {
            return Ok(());
        };
        Err(SyncError::Refused(format!(
            "sync stopped: the old server {sign} {there} messages instead of {here}; check its mail \
             storage, and if nothing is wrong, run `mailrook migrate start --accept removal` for this \
             account"
        )))
    }
}
