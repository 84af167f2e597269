//! Plans the sender restrictions that a group takes from its nested groups.
//!
//! As with nested aliases, a sender must pass all of them. A restriction from LDAP is copied, because
//! its group may have no alias. A local one is referred to by the group's alias.

use mailrook_rules::AliasSenders;
use mailrook_store_api::meta::{PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::Address;

use super::{Planner, Step, senders::encode};
use crate::state::Restriction;

impl Planner<'_> {
    /// Adds the edits for the group `at`, whose alias is `main`. Returns true if there are any.
    pub(super) fn update_nested_senders(
        &mut self,
        at: usize,
        main: &Address,
        step: &mut Step,
    ) -> bool {
        let (state, entries) = (self.state, self.entries);
        let count = step.edits.len() + step.new_senders.len();
        let key = |id: &str| PolicyKey {
            name: id.to_owned(),
            ..PolicyKey::of(PolicyKind::NESTED_SENDERS, PolicySubject::Alias(main.clone()))
        };
        let list = entries[at].list.map(|list| list.address.to_lowercase());
        let stored = list.and_then(|address| state.nested_restrictions.get(&address));
        let mut obsolete = stored.cloned().unwrap_or_default();
        for &inner in entries[at].members.groups.iter().filter(|of| **of != at) {
            let entry = &entries[inner];
            let (key, stored) = (key(entry.id), obsolete.remove(entry.id).unwrap_or_default());
            if self.keeps_restriction(entry, &stored) {
                continue;
            }
            let stored = self.follow_rename(Some(inner), stored);
            let wanted = match &entry.nested_senders {
                Some(permitted) => self.sender_records(entry, permitted, &stored, &key, step),
                None => self.reference_to(inner),
            };
            self.replace_records(&key, &stored, wanted, step);
        }
        for (id, stored) in obsolete {
            let inner = entries.iter().position(|entry| entry.id == id);
            let stored = self.follow_rename(inner, stored);
            self.replace_records(&key(&id), &stored, Restriction::new(), step);
        }
        step.edits.len() + step.new_senders.len() > count
    }

    /// Returns the record that refers to a group's alias, if that stays restricted.
    fn reference_to(&self, inner: usize) -> Restriction {
        let is_restricted = self.entries[inner].list.is_some_and(|list| {
            let is_from_ldap = list.link.as_ref().is_some_and(|of| of.value.has_senders);
            let is_lifted = is_from_ldap && self.lifts_restrictions;
            !is_lifted && self.state.restrictions.contains_key(&list.address.to_lowercase())
        });
        let alias = self.mains[inner].clone().filter(|_| is_restricted);
        let value = encode(&AliasSenders::default());
        Restriction::from_iter(alias.map(|alias| (Some(PolicySubject::Alias(alias)), value)))
    }

    /// Updates a stored reference to a group's alias, which an earlier step may have renamed.
    fn follow_rename(&self, inner: Option<usize>, stored: Restriction) -> Restriction {
        let current = inner.and_then(|at| self.mains[at].as_ref());
        let records = stored.into_iter().map(|(target, value)| match (target, current) {
            (Some(PolicySubject::Alias(_)), Some(now)) => {
                (Some(PolicySubject::Alias(now.clone())), value)
            }
            (target, _) => (target, value),
        });
        records.collect()
    }
}
