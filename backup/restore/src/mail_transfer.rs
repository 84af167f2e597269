//! Transfer of an account's missing messages from the backup to the server.

use std::{ops::ControlFlow, sync::mpsc, thread};

use mailrook_admin_api::{RestoreStep, RestoredUidl, counted, restore_calls};
use mailrook_store_api::{
    default_mailboxes,
    shard::{MailboxInfo, StoredUidl},
};
use mailrook_types::MailboxName;

use super::{
    account::AccountRestore,
    account_report::{AccountReport, MailboxResult},
    account_state::{AccountState, PastMailbox, PastMessage},
    batch::{BATCHES_AHEAD, BatchQueue, EncodedBatch, MessageBatch, enqueue},
    comparison::{MessageMark, Presence, PresentMessages},
    error::RestoreError,
    live_account::{LiveAccount, UNFINISHED},
    policies::PolicyReport,
    removed_mail::RemovedBodies,
    shares::PastShares,
};

/// Transfer of one account's missing messages from the backup to the server.
pub(super) struct MailTransfer<'a, 'c> {
    pub(super) restore: &'a AccountRestore<'a>,
    pub(super) state: &'a AccountState<'a>,
    pub(super) shares: PastShares<'a>,
    /// Bodies that go into no folder.
    pub(super) removed: &'a RemovedBodies,
    pub(super) target: &'a mut LiveAccount<'c>,
    /// True if the account is newly created and not yet in use.
    pub(super) is_staged: bool,
    /// True if this or an interrupted run recreates the account. Its shares then follow later.
    pub(super) is_recreated: bool,
    /// True if the mailboxes return to their own place, and are not copies.
    pub(super) is_in_place: bool,
    pub(super) report: &'a mut AccountReport,
}

impl MailTransfer<'_, '_> {
    /// Compares the backed-up mailboxes (`had`) with the live account, and restores the missing
    /// messages of the selected ones.
    pub(super) fn run(
        &mut self,
        had: &[PastMailbox],
        present: PresentMessages,
    ) -> Result<(), RestoreError> {
        if self.is_staged {
            self.discard_unknown(had)?;
        }
        if !present.is_empty() {
            self.repair_bodies(had)?;
        }
        for (mailbox, presence) in had.iter().zip(self.compare(had, present)) {
            if self.restore.selection.takes_folder(mailbox.info.name.as_str()) {
                self.restore_mailbox(mailbox, &presence)?;
            }
        }
        if self.is_staged {
            self.restore_annotations(None)?;
            for PastMailbox { info, .. } in had {
                if self.target.mailboxes.contains(info.name.as_str()) {
                    self.restore_annotations(Some((info, info.name.as_str())))?;
                }
            }
        }
        self.note_account_shares()
    }

    /// Names the new grantees of the whole account, from whom no mailbox can be hidden.
    fn note_account_shares(&mut self) -> Result<(), RestoreError> {
        let inbox = MailboxName::inbox();
        if self.report.restored() == 0 || !self.target.mailboxes.contains(inbox.as_str()) {
            return Ok(());
        }
        let (_, whole) = self.target.shares(inbox.as_str())?;
        for reader in self.shares.added_readers(&[], &whole)? {
            self.report.share_notes.push(format!(
                "The whole account is shared with {reader}, restored mail included."
            ));
        }
        Ok(())
    }

    /// Notes the shares that the mailbox `name` lacks, and returns its additional readers.
    fn compare_shares(
        &mut self,
        past: &PastMailbox,
        name: &str,
    ) -> Result<Vec<String>, RestoreError> {
        let live = match self.target.mailboxes.contains(name) {
            true => self.target.shares(name)?.0,
            false => Vec::new(),
        };
        let is_new = self.is_recreated || !self.target.mailboxes.contains(name);
        if !(is_new && self.is_in_place) {
            let notes = self.shares.missing(name, &past.acl, &live)?;
            self.report.share_notes.extend(notes);
        } else if self.restore.dry_run && !past.acl.is_empty() {
            let shares = counted(past.acl.len() as u64, "share", "shares");
            self.report.share_notes.push(format!("Missing: {shares} of {name}."));
        }
        self.shares.added_readers(&past.acl, &live)
    }

    /// Looks up each backed-up message in the live account.
    fn compare(&self, had: &[PastMailbox], present: PresentMessages) -> Vec<Vec<Presence>> {
        if present.is_empty() {
            let missing = |of: &PastMailbox| vec![Presence::Missing; of.messages.len()];
            return had.iter().map(missing).collect();
        }
        let marks: Vec<(String, Vec<MessageMark>)> = (had.iter())
            .map(|of| {
                (self.target_name(&of.info), of.messages.iter().map(PastMessage::mark).collect())
            })
            .collect();
        present.compare(&marks)
    }

    fn target_name(&self, info: &MailboxInfo) -> String {
        match self.restore.into_folder {
            Some(folder) => format!("{folder}/{}", info.name),
            None => info.name.to_string(),
        }
    }

    /// Removes the default mailboxes of a new account, unless the backed-up account had them with
    /// the same special use.
    fn discard_unknown(&mut self, had: &[PastMailbox]) -> Result<(), RestoreError> {
        for default in default_mailboxes() {
            let is_known = |of: &PastMailbox| {
                of.info.name == default.name && of.info.special_use == default.special_use
            };
            if !default.name.is_inbox() && !had.iter().any(is_known) {
                let mailbox = default.name.to_string();
                self.target.mailboxes.remove(&mailbox);
                self.target.step(RestoreStep::Discard { mailbox })?;
            }
        }
        Ok(())
    }

    fn restore_mailbox(
        &mut self,
        mailbox: &PastMailbox,
        presence: &[Presence],
    ) -> Result<(), RestoreError> {
        let selection = self.restore.selection;
        let mut missing: Vec<&PastMessage> = Vec::new();
        for (message, presence) in mailbox.messages.iter().zip(presence) {
            if selection.takes_message(message) {
                self.report.selected += 1;
                if *presence != Presence::Missing {
                    continue;
                }
                match self.removed.contains(&message.detail.hash) {
                    true => self.report.skipped.push(format!(
                        "Skipped, because `message remove` took it: {}.",
                        message.loss_text(&mailbox.info)
                    )),
                    false => missing.push(message),
                }
            }
        }
        let mut result = MailboxResult {
            name: self.target_name(&mailbox.info),
            had: mailbox.messages.len(),
            moved: presence.iter().filter(|of| **of == Presence::Moved).count(),
            missing: missing.len(),
            ..MailboxResult::default()
        };
        let is_gone = !self.target.mailboxes.contains(&result.name);
        // A search restores only messages, not empty mailboxes.
        let is_search = !selection.words.is_empty() || selection.deleted_since.is_some();
        // Shares are also listed for a complete mailbox, which an interrupted run may have created.
        let readers = match !missing.is_empty() || !is_search && !mailbox.acl.is_empty() {
            true => self.compare_shares(mailbox, &result.name)?,
            false => Vec::new(),
        };
        if !missing.is_empty() && !readers.is_empty() {
            result.lost = missing.len();
            self.report.losses.push(format!(
                "{} for {}, which is now shared with {}, who could not read that mail: restore it \
                 into a new folder with `restore account --into-mailbox`",
                counted(missing.len() as u64, "message", "messages"),
                result.name,
                readers.join(", ")
            ));
        } else if !missing.is_empty() || is_gone && !is_search {
            self.report.creates |= is_gone;
            if !self.restore.dry_run {
                self.hand_over(mailbox, is_gone, &missing, &mut result)?;
                self.target.mailboxes.insert(result.name.clone());
            }
        }
        self.report.mailboxes.push(result);
        Ok(())
    }

    /// Uploads the messages to the server.
    fn hand_over(
        &mut self,
        mailbox: &PastMailbox,
        is_gone: bool,
        missing: &[&PastMessage],
        result: &mut MailboxResult,
    ) -> Result<(), RestoreError> {
        let (info, name) = (&mailbox.info, result.name.clone());
        // A deleted mailbox gets its name back only when it is complete, so that later messages
        // have higher UIDs.
        let unfinished = match is_gone {
            true => format!("{name}{UNFINISHED}"),
            false => name.clone(),
        };
        if is_gone {
            let mailbox = unfinished.clone();
            self.target.step(RestoreStep::Discard { mailbox })?;
        }
        // Keep the old UIDs only where no client has access yet. In a mailbox that is in use, mail
        // arriving meanwhile would get UIDs that clients know from other messages.
        let keeps_uids = if is_gone || self.is_staged {
            let special_use = info.special_use.filter(|_| self.restore.into_folder.is_none());
            let (_, keeps_uids) = self.target.call(restore_calls::begin(
                self.target.address.clone(),
                unfinished.clone(),
                special_use.map(|of| of.attribute().to_owned()),
                info.status.uid_validity.get(),
                info.status.highest_modseq.0,
            ))?;
            keeps_uids
        } else {
            false
        };
        let new_batch = || MessageBatch::new(&self.target.address, &unfinished);
        let (renumbered, lost) = self.send(info, &new_batch, missing)?;
        result.lost = lost.len();
        result.renumbered = match keeps_uids {
            true => renumbered,
            false => missing.len() - lost.len(),
        };
        self.report.losses.extend(lost);
        if keeps_uids && renumbered == 0 && name == MailboxName::inbox().as_str() {
            self.send_uidls(info)?;
        }
        if is_gone && self.is_in_place && !self.is_staged {
            self.restore_settings(mailbox, &unfinished)?;
        }
        if keeps_uids || is_gone {
            self.target.step(RestoreStep::End {
                mailbox: unfinished,
                uid_next: info.status.uid_next.get(),
                rename_to: is_gone.then_some(name),
                subscribed: mailbox.subscribed,
            })?;
        }
        Ok(())
    }

    /// Gives a mailbox its annotations and shares, while a repeated restore would still discard it.
    fn restore_settings(
        &mut self,
        past: &PastMailbox,
        unfinished: &str,
    ) -> Result<(), RestoreError> {
        self.restore_annotations(Some((&past.info, unfinished)))?;
        if !past.acl.is_empty() {
            let mut granted = PolicyReport::default();
            self.shares.grant(self.target, unfinished, &past.acl, &mut granted)?;
            self.report.share_notes.extend(granted.notes);
            self.report.losses.extend(granted.losses);
        }
        Ok(())
    }

    /// Sends the POP3 UIDLs that the INBOX messages had on their previous server.
    fn send_uidls(&self, inbox: &MailboxInfo) -> Result<(), RestoreError> {
        let restored = |stored: &StoredUidl| RestoredUidl {
            uid: stored.uid,
            order: stored.order,
            uidl: stored.uidl.to_string(),
        };
        self.state.visit_uidls(inbox.status.id, &mut |page| {
            let uidls = page.iter().map(restored).collect();
            self.target.step(RestoreStep::Uidls { uidls })
        })
    }

    /// Sends a mailbox's messages in batches, while reading ahead. Returns the number of messages
    /// that got a new UID, and a report line for each lost message.
    pub(super) fn send(
        &self,
        info: &MailboxInfo,
        new_batch: &dyn Fn() -> MessageBatch,
        messages: &[&PastMessage],
    ) -> Result<(usize, Vec<String>), RestoreError> {
        let target = &*self.target;
        thread::scope(|scope| {
            let (batches, to_send) = mpsc::sync_channel::<Option<EncodedBatch>>(BATCHES_AHEAD);
            let sending = scope.spawn(move || {
                let sent = to_send.iter().flatten().map(|batch| {
                    target.check_lease()?;
                    batch.send(target.server)
                });
                sent.sum::<Result<usize, RestoreError>>()
            });
            let read = self.read(info, new_batch, messages, &batches);
            drop(batches);
            let sent = sending.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            // Report a send error first, because it is what stopped the reader.
            Ok((sent?, read?))
        })
    }

    /// Reads a mailbox's messages from the backup, and sends them to the channel until it is
    /// closed.
    fn read(
        &self,
        info: &MailboxInfo,
        new_batch: &dyn Fn() -> MessageBatch,
        messages: &[&PastMessage],
        batches: &BatchQueue,
    ) -> Result<Vec<String>, RestoreError> {
        let (mut batch, mut lost, mut done) = (new_batch(), Vec::new(), 0);
        self.state.visit_stored(info.status.id, messages, &mut |message, stored| {
            done += 1;
            let Some(stored) = stored else {
                lost.push(message.loss_text(info));
                return Ok(ControlFlow::Continue(()));
            };
            if batch.is_full_with(&stored) {
                let full = std::mem::replace(&mut batch, new_batch());
                if !enqueue(batches, full.encode()?) {
                    return Ok(ControlFlow::Break(()));
                }
                let text = format!("{}: {done} of {} messages", info.name, messages.len());
                self.restore.observer.progress(&text);
            }
            batch.push(message.entry.uid, stored);
            Ok(ControlFlow::Continue(()))
        })?;
        if !batch.is_empty() {
            // If the channel is closed, the sending thread reports the error.
            enqueue(batches, batch.encode()?);
        }
        Ok(lost)
    }
}
