//! Pairs each LDAP entry with the account and the aliases that it has in the directory.

use std::collections::{HashMap, HashSet};

use mailrook_admin_types::RESTORE_STAGING_PREFIX;
use mailrook_ldap::{Group, Senders, Snapshot, User};
use mailrook_store_api::meta::{SETTING_ABUSE, SETTING_POSTMASTER};
use mailrook_types::{Address, Domain, LocalPart};

use super::{
    membership::{Expansion, Membership},
    senders::Permitted,
};
use crate::{
    Problem, SyncOptions,
    state::{Account, Alias, DirectoryState},
};

/// Maximum secondary addresses per LDAP entry; they must fit in one Raft log entry.
pub(crate) const ALIASES_MAX: usize = 500;

/// User or group, identified by its stable ID, that exists in LDAP, the directory or both.
#[derive(Default)]
pub(super) struct Entry<'a> {
    pub(super) id: &'a str,
    /// Distinguished name; empty if the source does not list the entry.
    pub(super) dn: &'a str,
    /// The LDAP user, if it has an address in a local domain. Otherwise the entry counts as removed
    /// from LDAP.
    pub(super) user: Option<&'a User>,
    /// True if the entry is a disabled user, even without a local address or outside `user_filter`.
    pub(super) is_disabled: bool,
    /// True if an account that the sync has disabled must not be enabled: the server may miss
    /// disabled users, or the guard holds that back.
    pub(super) stays_disabled: bool,
    /// True if the guard holds back the change of the user's login names.
    pub(super) keeps_logins: bool,
    /// True if the guard holds back all changes of the entry.
    pub(super) is_held: bool,
    /// The LDAP group, if it has an address in a local domain.
    pub(super) group: Option<&'a Group>,
    /// Main address, in its primary domain; `None` if the entry lost the address in a conflict.
    pub(super) wanted: Option<Address>,
    /// Secondary addresses, in their primary domains. Addresses lost in a conflict are removed.
    pub(super) further: Vec<Address>,
    /// Members of a group, including those in nested groups.
    pub(super) members: Expansion<'a>,
    /// Senders of a group; `None` if its entry does not restrict them.
    pub(super) senders: Option<Permitted<'a>>,
    /// The same senders for the groups that contain this one, even if it has no address.
    pub(super) nested_senders: Option<Permitted<'a>>,
    pub(super) account: Option<&'a Account>,
    /// Other accounts that are linked to the same LDAP entry ID, such as restored copies.
    pub(super) duplicates: Vec<&'a Account>,
    /// Alias that lists a group's members.
    pub(super) list: Option<&'a Alias>,
    /// Aliases for secondary addresses.
    pub(super) aliases: Vec<&'a Alias>,
}

impl<'a> Entry<'a> {
    pub(super) fn is_listed(&self) -> bool {
        self.user.is_some() || self.group.is_some()
    }

    /// True if LDAP lists the entry neither as a user with a local address nor as a disabled one.
    pub(super) fn has_vanished(&self) -> bool {
        self.user.is_none() && !self.is_disabled
    }

    /// Main address that the entry has in the directory.
    pub(super) fn present(&self) -> Option<&'a Address> {
        let account = self.account.map(|account| &account.record.address);
        account.or(self.list.map(|list| &list.address))
    }

    /// Name under which problems with the entry are reported.
    pub(super) fn subject(&self) -> String {
        match (self.dn, self.present()) {
            ("", Some(address)) => address.to_string(),
            ("", None) => self.id.to_owned(),
            (dn, _) => dn.to_owned(),
        }
    }
}

/// All entries, and the problems found while collecting them.
pub(super) struct Entries<'a> {
    pub(super) all: Vec<Entry<'a>>,
    pub(super) skipped: u64,
    pub(super) problems: Vec<Problem>,
    state: &'a DirectoryState,
    by_id: HashMap<&'a str, usize>,
}

impl<'a> Entries<'a> {
    pub(super) fn collect(
        state: &'a DirectoryState,
        snapshot: &'a Snapshot,
        options: &SyncOptions,
    ) -> Entries<'a> {
        let mut entries = Entries {
            all: Vec::with_capacity(snapshot.users.len() + snapshot.groups.len()),
            skipped: 0,
            problems: Vec::new(),
            state,
            by_id: HashMap::new(),
        };
        // The plan must not depend on the order in which a server lists its entries.
        let mut users = Vec::from_iter(&snapshot.users);
        users.sort_unstable_by_key(|user| &user.dn);
        let former = state.entries_disabled_without_record();
        let contacts: HashSet<_> = snapshot.contacts.iter().map(|contact| &contact.id).collect();
        for user in users {
            let Some(at) = entries.add(&user.id.0, &user.dn) else {
                continue;
            };
            entries.all[at].is_disabled = user.disabled;
            entries.all[at].stays_disabled = snapshot.may_miss_disabled;
            // Release 0.2.0 disables a user who has no main address; an upgrade must not undo that.
            if user.address.is_none() && !user.disabled && former.contains(user.id.0.as_str()) {
                entries.skipped += 1;
            } else if entries.set_addresses(at, user.address.as_ref(), &user.aliases) {
                entries.all[at].user = Some(user);
            } else if !contacts.contains(&user.id) {
                entries.skipped += 1;
            }
        }
        entries.add_groups(snapshot, options.group_domain.as_ref());
        entries.attach_accounts();
        entries.attach_aliases();
        entries
    }

    /// Adds an LDAP entry, unless its ID is a duplicate.
    fn add(&mut self, id: &'a str, dn: &'a str) -> Option<usize> {
        let at = self.index_of(id);
        match self.all[at].dn {
            "" => {
                self.all[at].dn = dn;
                return Some(at);
            }
            first if first == dn => {}
            first => {
                let text = format!("is skipped, because it has the same ID as {first}");
                self.problems.push(Problem::new(dn, text));
            }
        }
        None
    }

    fn index_of(&mut self, id: &'a str) -> usize {
        *self.by_id.entry(id).or_insert_with(|| {
            self.all.push(Entry { id, ..Entry::default() });
            self.all.len() - 1
        })
    }

    /// Stores the distinct local addresses of an entry; the first becomes its main address. Returns
    /// false if there is none.
    fn set_addresses(&mut self, at: usize, main: Option<&Address>, further: &[Address]) -> bool {
        let listed = main.into_iter().chain(further);
        let mut local = Vec::from_iter(listed.filter_map(|one| self.usable(at, one)));
        if main.is_none() {
            // The values have no order (RFC 4511 §4.1.7), so a new order must not cause a rename.
            let id = Some(self.all[at].id);
            local.sort_by_key(|address| self.state.entry_at(&address.to_lowercase()) != id);
        }
        let mut local = local.into_iter();
        let Some(main) = local.next() else {
            return false;
        };
        let mut seen = HashSet::from([main.to_lowercase()]);
        let mut further = Vec::from_iter(local);
        further.retain(|address| seen.insert(address.to_lowercase()));
        further.sort_unstable();
        let entry = &mut self.all[at];
        if further.len() > ALIASES_MAX {
            let text = format!("has more than {ALIASES_MAX} aliases; the others are skipped");
            self.problems.push(Problem::new(entry.dn, text));
            further.truncate(ALIASES_MAX);
        }
        (entry.wanted, entry.further) = (Some(main), further);
        true
    }

    fn usable(&mut self, at: usize, address: &Address) -> Option<Address> {
        let address = self.state.localize(address)?;
        if !address.local.is_strictly_valid() {
            let text = format!("{address} is skipped: it has more than 64 bytes before the @");
            self.problems.push(Problem::new(self.all[at].dn, text));
            return None;
        }
        Some(address)
    }

    fn add_groups(&mut self, snapshot: &'a Snapshot, group_domain: Option<&Domain>) {
        if let Some(domain) = group_domain.filter(|name| !self.state.domains.contains_key(*name)) {
            let text = format!("is not a local domain; add it: mailrook domain add {domain}");
            let subject = format!("ldap.group_domain {domain}");
            self.problems.push(Problem::new(subject, text));
        }
        let mut groups = Vec::from_iter(&snapshot.groups);
        groups.sort_unstable_by_key(|group| &group.dn);
        let mut added = Vec::new();
        for group in groups {
            added.extend(self.add(&group.id.0, &group.dn).map(|at| (at, group)));
        }
        for contact in &snapshot.contacts {
            if !self.by_id.contains_key(contact.id.0.as_str()) {
                self.add(&contact.id.0, &contact.dn);
            }
        }
        let membership = Membership::new(self.state, snapshot, &added, &self.by_id);
        for (at, group) in added {
            let senders = group.senders.as_ref();
            self.all[at].nested_senders = senders.map(|of| self.permitted(&membership, None, of));
            let main = (group.address.clone()).or_else(|| address_for(group, group_domain?));
            if !self.set_addresses(at, main.as_ref(), &group.aliases) {
                self.skipped += 1;
                continue;
            }
            let members = membership.expand(&self.all, vec![at]);
            let senders = senders.map(|senders| self.permitted(&membership, Some(at), senders));
            let entry = &mut self.all[at];
            // An alias without targets would make `postmaster` reject mail (RFC 5321 §4.5.1).
            if members.users.is_empty() && members.remote.is_empty() {
                entry.wanted.take_if(|main| is_reserved(main));
                entry.further.retain(|address| !is_reserved(address));
            }
            match entry.wanted {
                Some(_) => {
                    (entry.group, entry.members, entry.senders) = (Some(group), members, senders);
                }
                None => entry.further.clear(),
            }
        }
    }

    fn permitted(
        &self,
        membership: &Membership<'a>,
        group: Option<usize>,
        senders: &Senders,
    ) -> Permitted<'a> {
        let ids = match senders {
            Senders::Authenticated => &[][..],
            Senders::Listed(ids) => ids.as_slice(),
        };
        let known = ids.iter().filter_map(|id| self.by_id.get(id.0.as_str()));
        let (itself, others): (Vec<usize>, Vec<usize>) =
            known.copied().partition(|at| Some(*at) == group);
        Permitted {
            local: *senders == Senders::Authenticated,
            members: !itself.is_empty(),
            others: membership.expand(&self.all, others),
        }
    }

    fn attach_accounts(&mut self) {
        let state = self.state;
        let mut restoring = Vec::new();
        for account in state.accounts.values() {
            let Some(id) = account.entry_id() else {
                continue;
            };
            let (at, address) = (self.index_of(id), &account.record.address);
            let entry = &mut self.all[at];
            entry.is_disabled |= state.disabled_outside_filter.contains(id);
            let is_wanted = (entry.wanted.as_ref()).is_some_and(|wanted| same(wanted, address));
            // A restore adds the link last, so a linked account is never a staging account,
            // whatever its name.
            let is_staged = account.link.is_none()
                && address.local.as_str().starts_with(RESTORE_STAGING_PREFIX);
            if is_staged && !is_wanted {
                restoring.push(at);
            } else if entry.group.is_none() && (is_wanted || entry.account.is_none()) {
                entry.duplicates.extend(entry.account.replace(account));
            } else {
                entry.duplicates.push(account);
            }
        }
        // The restore gives its account the entry's address when it ends.
        for at in restoring {
            let entry = &mut self.all[at];
            if entry.account.is_none() {
                entry.wanted = None;
            }
        }
    }

    fn attach_aliases(&mut self) {
        let state = self.state;
        for alias in state.aliases.values() {
            let Some(link) = &alias.link else { continue };
            let at = self.index_of(&link.value.id);
            let entry = &mut self.all[at];
            match link.value.is_group && entry.user.is_none() && entry.present().is_none() {
                true => entry.list = Some(alias),
                false => entry.aliases.push(alias),
            }
        }
    }
}

/// True for two spellings of one address.
pub(super) fn same(one: &Address, other: &Address) -> bool {
    one == other || one.to_lowercase() == other.to_lowercase()
}

/// True for the reserved addresses that exist in every domain.
pub(super) fn is_reserved(address: &Address) -> bool {
    let is_named = |name| address.local.as_str().eq_ignore_ascii_case(name);
    is_named(SETTING_POSTMASTER) || is_named(SETTING_ABUSE)
}

/// Forms an address from a group's name: `Sales & Support` becomes `sales-support`.
fn address_for(group: &Group, domain: &Domain) -> Option<Address> {
    let name = group.name.to_lowercase();
    let words = name.split(|c: char| !c.is_alphanumeric() && c != '_');
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    Some(Address {
        local: LocalPart::parse_lenient(&words.join("-")).ok()?,
        domain: domain.clone(),
    })
}
