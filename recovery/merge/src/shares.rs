//! Revocations that have no time, and so need the fork: alias members, folder shares and forwarding.

use std::collections::HashMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{AdminRequest, ScriptOwner, ShareGrantee};
use mailrook_sharing::delegation::AccountShares;
use mailrook_store_api::{
    meta::{PolicySubject, meta_list},
    shard::{AclGrantee, MailboxInfo, SieveSnapshot, effective_rights},
};
use mailrook_types::{Address, MailboxName, Rights, RightsUpdate};

use crate::report::MergeReport;
use mailrook_restore::{
    account_state::{AccountState, DirectoryState},
    admin_connection::AdminConnection,
    error::RestoreError,
    live_account::LiveAccount,
    live_directory::LiveDirectory,
    redirects::Redirects,
    revocations::{LiveAccess, same_account},
};

/// Removes the members that the history has removed from aliases. An alias that would lose all of
/// them is only listed: its new members are not copied, so its mail would bounce.
pub(crate) fn remove_members(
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
pub(crate) struct SharedAccount<'a> {
    pub(crate) live: &'a LiveAccount<'a>,
    pub(crate) at_fork: &'a AccountState<'a>,
    pub(crate) at_end: &'a AccountState<'a>,
}

impl SharedAccount<'_> {
    /// Takes from each folder share the rights that it has lost since the fork. `groups` are those
    /// at the fork.
    pub(crate) fn narrow_shares(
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
                    self.narrow_share(&mailbox, with, lost, what, report)?;
                }
            }
        }
        Ok(())
    }

    fn narrow_share(
        &self,
        past: &MailboxInfo,
        with: ShareGrantee,
        lost: Rights,
        what: String,
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let Some(mailbox) = live_name(self.live, past, true, true).map(MailboxName::as_str) else {
            return Ok(());
        };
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
    pub(crate) fn narrow_forwarding(&self, report: &mut MergeReport) -> Result<(), RestoreError> {
        let scripts = (self.at_fork.sieve()?, self.at_end.sieve()?);
        let (before, after) = (&scripts.0.sieve, &scripts.1.sieve);
        if before == after {
            return Ok(());
        }
        let (server, owner) = (self.live.server, &self.live.address);
        report.not_copied.insert(format!("scripts, vacation or forwarding of {owner}"));
        let (sieve, _) = server.send(AdminRequest::sieve_show(owner.clone()))?;
        if let Some(active) = sieve.scripts.iter().find(|script| script.active) {
            self.end_redirects(&active.name, &scripts, report)?;
        }
        let live = sieve.forwarding;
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

    /// Deactivates the live script `name` if it has a `redirect` that has been removed since the fork.
    fn end_redirects(
        &self,
        name: &str,
        (before, after): &(SieveSnapshot, SieveSnapshot),
        report: &mut MergeReport,
    ) -> Result<(), RestoreError> {
        let (server, owner) = (self.live.server, &self.live.address);
        let (had, left) = (Redirects::of_active_script(before), Redirects::of_active_script(after));
        let mut ended = Vec::from_iter(had.beyond(&left).cloned());
        let script = ScriptOwner::Account(owner.clone());
        let text = STANDARD.decode(server.send(AdminRequest::sieve_get(script, name.to_owned()))?);
        let text = text.unwrap_or_default();
        // The script may also reach the target through one that it includes.
        if before.sieve.active.and_then(|id| before.text(id)) != Some(&text[..]) {
            let live = Redirects::of_script(&text);
            ended.retain(|to| had.beyond(&live).all(|gone| gone != to));
        }
        if !ended.is_empty() {
            let what = format!(
                "the Sieve script {name:?} of {owner}, which redirects to {}",
                list(&ended)
            );
            report.revoke(
                server,
                what,
                &AdminRequest::sieve_activate(owner.clone(), None).request,
            )?;
        }
        Ok(())
    }
}

/// Finds the current name of a history's folder. Its ID counts if it `is_from_before_fork`, or if the
/// account `shares_ids` and nothing shows that the site has given the ID to another folder.
pub(crate) fn live_name<'a>(
    live: &'a LiveAccount<'_>,
    past: &MailboxInfo,
    is_from_before_fork: bool,
    shares_ids: bool,
) -> Option<&'a MailboxName> {
    let same = live.folders.values().find(|folder| shares_ids && folder.id == past.status.id);
    let same = same
        .filter(|folder| is_from_before_fork || folder.uid_validity == past.status.uid_validity);
    same.or(live.folders.get(past.name.as_str())).map(|folder| &folder.name)
}

fn without(rights: Rights, others: Rights) -> Rights {
    rights.with_update(RightsUpdate::Remove, others)
}

fn list(addresses: &[Address]) -> String {
    Vec::from_iter(addresses.iter().map(Address::to_string)).join(", ")
}
