//! Plans the sync steps for LDAP groups.
//!
//! A group is one alias whose targets are the accounts of all its users and the addresses of its
//! contacts, also those in nested groups. Cycles, deep nesting and groups without an address
//! therefore need no support in the store.

use std::collections::{BTreeSet, HashSet};

use mailrook_ldap::Group;
use mailrook_store_api::meta::{AliasTarget, DirectoryEdit, GROUP_MEMBERS_MAX, PolicySubject};
use mailrook_types::{AccountId, Address};

use super::{
    Planner, Step,
    claims::Holder,
    clean_name,
    entries::{Entry, is_reserved, same},
};
use crate::{ChangeKind, Link, Problem};

/// Maximum number of members that a problem names.
const MISSING_NAMED_MAX: usize = 5;

/// Members of a group after the run.
#[derive(Default)]
struct Members {
    /// Members whose accounts already exist.
    accounts: Vec<AccountId>,
    /// Entry IDs of the users whose accounts this run creates.
    new: Vec<String>,
    remote: Vec<Address>,
    joined: usize,
    left: usize,
}

impl Members {
    fn len(&self) -> usize {
        self.accounts.len() + self.new.len() + self.remote.len()
    }
}

impl Planner<'_> {
    /// Plans the alias for a group that is listed in LDAP; `main` is its current or new address.
    pub(super) fn update_group(&mut self, at: usize, group: &Group, main: &Address) {
        let entries = self.entries;
        let entry = &entries[at];
        let mut step = Step::of(entry);
        let stored = entry.list.and_then(|list| list.link.as_ref());
        let members = self.members_of(entry);
        // Members who are held back are missing from the snapshot, but still get the mail.
        if !(members.accounts.iter()).any(|id| self.held_accounts.contains(id)) {
            self.report_missing(entry, main);
        }
        match self.mains[at].clone() {
            Some(from) => {
                step.expect_link(PolicySubject::Alias(from.clone()), stored);
                if !same(&from, main) {
                    self.rename_group(at, from, main, &mut step);
                }
            }
            None => {
                self.make_room(main, at, &mut step);
                let (address, targets) = (main.clone(), Vec::new());
                step.edits.push(DirectoryEdit::AddAlias { address, targets });
                self.set_main(at, Some(main.clone()));
            }
        }
        let edit_count = step.edits.len();
        let has_senders = self.update_senders(entry, main, &mut step);
        let changes_senders = step.edits.len() > edit_count
            || !step.new_senders.is_empty()
            || has_senders != stored.is_some_and(|link| link.value.has_senders);
        let changes_nested = self.update_nested_senders(at, main, &mut step);
        let link = Link {
            name: Some(clean_name(&group.name)),
            is_group: true,
            has_senders,
            ..Link::to(entry.id)
        };
        let Members { joined, left, .. } = members;
        let mut detail = format!("members: {} (+{joined} -{left})", members.len());
        if !members.remote.is_empty() {
            detail += &format!(", external: {}", members.remote.len());
        }
        if changes_senders {
            detail += match has_senders {
                true => "; senders restricted",
                false => "; open to all senders",
            };
        }
        if changes_nested {
            detail += "; restrictions of nested groups changed";
        }
        let differs = joined + left > 0;
        match (entry.list, stored) {
            (None, _) => step.note(ChangeKind::GroupAdded, main, detail),
            (_, None) => step.note(ChangeKind::GroupAdopted, main, detail),
            _ if differs && members.len() == 0 => step.note(ChangeKind::GroupEmptied, main, detail),
            _ if differs || changes_senders || changes_nested => {
                step.note(ChangeKind::GroupUpdated, main, detail)
            }
            (_, Some(of)) if of.value != link => step.note(ChangeKind::GroupUpdated, main, "name"),
            _ => {}
        }
        step.put_link(PolicySubject::Alias(main.clone()), &link);
        self.update_aliases(at, &AliasTarget::Address(main.clone()), &mut step);
        if differs {
            let accounts = members.accounts.into_iter().map(AliasTarget::Account);
            let remote = members.remote.into_iter().map(AliasTarget::Remote);
            step.edits.push(DirectoryEdit::SetTargets {
                address: main.clone(),
                targets: accounts.chain(remote).collect(),
            });
            step.new_members = members.new;
        }
        step.finish(&mut self.plan.groups);
    }

    fn rename_group(&mut self, at: usize, from: Address, to: &Address, step: &mut Step) {
        match self.holders.get(&to.to_lowercase()).copied() {
            // The secondary address is merged, so that it keeps its own grants and restrictions.
            Some(Holder::Further(holder, alias)) if holder == at => {
                step.expect_link(PolicySubject::Alias(to.clone()), alias.link.as_ref());
                step.edits.push(DirectoryEdit::SetTargets {
                    address: to.clone(),
                    targets: vec![AliasTarget::Address(from.clone())],
                });
            }
            _ => self.make_room(to, at, step),
        }
        let detail = format!("was {}", self.entries[at].present().unwrap_or(&from));
        step.note(ChangeKind::GroupRenamed, to, detail);
        let to = to.clone();
        self.set_main(at, Some(to.clone()));
        step.edits.push(DirectoryEdit::RenameAlias { from, to });
    }

    fn members_of(&mut self, entry: &Entry<'_>) -> Members {
        let (state, entries) = (self.state, self.entries);
        let targets = entry.list.map_or(&[][..], |list| list.targets.as_slice());
        let present: HashSet<AccountId> = (targets.iter())
            .filter_map(|target| state.account_ids.get(&state.key(target)).copied())
            .collect();
        let present_remote: HashSet<&Address> = targets.iter().collect();
        let mut members = Members {
            accounts: Vec::from_iter(present.intersection(&self.held_accounts).copied()),
            remote: Vec::from_iter(entry.members.remote.iter().copied().cloned()),
            ..Members::default()
        };
        for user in entry.members.users.iter().map(|at| &entries[*at]) {
            match user.account {
                Some(account) => members.accounts.push(account.record.id),
                None if user.wanted.is_some() => members.new.push(user.id.to_owned()),
                None => {}
            }
        }
        if members.len() > GROUP_MEMBERS_MAX {
            let text = format!(
                "has {} members, and a group has at most {GROUP_MEMBERS_MAX}: members are removed, \
                 but none is added",
                members.len()
            );
            self.plan.problems.push(Problem::new(entry.dn, text));
            members.accounts.retain(|id| present.contains(id));
            members.remote.retain(|one| present_remote.contains(one));
            members.new.clear();
        }
        let stayed = members.accounts.iter().filter(|id| present.contains(*id));
        let remote = members.remote.iter();
        let stayed = stayed.count() + remote.filter(|one| present_remote.contains(*one)).count();
        (members.joined, members.left) = (members.len() - stayed, targets.len() - stayed);
        members
    }

    /// Reports the members of a group who get none of its mail.
    fn report_missing(&mut self, entry: &Entry<'_>, main: &Address) {
        let entries = self.entries;
        let users = entry.members.users.iter().map(|at| &entries[*at]);
        let without_account = users.filter(|user| user.account.is_none() && user.wanted.is_none());
        let mut names: BTreeSet<&str> = without_account.map(|user| user.dn).collect();
        names.extend(entry.members.missing.iter().copied());
        if names.is_empty() || !self.report_missing_members {
            return;
        }
        let count = names.len();
        let named = Vec::from_iter(names.into_iter().take(MISSING_NAMED_MAX)).join("; ");
        let more = if count > MISSING_NAMED_MAX { "; …" } else { "" };
        let text = format!(
            "mail for {main} does not reach {count} of its members: {named}{more}. Give them a \
             local address, match them with ldap.user_filter, ldap.group_filter or \
             ldap.contact_filter, or set ldap.report_missing_members = false. Disabled and \
             expired contacts get no mail even if they match. A member that is listed by name, as \
             in memberUid, needs that name in one of ldap.login_attributes"
        );
        self.plan.problems.push(Problem::new(entry.dn, text));
    }

    /// Plans the removal of the aliases of an entry that has no account and gets no main address.
    ///
    /// A group that is no longer in LDAP remains as an empty alias while anything refers to it.
    /// Otherwise, if it reappeared, it would be recreated without its grants, and open to all
    /// senders.
    pub(super) fn retire(&mut self, at: usize) {
        let entries = self.entries;
        let entry = &entries[at];
        let mut step = Step::of(entry);
        for alias in &entry.aliases {
            self.remove_further(at, alias, &mut step);
        }
        if let Some(list) = entry.list {
            let (address, key) = (list.address.clone(), list.address.to_lowercase());
            step.expect_link(PolicySubject::Alias(address.clone()), list.link.as_ref());
            let dependents = self.describe_dependents(&address, false);
            if dependents.is_empty() || self.granted.contains(&key) || is_reserved(&address) {
                step.note(ChangeKind::GroupRemoved, &address, dependents.join("; "));
                let successor = None;
                step.edits.push(DirectoryEdit::RemoveAlias { address, successor });
                self.set_main(at, None);
            } else if !list.targets.is_empty() {
                let detail = "no longer in LDAP; kept because other settings refer to it";
                step.note(ChangeKind::GroupEmptied, &address, detail);
                let targets = Vec::new();
                step.edits.push(DirectoryEdit::SetTargets { address, targets });
            }
        }
        step.finish(&mut self.plan.accounts);
    }
}
