//! Binds the entries of each [`BoundSetting`] to accounts: periodically, and before any address is
//! given up.

use std::collections::BTreeSet;

use mailrook_admin_api::{AdminReply, RoleGrant};
use mailrook_auth::{AccountBindings, BoundSetting, account_of_ldap_master, revoke_sessions};
use mailrook_directory::sweep::READ_TIMEOUT;
use mailrook_store_api::{
    StoreError,
    meta::{AccountRecord, MetaRefusal},
};
use mailrook_types::Address;
use tokio::time::timeout;

use super::AddressHolds;
use crate::{
    administrators::lesser_passwords::check_promotion,
    node_addresses::EntryBudget,
    request_handler::{AdminError, AdminResult},
};

impl AddressHolds {
    /// Binds each unbound entry of any node to the account that it names, if there is one.
    pub(crate) async fn bind_entries(&self) -> Result<(), StoreError> {
        let directory = &*self.directory;
        for setting in BoundSetting::ALL {
            let bindings = AccountBindings::read(setting, directory).await?;
            let mut entries = self.entries(setting).await?;
            entries.retain(|entry| !bindings.contains(entry));
            let mut budget = EntryBudget::default();
            // The bindings share one value. Entries beyond its size match by address.
            for entry in bindings.entries() {
                budget.charge(setting.name(), &entry);
            }
            for entry in entries {
                if let Some(record) = self.account_named(setting, &entry).await?
                    && budget.charge(setting.name(), &entry)
                {
                    bindings.replace(&entry, Some(record.id), directory).await?;
                }
            }
        }
        Ok(())
    }

    /// Unbinds the entries that no node lists, so that listing one again names its present owner.
    pub(crate) async fn unbind_unlisted_entries(&self) -> Result<(), StoreError> {
        for setting in BoundSetting::ALL {
            let bindings = AccountBindings::read(setting, &*self.directory).await?;
            let listed = self.entries(setting).await?;
            for entry in bindings.entries() {
                if !listed.contains(&entry) {
                    bindings.replace(&entry, None, &*self.directory).await?;
                }
            }
        }
        Ok(())
    }

    /// Binds an entry of any setting to the account that it names now.
    pub(super) async fn rebind(&self, entry: &Address) -> AdminResult {
        let mut notes = Vec::new();
        for setting in BoundSetting::ALL {
            if self.entries(setting).await?.contains(&entry.to_lowercase()) {
                notes.push(self.rebind_in(setting, entry).await?);
            }
        }
        match notes.is_empty() {
            true => Err(AdminError::Refused(format!(
                "{entry} is not in login.masters or smtp_client.logins: list it on every node, and \
                 restart"
            ))),
            false => Ok(AdminReply::Noted { done: true, note: notes.join(" ") }),
        }
    }

    /// Rebinds an entry, ends the sessions of a former master, and describes the result.
    async fn rebind_in(
        &self,
        setting: BoundSetting,
        entry: &Address,
    ) -> Result<String, AdminError> {
        let directory = &*self.directory;
        let record = self.account_named(setting, entry).await?;
        let record = record.ok_or_else(|| MetaRefusal::NoSuchAccount(entry.clone()))?;
        if setting == BoundSetting::Masters {
            check_promotion(directory, &record, &RoleGrant::SITE).await?;
        }
        let bindings = AccountBindings::read(setting, directory).await?;
        let former = bindings.account(entry, directory).await?;
        if !bindings.replace(entry, Some(record.id), directory).await? {
            let text = format!("the entry {entry} was changed concurrently; repeat the command");
            return Err(AdminError::Unavailable(text));
        }
        let mut note = match setting {
            BoundSetting::Masters => format!("{} is a master", record.address),
            BoundSetting::SmtpLogins => format!("{} has the SMTP client's rights", record.address),
        };
        if let Some(former) = former.filter(|former| former.id != record.id) {
            // An SMTP session looks up its rights for each message.
            if setting == BoundSetting::Masters {
                revoke_sessions(directory, former.id).await?;
            }
            note += &format!(", in place of {}", former.address);
        }
        Ok(note + ".")
    }

    /// Lists the entries of all nodes that can be bound, in lower case.
    async fn entries(&self, setting: BoundSetting) -> Result<BTreeSet<Address>, StoreError> {
        let directory = &*self.directory;
        if setting == BoundSetting::Masters {
            let nodes = self.node.with_published(directory).await?;
            let entries = nodes.iter().flat_map(|node| &node.masters);
            return Ok(entries.map(Address::to_lowercase).collect());
        }
        let mut named = self.in_configuration().await?;
        named.retain(|(name, _)| name == setting.name());
        Ok(named.into_iter().map(|(_, entry)| entry).collect())
    }

    /// Finds the account with this address. A master may also be named in an alias domain, or by
    /// its LDAP login name.
    async fn account_named(
        &self,
        setting: BoundSetting,
        entry: &Address,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        let directory = &*self.directory;
        let address = directory.canonical_address(entry).await?;
        let record = directory.account_by_address(&address).await?;
        if setting == BoundSetting::SmtpLogins {
            return Ok(record.filter(|record| record.address.domain == entry.domain));
        }
        if record.is_some() {
            return Ok(record);
        }
        // The names are on shards, whose outage must not keep the sync from disabling anyone.
        let domain = self.login_domain.as_ref();
        let by_name = Box::pin(account_of_ldap_master(entry, domain, &*self.tables, directory));
        Ok(timeout(READ_TIMEOUT, by_name).await.ok().and_then(Result::ok).flatten())
    }
}
