//! Restrictions on who may send to an alias.
//!
//! A restricted alias owns one record without a target, and one for each account or group that is
//! named as a sender. The directory keeps those references, so a permission follows a rename, and
//! is not inherited by a new account with an old address.

use std::collections::HashMap;

use mailrook_shared_state::policies::{Policy, PolicyCache, Stored};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{PolicyKind, PolicySubject, RecipientResolution},
};
use mailrook_types::{AccountId, Address, ReversePath};
use serde::{Deserialize, Serialize};

use crate::MailboxPattern;

/// Senders who may send to an alias. A record with a target account or group holds the default
/// value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasSenders {
    /// True to permit all local users, relay devices and local programs.
    pub local: bool,
    /// True to permit the alias's own members.
    pub members: bool,
    /// Patterns for additional permitted senders.
    pub patterns: Vec<MailboxPattern>,
}

impl Policy for AliasSenders {
    const KIND: PolicyKind = PolicyKind::ALIAS_SENDERS;
}

/// Restriction that an LDAP group takes from a nested group, which its flat alias does not pass
/// through. The name in the key identifies the nested group. The records either have the layout of
/// [`AliasSenders`], or are a single one whose target is the restricted alias of that group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NestedSenders(pub AliasSenders);

impl Policy for NestedSenders {
    const KIND: PolicyKind = PolicyKind::NESTED_SENDERS;
}

/// Sender of mail to an alias.
#[derive(Clone, Copy, Debug)]
pub enum AliasSender<'a> {
    /// Logged-in user, or the owner of a Sieve script, with the account's address.
    User(AccountId, &'a Address),
    /// Device with a relay permission, or a local program. Its sender address is not authenticated.
    Device,
    /// Remote host, with its unverified envelope sender.
    Remote(&'a ReversePath),
}

/// Result of checking whether a sender may send to a recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AliasAccess {
    /// No restriction forbids the sender.
    Permitted,
    /// The given alias permits the envelope sender only if SPF or DKIM authenticates it.
    NeedsProof(Address),
    /// The given alias does not permit the sender.
    Denied(Address),
}

/// Cache of the restrictions of all aliases.
pub struct AliasRestrictions {
    own: PolicyCache<AliasSenders, HashMap<Address, Restriction>>,
    nested: PolicyCache<NestedSenders, HashMap<Address, NestedGroups>>,
}

/// Restricted groups within one LDAP group.
#[derive(Default)]
struct NestedGroups {
    /// Restrictions from LDAP, by the ID of their entry.
    copied: HashMap<String, Restriction>,
    /// Groups that were restricted locally.
    aliases: Vec<Address>,
}

#[derive(Default)]
struct Restriction {
    senders: AliasSenders,
    accounts: Vec<AccountId>,
    /// Aliases whose members are permitted.
    groups: Vec<Address>,
}

impl Default for AliasRestrictions {
    fn default() -> AliasRestrictions {
        AliasRestrictions {
            own: PolicyCache::new(by_alias),
            nested: PolicyCache::new(nested_by_alias),
        }
    }
}

impl AliasRestrictions {
    /// Checks the sender against every alias and nested LDAP group in the expansion of `recipient`.
    pub async fn check(
        &self,
        directory: &dyn AccountDirectory,
        recipient: &Address,
        sender: AliasSender<'_>,
    ) -> Result<AliasAccess, StoreError> {
        let restrictions = self.own.get(directory).await?;
        let nested = self.nested.get(directory).await?;
        let mut access = AliasAccess::Permitted;
        if restrictions.is_empty() && nested.is_empty() {
            return Ok(access);
        }
        for alias in directory.traversed_aliases(recipient).await? {
            let key = alias.to_lowercase();
            let mut applicable = Vec::from_iter(restrictions.get(&key));
            if let Some(groups) = nested.get(&key) {
                applicable.extend(groups.copied.values());
                applicable.extend(groups.aliases.iter().filter_map(|of| restrictions.get(of)));
            }
            for restriction in applicable {
                if !restriction.permits(directory, sender).await? {
                    return Ok(AliasAccess::Denied(alias));
                }
                if let AliasSender::Remote(_) = sender {
                    access = AliasAccess::NeedsProof(alias.clone());
                }
            }
        }
        Ok(access)
    }
}

impl Restriction {
    async fn permits(
        &self,
        directory: &dyn AccountDirectory,
        sender: AliasSender<'_>,
    ) -> Result<bool, StoreError> {
        let (account, address) = match sender {
            AliasSender::Device => return Ok(self.senders.local),
            AliasSender::Remote(ReversePath::Null) => return Ok(false),
            AliasSender::Remote(ReversePath::Address(address)) => (None, address),
            AliasSender::User(account, address) => (Some(account), address),
        };
        if account.is_some_and(|id| self.senders.local || self.accounts.contains(&id)) {
            return Ok(true);
        }
        let mut patterns = MailboxPattern::matching(address);
        // An entry may name a user's domain by an alias domain, such as its name before a rename.
        if account.is_some() && !self.senders.patterns.is_empty() {
            let record = directory.domain_record(&address.domain).await?;
            for domain in record.into_iter().flat_map(|record| record.alias_domains) {
                let local = address.local.clone();
                patterns.extend(MailboxPattern::matching(&Address { local, domain }));
            }
        }
        if (self.senders.patterns.iter()).any(|one| patterns.contains(one)) {
            return Ok(true);
        }
        for group in &self.groups {
            if is_member(&directory.resolve(group).await?, account, address) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// True if the sender is a member of the group. Members with a mailbox in this cluster must be
/// logged in; other members are also matched by their address.
fn is_member(group: &RecipientResolution, account: Option<AccountId>, address: &Address) -> bool {
    let RecipientResolution::Local { accounts, elsewhere, external } = group else {
        return false;
    };
    if account.is_some() {
        return accounts.iter().any(|one| Some(one.account) == account)
            || external.iter().any(|one| one.account == account);
    }
    let address = address.to_lowercase();
    let at_backends = external.iter().map(|one| &one.address);
    (elsewhere.iter().chain(at_backends)).any(|one| one.to_lowercase() == address)
}

fn nested_by_alias(records: Vec<Stored<NestedSenders>>) -> HashMap<Address, NestedGroups> {
    let mut all: HashMap<Address, NestedGroups> = HashMap::new();
    for Stored { key, value, .. } in records {
        let PolicySubject::Alias(alias) = key.owner else {
            continue;
        };
        let groups = all.entry(alias.to_lowercase()).or_default();
        match key.target {
            Some(PolicySubject::Alias(inner)) => groups.aliases.push(inner.to_lowercase()),
            Some(PolicySubject::Account(id)) => {
                groups.copied.entry(key.name).or_default().accounts.push(id)
            }
            _ => groups.copied.entry(key.name).or_default().senders = value.0,
        }
    }
    all
}

fn by_alias(mut records: Vec<Stored<AliasSenders>>) -> HashMap<Address, Restriction> {
    let mut all: HashMap<Address, Restriction> = HashMap::new();
    records.sort_by_key(|record| record.key.target.is_some());
    for Stored { key, value, .. } in records {
        let PolicySubject::Alias(alias) = key.owner else {
            continue;
        };
        let alias = alias.to_lowercase();
        let Some(target) = key.target else {
            let restriction = Restriction {
                accounts: Vec::new(),
                groups: value.members.then(|| alias.clone()).into_iter().collect(),
                senders: value,
            };
            all.insert(alias, restriction);
            continue;
        };
        // A restored account may bring back its permission for an alias that is open by now.
        match (all.get_mut(&alias), target) {
            (Some(known), PolicySubject::Account(id)) => known.accounts.push(id),
            (Some(known), PolicySubject::Alias(group)) => known.groups.push(group),
            _ => {}
        }
    }
    all
}
