//! Grants that an administrator makes to an account or a group: to send from another address, and
//! to use another account's mailboxes.
//!
//! Each grant is a policy record. Its owner is the address or account to which access is granted,
//! and its target is the grantee. A group is an alias, and the directory resolves its members on
//! every read.

use std::collections::{BTreeMap, HashSet};

use mailrook_meta::{
    MetaRefusal, PolicyChange, PolicyKey, PolicyKind, PolicySelection, PolicySubject,
};
use mailrook_shard::{AclEntry, AclGrantee, effective_rights};
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{AccountId, Address, Rights};
use serde::{Deserialize, Serialize};

use crate::SHARING_OWNERS_MAX;

/// Permission to send from an address. The directory adds the address to the grantee's
/// [`senders`](mailrook_meta::LoginAccount::senders).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendAs {}

impl Policy for SendAs {
    const KIND: PolicyKind = PolicyKind::SEND_AS;
}

/// Access to the mailboxes of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Share {
    /// Rights to all present and future mailboxes.
    Account(Rights),
    /// Random number that represents the grantee in the account's ACLs, as [`AclGrantee::Group`].
    /// It is deleted with the alias, so a new alias with the same address inherits nothing.
    AclGroup(u64),
}

impl Policy for Share {
    const KIND: PolicyKind = PolicyKind::ACCOUNT_SHARE;
}

/// Key of a [`SendAs`] or a [`Share::Account`].
pub fn grant_key(kind: PolicyKind, owner: &PolicySubject, grantee: &PolicySubject) -> PolicyKey {
    PolicyKey { target: Some(grantee.clone()), ..PolicyKey::of(kind, owner.clone()) }
}

/// Key of a [`Share::AclGroup`].
pub fn acl_group_key(owner: AccountId, group: &PolicySubject) -> PolicyKey {
    PolicyKey {
        name: "acl".to_owned(),
        ..grant_key(Share::KIND, &PolicySubject::Account(owner), group)
    }
}

/// True if `grantee` has grants of this kind from fewer than `limit` owners, or from `owner`.
pub async fn has_grant_room(
    directory: &dyn AccountDirectory,
    kind: PolicyKind,
    owner: &PolicySubject,
    grantee: &PolicySubject,
    limit: usize,
) -> Result<bool, StoreError> {
    let selection = PolicySelection::GrantedTo(kind, grantee.clone());
    let held = policies::records(directory, selection).await?;
    let owners: HashSet<&PolicySubject> = held.iter().map(|held| &held.key.owner).collect();
    Ok(owners.len() < limit || owners.contains(owner))
}

/// Returns the grantee that stands for an alias in the owner's ACLs, and creates it if there is
/// none. `group` is spelled as in the directory.
pub async fn record_acl_group(
    directory: &dyn AccountDirectory,
    owner: AccountId,
    group: &Address,
) -> Result<Result<AclGrantee, MetaRefusal>, StoreError> {
    let subject = PolicySubject::Alias(group.clone());
    let key = acl_group_key(owner, &subject);
    if !has_grant_room(directory, key.kind, &key.owner, &subject, SHARING_OWNERS_MAX).await? {
        return Ok(Err(MetaRefusal::Limit(format!(
            "{SHARING_OWNERS_MAX} accounts already share mailboxes with {group}"
        ))));
    }
    let id = getrandom::u64().map_err(|error| StoreError::Internal(error.to_string()))?;
    let create = PolicyChange {
        version_before: Some(0),
        ..policies::put(key.clone(), &Share::AclGroup(id))
    };
    match policies::change(directory, vec![create]).await? {
        Ok(_) | Err(MetaRefusal::EpochChanged { .. }) => {}
        Err(refusal) => return Ok(Err(refusal)),
    }
    Ok(match policies::get::<Share>(directory, key).await?.map(|stored| stored.value) {
        Some(Share::AclGroup(id)) => Ok(AclGrantee::Group(id)),
        _ => Err(MetaRefusal::NoSuchAlias(group.clone())),
    })
}

/// Access of one user to one account, from all grants to the user and to the user's groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelegatedAccess {
    /// Rights to every mailbox.
    pub rights: Rights,
    /// The user's groups, as they appear in the account's ACLs.
    pub groups: Vec<AclGrantee>,
}

impl DelegatedAccess {
    /// Reads the delegated access that an account or group has, for each owner that grants any.
    pub async fn of(
        directory: &dyn AccountDirectory,
        member: PolicySubject,
    ) -> Result<BTreeMap<AccountId, DelegatedAccess>, StoreError> {
        let selection = PolicySelection::GrantedTo(Share::KIND, member);
        let mut by_owner: BTreeMap<AccountId, DelegatedAccess> = BTreeMap::new();
        for record in policies::records(directory, selection).await? {
            let share = Stored::<Share>::try_from(record)?;
            let PolicySubject::Account(owner) = share.key.owner else {
                continue;
            };
            let access = by_owner.entry(owner).or_default();
            match share.value {
                Share::Account(rights) => access.rights |= rights,
                Share::AclGroup(id) => access.groups.push(AclGrantee::Group(id)),
            }
        }
        Ok(by_owner)
    }

    /// Reads the delegated access that an account or group has to the given owner's account.
    pub async fn to(
        directory: &dyn AccountDirectory,
        member: PolicySubject,
        owner: AccountId,
    ) -> Result<DelegatedAccess, StoreError> {
        let mut by_owner = DelegatedAccess::of(directory, member).await?;
        Ok(by_owner.remove(&owner).unwrap_or_default())
    }

    /// Returns the rights that these grants confer on a mailbox with the given ACL.
    pub fn rights_under(&self, acl: &[AclEntry]) -> Rights {
        self.rights | effective_rights(acl, &self.groups)
    }
}

/// Grants of access to one account's mailboxes.
#[derive(Clone, Debug, Default)]
pub struct AccountShares {
    /// Accounts and groups with rights to every mailbox.
    pub whole: Vec<(PolicySubject, Rights)>,
    /// Addresses of the groups in the account's ACLs, by [`AclGrantee::Group`].
    pub groups: BTreeMap<u64, Address>,
}

impl AccountShares {
    /// Reads the grants of access to an owner's mailboxes.
    pub async fn read(
        directory: &dyn AccountDirectory,
        owner: AccountId,
    ) -> Result<AccountShares, StoreError> {
        let owner = Some(PolicySubject::Account(owner));
        let grants = policies::list::<Share>(directory, owner).await?;
        Ok(grants.into_iter().collect())
    }

    /// Account or alias that an ACL entry names; `None` for `anyone` and for a removed group.
    pub fn subject_of(&self, grantee: AclGrantee) -> Option<PolicySubject> {
        match grantee {
            AclGrantee::Account(id) => Some(PolicySubject::Account(id)),
            AclGrantee::Group(id) => self.groups.get(&id).cloned().map(PolicySubject::Alias),
            AclGrantee::Anyone => None,
        }
    }
}

impl FromIterator<Stored<Share>> for AccountShares {
    fn from_iter<I: IntoIterator<Item = Stored<Share>>>(grants: I) -> AccountShares {
        let mut shares = AccountShares::default();
        for share in grants {
            match (share.value, share.key.target) {
                (Share::Account(rights), Some(grantee)) => shares.whole.push((grantee, rights)),
                (Share::AclGroup(id), Some(PolicySubject::Alias(group))) => {
                    shares.groups.insert(id, group);
                }
                _ => {}
            }
        }
        shares
    }
}

/// Looks up the current address of an account or alias; `None` for a removed account.
pub async fn address_of(
    directory: &dyn AccountDirectory,
    subject: &PolicySubject,
) -> Result<Option<Address>, StoreError> {
    Ok(match subject {
        PolicySubject::Account(id) => {
            let record = directory.account_by_id(*id).await?;
            record.map(|record| record.address)
        }
        PolicySubject::Alias(address) => Some(address.clone()),
        PolicySubject::Site | PolicySubject::Domain(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use mailrook_kv::encode;
    use mailrook_shard::QueuedMessageOrigin;

    use super::*;

    #[track_caller]
    fn assert_stored_as<P: Policy + Debug + PartialEq>(value: P, golden: &str) {
        assert_eq!(serde_json::to_string(&value).unwrap(), golden);
        assert_eq!(serde_json::from_str::<P>(golden).unwrap(), value);
    }

    #[test]
    fn grants_keep_their_format() {
        assert_stored_as(SendAs {}, "{}");
        let read = Rights::LOOKUP.union(Rights::READ);
        assert_stored_as(Share::Account(read), r#"{"account":3}"#);
        assert_stored_as(Share::AclGroup(7), r#"{"acl_group":7}"#);
    }

    #[test]
    fn groups_and_journal_reports_keep_their_format_in_a_shard() {
        assert_eq!(encode(&AclGrantee::Group(7)), [2, 7]);
        assert_eq!(encode(&QueuedMessageOrigin::Journal), [8]);
    }
}
