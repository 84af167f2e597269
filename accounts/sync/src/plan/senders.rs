//! Plans the restriction on a group's senders, as the records that `mailrook alias senders` writes.
//!
//! A permitted group is stored as its users' accounts, because it may have no address.

use mailrook_rules::{AliasSenders, MailboxPattern};
use mailrook_store_api::{
    meta::{DirectoryEdit, PolicyKey, PolicySubject},
    policies::{self, Policy},
};
use mailrook_types::{AccountId, Address, Feature, FeatureDisabled};

use super::{Planner, Step, entries::Entry, membership::Expansion};
use crate::{Problem, state::Restriction};

/// Maximum number of permitted senders of a group, besides its members. Each is a policy record
/// that every front end caches.
const SENDERS_MAX: usize = 1_000;

/// Senders that a group's entry permits.
#[derive(Default)]
pub(super) struct Permitted<'a> {
    /// True to permit all senders who have logged in.
    pub(super) local: bool,
    /// True to permit the group's own members.
    pub(super) members: bool,
    pub(super) others: Expansion<'a>,
}

/// Builds the edit that permits an account to send to a restricted group.
pub(crate) fn permit_sender(group: &Address, account: AccountId) -> DirectoryEdit {
    let key = key(group, Some(PolicySubject::Account(account)));
    DirectoryEdit::ChangePolicy(policies::put(key, &AliasSenders::default()))
}

impl Planner<'_> {
    /// Adds the edits that make the restriction of the alias `main` match the entry. A restriction
    /// that was set locally is kept unless the entry has one. Returns true if it is from LDAP.
    pub(super) fn update_senders(
        &mut self,
        entry: &Entry<'_>,
        main: &Address,
        step: &mut Step,
    ) -> bool {
        let link = entry.list.and_then(|list| list.link.as_ref());
        let was_from_ldap = link.is_some_and(|link| link.value.has_senders);
        let none = Restriction::new();
        let restrictions = &self.state.restrictions;
        let stored = (entry.list).and_then(|list| restrictions.get(&list.address.to_lowercase()));
        let stored = stored.unwrap_or(&none);
        let wanted = match &entry.senders {
            None if entry.keeps_senders => return true,
            None if was_from_ldap => Vec::new(),
            None => return false,
            Some(_) if !self.state.has_extended_sync => {
                let text = format!(
                    "its senders are not synced: {}",
                    FeatureDisabled(Feature::ExtendedLdapSync)
                );
                self.plan.problems.push(Problem::new(entry.dn, text));
                return false;
            }
            Some(permitted) => self.sender_records(entry, permitted, stored, main, step),
        };
        let mut obsolete = stored.clone();
        for (target, value) in wanted {
            let before = obsolete.remove(&target);
            let change = policies::put(key(main, target), &value);
            if change.value != before {
                step.edits.push(DirectoryEdit::ChangePolicy(change));
            }
        }
        for target in obsolete.into_keys() {
            if !self.is_held_sender(target.as_ref()) || entry.senders.is_none() {
                let change = policies::delete(key(main, target));
                step.edits.push(DirectoryEdit::ChangePolicy(change));
            }
        }
        entry.senders.is_some()
    }

    fn is_held_sender(&self, target: Option<&PolicySubject>) -> bool {
        matches!(target, Some(PolicySubject::Account(id)) if self.held_accounts.contains(id))
    }

    /// Lists the records by their target, and notes in `step` the senders without an account yet.
    fn sender_records(
        &mut self,
        entry: &Entry<'_>,
        permitted: &Permitted<'_>,
        stored: &Restriction,
        main: &Address,
        step: &mut Step,
    ) -> Vec<(Option<PolicySubject>, AliasSenders)> {
        let (entries, others) = (self.entries, &permitted.others);
        let count = others.users.len() + others.remote.len();
        let fits = count <= SENDERS_MAX;
        let has_held = stored.keys().any(|one| self.is_held_sender(one.as_ref()));
        if !fits {
            let text = format!(
                "has {count} permitted senders, and a group has at most {SENDERS_MAX}: no account \
                 is added to them"
            );
            self.plan.problems.push(Problem::new(entry.dn, text));
        } else if count == 0 && !has_held && !permitted.local && !permitted.members {
            let text = "accepts mail from nobody, because none of its permitted senders is synced";
            self.plan.problems.push(Problem::new(entry.dn, text));
        }
        let remote = others.remote.iter().take(SENDERS_MAX);
        let patterns = remote.filter_map(|one| MailboxPattern::parse(&one.to_string()).ok());
        let senders = AliasSenders {
            local: permitted.local,
            members: permitted.members,
            patterns: patterns.collect(),
        };
        let mut records = vec![(None, senders)];
        for user in others.users.iter().map(|at| &entries[*at]) {
            let target = (user.account).map(|account| PolicySubject::Account(account.record.id));
            match target {
                Some(_) if fits || stored.contains_key(&target) => {
                    records.push((target, AliasSenders::default()));
                }
                None if fits && user.wanted.is_some() => {
                    step.new_senders.push((main.clone(), user.id.to_owned()));
                }
                _ => {}
            }
        }
        records
    }
}

fn key(group: &Address, target: Option<PolicySubject>) -> PolicyKey {
    PolicyKey {
        target,
        ..PolicyKey::of(AliasSenders::KIND, PolicySubject::Alias(group.clone()))
    }
}
