//! The directory's domains, accounts and aliases, as read at the start of a sync.

use std::collections::{BTreeMap, HashMap, HashSet};

use mailrook_directory::disablement::{DisabledBy, Disablement};
use mailrook_directory::site_domain::default_aliases;
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{
        AccountRecord, DomainRecord, PolicyKind, PolicySelection, PolicySubject,
        SETTING_TRANSACTION_EPOCH, meta_list, transaction_epoch,
    },
};
use mailrook_types::{AccountId, Address, Domain};

use crate::{Link, Outcome};

/// Kinds of policy records that are kept when a group vanishes from LDAP, in case it returns.
const GRANT_KINDS: [PolicyKind; 3] =
    [PolicyKind::ALIAS_SENDERS, PolicyKind::SEND_AS, PolicyKind::ACCOUNT_SHARE];

/// Contents of the directory. Addresses used as map keys are in lower case.
#[derive(Default)]
pub(crate) struct DirectoryState {
    pub(crate) domains: HashMap<Domain, DomainRecord>,
    /// Accounts, oldest first.
    pub(crate) accounts: BTreeMap<AccountId, Account>,
    pub(crate) account_ids: HashMap<Address, AccountId>,
    pub(crate) aliases: BTreeMap<Address, Alias>,
    /// Aliases that grants or sender restrictions refer to.
    pub(crate) with_grants: HashSet<Address>,
    /// Names of the local aliases and catch-alls that point to each synced alias.
    pub(crate) referrers: HashMap<Address, Vec<String>>,
    /// Accounts whose migration has not ended.
    pub(crate) migrating: HashSet<AccountId>,
    /// Stored [`Disablement`] records.
    pub(crate) disablements: HashMap<AccountId, Vec<u8>>,
    /// Records that restrict the senders of each alias.
    pub(crate) restrictions: HashMap<Address, Restriction>,
    /// Records that each alias takes from its nested groups, by the ID of their entry.
    pub(crate) nested_restrictions: HashMap<Address, HashMap<String, Restriction>>,
    /// IDs of the disabled entries that the snapshot lacks. The caller of `read` sets them.
    pub(crate) disabled_outside_filter: HashSet<String>,
    /// Addresses that must not get a new owner, with the reasons. The caller of `read` sets them.
    pub(crate) held_addresses: BTreeMap<Address, String>,
}

/// Values of the records that restrict an alias's senders, by the target of their key.
pub(crate) type Restriction = HashMap<Option<PolicySubject>, Vec<u8>>;

pub(crate) struct Account {
    pub(crate) record: AccountRecord,
    pub(crate) link: Option<StoredLink>,
}

pub(crate) struct Alias {
    pub(crate) address: Address,
    pub(crate) targets: Vec<Address>,
    pub(crate) link: Option<StoredLink>,
}

/// Link with its stored bytes, which a transaction compares to detect concurrent changes.
pub(crate) struct StoredLink {
    pub(crate) value: Link,
    pub(crate) bytes: Vec<u8>,
}

impl Account {
    /// Returns the ID of the account's entry. An offboarded account has lost its LDAP password, but
    /// not its link; a restored one may have only the password.
    pub(crate) fn entry_id(&self) -> Option<&str> {
        let mut passwords = self.record.credentials.iter();
        let by_password = passwords.find_map(|password| password.ldap_id());
        by_password.or(self.link.as_ref().map(|link| link.value.id.as_str()))
    }
}

/// Reads the directory's sync epoch, which detects writes by a concurrent sync. It must be read
/// before everything that the plan depends on.
pub(crate) async fn read_epoch(directory: &dyn AccountDirectory) -> Result<u64, Outcome> {
    let setting = directory.setting(SETTING_TRANSACTION_EPOCH).await?;
    Ok(transaction_epoch(setting))
}

impl DirectoryState {
    /// Reads the directory, with one query per thousand records.
    pub(crate) async fn read(directory: &dyn AccountDirectory) -> Result<DirectoryState, Outcome> {
        let mut state = DirectoryState::default();
        state.read_domains(directory).await?;
        let mut domains = state.domains.values();
        let rename = domains.find_map(|to| Some((to.renaming_from.as_ref()?, &to.domain)));
        if let Some((from, to)) = rename {
            return Err(Outcome::Failed(format!(
                "the rename of {from} is not finished; run `mailrook domain rename {from} {to}`"
            )));
        }
        state.read_accounts(directory).await?;
        state.read_aliases(directory).await?;
        state.read_links(directory).await?;
        state.read_grants(directory).await?;
        state.read_nested_restrictions(directory).await?;
        state.read_disablements(directory).await?;
        state.referrers = state.find_referrers();
        Ok(state)
    }

    /// Rewrites an address to its primary domain; `None` if the domain is not local.
    pub(crate) fn localize(&self, address: &Address) -> Option<Address> {
        let domain = self.domains.get(&address.domain)?;
        Some(Address {
            local: address.local.clone(),
            domain: domain.alias_of.as_ref().unwrap_or(&domain.domain).clone(),
        })
    }

    /// Normalizes an address for lookup: lower case, and in its primary domain.
    pub(crate) fn key(&self, address: &Address) -> Address {
        let local = self.localize(address);
        local.as_ref().unwrap_or(address).to_lowercase()
    }

    pub(crate) fn account_at(&self, key: &Address) -> Option<&Account> {
        self.accounts.get(self.account_ids.get(key)?)
    }

    /// Returns the ID of the entry whose main address this is.
    pub(crate) fn entry_at(&self, key: &Address) -> Option<&str> {
        if let Some(account) = self.account_at(key) {
            return account.entry_id();
        }
        let link = &self.aliases.get(key)?.link.as_ref()?.value;
        link.is_group.then_some(link.id.as_str())
    }

    /// Returns the IDs of the entries whose disabled accounts have no [`Disablement`] record.
    pub(crate) fn entries_disabled_without_record(&self) -> HashSet<&str> {
        let is_unrecorded = |account: &&Account| {
            !account.record.enabled && !self.disablements.contains_key(&account.record.id)
        };
        let accounts = self.accounts.values().filter(is_unrecorded);
        accounts.filter_map(Account::entry_id).collect()
    }

    pub(crate) fn has_enabled_synced_account(&self) -> bool {
        let mut accounts = self.accounts.values();
        accounts.any(|account| account.record.enabled && account.entry_id().is_some())
    }

    /// True if `main` is the only target of the alias.
    pub(crate) fn points_only_to(&self, alias: &Alias, main: &Address) -> bool {
        matches!(alias.targets.as_slice(), [only] if self.key(only) == main.to_lowercase())
    }

    /// True if the sync has disabled the account, and may enable it again.
    pub(crate) fn is_disabled_by_sync(&self, account: &Account) -> bool {
        let record = &account.record;
        !record.enabled
            && record.ldap_id().is_some()
            && (account.link.as_ref()).is_some_and(|link| link.value.disabled)
            && !self.is_disabled_by_administrator(record.id)
    }

    /// True if the account's [`Disablement`] names an administrator, or cannot be decoded.
    pub(crate) fn is_disabled_by_administrator(&self, account: AccountId) -> bool {
        self.disablements.get(&account).is_some_and(|bytes| {
            let stored = serde_json::from_slice::<Disablement>(bytes).ok();
            stored.map(|stored| stored.by) != Some(DisabledBy::Ldap)
        })
    }

    async fn read_domains(&mut self, directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        let mut domains = directory.list(meta_list::domains());
        while let Some(record) = domains.next_record().await? {
            self.domains.insert(record.domain.clone(), record);
        }
        Ok(())
    }

    async fn read_accounts(&mut self, directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        let mut accounts = directory.list(meta_list::accounts(None));
        while let Some(record) = accounts.next_record().await? {
            let (id, link) = (record.id, None);
            self.account_ids.insert(record.address.to_lowercase(), id);
            self.accounts.insert(id, Account { record, link });
        }
        Ok(())
    }

    async fn read_aliases(&mut self, directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        let mut aliases = directory.list(meta_list::aliases(None));
        while let Some(record) = aliases.next_record().await? {
            let alias = Alias { address: record.address, targets: record.targets, link: None };
            self.aliases.insert(alias.address.to_lowercase(), alias);
        }
        // The directory gives the address of a default alias to any entry that claims it.
        for address in default_aliases(directory).await? {
            self.aliases.remove(&address);
        }
        Ok(())
    }

    async fn read_links(&mut self, directory: &dyn AccountDirectory) -> Result<(), Outcome> {
        for record in policies::records(directory, PolicySelection::Kind(Link::KIND)).await? {
            let bytes = record.value.clone();
            let Stored { key, value, .. } = Stored::<Link>::try_from(record)?;
            let link = match &key.owner {
                PolicySubject::Account(id) => self.accounts.get_mut(id).map(|of| &mut of.link),
                PolicySubject::Alias(address) => {
                    (self.aliases.get_mut(&address.to_lowercase())).map(|of| &mut of.link)
                }
                PolicySubject::Site | PolicySubject::Domain(_) => continue,
            };
            // The link's account or alias was added or renamed during the paged read. Abort rather
            // than create a duplicate.
            *link.ok_or(Outcome::Superseded)? = Some(StoredLink { value, bytes });
        }
        Ok(())
    }

    async fn read_grants(&mut self, directory: &dyn AccountDirectory) -> Result<(), StoreError> {
        for kind in GRANT_KINDS {
            for record in policies::records(directory, PolicySelection::Kind(kind)).await? {
                let mut is_from_ldap = false;
                if kind == PolicyKind::ALIAS_SENDERS
                    && let PolicySubject::Alias(address) = &record.key.owner
                {
                    let key = address.to_lowercase();
                    let link = self.aliases.get(&key).and_then(|alias| alias.link.as_ref());
                    is_from_ldap = link.is_some_and(|link| link.value.has_senders);
                    let restriction = self.restrictions.entry(key).or_default();
                    restriction.insert(record.key.target.clone(), record.value);
                }
                // A restriction from LDAP returns with its group, so it need not be kept.
                for subject in record.key.subjects().filter(|_| !is_from_ldap) {
                    if let PolicySubject::Alias(address) = subject {
                        self.with_grants.insert(address.to_lowercase());
                    }
                }
            }
        }
        Ok(())
    }

    async fn read_nested_restrictions(
        &mut self,
        directory: &dyn AccountDirectory,
    ) -> Result<(), StoreError> {
        let selection = PolicySelection::Kind(PolicyKind::NESTED_SENDERS);
        for record in policies::records(directory, selection).await? {
            if let PolicySubject::Alias(address) = &record.key.owner {
                let of_alias = self.nested_restrictions.entry(address.to_lowercase());
                let of_group = of_alias.or_default().entry(record.key.name).or_default();
                of_group.insert(record.key.target, record.value);
            }
        }
        Ok(())
    }

    async fn read_disablements(
        &mut self,
        directory: &dyn AccountDirectory,
    ) -> Result<(), StoreError> {
        let selection = PolicySelection::Kind(Disablement::KIND);
        for record in policies::records(directory, selection).await? {
            if let PolicySubject::Account(id) = record.key.owner {
                self.disablements.insert(id, record.value);
            }
        }
        Ok(())
    }

    fn find_referrers(&self) -> HashMap<Address, Vec<String>> {
        let mut referrers: HashMap<Address, Vec<String>> = HashMap::new();
        let mut add = |target: &Address, name: &dyn Fn() -> String| {
            let key = self.key(target);
            if (self.aliases.get(&key)).is_some_and(|alias| alias.link.is_some()) {
                referrers.entry(key).or_default().push(name());
            }
        };
        for alias in self.aliases.values().filter(|alias| alias.link.is_none()) {
            for target in &alias.targets {
                add(target, &|| alias.address.to_string());
            }
        }
        for record in self.domains.values() {
            if let Some(target) = &record.catch_all {
                add(target, &|| format!("the catch-all of {}", record.domain));
            }
        }
        referrers
    }
}
