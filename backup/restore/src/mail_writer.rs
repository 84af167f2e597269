//! Execution of a [plan](super::mail_plan), by the writer of import and migration.
//!
//! Each message has an origin, so a folder takes it once, even if a request or a run is repeated.

use std::{mem, sync::mpsc, thread};

use mailrook_migrate_mailbox::{
    AddOutcome, BATCH_BYTES, BATCH_MESSAGES, Destination, ForeignNumbers, MailError, MessageOrigin,
    OpenedFolder, UidChoice,
};
use mailrook_restore_plan::Rules;
use mailrook_store_api::{
    default_mailboxes,
    meta::AccountRecord,
    shard::{MailboxInfo, NewMessage, limits::SKIPPED_UIDS},
};
use mailrook_types::{BatchSize, MailboxName, SystemFlags, Uid};

use super::{
    account::AccountRestore,
    account_report::AccountReport,
    account_state::{AccountState, PastMailbox, PastMessage},
    error::{RestoreError, failed},
    live_account::{LiveAccount, UNFINISHED},
    live_directory::origin,
    mail_plan::{FolderPlan, Placement},
    policies::PolicyReport,
    shares::PastShares,
};

/// Maximum number of messages in one request.
pub(crate) const BATCH: BatchSize = BatchSize::new(BATCH_MESSAGES);

/// Number of queued batches; enough to keep the server busy while the next bodies are read.
const BATCHES_AHEAD: usize = 10;

/// Messages of one request, with the description of each in the source.
type Batch<'m> = Vec<(&'m PastMessage, NewMessage)>;

/// Writer of one account's mail and settings.
pub struct MailWriter<'a, 'c> {
    /// Settings of the run.
    pub restore: &'a AccountRestore<'a>,
    /// The account in the source's directory.
    pub record: &'a AccountRecord,
    /// Its mail.
    pub state: &'a AccountState<'a>,
    /// Its shares.
    pub shares: &'a PastShares<'a>,
    /// The live account.
    pub target: &'a mut LiveAccount<'c>,
    /// Kind of that account.
    pub placement: Placement,
    /// Report of the plan, to which the results are added.
    pub report: &'a mut AccountReport,
}

/// Identifies a message of a source in every run, and in every source of the same history.
pub fn message_origin(
    record: &AccountRecord,
    info: &MailboxInfo,
    message: &PastMessage,
) -> MessageOrigin {
    let (entry, hash) = (&message.entry, message.detail.hash);
    let name =
        format!("{} {} {} {} {hash}", origin(record), info.status.id, entry.uid, entry.message);
    MessageOrigin::new(name.as_bytes())
}

impl LiveAccount<'_> {
    /// Removes the default mailboxes of a new account, unless the source has them with the same
    /// special use.
    pub fn discard_unknown(&mut self, had: &[PastMailbox]) -> Result<(), RestoreError> {
        for default in default_mailboxes().into_iter().filter(|of| !of.name.is_inbox()) {
            let is_known = |of: &PastMailbox| {
                of.info.name == default.name && of.info.special_use == default.special_use
            };
            if !had.iter().any(is_known) {
                self.discard(&default.name)?;
            }
        }
        Ok(())
    }

    fn discard(&mut self, name: &MailboxName) -> Result<(), RestoreError> {
        let Some(folder) = self.folders.remove(name.as_str()) else { return Ok(()) };
        self.mail(|mail| async move {
            mail.subscribe(name, false).await?;
            mail.delete_folder(&folder).await
        })
    }
}

impl MailWriter<'_, '_> {
    /// Writes the planned folders, unless this is a dry run. A folder that a merge creates has the
    /// source's UIDs only in a staged account.
    pub fn write(&mut self, folders: &[FolderPlan], rules: Rules) -> Result<(), RestoreError> {
        let is_merge = matches!(rules, Rules::Merge { .. });
        if self.restore.dry_run {
            return Ok(());
        }
        for folder in folders {
            match self.write_folder(folder, !is_merge || self.placement.is_staged) {
                // A merge goes on with the other folders, because nobody may repeat it.
                Err(RestoreError::Refused(why) | RestoreError::Damaged(why)) if is_merge => {
                    self.report.mailboxes[folder.result].lost = folder.past.messages.len();
                    self.report.losses.push(format!("mail for {}: {why}", folder.name));
                }
                written => written?,
            }
        }
        if self.placement.is_staged {
            self.restore_annotations(None)?;
            for info in self.state.mailboxes()?.mailboxes {
                if self.target.folders.contains_key(info.name.as_str()) {
                    self.restore_annotations(Some((&info, info.name.as_str())))?;
                }
            }
        }
        Ok(())
    }

    fn write_folder(&mut self, plan: &FolderPlan, old_uids: bool) -> Result<(), RestoreError> {
        let (FolderPlan { past, name, .. }, info) = (plan, &plan.past.info);
        let is_gone = !self.target.folders.contains_key(name.as_str());
        // Clients must not see a part of the messages under the UIDs that they know, so a mailbox gets
        // its name back only when it is complete.
        let is_hidden = is_gone && old_uids;
        let opened = match MailboxName::parse(&format!("{name}{UNFINISHED}")) {
            _ if !is_hidden => name.clone(),
            Ok(hidden) => self.target.discard(&hidden).map(|()| hidden)?,
            Err(error) => return Err(RestoreError::Refused(format!("{name}: {error}"))),
        };
        // Clients may know UIDs that the source lacks.
        let uid_next = info.status.uid_next.get().saturating_add(SKIPPED_UIDS);
        let numbers = (is_hidden || self.placement.is_staged).then_some(ForeignNumbers {
            uid_validity: info.status.uid_validity,
            uid_next: Uid::new(uid_next).unwrap_or(Uid::MAX),
            highest_modseq: info.status.highest_modseq,
        });
        let is_own = *name == info.name && (is_gone || self.placement.is_staged);
        // Opening would take the use from an unused folder, and delete that.
        let is_free = self.target.folders.values().all(|of| of.special_use != info.special_use);
        let (special_use, opened) = (info.special_use.filter(|_| is_own && is_free), &opened);
        let OpenedFolder { mut folder, keeps_uids } = match self.target.folders.get(name.as_str()) {
            Some(folder) if numbers.is_none() => {
                OpenedFolder { folder: folder.clone(), keeps_uids: false }
            }
            _ => self
                .target
                .mail(|mail| async move { mail.open_folder(opened, special_use, numbers).await })?,
        };
        let record = self.record;
        let choose = |of: &PastMessage| match (keeps_uids, message_origin(record, info, of)) {
            (true, origin) => UidChoice::Prefer(of.entry.uid, origin),
            (false, origin) => UidChoice::New(origin),
        };
        let (renumbered, lost) = self.send(past, Destination::Folder(folder.clone()), &choose)?;
        let result = &mut self.report.mailboxes[plan.result];
        result.lost = lost.len();
        result.renumbered = if keeps_uids { renumbered } else { past.messages.len() - lost.len() };
        self.report.losses.extend(lost);
        let written = &folder;
        if keeps_uids && renumbered == 0 && name.is_inbox() {
            self.state.visit_uidls(info.status.id, &mut |page| {
                self.target.mail(|mail| async move { mail.set_uidls(written, page.to_vec()).await })
            })?;
        }
        if is_gone && self.placement.is_in_place && !self.placement.is_staged {
            self.restore_settings(past, opened.as_str())?;
        }
        let subscribes = past.subscribed && (is_gone || keeps_uids);
        self.target.mail(|mail| async move {
            if keeps_uids {
                mail.finish_folder(written).await?;
            }
            if subscribes {
                // The mail matters more than a subscription beyond the limit.
                mail.subscribe(name, true).await.or_else(ignore_refusal)?;
            }
            // Last, because a repeated restore takes a mailbox with its name for complete.
            if is_hidden { mail.rename_folder(opened, name).await } else { Ok(()) }
        })?;
        folder.name = name.clone();
        self.target.folders.insert(name.to_string(), folder);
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

    /// Sends a mailbox's messages in batches, while reading ahead. Returns the number of messages that
    /// got another UID, and a report line for each that is lost.
    pub fn send(
        &self,
        past: &PastMailbox,
        to: Destination,
        choose: &(dyn Fn(&PastMessage) -> UidChoice + Sync),
    ) -> Result<(usize, Vec<String>), RestoreError> {
        let target = &*self.target;
        let send_all = |batches: mpsc::Receiver<Batch<'_>>| {
            let (mut renumbered, mut lost) = (0, Vec::new());
            for batch in batches.iter().filter(|batch| !batch.is_empty()) {
                let (sources, stored): (Vec<_>, Vec<_>) =
                    batch.into_iter().map(|(of, stored)| (of, (choose(of), stored))).unzip();
                let to = to.clone();
                let added = target.mail(|mail| async move { mail.add_stored(to, stored).await })?;
                for (of, outcome) in sources.into_iter().zip(added.outcomes) {
                    match outcome {
                        AddOutcome::Failed(why) => {
                            lost.push(format!("{}: {why}", of.loss_text(&past.info)))
                        }
                        stored => renumbered += usize::from(stored.uid() != Some(of.entry.uid)),
                    }
                }
            }
            Ok::<_, RestoreError>((renumbered, lost))
        };
        thread::scope(|scope| {
            let (batches, to_send) = mpsc::sync_channel(BATCHES_AHEAD);
            let sending = scope.spawn(|| send_all(to_send));
            let damaged = self.read(past, batches);
            let sent = sending.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            // An error of the sender comes first, because it is what has stopped the reader.
            let (renumbered, lost) = sent?;
            Ok((renumbered, [damaged?, lost].concat()))
        })
    }

    /// Reads a mailbox's messages into the channel, until that is closed. Describes the damaged ones.
    fn read<'m>(
        &self,
        past: &'m PastMailbox,
        batches: mpsc::SyncSender<Batch<'m>>,
    ) -> Result<Vec<String>, RestoreError> {
        let (info, messages) = (&past.info, Vec::from_iter(&past.messages));
        let (mut batch, mut bytes, mut done) = (Batch::new(), 0, 0);
        let lost = self.state.visit_stored(info, &messages, |message, mut stored| {
            done += 1;
            if batch.len() >= BATCH.get() || bytes + stored.inline_len() > BATCH_BYTES {
                // Empty batches fill the further slots that a large message takes.
                for _ in 0..(mem::take(&mut bytes) / BATCH_BYTES).clamp(1, BATCHES_AHEAD) {
                    batches.send(mem::take(&mut batch)).map_err(failed)?;
                }
                let text = format!("{}: {done} of {} messages", info.name, messages.len());
                self.restore.observer.progress(&text);
            }
            // The next EXPUNGE would remove the message again.
            stored.flags.system = stored.flags.system - SystemFlags::DELETED;
            bytes += stored.inline_len();
            batch.push((message, stored));
            Ok(())
        })?;
        // If the channel is closed, the sender reports the error.
        drop(batches.send(batch));
        Ok(lost)
    }
}

fn ignore_refusal(error: MailError) -> Result<(), MailError> {
    if matches!(error, MailError::Refused(_)) { Ok(()) } else { Err(error) }
}
