//! Plans the sync steps for LDAP groups.
//!
//! A group is one alias whose targets are the accounts of all its users, also those in nested
//! groups. Cycles, deep nesting and groups without an address therefore need no support in the
//! store.

use std::collections::HashSet;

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

/// Members of a group after the run.
#[derive(Default)]
struct Members {
    /// Members whose accounts already exist.
    accounts: Vec<AccountId>,
    /// Entry IDs of the users whose accounts this run creates.
    new: Vec<String>,
    joined: usize,
    left: usize,
}

impl Members {
    fn len(&self) -> usize {
        self.accounts.len() + self.new.len()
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
                step.edits
                    .push(DirectoryEdit::AddAlias { address, targets });
                self.set_main(at, Some(main.clone()));
            }
        }
        let link = Link {
            name: Some(clean_name(&group.name)),
            is_group: true,
            ..Link::to(entry.id)
        };
        let had_members = entry.list.is_some_and(|list| !list.targets.is_empty());
        self.emptied.count(had_members, members.len() > 0);
        let Members { joined, left, .. } = members;
        let detail = format!("members: {} (+{joined} -{left})", members.len());
        let differs = joined + left > 0;
        match (entry.list, stored) {
            (None, _) => step.note(ChangeKind::GroupAdded, main, detail),
            (_, None) => step.note(ChangeKind::GroupAdopted, main, detail),
            _ if differs && members.len() == 0 => step.note(ChangeKind::GroupEmptied, main, detail),
            _ if differs => step.note(ChangeKind::GroupUpdated, main, detail),
            (_, Some(of)) if of.value != link => step.note(ChangeKind::GroupUpdated, main, "name"),
            _ => {}
        }
        step.put_link(PolicySubject::Alias(main.clone()), &link);
        self.update_aliases(at, &AliasTarget::Address(main.clone()), &mut step);
        if differs {
            let accounts = members.accounts.into_iter();
            step.edits.push(DirectoryEdit::SetTargets {
                address: main.clone(),
                targets: accounts.map(AliasTarget::Account).collect(),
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
        let mut members = Members::default();
        for user in entry.members.iter().map(|at| &entries[*at]) {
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
            members.new.clear();
        }
        let stayed = members.accounts.iter().filter(|id| present.contains(*id));
        let stayed = stayed.count();
        (members.joined, members.left) = (members.len() - stayed, targets.len() - stayed);
        members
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
            self.emptied.count(!list.targets.is_empty(), false);
            let dependents = self.describe_dependents(&address, false);
            if dependents.is_empty() || self.granted.contains(&key) || is_reserved(&address) {
                step.note(ChangeKind::GroupRemoved, &address, dependents.join("; "));
                let successor = None;
                step.edits
                    .push(DirectoryEdit::RemoveAlias { address, successor });
                self.set_main(at, None);
            } else if !list.targets.is_empty() {
                let detail = "no longer in LDAP; kept because other settings refer to it";
                step.note(ChangeKind::GroupEmptied, &address, detail);
                let targets = Vec::new();
                step.edits
                    .push(DirectoryEdit::SetTargets { address, targets });
            }
        }
        step.finish(&mut self.plan.accounts);
    }
}
