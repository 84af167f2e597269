//! Protection against a snapshot that is complete but wrong, as after a mistake in a filter, an
//! attribute name or the permissions of the bind DN.
//!
//! The guard counts what is absent from the snapshot. That a user is disabled is a statement of the
//! server, so it always applies. That a user is enabled is only the absence of that statement.

use std::collections::HashSet;

use mailrook_ldap::Snapshot;
use mailrook_types::Address;

use super::{
    clean_name,
    entries::{Entry, same},
};
use crate::state::DirectoryState;

/// Number of losses of one kind that are allowed regardless of the percentage, so that a small site
/// can remove a user.
const LOSSES_ALLOWED: u64 = 5;

/// Losses that exceed the limit.
#[derive(Default)]
pub(super) struct Harm {
    /// One clause for each kind of loss, such as "empty 2 of 2 synced groups".
    clauses: Vec<String>,
    /// True if too many users have vanished.
    has_vanished_users: bool,
    /// Entry IDs of the groups that would be emptied or removed.
    emptied: HashSet<String>,
    /// IDs of the entries that would lose addresses.
    readdressed: HashSet<String>,
    /// IDs of the entries whose accounts would be enabled.
    enabled: HashSet<String>,
    /// True if too many users would lose a login name.
    has_lost_logins: bool,
}

/// Losses of one kind.
#[derive(Default)]
struct Losses<'a> {
    /// Entry ID for each account, group or address that would be lost.
    lost: Vec<&'a str>,
    /// Number in use before the sync.
    of: u64,
}

impl<'a> Losses<'a> {
    fn count(&mut self, entry: &Entry<'a>, is_lost: bool) {
        self.of += 1;
        self.lost.extend(is_lost.then_some(entry.id));
    }

    fn are_many(&self, percent_max: u64) -> bool {
        let lost = self.lost.len() as u64;
        let are_all = lost == self.of && lost > 1;
        self.exceed(percent_max) && (lost > LOSSES_ALLOWED || are_all)
    }

    /// True if the losses exceed the percentage, and are at least two.
    fn are_several(&self, percent_max: u64) -> bool {
        self.exceed(percent_max) && self.lost.len() > 1
    }

    fn exceed(&self, percent_max: u64) -> bool {
        self.lost.len() as u64 * 100 > self.of.saturating_mul(percent_max)
    }

    fn ids(&self) -> impl Iterator<Item = String> {
        self.lost.iter().map(|id| (*id).to_owned())
    }
}

impl Harm {
    /// Counts the losses of entries whose address conflicts are settled; `None` if they are few.
    pub(super) fn assess(
        state: &DirectoryState,
        snapshot: &Snapshot,
        entries: &[Entry<'_>],
        percent_max: u64,
    ) -> Option<Harm> {
        let [mut accounts, mut groups, mut mains, mut aliases] = <[Losses<'_>; 4]>::default();
        let mut disabled = Losses::default();
        for entry in entries {
            for account in entry.account.iter().chain(&entry.duplicates) {
                if account.record.enabled {
                    accounts.count(entry, entry.has_vanished());
                } else if entry.user.is_some() && state.is_disabled_by_sync(account) {
                    disabled.count(entry, !entry.is_disabled && !entry.stays_disabled);
                }
            }
            if entry.list.is_some_and(|list| !list.targets.is_empty()) {
                groups.count(entry, !entry.members.has_recipient(entries));
            }
            let Some(present) = entry.present().filter(|_| entry.is_listed()) else {
                continue;
            };
            // An address that passes to another entry is lost too: its mail goes to somebody else.
            let main = entry.wanted.as_ref().unwrap_or(present);
            let further: HashSet<_> = entry.further.iter().map(Address::to_lowercase).collect();
            let loses = |old: &Address| !same(main, old) && !further.contains(&old.to_lowercase());
            mains.count(entry, loses(present));
            for alias in &entry.aliases {
                aliases.count(entry, loses(&alias.address));
            }
        }
        let mut harm = Harm::default();
        if accounts.are_many(percent_max) {
            harm.note("disable", &accounts, "accounts");
            harm.has_vanished_users = true;
        }
        let majority = percent_max.max(50);
        // Users whom the server itself has locked say nothing about `disabled_filter`.
        let is_suspect = snapshot.is_disabled_filter_unmatched && disabled.lost.len() > 1
            || disabled.are_several(majority);
        if disabled.are_many(percent_max) || is_suspect {
            harm.note("enable", &disabled, "accounts that are disabled");
            harm.enabled.extend(disabled.ids());
        }
        let is_suspect =
            groups.are_several(majority) || lost_member_lists(entries).are_several(percent_max);
        if groups.are_many(percent_max) || is_suspect {
            harm.note("empty", &groups, "groups");
            harm.emptied.extend(groups.ids());
        }
        // Many sites restrict only one group: the one that reaches everybody.
        let restrictions = lost_restrictions(entries);
        if restrictions.are_many(percent_max) || restrictions.exceed(majority) {
            harm.note("remove", &restrictions, "sender restrictions");
        }
        let logins = lost_logins(entries);
        if logins.are_many(percent_max) {
            harm.note("drop login names of", &logins, "accounts");
            harm.has_lost_logins = true;
            // `memberUid` lists members by login name.
            harm.emptied.extend(groups.ids());
        }
        if mains.are_many(percent_max) {
            harm.note("drop", &mains, "main addresses");
        }
        // All aliases of a small site may belong to one user.
        if aliases.lost.len() as u64 > LOSSES_ALLOWED && aliases.are_many(percent_max) {
            harm.note("remove", &aliases, "aliases");
        }
        // Once the snapshot is in doubt, even one lost address may have the same cause.
        harm.readdressed.extend(mains.ids().chain(aliases.ids()));
        (!harm.clauses.is_empty()).then_some(harm)
    }

    /// Makes the affected entries claim exactly the addresses that they have, so that they lose
    /// none to another entry. Vanished entries and emptied groups are not changed at all, and
    /// disabled accounts stay disabled.
    pub(super) fn hold_back(&self, entries: &mut [Entry<'_>]) {
        for entry in entries {
            // A group that vanishes with many users has the same cause, such as new entry IDs.
            let is_gone = entry.present().is_some() && entry.has_vanished() && !entry.is_listed();
            entry.is_held = self.has_vanished_users && is_gone || self.emptied.contains(entry.id);
            entry.stays_disabled |= self.enabled.contains(entry.id);
            entry.keeps_logins = self.has_lost_logins;
            if entry.is_held || self.readdressed.contains(entry.id) {
                entry.wanted = entry.present().cloned();
                let aliases = entry.aliases.iter();
                entry.further = aliases.map(|alias| alias.address.clone()).collect();
            }
        }
    }

    /// Describes the losses and the remedy.
    pub(super) fn describe(&self) -> String {
        format!(
            "the sync would {}, so it held back these changes; check the filters, the attributes \
             and the permissions of the bind DN, and if this is intended, run \
             `mailrook account sync --force`",
            self.clauses.join(" and ")
        )
    }

    fn note(&mut self, verb: &str, losses: &Losses<'_>, noun: &str) {
        let (lost, of) = (losses.lost.len(), losses.of);
        (self.clauses).push(format!("{verb} {lost} of {of} synced {noun}"));
    }
}

/// Counts the groups that LDAP still lists, but without any value in `member_attributes`.
fn lost_member_lists<'a>(entries: &[Entry<'a>]) -> Losses<'a> {
    let mut losses = Losses::default();
    let mut former_members = HashSet::new();
    for entry in entries {
        let list = entry.list.filter(|list| !list.targets.is_empty());
        if let (Some(group), Some(list)) = (entry.group, list) {
            let is_lost = group.members.is_empty() && group.missing_members.is_empty();
            losses.count(entry, is_lost);
            if is_lost {
                former_members.extend(&list.targets);
            }
        }
    }
    // One person who leaves can empty several groups.
    if former_members.len() < 2 {
        losses.lost.clear();
    }
    losses
}

/// Counts the groups that LDAP still lists, but no longer restricts.
fn lost_restrictions<'a>(entries: &[Entry<'a>]) -> Losses<'a> {
    let mut losses = Losses::default();
    for entry in entries.iter().filter(|entry| entry.group.is_some()) {
        let link = entry.list.and_then(|list| list.link.as_ref());
        if link.is_some_and(|link| link.value.has_senders) {
            losses.count(entry, entry.senders.is_none());
        }
    }
    losses
}

/// Counts the enabled users who would lose a login name. Their addresses work as login names too.
fn lost_logins<'a>(entries: &[Entry<'a>]) -> Losses<'a> {
    let mut losses = Losses::default();
    for entry in entries.iter().filter(|entry| !entry.is_disabled) {
        let link = entry.account.and_then(|account| account.link.as_ref());
        let link = link.filter(|link| !link.value.logins.is_empty());
        if let (Some(user), Some(link)) = (entry.user, link) {
            let mut names = Vec::from_iter(user.logins.iter().map(|login| clean_name(login)));
            let addresses = entry.wanted.iter().chain(&entry.further);
            names.extend(addresses.map(|address| address.to_lowercase().to_string()));
            let is_lost = link.value.logins.iter().any(|old| !names.contains(old));
            losses.count(entry, is_lost);
        }
    }
    losses
}
