//! The check that stops a pass if the old server seems to have lost the account's mail.
//!
//! It compares totals, so moved messages and renamed folders do not count as lost.

use std::collections::BTreeMap;

use mailrook_imap_client::MailboxStatus;
use mailrook_migrate_mailbox::Folder;
use mailrook_types::{MailboxName, SpecialUse, UidValidity};

use crate::{SyncError, checkpoint::Link, pass::Pass, plan::Plan};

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
            // A view's messages are counted in their own folders.
            there += if planned.is_view() { copied.min(listed) } else { listed };
            if is_routinely_emptied(planned.special_use) {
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
        // A few messages from before the migration, such as tests, are only set aside.
        let has_mail = |inbox: &Folder| {
            let is_linked = self.checkpoint.links.iter().any(|it| it.mailbox == Some(inbox.id));
            inbox.messages >= if is_linked { 1 } else { LOST_MESSAGES_MIN }
        };
        // A home directory that was created anew may already have received mail.
        let sign = if replaced_inbox
            .is_some_and(|inbox| has_mail(inbox) || lost > 0 && was_copied(inbox))
        {
            "has a new INBOX, and"
        } else if is_large_loss(lost, here) {
            "has only"
        } else {
            return Ok(());
        };
        Err(stopped(&format!("{sign} {there} messages instead of {here}")))
    }

    /// Refuses a pass after the cutover if the old server has a new INBOX, or has lost much mail since.
    /// Stragglers may be on a disk that is not mounted, and a rollback would write to the wrong one.
    pub fn check_storage(
        &mut self,
        plan: &Plan,
        statuses: &[Option<MailboxStatus>],
    ) -> Result<(), SyncError> {
        let listed: BTreeMap<_, _> = (plan.folders.iter().zip(statuses))
            .map(|(planned, status)| {
                (&planned.source, (planned.special_use, status.unwrap_or_default()))
            })
            .collect();
        let (mut before, mut there, mut has_new_inbox) = (0_u64, 0_u64, false);
        for at in 0..self.checkpoint.links.len() {
            let link = &self.checkpoint.links[at];
            let found = listed.get(&link.source).copied();
            if let Some(validity) = found.and_then(|(_, status)| status.uid_validity) {
                self.check_inbox(link, validity)?;
                has_new_inbox |= is_new_inbox(link, validity);
            }
            if plan.skipped.contains(&link.source)
                || found.is_some_and(|(role, _)| is_routinely_emptied(role))
            {
                continue;
            }
            if let Some(marks) = &mut self.checkpoint.links[at].marks {
                let messages =
                    found.map_or(0, |(_, status)| status.messages.unwrap_or(marks.messages));
                if self.remote.exceptions.accepts_removal {
                    marks.messages = messages;
                }
                before += u64::from(marks.messages);
                there += u64::from(messages);
            }
        }
        let lost = before.saturating_sub(there);
        match is_large_loss(lost, before) || (has_new_inbox && lost > 0) {
            true => Err(stopped(&format!("has only {there} messages instead of {before}"))),
            false => Ok(()),
        }
    }

    /// Refuses a new UIDVALIDITY for an INBOX that has held mail. Until then, Courier's can change
    /// without cause.
    pub fn check_inbox(&self, link: &Link, validity: UidValidity) -> Result<(), SyncError> {
        let is_replaced = is_new_inbox(link, validity) && !link.accounted.is_empty();
        match is_replaced && !self.remote.exceptions.accepts_removal {
            true => Err(stopped("has a new INBOX")),
            false => Ok(()),
        }
    }
}

fn is_new_inbox(link: &Link, validity: UidValidity) -> bool {
    link.validity != validity && link.source.eq_ignore_ascii_case(b"INBOX")
}

pub(crate) fn is_routinely_emptied(special_use: Option<SpecialUse>) -> bool {
    matches!(special_use, Some(SpecialUse::Trash | SpecialUse::Junk))
}

pub(crate) fn is_large_loss(lost: u64, total: u64) -> bool {
    lost >= LOST_MESSAGES_MIN && 100 * lost > LOST_PERCENT_MAX * total
}

fn stopped(sign: &str) -> SyncError {
    SyncError::Refused(format!(
        "sync stopped: the old server {sign}; check its mail storage, and if nothing is wrong, run \
         `mailrook migrate start --accept removal` for this account"
    ))
}
