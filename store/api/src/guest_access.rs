//! A user's rights to the mailboxes of other accounts, from their ACLs (RFC 4314) and from the
//! grants in the directory. IMAP and JMAP both use them for access checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{FutureExt, StreamExt, stream};
use mailrook_meta::{AccountRecord, PolicySubject};
use mailrook_shard::{AclGrantee, SharedMailbox};
use mailrook_types::{AccountId, Address, MailboxId, Rights};

use crate::{
    AccountDirectory, Mailstore, ShareAudience, SharedTables, SharingOwners, StoreError,
    delegation::DelegatedAccess,
};

/// Namespace prefix for other users' mailboxes, as in the examples of RFC 2342 and in Cyrus.
pub const OTHER_USERS: &str = "Other Users/";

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
        let (own, of_domain) = (
            ShareAudience::Account(user.id),
            ShareAudience::Domain(user.address.domain.clone()),
        );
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
        Ok((!mailboxes.is_empty()).then_some(SharedByOwner {
            owner: *record,
            grants,
            mailboxes,
        }))
    }
}
