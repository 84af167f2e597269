//! Transfer of the messages that an account lacks from the backup to the server.

use std::{ops::ControlFlow, sync::mpsc, thread};

use mailrook_admin_api::{RestoreReply, RestoreStep};
use mailrook_admin_cli::CliError;
use mailrook_store_api::{default_mailboxes, shard::MailboxInfo};

use super::{
    account::{AccountRestore, unexpected},
    account_report::{AccountReport, MailboxResult},
    account_state::{AccountState, PastMailbox, PastMessage},
    batch::{EncodedBatch, MessageBatch},
    comparison::{MessageMark, Presence, PresentMessages},
    live_account::{LiveAccount, UNFINISHED},
    progress::Progress,
};

/// Batches that wait to be sent: enough to keep the server at work while the next bodies are read.
const BATCHES_AHEAD: usize = 4;

/// Transfer for one account.
pub(super) struct MailTransfer<'a, 'c> {
    pub(super) restore: &'a AccountRestore<'a>,
    pub(super) state: &'a AccountState<'a>,
    pub(super) target: &'a mut LiveAccount<'c>,
    /// True if the account is new, and nobody uses it yet.
    pub(super) is_staged: bool,
    pub(super) progress: &'a Progress,
    pub(super) report: &'a mut AccountReport,
}

impl MailTransfer<'_, '_> {
    /// Compares all mailboxes that the account `had`, and restores the selected ones.
    pub(super) fn run(
        mut self,
        had: &[PastMailbox],
        present: PresentMessages,
    ) -> Result<(), CliError> {
        let marks: Vec<(String, Vec<MessageMark>)> = (had.iter())
            .map(|of| {
                (
                    self.target_name(&of.info),
                    of.messages.iter().map(PastMessage::mark).collect(),
                )
            })
            .collect();
        if self.is_staged {
            self.discard_unknown(had)?;
        }
        for (mailbox, presence) in had.iter().zip(present.compare(&marks)) {
            if self
                .restore
                .selection
                .takes_folder(mailbox.info.name.as_str())
            {
                self.restore_mailbox(mailbox, &presence)?;
            }
        }
        Ok(())
    }

    fn target_name(&self, info: &MailboxInfo) -> String {
        match self.restore.into_folder {
            Some(folder) => format!("{folder}/{}", info.name),
            None => info.name.to_string(),
        }
    }

    /// Removes the mailboxes that every new account gets, unless this one had them with the same special use.
    fn discard_unknown(&mut self, had: &[PastMailbox]) -> Result<(), CliError> {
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
    ) -> Result<(), CliError> {
        let selection = self.restore.selection;
        let mut missing: Vec<&PastMessage> = Vec::new();
        for (message, presence) in mailbox.messages.iter().zip(presence) {
            if selection.takes_message(message) {
                self.report.selected += 1;
                if *presence == Presence::Missing {
                    missing.push(message);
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
        // A search brings messages back, and no empty mailboxes.
        let is_search = !selection.words.is_empty() || selection.deleted_since.is_some();
        if !missing.is_empty() || is_gone && !is_search {
            self.report.creates |= is_gone;
            if !self.restore.dry_run {
                self.hand_over(mailbox, is_gone, &missing, &mut result)?;
                self.target.mailboxes.insert(result.name.clone());
            }
        }
        self.report.mailboxes.push(result);
        Ok(())
    }

    /// Gives the messages to the server.
    fn hand_over(
        &mut self,
        mailbox: &PastMailbox,
        is_gone: bool,
        missing: &[&PastMessage],
        result: &mut MailboxResult,
    ) -> Result<(), CliError> {
        let (info, name) = (&mailbox.info, result.name.clone());
        // Clients see a mailbox that was gone when it is complete: later messages have higher UIDs.
        let unfinished = match is_gone {
            true => format!("{name}{UNFINISHED}"),
            false => name.clone(),
        };
        if is_gone {
            let mailbox = unfinished.clone();
            self.target.step(RestoreStep::Discard { mailbox })?;
        }
        // Old numbers come back only where nobody looks yet. In a mailbox that is in use, mail that arrives meanwhile would get
        // UIDs that clients know from other messages.
        let keeps_uids = if is_gone || self.is_staged {
            let special_use = info
                .special_use
                .filter(|_| self.restore.into_folder.is_none());
            let begin = RestoreStep::Begin {
                mailbox: unfinished.clone(),
                special_use: special_use.map(|of| of.attribute().to_owned()),
                uid_validity: info.status.uid_validity.get(),
                highest_modseq: info.status.highest_modseq.0,
            };
            match self.target.step(begin)? {
                RestoreReply::Mailbox { keeps_uids, .. } => keeps_uids,
                _ => return Err(unexpected()),
            }
        } else {
            false
        };
        let (renumbered, lost) = self.send(info, &unfinished, missing)?;
        result.lost = lost.len();
        result.renumbered = match keeps_uids {
            true => renumbered,
            false => missing.len() - lost.len(),
        };
        self.report.losses.extend(lost);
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

    /// Sends messages of a mailbox to `to`, and reads the next ones meanwhile. Returns the number of new UIDs, and a
    /// line for each message that is lost.
    fn send(
        &self,
        info: &MailboxInfo,
        to: &str,
        messages: &[&PastMessage],
    ) -> Result<(usize, Vec<String>), CliError> {
        let context = self.target.context;
        thread::scope(|scope| {
            let (batches, to_send) = mpsc::sync_channel::<EncodedBatch>(BATCHES_AHEAD);
            let sending = scope.spawn(move || {
                let sent = to_send.iter().map(|batch| batch.send(context));
                sent.sum::<Result<usize, CliError>>()
            });
            let read = self.read(info, to, messages, &batches);
            drop(batches);
            let sent = sending
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            // If nothing more could be sent, that is the reason for which reading has ended.
            Ok((sent?, read?))
        })
    }

    /// Reads messages of a mailbox from the backup, and passes them on until nobody takes them any more.
    fn read(
        &self,
        info: &MailboxInfo,
        to: &str,
        messages: &[&PastMessage],
        batches: &mpsc::SyncSender<EncodedBatch>,
    ) -> Result<Vec<String>, CliError> {
        let new_batch = || MessageBatch::new(&self.target.address, to);
        let (mut batch, mut lost, mut done) = (new_batch(), Vec::new(), 0);
        self.state
            .visit_stored(info.status.id, messages, &mut |message, stored| {
                done += 1;
                let Some(stored) = stored else {
                    lost.push(message.loss_text(info));
                    return Ok(ControlFlow::Continue(()));
                };
                if batch.is_full_with(&stored) {
                    let full = std::mem::replace(&mut batch, new_batch());
                    if batches.send(full.encode()?).is_err() {
                        return Ok(ControlFlow::Break(()));
                    }
                    let text = format!("{}: {done} of {} messages", info.name, messages.len());
                    self.progress.show(&text);
                }
                batch.push(message.entry.uid, stored);
                Ok(ControlFlow::Continue(()))
            })?;
        if !batch.is_empty() {
            // The sender knows why it has ended.
            let _ = batches.send(batch.encode()?);
        }
        Ok(lost)
    }
}
