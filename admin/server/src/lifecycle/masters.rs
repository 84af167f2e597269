//! Binds the entries of `login.masters` to accounts: periodically, and before any address is given up.

use std::collections::BTreeSet;

use mailrook_admin_api::AdminReply;
use mailrook_auth::{MasterBindings, account_of_ldap_master, revoke_sessions};
use mailrook_store_api::{
    StoreError,
    meta::{AccountRecord, MetaRefusal},
};
use mailrook_types::Address;
use tokio::time::timeout;

use super::{AddressHolds, forwardings::READ_TIMEOUT};
use crate::request_handler::{AdminError, AdminResult};

impl AddressHolds {
    /// Binds each unbound entry of any node to the account that it names, if there is one.
    pub(crate) async fn bind_masters(&self) -> Result<(), StoreError> {
        let directory = &*self.directory;
        let bindings = MasterBindings::read(directory).await?;
        for entry in self.master_entries().await? {
            if !bindings.contains(&entry)
                && let Some(record) = self.account_named(&entry).await?
            {
                bindings.replace(&entry, Some(record.id), directory).await?;
            }
        }
        Ok(())
    }

    /// Unbinds the entries that no node lists, so that listing one again names its present owner.
    pub(crate) async fn unbind_unlisted_masters(&self) -> Result<(), StoreError> {
        let bindings = MasterBindings::read(&*self.directory).await?;
        let listed = self.master_entries().await?;
        for entry in bindings.entries() {
            if !listed.contains(&entry) {
                bindings.replace(&entry, None, &*self.directory).await?;
            }
        }
        Ok(())
    }

    /// Binds an entry to the account that it names now, and ends the former master's sessions.
    pub(super) async fn rebind_master(&self, entry: &Address) -> AdminResult {
        let directory = &*self.directory;
        if !self.master_entries().await?.contains(&entry.to_lowercase()) {
            return Err(AdminError::Refused(format!(
                "{entry} is not in login.masters: list it on every node, and restart"
            )));
        }
        let record = self.account_named(entry).await?;
        let record = record.ok_or_else(|| MetaRefusal::NoSuchAccount(entry.clone()))?;
        let bindings = MasterBindings::read(directory).await?;
        let former = bindings.account(entry, directory).await?;
        if !bindings.replace(entry, Some(record.id), directory).await? {
            let text = format!("the master {entry} was changed concurrently; repeat the command");
            return Err(AdminError::Unavailable(text));
        }
        let note = match former.filter(|former| former.id != record.id) {
            Some(former) => {
                revoke_sessions(directory, former.id).await?;
                format!("{} is a master, in place of {}.", record.address, former.address)
            }
            None => format!("{} is a master.", record.address),
        };
        Ok(AdminReply::Noted { done: true, note })
    }

    /// Lists the entries of all nodes, in lower case.
    async fn master_entries(&self) -> Result<BTreeSet<Address>, StoreError> {
        let nodes = self.node.with_published(&*self.directory).await?;
        let entries = nodes.iter().flat_map(|node| &node.masters);
        Ok(entries.map(Address::to_lowercase).collect())
    }

    /// Finds the account with this address or LDAP login name.
    async fn account_named(
        &self,
        entry: &Address,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        let directory = &*self.directory;
        let address = directory.canonical_address(entry).await?;
        if let Some(record) = directory.account_by_address(&address).await? {
            return Ok(Some(record));
        }
        // The names are on shards, whose outage must not keep the sync from disabling anyone.
        let domain = self.login_domain.as_ref();
        let by_name = Box::pin(account_of_ldap_master(entry, domain, &*self.tables, directory));
        Ok(timeout(READ_TIMEOUT, by_name).await.ok().and_then(Result::ok).flatten())
    }
}
