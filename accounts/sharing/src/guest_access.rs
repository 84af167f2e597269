//! A user's rights to the mailboxes of other accounts, from their ACLs (RFC 4314) and from the
//! grants in the directory. IMAP, JMAP and Sieve use them for access checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{FutureExt, StreamExt, stream};
use mailrook_meta::{AccountRecord, PolicySubject};
use mailrook_shard::{AclGrantee, MailboxRef, SharedMailbox, effective_rights};
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables, StoreError};
use mailrook_types::{AccountId, Address, Flags, MailboxId, MailboxName, Rights, SystemFlags};

use crate::{ShareAudience, SharingOwners, delegation::DelegatedAccess};

/// Namespace prefix for other users' mailboxes, as in the examples of RFC 2342 and in Cyrus.
pub const OTHER_USERS: &str = "Other Users/";

/// Error text for a new mailbox name for which [`is_reserved_name`] is true.
pub const RESERVED_NAME_TEXT: &str = "the name \"Other Users\" is reserved for shared mailboxes";

/// Either right lets a user's Sieve script file into a mailbox. Dovecot and Cyrus require `p`
/// (RFC 4314 §2.1), so migrated ACLs may lack `i`.
pub const FILING_RIGHTS: Rights = Rights::INSERT.union(Rights::POST);

/// Number of owners whose shared mailboxes are read in parallel. Each owner takes two store calls,
/// and the client waits for all of them.
const OWNERS_AT_ONCE: usize = 16;

/// Time after which [`SharedByOwner::list_available`] skips an owner. The store would take 20 seconds
/// to report that a shard is unavailable.
const OWNER_TIMEOUT: Duration = Duration::from_secs(2);

/// Prefix of an owner's mailbox names in IMAP, and in the subscriptions of the owner's guests.
pub fn owner_prefix(owner: &Address) -> String {
    format!("{OTHER_USERS}{owner}/")
}

/// True for the root of the namespace [`OTHER_USERS`], and for every name in it. A personal mailbox
/// of such a name would hide a shared one, so none may be created. The proposer checks this: the
/// state machine must accept the name, to replay old logs and to restore existing mailboxes.
pub fn is_reserved_name(name: &MailboxName) -> bool {
    let name = name.as_str();
    name.starts_with(OTHER_USERS) || OTHER_USERS.strip_suffix(MailboxName::SEPARATOR) == Some(name)
}

/// Splits the name of another user's mailbox into owner and mailbox. The local part of the address
/// may contain a separator.
pub fn parse_shared_name(name: &str) -> Option<(Address, &str)> {
    let name = name.strip_prefix(OTHER_USERS)?;
    let domain = name.find('@')?;
    let end = domain + name[domain..].find(MailboxName::SEPARATOR)?;
    let owner = Address::parse(&name[..end]).ok()?;
    Some((owner, &name[end + 1..]))
}

/// System flags that a user with these rights may set and clear (RFC 4314 §4).
pub fn permitted_system_flags(rights: Rights) -> SystemFlags {
    let mut flags = SystemFlags::NONE;
    for (flag, _) in SystemFlags::ALL {
        let needed = match flag {
            SystemFlags::SEEN => Rights::SEEN,
            SystemFlags::DELETED => Rights::DELETE_MESSAGES,
            _ => Rights::WRITE,
        };
        if rights.contains(needed) {
            flags |= flag;
        }
    }
    flags
}

/// Restricts flags to those that a user with these rights may set and clear.
pub fn permitted_flags(rights: Rights, flags: &Flags) -> Flags {
    let forbidden = flags.system - permitted_system_flags(rights);
    Flags {
        system: flags.system - forbidden,
        keywords: match rights.contains(Rights::WRITE) {
            true => flags.keywords.clone(),
            false => Vec::new(),
        },
    }
}

/// Grants that apply to one user in another account. The default grants nothing.
#[derive(Clone, Debug, Default)]
pub struct GuestGrants {
    /// Grantees in the owner's ACLs that apply to the user.
    pub subjects: Vec<AclGrantee>,
    /// Rights to every mailbox of the owner.
    pub account_rights: Rights,
    /// Directory grants from which these rights were derived.
    pub delegated: DelegatedAccess,
}

impl GuestGrants {
    fn new(user: &AccountRecord, owner: &AccountRecord, delegated: DelegatedAccess) -> GuestGrants {
        let mut subjects = vec![AclGrantee::Account(user.id)];
        if owner.address.domain == user.address.domain {
            subjects.push(AclGrantee::Anyone);
        }
        subjects.extend(&delegated.groups);
        GuestGrants {
            subjects,
            // While the account lives elsewhere, its mail here is a migration's incomplete copy.
            // The shard hides the ACLs for the same reason.
            account_rights: match owner.home.is_here() {
                true => delegated.rights,
                false => Rights::NONE,
            },
            delegated,
        }
    }

    /// Reads the user's grants in the owner's account from the directory.
    pub async fn read(
        directory: &dyn AccountDirectory,
        user: &AccountRecord,
        owner: &AccountRecord,
    ) -> Result<GuestGrants, StoreError> {
        let member = PolicySubject::Account(user.id);
        let delegated = DelegatedAccess::to(directory, member, owner.id).await?;
        Ok(GuestGrants::new(user, owner, delegated))
    }

    /// Reads the user's rights to a mailbox of the owner; none if it does not exist.
    pub async fn rights(
        &self,
        store: &dyn Mailstore,
        owner: AccountId,
        mailbox: MailboxRef,
    ) -> Result<Rights, StoreError> {
        let entries = store.access_list(owner, mailbox).await?;
        Ok(entries.map_or(Rights::NONE, |entries| {
            self.account_rights | effective_rights(&entries, &self.subjects)
        }))
    }

    /// Reads the owner's mailboxes to which the user has any right, ascending by name.
    pub async fn mailboxes(
        &self,
        store: &dyn Mailstore,
        owner: AccountId,
    ) -> Result<Vec<SharedMailbox>, StoreError> {
        let shared = store.shared_mailboxes(owner, self.subjects.clone());
        if self.account_rights.is_empty() {
            return Ok(shared.await?.unwrap_or_default());
        }
        let (shared, all) = futures::try_join!(shared, store.mailboxes(owner))?;
        let by_acl: BTreeMap<MailboxId, Rights> = (shared.iter().flatten())
            .map(|shared| (shared.info.status.id, shared.rights))
            .collect();
        let all = all.unwrap_or_default().mailboxes;
        let with_rights = all.into_iter().map(|info| SharedMailbox {
            rights: self.account_rights | by_acl.get(&info.status.id).copied().unwrap_or_default(),
            info,
        });
        Ok(with_rights.collect())
    }
}

/// Account in which a user has rights to at least one mailbox.
#[derive(Clone, Debug)]
pub struct SharedByOwner {
    /// The account.
    pub owner: AccountRecord,
    /// Grants that apply to the user.
    pub grants: GuestGrants,
    /// Mailboxes to which the user has any right, ascending by name.
    pub mailboxes: Vec<SharedMailbox>,
}

impl SharedByOwner {
    /// Reads all accounts that share mailboxes with a user, ascending by id. Also removes owners
    /// that no longer share anything from the sharing index.
    pub async fn list(
        directory: &dyn AccountDirectory,
        store: &dyn Mailstore,
        tables: &dyn SharedTables,
        user: &AccountRecord,
    ) -> Result<Vec<SharedByOwner>, StoreError> {
        let listed = SharedByOwner::read_all(directory, store, tables, user, false);
        Ok(listed.await?.0)
    }

    /// Like [`SharedByOwner::list`], but does not fail if an owner's account is unavailable. The ids
    /// of such owners are returned separately: they may or may not share anything.
    pub async fn list_available(
        directory: &dyn AccountDirectory,
        store: &dyn Mailstore,
        tables: &dyn SharedTables,
        user: &AccountRecord,
    ) -> Result<(Vec<SharedByOwner>, BTreeSet<AccountId>), StoreError> {
        SharedByOwner::read_all(directory, store, tables, user, true).await
    }

    async fn read_all(
        directory: &dyn AccountDirectory,
        store: &dyn Mailstore,
        tables: &dyn SharedTables,
        user: &AccountRecord,
        skips_unavailable: bool,
    ) -> Result<(Vec<SharedByOwner>, BTreeSet<AccountId>), StoreError> {
        let (own, of_domain) =
            (ShareAudience::Account(user.id), ShareAudience::Domain(user.address.domain.clone()));
        let (own, of_domain, mut delegated) = futures::try_join!(
            SharingOwners::read(tables, &own),
            SharingOwners::read(tables, &of_domain),
            DelegatedAccess::of(directory, PolicySubject::Account(user.id))
        )?;
        // An owner who shares with the user and with the whole domain is read once.
        let owners: BTreeSet<AccountId> = own
            .owners()
            .chain(of_domain.owners())
            .chain(delegated.keys().copied())
            .filter(|owner| *owner != user.id)
            .collect();
        let mut requests = Vec::with_capacity(owners.len());
        for owner in owners {
            let delegated = delegated.remove(&owner).unwrap_or_default();
            let read = SharedByOwner::read(directory, store, user, owner, delegated);
            let read = async move {
                if !skips_unavailable {
                    return (owner, read.await);
                }
                let timed_out = |_| Err(StoreError::Unavailable("timeout".to_owned()));
                let result = tokio::time::timeout(OWNER_TIMEOUT, read).await;
                (owner, result.unwrap_or_else(timed_out))
            };
            requests.push(read.boxed());
        }
        let mut results = stream::iter(requests).buffered(OWNERS_AT_ONCE).boxed();
        let mut found: Vec<SharedByOwner> = Vec::new();
        let mut unavailable = BTreeSet::new();
        while let Some((owner, result)) = results.next().await {
            match result {
                Err(StoreError::Unavailable(_)) if skips_unavailable => {
                    unavailable.insert(owner);
                }
                result => found.extend(result?),
            }
        }
        let sharing: BTreeSet<AccountId> = found.iter().map(|shared| shared.owner.id).collect();
        for sharers in [own, of_domain] {
            let is_idle = |owner: &AccountId| {
                *owner != user.id && !sharing.contains(owner) && !unavailable.contains(owner)
            };
            let idle: Vec<AccountId> = sharers.owners().filter(is_idle).collect();
            // After an error, the next listing tries again.
            let _ = sharers.remove_idle_owners(tables, &idle).await;
        }
        Ok((found, unavailable))
    }

    /// Reads the shares of one owner; `None` if there are none, or the owner was removed.
    async fn read(
        directory: &dyn AccountDirectory,
        store: &dyn Mailstore,
        user: &AccountRecord,
        owner: AccountId,
        delegated: DelegatedAccess,
    ) -> Result<Option<SharedByOwner>, StoreError> {
        let Some(record) = directory.account_by_id(owner).await? else {
            return Ok(None);
        };
        let grants = GuestGrants::new(user, &record, delegated);
        let mailboxes = grants.mailboxes(store, owner).await?;
        Ok((!mailboxes.is_empty()).then_some(SharedByOwner { owner: *record, grants, mailboxes }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_namespace_and_its_root_are_reserved() {
        let is_reserved = |name| is_reserved_name(&MailboxName::parse(name).unwrap());
        assert!(is_reserved("Other Users") && is_reserved("Other Users/x"));
        assert!(!is_reserved("Other Users_") && !is_reserved("a/Other Users"));
    }

    #[test]
    fn names_of_others_mailboxes() {
        let read = |name| {
            parse_shared_name(name).map(|(owner, name)| (owner.to_string(), name.to_owned()))
        };
        let is = |owner: &str, name: &str| Some((owner.to_owned(), name.to_owned()));
        assert_eq!(read("Other Users/bob@x.test/a/b"), is("bob@x.test", "a/b"));
        assert_eq!(read("Other Users/a/b@x.test/c"), is("a/b@x.test", "c"));
        for own in ["Other Users", "Other Users/bob/x", "Other Users/bob@x.test", "bob@x.test/a"] {
            assert_eq!(read(own), None);
        }
    }

    #[test]
    fn flags_need_their_own_rights() {
        let of = |letters| {
            let flags = Flags::system(permitted_system_flags(Rights::ALL));
            let flags = permitted_flags(Rights::parse(letters).unwrap(), &flags);
            flags.system.names().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(of("lr"), "");
        assert_eq!(of("lrs"), "\\Seen");
        assert_eq!(of("lrt"), "\\Deleted");
        assert_eq!(of("lrw"), "\\Answered \\Flagged \\Draft");
        assert_eq!(of("swt"), "\\Answered \\Flagged \\Deleted \\Seen \\Draft");
    }
}
