//! Addresses that the old server accepts, and where it delivers their mail.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::{Address, Domain, RecipientDelimiters};

use crate::{Homes, Note};

/// Recipients and sender permissions of the old server. Only targets keep their case; all other
/// addresses are in lowercase.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// Characters that start a subaddress.
    pub delimiters: RecipientDelimiters,
    /// Hosted and relayed domains, except alias domains.
    pub domains: BTreeSet<Domain>,
    /// Those of the domains whose mail goes on to another server.
    pub relayed: BTreeSet<Domain>,
    /// Primary domain of each alias domain.
    pub alias_domains: BTreeMap<Domain, Domain>,
    /// Accounts that the files list. Users in SQL, LDAP or PAM are missing.
    pub mailboxes: BTreeSet<Address>,
    /// Domain in which Unix users get mail; `None` if `mydestination` names no public domain.
    pub user_domain: Option<Domain>,
    /// Direct targets of each alias. For the address of an account, they are its forwarding, and
    /// include the account if it keeps a copy.
    pub aliases: BTreeMap<Address, Vec<Address>>,
    /// Target of each domain's catch-all.
    pub catch_alls: BTreeMap<Domain, Address>,
    /// Entries of `smtpd_sender_login_maps`, if Postfix enforces them.
    pub send_as: BTreeSet<SendAs>,
    /// False if any login may use any sender address.
    pub restricts_senders: bool,
    /// Tables and entries that were not translated, or only in part. Their mail may bounce.
    pub left_out: Vec<Note>,
    /// Entries that have no effect or only concern the old machine, such as aliases for root.
    pub skipped: Vec<Note>,
    /// Text files that may differ from the tables that Postfix uses.
    pub suspect_tables: Vec<Note>,
    /// Home directories of the users.
    pub homes: Homes,
}

/// Permission to send from an address other than one's own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SendAs {
    /// Sender address.
    pub address: Address,
    /// Holder of the permission.
    pub grantee: Address,
}

impl Site {
    /// Returns the final recipients of an address, in lowercase. An address that no entry matches
    /// is its own recipient, whether or not it exists.
    pub fn resolve(&self, address: &Address) -> BTreeSet<Address> {
        let (mut recipients, mut seen) = (BTreeSet::new(), BTreeSet::new());
        let mut pending = vec![self.lookup_key(address)];
        while let Some(address) = pending.pop() {
            if !seen.insert(address.clone()) {
                continue;
            }
            let catch_all = self.catch_alls.get(&address.domain);
            let catch_all = catch_all.filter(|_| !self.mailboxes.contains(&address));
            let targets = match self.aliases.get(&address) {
                Some(targets) => targets.as_slice(),
                None => std::slice::from_ref(catch_all.unwrap_or(&address)),
            };
            for target in targets.iter().map(|target| self.lookup_key(target)) {
                if target == address {
                    recipients.insert(target);
                } else {
                    pending.push(target);
                }
            }
        }
        recipients
    }

    /// Returns the addresses of the people in the `passwd` file, for whom Postfix accepts mail.
    pub fn system_users(&self) -> BTreeSet<Address> {
        let Some(domain) = &self.user_domain else {
            return BTreeSet::new();
        };
        let logins = self.homes.personal_logins().into_iter();
        logins.filter_map(|login| Address::parse(&format!("{login}@{domain}")).ok()).collect()
    }

    /// Returns the address in lowercase, and in its primary domain.
    pub(crate) fn canonical(&self, address: &Address) -> Address {
        let mut address = address.to_lowercase();
        if let Some(primary) = self.alias_domains.get(&address.domain) {
            address.domain = primary.clone();
        }
        address
    }

    /// Reduces a local `user+detail` to `user`, unless it has an entry of its own.
    fn lookup_key(&self, address: &Address) -> Address {
        let mut key = self.canonical(address);
        for user in self.delimiters.users(&key) {
            let is_listed = self.aliases.contains_key(&key) || self.mailboxes.contains(&key);
            // A hyphen or a dot may be part of the name of a user whom the files do not list.
            let is_user = key.local.as_str().contains('+')
                || self.aliases.contains_key(&user)
                || self.mailboxes.contains(&user);
            if !is_listed && is_user && self.domains.contains(&key.domain) {
                key = user;
            }
        }
        key
    }
}
