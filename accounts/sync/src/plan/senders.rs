//! Plans the restriction on a group's senders, as the records that `mailrook alias senders` writes.
//!
//! A permitted group is stored as its users' accounts, because it may have no address.

use mailrook_rules::{AliasSenders, MailboxPattern};
use mailrook_shared_state::policies::Policy;
use mailrook_store_api::meta::{DirectoryEdit, PolicyChange, PolicyKey, PolicySubject};
use mailrook_types::{AccountId, Address};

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
pub(crate) fn permit_sender(restriction: &PolicyKey, account: AccountId) -> DirectoryEdit {
    let target = Some(PolicySubject::Account(account));
    record_edit(restriction, target, Some(encode(&AliasSenders::default())))
}

/// Builds the edit that stores or deletes one record of a restriction.
pub(super) fn record_edit(
    restriction: &PolicyKey,
    target: Option<PolicySubject>,
    value: Option<Vec<u8>>,
) -> DirectoryEdit {
    DirectoryEdit::ChangePolicy(PolicyChange {
        key: PolicyKey { target, ..restriction.clone() },
        version_before: None,
        value,
    })
}

pub(super) fn encode(senders: &AliasSenders) -> Vec<u8> {
    serde_json::to_vec(senders).expect("a restriction has only string keys")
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
        if was_from_ldap && self.keeps_restriction(entry, stored) {
            return true;
        }
        let key = PolicyKey::of(AliasSenders::KIND, PolicySubject::Alias(main.clone()));
        let wanted = match &entry.senders {
            None if was_from_ldap => Restriction::new(),
            None => return false,
            Some(permitted) => self.sender_records(entry, permitted, stored, &key, step),
        };
        self.replace_records(&key, stored, wanted, step);
        entry.senders.is_some()
    }

    /// Reports a stored restriction from LDAP that must stay although its entry has lost it, or has
    /// lost the names beside a `TRUE`. An attribute that may not be read looks like an absent one
    /// (RFC 4511 §4.5.2).
    pub(super) fn keeps_restriction(&mut self, entry: &Entry<'_>, stored: &Restriction) -> bool {
        let Some(before) = stored.get(&None).filter(|_| !self.lifts_restrictions) else {
            return false;
        };
        let was_local = serde_json::from_slice::<AliasSenders>(before).is_ok_and(|of| of.local);
        let is_lost = (entry.nested_senders.as_ref()).is_none_or(|now| now.local && !was_local);
        if is_lost {
            let text = "keeps its last sender restriction, which was removed or cannot be read: check \
                        ldap.sender_attributes and the permissions of the bind DN, and if this is \
                        intended, run `mailrook account sync --force`";
            self.report_once(entry, text);
        }
        is_lost
    }

    /// Reports a problem that each enclosing group finds again.
    fn report_once(&mut self, entry: &Entry<'_>, text: &str) {
        let problem = Problem::new(entry.dn, text);
        if !self.plan.problems.contains(&problem) {
            self.plan.problems.push(problem);
        }
    }

    /// Adds the edits that turn the `stored` records of a restriction into the `wanted` ones.
    pub(super) fn replace_records(
        &self,
        key: &PolicyKey,
        stored: &Restriction,
        wanted: Restriction,
        step: &mut Step,
    ) {
        for target in stored.keys().filter(|of| !wanted.contains_key(*of)) {
            if !self.is_held_sender(target.as_ref()) || !wanted.contains_key(&None) {
                step.edits.push(record_edit(key, target.clone(), None));
            }
        }
        for (target, value) in wanted {
            if stored.get(&target) != Some(&value) {
                step.edits.push(record_edit(key, target, Some(value)));
            }
        }
    }

    fn is_held_sender(&self, target: Option<&PolicySubject>) -> bool {
        matches!(target, Some(PolicySubject::Account(id)) if self.held_accounts.contains(id))
    }

    /// Lists the records by their target, and notes in `step` the senders without an account yet.
    pub(super) fn sender_records(
        &mut self,
        entry: &Entry<'_>,
        permitted: &Permitted<'_>,
        stored: &Restriction,
        key: &PolicyKey,
        step: &mut Step,
    ) -> Restriction {
        let (entries, others) = (self.entries, &permitted.others);
        let count = others.users.len() + others.remote.len();
        let fits = count <= SENDERS_MAX;
        let has_held = stored.keys().any(|one| self.is_held_sender(one.as_ref()));
        if !fits {
            let text = format!(
                "has {count} permitted senders, and a group has at most {SENDERS_MAX}: no account \
                 is added to them"
            );
            self.report_once(entry, &text);
        } else if count == 0 && !has_held && !permitted.local && !permitted.members {
            let text = "accepts mail from nobody, because none of its permitted senders is synced";
            self.report_once(entry, text);
        }
        let remote = others.remote.iter().take(SENDERS_MAX);
        let patterns = remote.filter_map(|one| MailboxPattern::parse(&one.to_string()).ok());
        let senders = AliasSenders {
            local: permitted.local,
            members: permitted.members,
            patterns: patterns.collect(),
        };
        let mut records = Restriction::from([(None, encode(&senders))]);
        for user in others.users.iter().map(|at| &entries[*at]) {
            let target = (user.account).map(|account| PolicySubject::Account(account.record.id));
            match target {
                Some(_) if fits || stored.contains_key(&target) => {
                    records.insert(target, encode(&AliasSenders::default()));
                }
                None if fits && user.wanted.is_some() => {
                    step.new_senders.push((key.clone(), user.id.to_owned()));
                }
                _ => {}
            }
        }
        records
    }
}
