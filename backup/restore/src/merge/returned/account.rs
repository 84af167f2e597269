//! Merge of one account from a returned node's tables.

use std::path::Path;

use mailrook_store_api::meta::AccountRecord;
use mailrook_types::{AccountId, Address};

use super::{
    holding::Destination, live_copies::LiveCopies, steps::once, stored_account::StoredAccount,
};
use crate::{
    account::AccountRestore,
    account_report::AccountReport,
    account_state::{DirectoryState, PastMailbox, PastMessage},
    comparison::PresentMessages,
    error::RestoreError,
    kept_mail::retain_messages,
    live_account::LiveAccount,
    mail_transfer::MailTransfer,
    merge::{MergeReport, access::LiveAccess, mail::choose_folders, shares::SharedAccount},
    removed_mail::RemovedBodies,
    shares::{PastShares, past_grants},
};

/// Account that has changed since the fork.
pub(crate) struct ReturnedAccount<'a, 'v> {
    pub(crate) restore: &'a AccountRestore<'a>,
    pub(crate) record: &'a AccountRecord,
    /// State at the fork, without messages; `None` if it was created later, or the record is lost.
    pub(crate) old: Option<&'a StoredAccount<'v>>,
    pub(crate) new: &'a StoredAccount<'v>,
}

impl ReturnedAccount<'_, '_> {
    /// Repeats the revocations of folder shares and forwarding.
    pub(super) fn revoke_sharing(
        &self,
        at_fork: &DirectoryState<'_>,
        access: &LiveAccess,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let record = self.record;
        let owner = access.accounts.get(&record.id).filter(|of| of.created == record.created);
        let (Some(owner), Some(old)) = (owner, self.old) else { return Ok(()) };
        let mut live = LiveAccount::new(owner.address.clone(), self.restore.server);
        let (before, after) = (old.state(), self.new.state());
        let revoked = live.list_mailboxes().and_then(|_| {
            let account = SharedAccount { live: &live, at_fork: &before, at_end: &after };
            account.narrow_shares(&past_grants(at_fork, record.id)?, access, report)?;
            account.narrow_forwarding(report)
        });
        report.unless_lost(&format!("shares of {}", owner.address), revoked).map(drop)
    }

    /// Sends the new messages, the removals and the kept mail. `is_covered` is true under a new legal
    /// hold, and `folder` has the merge's progress.
    pub(super) fn merge_mail(
        &self,
        is_covered: bool,
        folder: &Path,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let (restore, record, state) = (self.restore, self.record, &self.new.state());
        let address = match restore.live.locate(record, restore.server) {
            Ok(Some(address)) => address,
            Ok(None) if self.old.is_none() => return self.hold_all(Destination::Address, report),
            Ok(None) | Err(RestoreError::Refused(_)) => {
                return self.hold_all(Destination::Nobody, report);
            }
            Err(error) => return Err(error),
        };
        let target = &mut LiveAccount::new(address.clone(), restore.server);
        target.monitor = restore.monitor;
        target.list_mailboxes()?;
        let removed = &(&state.removed_bodies()? | &target.removed_bodies()?);
        let (mut new, kept) = (self.new_mail(removed)?, self.mail_to_keep(is_covered, removed)?);
        let shares = PastShares::load(restore, record, &address)?;
        let result = &mut AccountReport::new(address.clone(), false);
        choose_folders(&mut new, target, &shares, result)?;
        report.add(result);
        let mut transfer = MailTransfer {
            restore,
            state,
            shares,
            removed,
            target,
            is_staged: false,
            is_recreated: false,
            is_in_place: false,
            report: result,
        };
        // A step of its own, or a repetition could add to a folder what is already held.
        let step = folder.join(format!("{}-folders", record.id));
        if !new.is_empty()
            && let Some(why) = once(&step, || self.add_to_folders(&mut transfer, new.clone()))?
        {
            self.drop_present(&mut new, &mut LiveCopies::load(transfer.target)?);
            let why = why + "; then deliver with `mailrook queue release`";
            self.hold(&new, self.live_destination(&address), &why, report)?;
        }
        transfer.restore_kept(kept, false)?;
        // These only say what has been merged.
        transfer.report.notes.clear();
        report.add(transfer.report);
        Ok(())
    }

    /// Lists the messages that came after the fork, and may go into a folder.
    pub(crate) fn new_mail(
        &self,
        removed: &RemovedBodies,
    ) -> Result<Vec<PastMailbox>, RestoreError> {
        let has_any = self.new.next_id > self.first_new();
        let mut mail = if has_any { self.new.state().contents()? } else { Vec::new() };
        retain_messages(&mut mail, |of| self.is_new(of) && !removed.contains(&of.detail.hash));
        Ok(mail)
    }

    /// Lists the messages that return as kept mail. Without a new legal hold, the cluster has had
    /// all older ones under the same rules.
    pub(crate) fn mail_to_keep(
        &self,
        is_covered: bool,
        removed: &RemovedBodies,
    ) -> Result<Vec<PastMailbox>, RestoreError> {
        let was_held = self.old.map(has_legal_hold).transpose()? == Some(true);
        let is_newly_held = is_covered || has_legal_hold(self.new)? && !was_held;
        if !is_newly_held && self.new.next_id <= self.first_new() {
            return Ok(Vec::new());
        }
        let mut mail = self.new.state().mail_to_keep(is_newly_held, removed, &[])?;
        retain_messages(&mut mail, |message| is_newly_held || self.is_new(message));
        Ok(mail)
    }

    /// Drops the messages that the live account has, or has deleted.
    pub(crate) fn drop_present(&self, mail: &mut Vec<PastMailbox>, copies: &mut LiveCopies) {
        let is_original = self.restore.live.has_original(self.record);
        let fork = self.old.filter(|_| is_original).map(|old| old.time);
        retain_messages(mail, |message| {
            // An older message with the same bytes does not stand for one that has arrived since.
            // One that a user has restored from kept mail also has a new ID, but its old date.
            let has_arrived = fork.is_some_and(|fork| message.entry.internal_date > fork);
            !copies.take(message, if has_arrived { self.first_new() } else { 0 })
        });
    }

    /// Adds the missing messages to their folders. Returns the first reason why some stay missing.
    fn add_to_folders(
        &self,
        transfer: &mut MailTransfer<'_, '_>,
        mut mail: Vec<PastMailbox>,
    ) -> Result<Option<String>, RestoreError> {
        self.drop_present(&mut mail, &mut LiveCopies::load(transfer.target)?);
        for mailbox in mail {
            // A missing folder is completed while it is empty, so that no repetition discards mail.
            let (info, subscribed) = (mailbox.info.clone(), mailbox.subscribed);
            let empty = PastMailbox { info, subscribed, acl: Vec::new(), messages: Vec::new() };
            match transfer.run(&[empty, mailbox], PresentMessages::default()) {
                Err(RestoreError::Refused(why) | RestoreError::Damaged(why)) => {
                    transfer.report.losses.push(why);
                }
                sent => sent?,
            }
        }
        Ok(transfer.report.losses.drain(..).next())
    }

    /// Holds the new mail of an account that the cluster lacks.
    fn hold_all(&self, to: Destination, report: &mut MergeReport) -> Result<(), RestoreError> {
        let mail = self.new_mail(&self.new.state().removed_bodies()?)?;
        let why = match self.restore.live.account(&self.record.address) {
            Some(_) => "a different account has this address",
            None => "the cluster lacks this account",
        };
        self.hold(&mail, to, &format!("{why}: deliver with `mailrook queue redirect`"), report)?;
        match has_legal_hold(self.new)? {
            true => Err(RestoreError::Refused("its other mail is under a legal hold".to_owned())),
            false => Ok(()),
        }
    }

    fn live_destination(&self, address: &Address) -> Destination {
        let id = self.restore.live.account(address).and_then(|live| AccountId::parse(&live.id));
        id.map_or(Destination::Nobody, Destination::Folders)
    }

    fn first_new(&self) -> u64 {
        self.old.map_or(0, |old| old.next_id)
    }

    fn is_new(&self, message: &PastMessage) -> bool {
        message.entry.message.0 >= self.first_new()
    }
}

fn has_legal_hold(account: &StoredAccount<'_>) -> Result<bool, RestoreError> {
    Ok(account.state().retention()?.retention.has_legal_hold)
}
