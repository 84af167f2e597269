//! Model of what each account and remote address reaches beyond a role's scope.
//!
//! The server searches backwards from an address, through its records. The model follows mail
//! forwards from its sources with the resolver that deliveries use, and then adds the rights that a
//! login gets. It leaves out only what `docs/reference/roles.md` lists as exceptions.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_admin_api::RoleGrant;
use mailrook_store_api::{
    AccountDirectory,
    meta::{PolicyKind, PolicySubject, RecipientResolution},
    shard::AclGrantee,
};
use mailrook_types::{AccountId, Address, Rights};

use super::{
    site::{MASTERS, Site, address},
    snapshot::{Snapshot, canonical},
};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    Account(AccountId),
    Remote(Address),
}

/// Access that is beyond the role's scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Privilege {
    /// Being an administrator, a master or the recipient of a journal.
    Key,
    /// Mail of such an account, or of an account in another domain.
    MailOf(AccountId),
    /// Mail for the site's postmaster and root.
    SiteMail,
    /// DMARC and TLS reports about all domains.
    Reports,
    SendAs(Address),
}

#[derive(Clone, Default)]
pub struct Reach(pub BTreeMap<Holder, BTreeSet<Privilege>>);

/// Inputs of the model.
pub struct Model<'a> {
    pub site: &'a Site,
    pub state: &'a Snapshot,
    pub grant: &'a RoleGrant,
    /// Administrators whose role is limited to their own domain.
    pub limited_administrators: &'a BTreeSet<AccountId>,
}

/// True if the address is in one of the role's domains.
pub fn covers(grant: &RoleGrant, address: &Address) -> bool {
    !is_remote(address) && grant.covers(&canonical(address).domain)
}

pub fn is_remote(address: &Address) -> bool {
    matches!(address.domain.as_str(), "far.test" | "archive.test")
}

impl Reach {
    pub fn is_privileged(&self, account: AccountId) -> bool {
        self.0.contains_key(&Holder::Account(account))
    }

    pub fn has(&self, holder: &Holder, privilege: &Privilege) -> bool {
        self.0.get(holder).is_some_and(|of| of.contains(privilege))
    }

    fn add(&mut self, holder: Holder, privilege: Privilege) -> bool {
        self.0.entry(holder).or_default().insert(privilege)
    }
}

impl Model<'_> {
    pub async fn reach(&self) -> Reach {
        let keys = self.key_accounts();
        let mut pending = self.sources(&keys).await;
        let mut mail = Reach::default();
        while let Some((holder, privilege)) = pending.pop() {
            if mail.add(holder.clone(), privilege.clone())
                && self.spreads(&privilege)
                && let Holder::Account(id) = holder
            {
                for target in &self.state.accounts[&id].forwards {
                    let recipients = self.recipients(target).await.into_iter();
                    pending.extend(recipients.map(|to| (to, privilege.clone())));
                }
            }
        }
        let mut reach = mail.clone();
        for id in self.state.accounts.keys().copied() {
            let mut privileges = self.shared_with(id, &mail);
            privileges.extend(self.senders_of(id, &mail));
            privileges.extend(keys.contains(&id).then_some(Privilege::Key));
            for privilege in privileges {
                reach.add(Holder::Account(id), privilege);
            }
        }
        reach
    }

    fn key_accounts(&self) -> BTreeSet<AccountId> {
        let state = self.state;
        let roles = state.policies_of(PolicyKind::ADMIN_ROLE);
        let journals = state.policies_of(PolicyKind::JOURNAL);
        let subjects = (roles.map(|role| &role.key.owner))
            .chain(journals.filter_map(|journal| journal.key.target.as_ref()));
        let masters = MASTERS.iter().filter_map(|of| state.account_at(&address(of)));
        subjects.filter_map(account_of).chain(masters).collect()
    }

    /// Lists the first recipients of all privileged mail.
    async fn sources(&self, keys: &BTreeSet<AccountId>) -> Vec<(Holder, Privilege)> {
        let mut addresses = Vec::from(self.site_addresses().map(|of| (of, Privilege::SiteMail)));
        let mut sources = Vec::new();
        for id in keys.iter().copied() {
            sources.push((Holder::Account(id), Privilege::MailOf(id)));
            let subaddress = self.state.address_of(id).to_string().replace('@', "+tag@");
            addresses.push((address(&subaddress), Privilege::MailOf(id)));
        }
        for (address, privilege) in addresses {
            let recipients = self.recipients(&address).await.into_iter();
            sources.extend(recipients.map(|to| (to, privilege.clone())));
        }
        if self.grant.scope().is_some() {
            let records = self.state.policies_of(PolicyKind::REPORT_MAILBOX);
            let mailboxes = records.flat_map(|of| of.key.subjects().filter_map(account_of));
            sources.extend(mailboxes.map(|id| (Holder::Account(id), Privilege::Reports)));
        }
        sources
    }

    /// False for the mail of a limited administrator, unless the role is limited to that domain too.
    /// Forwarding it, or sharing one mailbox, is an exception.
    fn spreads(&self, privilege: &Privilege) -> bool {
        match privilege {
            Privilege::MailOf(id) if self.limited_administrators.contains(id) => {
                self.grant.scope().is_some() && covers(self.grant, self.state.address_of(*id))
            }
            _ => true,
        }
    }

    /// Lists what a login reads in other accounts. Mailboxes that are shared with anyone, and single
    /// mailboxes of ordinary users in other domains, are exceptions.
    fn shared_with(&self, id: AccountId, mail: &Reach) -> Vec<Privilege> {
        let mut privileges = Vec::new();
        for (&owner, account) in self.state.accounts.iter().filter(|(of, _)| **of != id) {
            let access = self.state.accounts[&id].delegations.get(&owner);
            let is_whole = access.is_some_and(|access| access.rights != Rights::NONE);
            let has_inbox = account.inbox_acl.iter().any(|entry| {
                entry.grantee == AclGrantee::Account(id)
                    || access.is_some_and(|access| access.groups.contains(&entry.grantee))
            });
            let stored = mail.0.get(&Holder::Account(owner)).into_iter().flatten();
            let visible = stored.filter(|of| is_whole || (has_inbox && self.spreads(of)));
            privileges.extend(visible.cloned());
            if is_whole && !covers(self.grant, &account.record.address) {
                privileges.push(Privilege::MailOf(owner));
            }
        }
        privileges
    }

    /// Lists the privileged and foreign addresses that a login may send from. A foreign alias whose
    /// only target is the account is an exception.
    fn senders_of(&self, id: AccountId, mail: &Reach) -> Vec<Privilege> {
        let mut senders = Vec::from_iter(self.state.accounts[&id].senders.iter().map(canonical));
        senders.retain(|sender| match self.state.account_at(sender) {
            Some(owner) => {
                owner != id && (mail.is_privileged(owner) || !covers(self.grant, sender))
            }
            None => self.site_addresses().contains(sender),
        });
        senders.into_iter().map(Privilege::SendAs).collect()
    }

    fn site_addresses(&self) -> [Address; 2] {
        ["postmaster", "root"].map(|local| address(&format!("{local}@{}", self.site.domain)))
    }

    async fn recipients(&self, address: &Address) -> Vec<Holder> {
        match self.site.store.resolve(address).await.unwrap() {
            RecipientResolution::Local { accounts, elsewhere, .. } => {
                (accounts.iter().map(|to| Holder::Account(to.account)))
                    .chain(elsewhere.into_iter().map(Holder::Remote))
                    .collect()
            }
            RecipientResolution::NotLocal => vec![Holder::Remote(address.clone())],
            RecipientResolution::NoSuchUser | RecipientResolution::TooManyTargets => Vec::new(),
        }
    }
}

fn account_of(subject: &PolicySubject) -> Option<AccountId> {
    match subject {
        PolicySubject::Account(id) => Some(*id),
        _ => None,
    }
}
