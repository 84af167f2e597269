//! Edits that move addresses between entries, and that maintain an entry's secondary addresses.

use mailrook_store_api::meta::{AliasTarget, DirectoryEdit, PolicySubject};
use mailrook_types::{Address, LocalPart};

use super::{Planner, Step, claims::Holder, entries::same};
use crate::{ChangeKind, Link, state::Alias};

/// Maximum length of the old local part in a placeholder address, leaving room for the suffix.
const SPARE_PREFIX_BYTES_MAX: usize = 32;
/// Maximum number of local aliases listed in a change's description.
const REFERRERS_NAMED_MAX: usize = 10;

impl Planner<'_> {
    /// Frees an address so that it can be assigned to the entry `taker`. Everything that refers to
    /// the address stays with its former holder.
    pub(super) fn make_room(&mut self, address: &Address, taker: usize, step: &mut Step) {
        match self.holders.get(&address.to_lowercase()).copied() {
            Some(Holder::Further(at, alias)) => self.remove_further(at, alias, step),
            Some(Holder::Main(at)) if at != taker => self.move_aside(at, address, taker, step),
            Some(Holder::Main(_) | Holder::Local) | None => {}
        }
    }

    /// Renames an account or group to an unused placeholder address. If its entry is still in LDAP,
    /// the entry's own step assigns the final address.
    fn move_aside(&mut self, at: usize, from: &Address, taker: usize, step: &mut Step) {
        let entries = self.entries;
        let entry = &entries[at];
        let to = match entry.account {
            Some(account) => {
                let to = self.spare_address(from, account.record.id.0);
                self.expect_account(account, step);
                step.edits.push(DirectoryEdit::RenameAccount {
                    account: account.record.id,
                    to: to.clone(),
                });
                to
            }
            None => {
                let to = self.spare_address(from, 1);
                let link = entry.list.and_then(|list| list.link.as_ref());
                step.expect_link(PolicySubject::Alias(from.clone()), link);
                step.edits.push(DirectoryEdit::RenameAlias { from: from.clone(), to: to.clone() });
                to
            }
        };
        if !entry.is_listed() {
            let detail = format!("is now {to}; the address goes to {}", entries[taker].dn);
            step.note(ChangeKind::AccountDisplaced, from, detail);
        }
        self.set_main(at, Some(to));
    }

    /// Finds an unused address like `ann.former-17@`, counting up from `number`.
    fn spare_address(&self, old: &Address, mut number: u64) -> Address {
        loop {
            let spare = placeholder(old, number);
            let key = spare.to_lowercase();
            if !self.holders.contains_key(&key) && !self.granted.contains(&key) {
                return spare;
            }
            number += 1;
        }
    }

    /// Records the main address that an entry has after the edits so far.
    pub(super) fn set_main(&mut self, at: usize, main: Option<Address>) {
        if let Some(old) = self.mains[at].take() {
            self.holders.remove(&old.to_lowercase());
        }
        if let Some(main) = &main {
            self.holders.insert(main.to_lowercase(), Holder::Main(at));
        }
        self.mains[at] = main;
    }

    /// Points an entry's secondary addresses to `main`, and removes those no longer in LDAP.
    pub(super) fn update_aliases(&mut self, at: usize, main: &AliasTarget, step: &mut Step) {
        let entries = self.entries;
        let entry = &entries[at];
        let detail = (self.mains[at].as_ref()).map_or_else(String::new, |to| format!("for {to}"));
        for address in &entry.further {
            let (key, targets) = (address.to_lowercase(), vec![main.clone()]);
            let (owner, link) = (PolicySubject::Alias(address.clone()), Link::to(entry.id));
            let kind = match self.holders.get(&key).copied() {
                Some(Holder::Further(holder, alias)) if holder == at => {
                    let is_right = |present: &Address| self.state.points_only_to(alias, present);
                    let kind = match &alias.link {
                        None => ChangeKind::AliasAdopted,
                        Some(of) if of.value == link && entry.present().is_some_and(is_right) => {
                            continue;
                        }
                        Some(_) => ChangeKind::AliasUpdated,
                    };
                    step.expect_link(owner.clone(), alias.link.as_ref());
                    let address = address.clone();
                    step.edits.push(DirectoryEdit::SetTargets { address, targets });
                    kind
                }
                _ => {
                    self.make_room(address, at, step);
                    let address = address.clone();
                    step.edits.push(DirectoryEdit::AddAlias { address, targets });
                    // No later step of this plan may move it.
                    self.holders.insert(key, Holder::Local);
                    ChangeKind::AliasAdded
                }
            };
            step.put_link(owner, &link);
            step.note(kind, address, detail.clone());
        }
        // An address that passes to another entry is left to that entry's step, so that it is never
        // unknown in between.
        for alias in &entry.aliases {
            if !self.granted.contains(&alias.address.to_lowercase()) {
                self.remove_further(at, alias, step);
            }
        }
    }

    /// Removes a secondary address. Local aliases that target it are pointed to the main address.
    pub(super) fn remove_further(&mut self, at: usize, alias: &Alias, step: &mut Step) {
        let (address, main) = (&alias.address, &self.mains[at]);
        let successor = match self.entries[at].account {
            Some(account) => Some(AliasTarget::Account(account.record.id)),
            None => main.clone().map(AliasTarget::Address),
        };
        step.expect_link(PolicySubject::Alias(address.clone()), alias.link.as_ref());
        step.edits.push(DirectoryEdit::RemoveAlias { address: address.clone(), successor });
        // The alias is not lost if it becomes the main address.
        let wanted = self.entries[at].wanted.as_ref();
        if !wanted.is_some_and(|wanted| same(wanted, address)) {
            let mut details = Vec::from_iter(main.as_ref().map(|main| format!("was for {main}")));
            details.extend(self.describe_dependents(address, main.is_some()));
            step.note(ChangeKind::AliasRemoved, address, details.join("; "));
        }
        self.holders.remove(&address.to_lowercase());
    }

    /// Describes the side effects of removing an alias.
    pub(super) fn describe_dependents(&self, alias: &Address, has_successor: bool) -> Vec<String> {
        let key = alias.to_lowercase();
        let mut details = Vec::new();
        if self.state.with_grants.contains(&key) {
            details.push("its grants and sender restrictions are removed".to_owned());
        }
        if let Some(names) = self.state.referrers.get(&key) {
            let named = &names[..names.len().min(REFERRERS_NAMED_MAX)];
            let more = if named.len() < names.len() { ", …" } else { "" };
            let verb = if has_successor { "replaced in" } else { "removed from" };
            details.push(format!("{verb} {}{more}", named.join(", ")));
        }
        details
    }
}

/// Returns the address like `ann.former-17@` to which the holder of `old` is moved aside.
pub(super) fn placeholder(old: &Address, number: u64) -> Address {
    let local = old.local.as_str();
    let prefix = &local[..local.floor_char_boundary(SPARE_PREFIX_BYTES_MAX)];
    let prefix = prefix.trim_end_matches('.');
    let local = LocalPart::parse(&format!("{prefix}.former-{number}"))
        .or_else(|_| LocalPart::parse(&format!("former-{number}")))
        .expect("letters, a hyphen and digits are a valid local part");
    Address { local, domain: old.domain.clone() }
}
