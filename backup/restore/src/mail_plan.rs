//! Plan of the mail that a restore or a merge adds to one account. A dry run ends with it.

use mailrook_admin_api::counted;
use mailrook_restore_plan::{Folder, LiveMail, Rules, Verdict, plan};
use mailrook_types::{MailboxName, SpecialUse};

use super::{
    account::AccountRestore,
    account_report::{AccountReport, MailboxResult},
    account_state::{PastMailbox, PastMessage},
    error::RestoreError,
    live_account::{LiveAccount, UNFINISHED},
    shares::PastShares,
};

/// Kind of account that receives the mail.
#[derive(Clone, Copy, Default)]
pub struct Placement {
    /// True if the account is newly created and not yet in use, or would be without `--dry-run`.
    pub is_staged: bool,
    /// True if this or an interrupted run recreates the account. Its shares then follow later.
    pub is_recreated: bool,
    /// True if the mailboxes return to their own place, with their shares and annotations.
    pub is_in_place: bool,
}

/// Mailbox to create or to add to.
pub struct FolderPlan {
    /// The mailbox in the source, with the messages to add.
    pub past: PastMailbox,
    /// Its name in the live account.
    pub name: MailboxName,
    /// Position of its result in the report.
    pub result: usize,
}

/// Comparison of one account's mail with the live account.
pub struct MailPlanner<'a> {
    /// Settings of the run.
    pub restore: &'a AccountRestore<'a>,
    /// Shares in the source.
    pub shares: &'a PastShares<'a>,
    /// The live account.
    pub target: &'a LiveAccount<'a>,
    /// Kind of that account.
    pub placement: Placement,
}

impl MailPlanner<'_> {
    /// Plans the selected ones of `had`, each with the name of its destination, and reports them.
    pub fn plan(
        &self,
        had: Vec<(MailboxName, PastMailbox)>,
        live: &LiveMail,
        rules: Rules,
        report: &mut AccountReport,
    ) -> Result<Vec<FolderPlan>, RestoreError> {
        let source = Vec::from_iter(had.iter().map(|(name, of)| Folder {
            name: name.clone(),
            is_trash: of.info.special_use == Some(SpecialUse::Trash),
            messages: of.messages.iter().map(PastMessage::copy).collect(),
        }));
        let mut folders = Vec::new();
        for ((name, past), verdicts) in had.into_iter().zip(plan(&source, live, rules)) {
            if self.restore.selection.takes_folder(past.info.name.as_str()) {
                folders.extend(self.plan_folder(name, past, &verdicts, rules, report)?);
            }
        }
        if rules == Rules::Restore {
            match self.check_quota(&folders) {
                Err(RestoreError::Refused(why)) if self.restore.dry_run => report.losses.push(why),
                checked => checked?,
            }
        }
        self.note_account_shares(report).map(|()| folders)
    }

    fn plan_folder(
        &self,
        name: MailboxName,
        mut past: PastMailbox,
        verdicts: &[Verdict],
        rules: Rules,
        report: &mut AccountReport,
    ) -> Result<Option<FolderPlan>, RestoreError> {
        let selection = self.restore.selection;
        for (message, verdict) in std::mem::take(&mut past.messages).into_iter().zip(verdicts) {
            if selection.takes_message(&message) {
                report.selected += 1;
                match verdict {
                    Verdict::Missing => past.messages.push(message),
                    Verdict::Removed => report.skipped.push(format!(
                        "Skipped, because `message remove` took it: {}.",
                        message.loss_text(&past.info)
                    )),
                    _ => {}
                }
            }
        }
        let missing = past.messages.len();
        let moved = verdicts.iter().filter(|of| **of == Verdict::Moved).count();
        let (had, text) = (verdicts.len(), name.to_string());
        let mut result = MailboxResult { name: text, had, moved, missing, ..Default::default() };
        // A search restores only messages, and a merge no folder whose messages have all been deleted.
        let is_search = !selection.words.is_empty() || selection.deleted_since.is_some();
        let is_whole =
            !is_search && (rules == Rules::Restore || had == 0 || self.placement.is_staged);
        // Shares are also listed for a complete mailbox, which an interrupted run may have created.
        let readers = match missing > 0 || is_whole && !past.acl.is_empty() {
            true => self.compare_shares(&past, name.as_str(), report)?,
            false => Vec::new(),
        };
        let is_gone = !self.target.folders.contains_key(name.as_str());
        let is_refused = missing > 0 && !readers.is_empty();
        if is_refused {
            result.lost = missing;
            report.losses.push(format!(
                "{} for {name}, which is now shared with {}, who could not read that mail: restore it \
                 into a new folder with `restore account --into-mailbox`",
                counted(missing as u64, "message", "messages"),
                readers.join(", ")
            ));
        }
        let is_due = !is_refused && (missing > 0 || is_gone && is_whole);
        report.creates |= is_due && is_gone;
        report.mailboxes.push(result);
        Ok(is_due.then(|| FolderPlan { past, name, result: report.mailboxes.len() - 1 }))
    }

    /// Notes the shares that the mailbox `name` lacks, and returns its additional readers.
    fn compare_shares(
        &self,
        past: &PastMailbox,
        name: &str,
        report: &mut AccountReport,
    ) -> Result<Vec<String>, RestoreError> {
        let exists = self.target.folders.contains_key(name);
        let live = if exists { self.target.shares(name)?.0 } else { Vec::new() };
        if !(self.placement.is_in_place && (self.placement.is_recreated || !exists)) {
            report.share_notes.extend(self.shares.missing(name, &past.acl, &live)?);
        } else if self.restore.dry_run && !past.acl.is_empty() {
            let shares = counted(past.acl.len() as u64, "share", "shares");
            report.share_notes.push(format!("Missing: {shares} of {name}."));
        }
        self.shares.added_readers(&past.acl, &live)
    }

    /// A merge has no such check, because its mail was accepted, and nobody would retry.
    fn check_quota(&self, folders: &[FolderPlan]) -> Result<(), RestoreError> {
        let sizes =
            folders.iter().flat_map(|of| &of.past.messages).map(|of| u64::from(of.entry.size));
        let (count, bytes) = (sizes.clone().count() as u64, sizes.sum::<u64>());
        if count == 0 || self.target.folders.is_empty() {
            return Ok(());
        }
        let mut usage = self.target.mail(|mail| async move { mail.usage().await })?;
        // These are discarded first.
        for (_, leftover) in
            self.target.folders.iter().filter(|(name, _)| name.ends_with(UNFINISHED))
        {
            usage.storage_bytes = usage.storage_bytes.saturating_sub(leftover.size_bytes);
            usage.messages = usage.messages.saturating_sub(leftover.messages);
        }
        let fits = usage.limit.storage_bytes.is_none_or(|max| usage.storage_bytes + bytes <= max)
            && usage.limit.messages.is_none_or(|max| usage.messages + count <= max);
        let text = "the account would exceed its quota: raise it with `mailrook quota set` (for a \
                    removed account, raise the storage limit with `mailrook domain limit`)";
        if fits { Ok(()) } else { Err(RestoreError::Refused(text.to_owned())) }
    }

    /// Names the new grantees of the whole account, from whom no mailbox can be hidden.
    fn note_account_shares(&self, report: &mut AccountReport) -> Result<(), RestoreError> {
        let inbox = MailboxName::inbox();
        if report.restored() > 0 && self.target.folders.contains_key(inbox.as_str()) {
            for reader in self.shares.added_readers(&[], &self.target.shares(inbox.as_str())?.1)? {
                let note =
                    format!("The whole account is shared with {reader}, restored mail included.");
                report.share_notes.push(note);
            }
        }
        Ok(())
    }
}
