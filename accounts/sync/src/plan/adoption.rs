//! Links the local accounts and aliases selected with `--adopt` to their LDAP entries.

use std::collections::{HashMap, HashSet};

use mailrook_types::Address;

use super::entries::Entry;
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
