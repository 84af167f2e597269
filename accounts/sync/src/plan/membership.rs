//! Expands groups, with their nested groups, into users and remote addresses.

use std::collections::{HashMap, HashSet};

use mailrook_ldap::{EntryId, Group, Snapshot};
use mailrook_types::Address;

use super::entries::Entry;
use crate::state::DirectoryState;

/// Members of one or more groups.
#[derive(Default)]
pub(super) struct Expansion<'a> {
    /// Indexes of the users that have an address in a local domain.
    pub(super) users: Vec<usize>,
    /// Remote addresses of the contacts, each once.
    pub(super) remote: Vec<&'a Address>,
    /// DNs or login names of all other members.
    pub(super) missing: Vec<&'a str>,
    /// Indexes of the groups that were expanded.
    pub(super) groups: Vec<usize>,
}

impl Expansion<'_> {
    /// True if a member gets mail after the sync.
    pub(super) fn has_recipient(&self, entries: &[Entry<'_>]) -> bool {
        let mut users = self.users.iter().map(|at| &entries[*at]);
        !self.remote.is_empty() || users.any(|user| user.account.is_some() || user.wanted.is_some())
    }
}

/// Groups and contacts of a snapshot.
pub(super) struct Membership<'a> {
    /// Each group with the indexes of its direct members, by its own index.
    groups: HashMap<usize, (&'a Group, Vec<usize>)>,
    /// Usable remote address of each contact, by its index.
    contacts: HashMap<usize, &'a Address>,
}

impl<'a> Membership<'a> {
    /// Indexes `groups` and the snapshot's contacts. `by_id` has the index of each entry.
    pub(super) fn new(
        state: &DirectoryState,
        snapshot: &'a Snapshot,
        groups: &[(usize, &'a Group)],
        by_id: &HashMap<&'a str, usize>,
    ) -> Membership<'a> {
        let index_of = |id: &EntryId| by_id.get(id.0.as_str()).copied();
        let groups = groups.iter().map(|&(at, group)| {
            let members = Vec::from_iter(group.members.iter().filter_map(index_of));
            (at, (group, members))
        });
        // A local address could lead back to the group, or to the next owner of that address.
        let contacts = (snapshot.contacts.iter())
            .filter(|contact| state.localize(&contact.address).is_none())
            .filter_map(|contact| Some((index_of(&contact.id)?, &contact.address)));
        Membership { groups: groups.collect(), contacts: contacts.collect() }
    }

    /// Expands the entries with these indexes. Each group is visited once, so cycles are harmless.
    pub(super) fn expand(&self, entries: &[Entry<'a>], roots: Vec<usize>) -> Expansion<'a> {
        let mut seen: HashSet<usize> = roots.iter().copied().collect();
        let (mut waiting, mut found) = (roots, Expansion::default());
        while let Some(at) = waiting.pop() {
            let entry = &entries[at];
            match (self.groups.get(&at), self.contacts.get(&at)) {
                (Some((group, members)), _) => {
                    found.groups.push(at);
                    waiting.extend(members.iter().filter(|member| seen.insert(**member)));
                    (found.missing).extend(group.missing_members.iter().map(String::as_str));
                }
                _ if entry.user.is_some() => found.users.push(at),
                (None, Some(address)) if !entry.is_disabled => found.remote.push(*address),
                _ => found.missing.push(entry.dn),
            }
        }
        found.users.sort_unstable();
        found.remote.sort_unstable();
        let mut addresses = HashSet::new();
        (found.remote).retain(|address| addresses.insert(address.to_lowercase()));
        found
    }
}
