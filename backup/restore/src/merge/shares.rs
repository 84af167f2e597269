//! Revocations that have no time, and so need the fork: alias members, folder shares and forwarding.

use std::collections::HashMap;

use mailrook_admin_api::{AdminRequest, ShareGrantee};
use mailrook_sharing::delegation::AccountShares;
use mailrook_store_api::{
    meta::{PolicySubject, meta_list},
    shard::{AclGrantee, effective_rights},
};
use mailrook_types::{Address, Rights, RightsUpdate};

use super::{
    access::{LiveAccess, same_account},
    report::MergeReport,
};
use crate::{
    account_state::{AccountState, DirectoryState},
    admin_connection::AdminConnection,
    error::RestoreError,
    live_account::LiveAccount,
    live_directory::LiveDirectory,
};

/// Removes the members that the history has removed from aliases. An alias that would lose all of
/// them is only listed: its new members are not copied, so its mail would bounce.
pub(super) fn remove_members(
    server: &AdminConnection,
    at_fork: &DirectoryState<'_>,
    at_end: &DirectoryState<'_>,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let live = LiveDirectory::load(server)?;
    let after = at_end.list(meta_list::aliases(None))?.into_iter();
    let after: HashMap<Address, Vec<Address>> = after.map(|of| (of.address, of.targets)).collect();
    for alias in at_fork.list(meta_list::aliases(None))? {
        let left = after.get(&alias.address).map(Vec::as_slice).unwrap_or_default();
        let members = live.alias(&alias.address).unwrap_or_default();
        let mut removed = Vec::new();
        for member in alias.targets.iter().filter(|of| members.contains(of) && !left.contains(of)) {
            let account = at_fork.account(member)?;
            let renamed = account.map(|account| same_account(at_end, &account)).transpose()?;
            if !renamed.flatten().is_some_and(|account| left.contains(&account.address)) {
                removed.push(member.clone());
            }
        }
        let what = format!("delivery of {} to {}", alias.address, list(&removed));
        if !removed.is_empty() && removed.len() == members.len() {
            report
                .notes
                .insert(format!("The {what} had ended, but stays, so that no mail bounces."));
        } else if !removed.is_empty() {
            report.revoke(
                server,
                what,
                &AdminRequest::alias_remove(alias.address, removed).request,
            )?;
        }
    }
    Ok(())
}

/// One account in the three states of a merge.
pub(super) struct SharedAccount<'a> {
    pub(super) live: &'a LiveAccount<'a>,
    pub(super) at_fork: &'a AccountState<'a>,
    pub(super) at_end: &'a AccountState<'a>,
}

impl SharedAccount<'_> {
    /// Takes from each folder share the rights that it has lost since the fork. `groups` are those
    /// at the fork.
    pub(super) fn narrow_shares(
        &self,
        groups: &AccountShares,
        access: &LiveAccess,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let (owner, remaining) = (&self.live.address, self.at_end.mailboxes()?.mailboxes);
        for mailbox in self.at_fork.mailboxes()?.mailboxes {
            let (id, name) = (mailbox.status.id, mailbox.name.to_string());
            let left = match remaining.iter().any(|other| other.status.id == id) {
                true => self.at_end.acl(id)?,
                false => Vec::new(),
            };
            for entry in self.at_fork.acl(id)? {
                let lost = without(entry.rights, effective_rights(&left, &[entry.grantee]));
                let address = |subject: PolicySubject| access.address(&subject);
                let with = match entry.grantee {
                    AclGrantee::Anyone => Some(ShareGrantee::Anyone),
                    other => groups.subject_of(other).and_then(address).map(ShareGrantee::User),
                };
                if let Some(with) = with.filter(|_| !lost.is_empty()) {
                    let what = format!("rights {lost} of {with} to {name} of {owner}");
                    self.narrow_share(&name, with, lost, what, report)?;
                }
            }
        }
        Ok(())
    }

    fn narrow_share(
        &self,
        mailbox: &str,
        with: ShareGrantee,
        lost: Rights,
        what: String,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        if !self.live.mailboxes.contains(mailbox) {
            report.notes.insert(format!("If that folder was renamed, revoke the {what}."));
            return Ok(());
        }
        let (shares, _) = self.live.shares(mailbox)?;
        let share = shares.iter().find(|share| share.with == with);
        let rights = share.and_then(|share| Rights::parse(&share.rights).ok());
        if let Some(rights) = rights.filter(|rights| rights.has_any(lost)) {
            let (owner, left) = (self.live.address.clone(), without(rights, lost).to_string());
            let narrow = AdminRequest::mailbox_share(owner, mailbox.to_owned(), with, left);
            report.revoke(self.live.server, what, &narrow.request)?;
        }
        Ok(())
    }

    /// Ends the forwarding that has ended since the fork, and lists other changes to the scripts.
    pub(super) fn narrow_forwarding(&self, report: &mut MergeReport) -> Result<(), RestoreError> {
        let (before, after) = (self.at_fork.sieve()?.sieve, self.at_end.sieve()?.sieve);
        if before == after {
            return Ok(());
        }
        let (server, owner) = (self.live.server, &self.live.address);
        report.not_copied.insert(format!("scripts, vacation or forwarding of {owner}"));
        let live = server.send(AdminRequest::sieve_show(owner.clone()))?.0.forwarding;
        let (ended, left): (Vec<Address>, Vec<Address>) =
            live.targets.into_iter().partition(|to| {
                before.forwarding.targets.contains(to) && !after.forwarding.targets.contains(to)
            });
        if !ended.is_empty() {
            let narrow = AdminRequest::forward_set(owner.clone(), left, live.keep_copy, true);
            report.revoke(
                server,
                format!("forwarding of {owner} to {}", list(&ended)),
                &narrow.request,
            )?;
        }
        Ok(())
    }
}

fn without(rights: Rights, others: Rights) -> Rights {
    rights.with_update(RightsUpdate::Remove, others)
}

fn list(addresses: &[Address]) -> String {
    Vec::from_iter(addresses.iter().map(Address::to_string)).join(", ")
}
