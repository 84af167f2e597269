//! Accounts, aliases and domains of the running cluster, as they are when a restore starts.

use std::collections::{HashMap, HashSet};

use mailrook_admin_api::{
    AccountInfo, AdminRequest, RESTORE_STAGING_PREFIX, restore_calls, restore_origin,
};
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::{Address, Domain, LocalPart};

use super::{admin_connection::AdminConnection, error::RestoreError};

/// Snapshot of the running cluster's account directory. Addresses in keys are lowercase.
#[derive(Default)]
pub struct LiveDirectory {
    accounts: HashMap<Address, AccountInfo>,
    /// Address of each account by account id, for lookups in `accounts`.
    addresses: HashMap<String, Address>,
    /// Ids of the synced accounts, by the ID of their LDAP entry.
    synced: HashMap<String, String>,
    aliases: HashMap<Address, Vec<Address>>,
    /// Aliases that the server created itself, and that an account or alias replaces.
    default_aliases: HashSet<Address>,
    /// Domains with their catch-alls.
    domains: HashMap<Domain, Option<Address>>,
    /// Primary domain of each alias domain.
    pub(super) primaries: HashMap<Domain, Domain>,
}

impl LiveDirectory {
    /// Reads the directory.
    pub fn load(server: &AdminConnection) -> Result<LiveDirectory, RestoreError> {
        let mut live = LiveDirectory::default();
        for info in server.collect(AdminRequest::domain_list(None, None))? {
            let primary = info.alias_of.map(|primary| (info.domain.clone(), primary));
            live.primaries.extend(primary);
            live.domains.insert(info.domain, info.catch_all);
        }
        for info in server.collect(AdminRequest::alias_list(None, None, None, None))? {
            if info.is_default {
                live.default_aliases.insert(info.alias.to_lowercase());
            }
            live.aliases.insert(info.alias.to_lowercase(), info.targets);
        }
        for info in server.collect(AdminRequest::account_list(None, None, None, None))? {
            live.add_account(info);
        }
        let targets = live.aliases.values_mut().flatten();
        for target in targets.chain(live.domains.values_mut().flatten()) {
            if let Some(primary) = live.primaries.get(&target.domain) {
                target.domain = primary.clone();
            }
        }
        Ok(live)
    }

    fn add_account(&mut self, info: AccountInfo) {
        self.addresses.insert(info.id.clone(), info.user.to_lowercase());
        let entry = info.ldap_id.clone();
        let entry = entry.filter(|_| !is_staging_address(&info.user));
        self.synced.extend(entry.map(|entry| (entry, info.id.clone())));
        self.accounts.insert(info.user.to_lowercase(), info);
    }

    /// Replaces an alias domain with its primary domain.
    pub(super) fn primary_domain<'a>(&'a self, domain: &'a Domain) -> &'a Domain {
        self.primaries.get(domain).unwrap_or(domain)
    }

    /// Finds an account by its address in any of its domains.
    pub fn account(&self, address: &Address) -> Option<&AccountInfo> {
        let mut address = address.to_lowercase();
        if !self.accounts.contains_key(&address) {
            address.domain = self.primary_domain(&address.domain).clone();
        }
        self.accounts.get(&address)
    }

    fn account_by_id(&self, id: &str) -> Option<&AccountInfo> {
        self.accounts.get(self.addresses.get(id)?)
    }

    /// True if the backed-up account itself still exists.
    pub fn has_original(&self, record: &AccountRecord) -> bool {
        let same = self.account_by_id(&record.id.to_string());
        same.is_some_and(|account| is_same_account(account, record))
    }

    /// Targets of an alias.
    pub fn alias(&self, address: &Address) -> Option<&[Address]> {
        self.aliases.get(&address.to_lowercase()).map(Vec::as_slice)
    }

    pub(super) fn is_default_alias(&self, address: &Address) -> bool {
        self.default_aliases.contains(&address.to_lowercase())
    }

    /// True if the cluster has this domain, or this alias domain.
    pub fn has_domain(&self, domain: &Domain) -> bool {
        self.domains.contains_key(domain)
    }

    pub(super) fn catch_all(&self, domain: &Domain) -> Option<&Address> {
        self.domains.get(domain)?.as_ref()
    }

    /// Finds the current address of a backed-up account. Returns `None` if the account was removed
    /// and its address is free.
    ///
    /// # Errors
    /// Fails if the account was removed, and its address now belongs to another account or an
    /// alias.
    pub fn locate(
        &self,
        record: &AccountRecord,
        server: &AdminConnection,
    ) -> Result<Option<Address>, RestoreError> {
        let same = self.account_by_id(&record.id.to_string());
        if let Some(account) = same.filter(|account| is_same_account(account, record)) {
            return Ok(Some(account.user.clone()));
        }
        let address = &record.address;
        let id = match server.send(restore_calls::find_restored(address.clone(), origin(record))) {
            // Callers take a refusal to mean that the address has another owner.
            Err(RestoreError::Refused(why)) => return Err(RestoreError::Failed(why)),
            id => id?,
        };
        if let Some(account) = id.and_then(|id| self.account_by_id(&id))
            && account.user != staging_address(record)?
        {
            return Ok(Some(account.user.clone()));
        }
        // The sync adds a removed account again, empty, while its entry exists.
        let synced = record.ldap_id().and_then(|entry| self.synced.get(&entry));
        if let Some(account) = synced.and_then(|id| self.account_by_id(id)) {
            return Ok(Some(account.user.clone()));
        }
        if let Some(account) = self.account(address) {
            return Err(RestoreError::Refused(format!(
                "{address} now belongs to another account, created at {}. If that is the same \
                 person, add --into {address} (for a domain: --by-address); otherwise specify \
                 another account with `restore account --into`",
                account.created
            )));
        }
        if self.alias(address).is_some() && !self.is_default_alias(address) {
            return Err(RestoreError::Refused(format!(
                "{address} is an alias now. Remove it with `mailrook alias remove {address}`, or restore into another account with --into"
            )));
        }
        Ok(None)
    }
}

/// True if the live and the backed-up account are the same. The ID alone could match an account of
/// another cluster.
pub fn is_same_account(live: &AccountInfo, past: &AccountRecord) -> bool {
    live.id == past.id.to_string() && live.created == past.created.rfc3339()
}

/// Key under which the server records that an account was restored.
pub(super) fn origin(record: &AccountRecord) -> String {
    restore_origin(record.id, record.created)
}

/// Temporary address under which a removed account is restored, so that no new mail arrives before
/// the old messages.
pub(super) fn staging_address(record: &AccountRecord) -> Result<Address, RestoreError> {
    let address = format!("{RESTORE_STAGING_PREFIX}{}@{}", record.id, record.address.domain);
    Address::parse(&address).map_err(|error| RestoreError::Refused(format!("{address}: {error}")))
}

/// True for an address created by [`staging_address`].
pub fn is_staging_address(address: &Address) -> bool {
    address.to_string().starts_with(RESTORE_STAGING_PREFIX)
}

/// Address that stands for the whole site in restore steps and in the audit log.
pub fn site_subject() -> Address {
    Address::parse("recover@site.invalid").expect("this is a valid address")
}

/// Address that stands for a domain in restore steps and in the audit log.
pub(super) fn postmaster(domain: &Domain) -> Address {
    Address {
        local: LocalPart::parse("postmaster").expect("postmaster is a valid local part"),
        domain: domain.clone(),
    }
}
