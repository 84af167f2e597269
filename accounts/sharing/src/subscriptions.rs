//! Subscriptions to other users' mailboxes, by ID.
//!
//! The subscriber's account stores the name that the mailbox had at the time. A table row binds each
//! such name to the IDs of owner and mailbox, from which its current name is derived. A name without
//! a binding, as earlier releases store it, is bound when it is first read.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use mailrook_directory::restored::current_account;
use mailrook_meta::AccountRecord;
use mailrook_shard::{MailboxInfo, MailboxList, limits::TABLE_ENTRY_BYTES_MAX};
use mailrook_shared_state::{
    Codec, Swap, Table, UPDATE_ATTEMPTS_MAX, table_ids, too_many_conflicts,
};
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables, StoreError};
use mailrook_types::{AccountId, MailboxId, MailboxName, Rights};
use serde::{Deserialize, Serialize};

use crate::guest_access::{
    GuestGrants, OTHER_USERS, is_reserved_name, owner_prefix, parse_shared_name,
};

/// Bindings by subscriber.
const BINDINGS: Table<Vec<Binding>> = Table::new(table_ids::SHARED_SUBSCRIPTIONS, Codec::VERSIONED);

/// Maximum size of a row, which a conditional write sends twice. Further subscriptions stay names.
const ROW_BYTES_MAX: usize = TABLE_ENTRY_BYTES_MAX / 2 - 64;

/// One user's subscriptions to shared mailboxes.
#[derive(Clone, Copy)]
pub struct SharedSubscriptions<'a> {
    /// Directory of the owners.
    pub directory: &'a dyn AccountDirectory,
    /// Store of the subscribed names and of the owners' mailboxes.
    pub store: &'a (dyn Mailstore + 'static),
    /// Tables with the bindings.
    pub tables: &'a dyn SharedTables,
    /// The subscriber.
    pub user: AccountId,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Binding {
    /// Name in the subscriber's account. A mailbox and its successor may have the same one.
    stored: MailboxName,
    owner: AccountId,
    /// ID and UIDVALIDITY; `None` until the subscriber can see a mailbox of that name.
    mailbox: Option<(MailboxId, u32)>,
}

/// Account with the mailboxes that the subscriber may list.
struct Owner {
    record: Box<AccountRecord>,
    mailboxes: Vec<MailboxInfo>,
}

impl SharedSubscriptions<'_> {
    /// Reads the current names of the subscribed mailboxes. With `only`, those of other owners are
    /// left out, and their shards are not read.
    pub async fn list(self, only: Option<AccountId>) -> Result<Vec<MailboxName>, StoreError> {
        self.resolve(&self.stored().await?, only).await
    }

    /// Returns the subscriptions of `list` under their current names, ascending. The list must include
    /// all names below [`OTHER_USERS`].
    pub async fn resolve(
        self,
        list: &MailboxList,
        only: Option<AccountId>,
    ) -> Result<Vec<MailboxName>, StoreError> {
        if !list.subscriptions.iter().any(is_reserved_name) {
            return Ok(list.subscriptions.clone());
        }
        let row = BINDINGS.read(self.tables, &self.key()).await?;
        let before = row.value.unwrap_or_default();
        let mut bindings = self.bind(list, before.clone()).await?;
        let current = self.locate(&mut bindings, only).await?;
        if bindings.iter().any(|binding| !before.contains(binding)) {
            // After a conflict or an error, the next read binds the names.
            let _ = self.save(row.stored, &bindings).await;
        }
        let mut names = BTreeSet::from_iter(list.subscriptions.iter().cloned());
        for binding in &bindings {
            names.remove(&binding.stored);
        }
        names.extend(current.into_iter().flatten());
        Ok(names.into_iter().collect())
    }

    /// Prepares a change of the subscription to `name`. Returns the names to which the caller must
    /// then apply that change in the subscriber's account.
    pub async fn prepare(
        self,
        name: &MailboxName,
        subscribed: bool,
    ) -> Result<Vec<MailboxName>, StoreError> {
        let Some(new) = self.new_binding(name).await? else {
            return self.unless_bound(name, subscribed).await;
        };
        for _ in 0..UPDATE_ATTEMPTS_MAX {
            let row = BINDINGS.read(self.tables, &self.key()).await?;
            let list = self.stored().await?;
            let mut bindings = self.bind(&list, row.value.unwrap_or_default()).await?;
            let current = self.locate(&mut bindings, Some(new.owner)).await?;
            let mut names = BTreeSet::from([name.clone()]);
            if !subscribed {
                for (binding, current) in std::mem::take(&mut bindings).into_iter().zip(current) {
                    if current.as_ref() == Some(name) {
                        names.insert(binding.stored);
                    } else {
                        bindings.push(binding);
                    }
                }
                for binding in &bindings {
                    names.remove(&binding.stored);
                }
            } else if current.contains(&Some(name.clone())) {
                names.clear();
            } else if !has_mailbox(&list, name) {
                let mut added = [new.clone()];
                self.locate(&mut added, None).await?;
                bindings.extend(added);
            }
            if self.save(row.stored, &bindings).await? {
                return Ok(names.into_iter().collect());
            }
        }
        Err(too_many_conflicts())
    }

    /// Deletes the bindings of a removed account.
    pub async fn remove(self) -> Result<(), StoreError> {
        BINDINGS.delete(&self.key()).apply(self.tables).await
    }

    /// Returns a name that belongs to no other account, unless unsubscribing from it would end the
    /// subscription to a renamed owner's mailbox.
    async fn unless_bound(
        self,
        name: &MailboxName,
        subscribed: bool,
    ) -> Result<Vec<MailboxName>, StoreError> {
        if !subscribed && is_reserved_name(name) {
            let bindings = BINDINGS.get(self.tables, &self.key()).await?;
            for binding in bindings.unwrap_or_default() {
                if binding.stored == *name
                    && current_account(self.directory, binding.owner).await?.is_some()
                {
                    return Ok(Vec::new());
                }
            }
        }
        Ok(vec![name.clone()])
    }

    fn key(self) -> [u8; 8] {
        self.user.0.to_be_bytes()
    }

    async fn stored(self) -> Result<MailboxList, StoreError> {
        let list = self.store.mailboxes_by_prefix(self.user, OTHER_USERS);
        Ok(list.await?.unwrap_or_default())
    }

    /// Returns false after a conflict.
    async fn save(
        self,
        expected: Option<Vec<u8>>,
        bindings: &[Binding],
    ) -> Result<bool, StoreError> {
        let bindings = bindings.to_vec();
        if BINDINGS.encode(&bindings).len() > ROW_BYTES_MAX {
            return Ok(true);
        }
        let change = BINDINGS.compare_and_put(&self.key(), expected, &bindings, None);
        Ok(matches!(change.apply(self.tables).await?, Swap::Written))
    }

    /// Drops the bindings of unsubscribed names, and binds the unbound names to their owners.
    async fn bind(
        self,
        list: &MailboxList,
        mut bindings: Vec<Binding>,
    ) -> Result<Vec<Binding>, StoreError> {
        let mut unbound = BTreeSet::from_iter(list.subscriptions.iter().cloned());
        bindings.retain(|binding| unbound.contains(&binding.stored));
        for binding in &bindings {
            unbound.remove(&binding.stored);
        }
        for name in unbound {
            if is_reserved_name(&name) && !has_mailbox(list, &name) {
                bindings.extend(self.new_binding(&name).await?);
            }
        }
        Ok(bindings)
    }

    async fn new_binding(self, name: &MailboxName) -> Result<Option<Binding>, StoreError> {
        let Some((address, _)) = parse_shared_name(name.as_str()) else {
            return Ok(None);
        };
        let owner = self.directory.account_by_address(&address).await?;
        let owner = owner.filter(|owner| owner.id != self.user);
        Ok(owner.map(|owner| Binding { stored: name.clone(), owner: owner.id, mailbox: None }))
    }

    /// Completes the bindings, and returns the current name of each.
    async fn locate(
        self,
        bindings: &mut [Binding],
        only: Option<AccountId>,
    ) -> Result<Vec<Option<MailboxName>>, StoreError> {
        let ids: BTreeSet<AccountId> = bindings.iter().map(|binding| binding.owner).collect();
        let mut reads = Vec::new();
        for id in &ids {
            reads.push(self.read_owner(*id, only));
        }
        let owners = try_join_all(reads).await?;
        let owners: BTreeMap<AccountId, Option<Owner>> = ids.into_iter().zip(owners).collect();
        let follow = |binding: &mut Binding| {
            let owner = owners.get(&binding.owner)?.as_ref()?;
            binding.follow(owner)
        };
        Ok(bindings.iter_mut().map(follow).collect())
    }

    async fn read_owner(
        self,
        id: AccountId,
        only: Option<AccountId>,
    ) -> Result<Option<Owner>, StoreError> {
        let record = current_account(self.directory, id).await?;
        let record = record.filter(|record| only.is_none_or(|only| only == record.id));
        let user = self.directory.account_by_id(self.user).await?;
        let Some((user, record)) = user.zip(record) else {
            return Ok(None);
        };
        let grants = GuestGrants::read(self.directory, &user, &record).await?;
        let mut shared = grants.mailboxes(self.store, record.id).await?;
        shared.retain(|shared| shared.rights.contains(Rights::LOOKUP));
        let mailboxes = shared.into_iter().map(|shared| shared.info).collect();
        Ok(Some(Owner { record, mailboxes }))
    }
}

impl Binding {
    /// Returns the mailbox's current name. One that is deleted or hidden keeps its stored name (RFC
    /// 9051 §6.3.7), unless a successor has that.
    fn follow(&mut self, owner: &Owner) -> Option<MailboxName> {
        let stored = self.stored.clone();
        let (_, name) = parse_shared_name(stored.as_str())?;
        let named = owner.mailboxes.iter().find(|it| it.name.as_str() == name);
        let found = match self.mailbox {
            None => named,
            Some((id, uid_validity)) => {
                let by_id = owner.mailboxes.iter().find(|it| it.status.id == id);
                // A restore changes the IDs, but keeps UIDVALIDITY.
                let restored = named.filter(|it| it.status.uid_validity.get() == uid_validity);
                by_id.filter(|_| owner.record.id == self.owner).or(restored)
            }
        };
        let name = match found {
            Some(found) => {
                self.owner = owner.record.id;
                self.mailbox = Some((found.status.id, found.status.uid_validity.get()));
                found.name.as_str()
            }
            None if named.is_some() => return None,
            None => name,
        };
        MailboxName::parse(&format!("{}{name}", owner_prefix(&owner.record.address))).ok()
    }
}

/// True if the subscriber has a mailbox of this name, which hides a shared one.
fn has_mailbox(list: &MailboxList, name: &MailboxName) -> bool {
    list.mailboxes.iter().any(|own| own.name == *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bindings_keep_their_format() {
        let row = vec![Binding {
            stored: MailboxName::parse("x").unwrap(),
            owner: AccountId(2),
            mailbox: Some((MailboxId(3), 4)),
        }];
        assert_eq!(BINDINGS.encode(&row)[1..], [1, 1, b'x', 2, 1, 3, 4]);
    }
}
