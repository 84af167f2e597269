//! Decides which LDAP entry gets each address.
//!
//! The result depends only on the entries and on who holds an address now, and the winner of an
//! address holds it afterwards. A second run therefore gives the same result. The first matching
//! rule applies:
//!
//! 1. A local account or alias keeps its address.
//! 2. An entry keeps an address that it has and still lists.
//! 3. An entry that is denied a new main address keeps its old one.
//! 4. A main address beats a secondary one, and for a main address, an enabled entry beats a
//!    disabled one. In a tie nobody gets the address, because a guess would misdirect mail.

use std::collections::{HashMap, HashSet};

use mailrook_types::Address;

use super::entries::{Entry, same};
use crate::{
    Problem,
    state::{Alias, DirectoryState},
};

/// Current holder of an address, with the index of its entry.
#[derive(Clone, Copy)]
pub(super) enum Holder<'a> {
    /// Locally managed account or alias, whose address the sync never reassigns.
    Local,
    /// Main address of an LDAP entry: a user's account, or a group's alias.
    Main(usize),
    /// Secondary address of an LDAP entry.
    Further(usize, &'a Alias),
}

/// Postpones the rename of accounts whose back-end login derives from their address: their sessions
/// and migration would reach another user's mail. The new address is added as a secondary address
/// instead.
pub(super) fn defer_renames(state: &DirectoryState, entries: &mut [Entry<'_>]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for entry in entries {
        let Some(record) = entry.account.map(|account| &account.record) else {
            continue;
        };
        let address = &record.address;
        if (entry.wanted.as_ref()).is_none_or(|wanted| same(wanted, address)) {
            continue;
        }
        let cause = match record.home.external() {
            _ if state.migrating.contains(&record.id) => {
                "it is being migrated, and will be renamed by a sync after `mailrook migrate \
                 finish`"
                    .to_owned()
            }
            Some(home) if home.login.is_none() => format!(
                "back end {0} uses this address as the user's login name; set the login name \
                 explicitly: mailrook backend assign {0} {address} --login NAME",
                home.backend
            ),
            _ => continue,
        };
        let text = format!("keeps the address {address}: {cause}");
        problems.push(Problem::new(entry.dn, text));
        entry.further.retain(|further| !same(further, address));
        entry.further.extend(entry.wanted.replace(address.clone()));
    }
    problems
}

/// Returns the current holder of each address, keyed by the normalized address.
pub(super) fn holders<'a>(
    state: &DirectoryState,
    entries: &[Entry<'a>],
) -> HashMap<Address, Holder<'a>> {
    let keys = state.account_ids.keys().chain(state.aliases.keys());
    let mut holders = HashMap::from_iter(keys.map(|key| (key.clone(), Holder::Local)));
    for (at, entry) in entries.iter().enumerate() {
        holders.extend((entry.present()).map(|main| (main.to_lowercase(), Holder::Main(at))));
        for alias in entry.aliases.iter().copied() {
            holders.insert(alias.address.to_lowercase(), Holder::Further(at, alias));
        }
    }
    holders
}

/// Resolves address conflicts: removes denied addresses from each entry, and returns all granted
/// ones, normalized.
pub(super) fn settle(
    state: &DirectoryState,
    holders: &HashMap<Address, Holder<'_>>,
    entries: &mut [Entry<'_>],
    problems: &mut Vec<Problem>,
) -> HashSet<Address> {
    let mut claims = Claims {
        state,
        holders,
        entries: &*entries,
        main: HashMap::new(),
        denied_main: HashMap::new(),
    };
    claims.settle_main();
    let denied_further = claims.settle_further();
    let denied_main = claims.denied_main;
    for (at, cause) in denied_main {
        let entry = &mut entries[at];
        let effect = match (entry.present(), entry.user) {
            (Some(present), _) => format!("keeps the address {present}"),
            (None, Some(_)) => "gets no account".to_owned(),
            (None, None) => "gets no alias".to_owned(),
        };
        problems.push(Problem::new(entry.dn, format!("{effect}: {cause}")));
        entry.wanted = None;
    }
    for (at, key, cause) in denied_further {
        let entry = &mut entries[at];
        let text = format!("does not get an alias: {cause}");
        problems.push(Problem::new(entry.dn, text));
        entry.further.retain(|address| !same(address, &key));
    }
    let mut granted = HashSet::new();
    for entry in entries {
        match entry.wanted.as_ref().or(entry.present()).cloned() {
            Some(main) => entry.further.retain(|address| !same(address, &main)),
            None => entry.further.clear(),
        }
        granted.extend((entry.wanted.iter().chain(&entry.further)).map(Address::to_lowercase));
    }
    granted
}

struct Claims<'c, 'h, 'e> {
    state: &'c DirectoryState,
    holders: &'c HashMap<Address, Holder<'h>>,
    entries: &'c [Entry<'e>],
    /// Indexes of the LDAP entries that claim each address as their main address.
    main: HashMap<Address, Vec<usize>>,
    /// Entries that are denied their main address, with the cause.
    denied_main: HashMap<usize, String>,
}

impl Claims<'_, '_, '_> {
    fn settle_main(&mut self) {
        let entries = self.entries;
        for (at, entry) in entries.iter().enumerate() {
            if let Some(main) = &entry.wanted {
                self.main.entry(main.to_lowercase()).or_default().push(at);
            }
        }
        let is_disabled = |at: usize| entries[at].user.is_some_and(|user| user.disabled);
        let mut waiting = Vec::new();
        for (key, claimants) in &self.main {
            let enabled = claimants.iter().copied().filter(|at| !is_disabled(*at));
            let best = match Vec::from_iter(enabled) {
                none if none.is_empty() => claimants.clone(),
                enabled => enabled,
            };
            for at in claimants {
                let verdict = self.by_holder(*at, key);
                if let Err(cause) = verdict.unwrap_or_else(|| self.by_rivals(*at, key, &best)) {
                    waiting.push((*at, cause));
                }
            }
        }
        // An entry that cannot move blocks those that want its address, and so on.
        self.denied_main.extend(waiting.iter().cloned());
        while let Some((at, _)) = waiting.pop() {
            let Some(key) = entries[at].present().map(Address::to_lowercase) else {
                continue;
            };
            for rival in self.main.get(&key).into_iter().flatten().copied() {
                if !self.denied_main.contains_key(&rival) {
                    let cause = self.belongs_to(&key, at);
                    self.denied_main.insert(rival, cause.clone());
                    waiting.push((rival, cause));
                }
            }
        }
    }

    /// Returns the secondary addresses that are denied, with their entries and the causes.
    fn settle_further(&self) -> Vec<(usize, Address, String)> {
        let mut claims: HashMap<Address, Vec<usize>> = HashMap::new();
        for (at, entry) in self.entries.iter().enumerate() {
            let gets_main = entry.wanted.is_some() && !self.denied_main.contains_key(&at);
            if gets_main || entry.present().is_some() {
                for address in &entry.further {
                    claims.entry(address.to_lowercase()).or_default().push(at);
                }
            }
        }
        let mut denied = Vec::new();
        for (key, claimants) in &claims {
            let rivals = self.main.get(key).unwrap_or(claimants);
            for at in claimants {
                let verdict = self.by_holder(*at, key);
                if let Err(cause) = verdict.unwrap_or_else(|| self.by_rivals(*at, key, rivals)) {
                    denied.push((*at, key.clone(), cause));
                }
            }
        }
        denied
    }

    /// Decides an entry's claim to an address that its current holder keeps; otherwise `None`.
    fn by_holder(&self, claimant: usize, key: &Address) -> Option<Result<(), String>> {
        let (at, is_main) = match self.holders.get(key)? {
            Holder::Local => return Some(Err(self.is_local(key))),
            Holder::Main(at) => (*at, true),
            Holder::Further(at, _) => (*at, false),
        };
        let holder = &self.entries[at];
        let lists = (holder.wanted.iter().chain(&holder.further)).any(|one| same(one, key));
        if lists && holder.present().is_some() || is_main && self.denied_main.contains_key(&at) {
            return Some(match at == claimant {
                true => Ok(()),
                false => Err(self.belongs_to(key, at)),
            });
        }
        // Renaming the account would leave its mail under the old address on the back end.
        let record = &holder.account?.record;
        if !is_main || holder.is_listed() {
            return None;
        }
        let obstacle = match record.home.external() {
            Some(home) => format!("with mail at back end {}; remove the account", home.backend),
            None if self.state.migrating.contains(&record.id) => {
                "and is being migrated; run `mailrook migrate finish`".to_owned()
            }
            None => return None,
        };
        Some(Err(format!("{key} is the account of an entry that is no longer in LDAP, {obstacle}")))
    }

    /// Grants an entry's claim to an address unless it is held back, or another entry has an equal
    /// claim.
    fn by_rivals(&self, claimant: usize, key: &Address, best: &[usize]) -> Result<(), String> {
        if let Some(reason) = self.state.held_addresses.get(key) {
            return Err(reason.clone());
        }
        match best.iter().find(|rival| **rival != claimant) {
            Some(rival) => Err(format!("{} has {key} too", self.entries[*rival].dn)),
            None => Ok(()),
        }
    }

    fn belongs_to(&self, key: &Address, holder: usize) -> String {
        let holder = &self.entries[holder];
        match holder.is_held && holder.dn.is_empty() {
            true => format!("{key} belongs to a vanished entry, whose changes are held back"),
            false => format!("{key} belongs to {}", holder.subject()),
        }
    }

    fn is_local(&self, key: &Address) -> String {
        let kind = match self.state.account_at(key) {
            Some(account) if account.entry_id().is_some() => {
                return format!(
                    "{key} is a duplicate account for an LDAP entry; rename or remove it"
                );
            }
            Some(_) => "account",
            None => "alias",
        };
        format!(
            "{key} is a local {kind}; remove it, or if it is the same user or group, run `mailrook \
             account sync --adopt {key}`"
        )
    }
}
