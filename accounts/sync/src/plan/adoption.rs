//! Links the local accounts and aliases selected with `--adopt` to their LDAP entries, and
//! the account of a recreated user to the new entry.

use std::collections::{HashMap, HashSet};

use mailrook_types::Address;

use super::{
    addresses::placeholder,
    entries::{Entry, same},
};
use crate::{Problem, Selection, state::DirectoryState};

/// The `--adopt` selection, with normalized addresses.
pub(super) struct Adoption {
    all: bool,
    named: HashSet<Address>,
}

impl Adoption {
    pub(super) fn new(state: &DirectoryState, selection: &Selection) -> Adoption {
        let named = match selection {
            Selection::Only(addresses) => addresses.iter().map(|one| state.key(one)).collect(),
            Selection::None | Selection::All => HashSet::new(),
        };
        let all = *selection == Selection::All;
        Adoption { all, named }
    }

    /// True if the administrator listed this address explicitly in `--adopt`.
    pub(super) fn names(&self, address: &Address) -> bool {
        !self.named.is_empty() && self.named.contains(&address.to_lowercase())
    }

    /// Pairs the selected accounts and aliases with their LDAP entries, and reports addresses that
    /// match no entry.
    pub(super) fn attach<'a>(
        &self,
        state: &'a DirectoryState,
        entries: &mut [Entry<'a>],
    ) -> Vec<Problem> {
        if !self.all && self.named.is_empty() {
            return Vec::new();
        }
        let mut claims: HashMap<Address, usize> = HashMap::new();
        for main in entries.iter().filter_map(|entry| entry.wanted.as_ref()) {
            *claims.entry(main.to_lowercase()).or_default() += 1;
        }
        for main in self.named.iter().filter(|main| claims.get(*main) == Some(&1)) {
            relink(state, entries, main);
        }
        let mut unmatched = self.named.clone();
        for entry in entries {
            let Some(main) = entry.wanted.as_ref().map(Address::to_lowercase) else {
                continue;
            };
            let is_selected = self.all || self.named.contains(&main);
            if is_selected && entry.present().is_none() && claims.get(&main) == Some(&1) {
                if entry.user.is_some() {
                    let account = state.account_at(&main);
                    entry.account = account.filter(|account| account.entry_id().is_none());
                } else {
                    entry.list = state.aliases.get(&main).filter(|list| list.link.is_none());
                }
            }
            // The alias for a secondary address is adopted only if that does not change its
            // target.
            let present = entry.present();
            for key in entry.further.iter().map(Address::to_lowercase).chain([main]) {
                if (unmatched.remove(&key) || is_selected)
                    && let Some(alias) = state.aliases.get(&key)
                    && alias.link.is_none()
                    && present.is_some_and(|present| state.points_only_to(alias, present))
                {
                    entry.aliases.push(alias);
                }
            }
        }
        let problem =
            |address| Problem::new(address, "cannot be adopted: no entry has this address");
        unmatched.into_iter().map(problem).collect()
    }
}

/// Gives the user who wants `main`, and has no account, that of a vanished entry: the one that has the
/// address, or else the only one that was moved aside from it. A new user may be another person, so
/// this is done only for an address that the administrator has named.
fn relink(state: &DirectoryState, entries: &mut [Entry<'_>], main: &Address) {
    let is_free = state.account_at(main).is_none();
    let is_former = |entry: &Entry<'_>| {
        let record = entry.account.map(|account| &account.record);
        entry.has_vanished()
            && entry.dn.is_empty()
            && record.is_some_and(|record| match is_free {
                true => same(&record.address, &placeholder(main, record.id.0)),
                false => same(&record.address, main),
            })
    };
    let is_new = |entry: &Entry<'_>| {
        entry.user.is_some()
            && entry.present().is_none()
            && entry.wanted.as_ref().is_some_and(|wanted| same(wanted, main))
    };
    let former = Vec::from_iter((0..entries.len()).filter(|at| is_former(&entries[*at])));
    if let (&[old], Some(new)) = (former.as_slice(), entries.iter().position(is_new)) {
        let aliases = std::mem::take(&mut entries[old].aliases);
        entries[new].account = entries[old].account.take();
        entries[new].aliases.extend(aliases);
    }
}
