//! Holds back the reuse of an address while something still names it.
//!
//! Before an address is given up, its recipients are recorded. Only a claim by others then causes
//! the search for references, which reads every account. The same record keeps the address from
//! being read as somebody else's subaddress.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
    sync::Arc,
};

use futures::future::try_join_all;
use mailrook_account_sync::{AddressClaim, AddressGuard};
use mailrook_directory::restored::current_account;
use mailrook_directory::subaddress::{delimiters_in, is_freed};
use mailrook_namespaces::BindingWindow;
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_sieve_store::{NameSweep, SieveStore};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, Mailstore, SharedTables, StoreError, StoreFuture,
    meta::{
        FormerOwner, PolicyChange, PolicySelection, RecipientResolution, SETTING_ABUSE,
        SETTING_POSTMASTER, meta_list,
    },
};
use mailrook_types::{Address, Domain, RecipientDelimiters};

use super::address_in_all_domains;
use crate::NodeAddresses;

/// Number of addresses that are looked up concurrently, and recorded in one command.
const BATCH: usize = 64;
/// Maximum number of recipients of each kind in a record: enough to recognise a group.
const RECIPIENTS_MAX: usize = 16;
/// Number of old records that make room for new ones: as many as one command may change.
const EVICTED: usize = 1000;

/// Guard of the references to addresses, which the admin handler and the LDAP sync share.
pub struct AddressHolds {
    /// Accounts, domains and aliases.
    pub directory: Arc<dyn AccountDirectory>,
    /// Mailboxes, with their subscriptions.
    pub mailstore: Arc<dyn Mailstore>,
    /// Tables with the LDAP login names.
    pub tables: Arc<dyn SharedTables>,
    /// Sieve scripts and forwarding.
    pub sieve: SieveStore,
    /// Addresses in this node's configuration.
    pub node: NodeAddresses,
    /// `login.default_domain`.
    pub login_domain: Option<Domain>,
}

impl AddressGuard for AddressHolds {
    fn holds(&self, claims: Vec<AddressClaim>) -> StoreFuture<'_, BTreeMap<Address, String>> {
        Box::pin(self.find_holds(claims))
    }

    fn bind_names(&self) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let is_upgrading = BindingWindow::read(&*self.directory).await?.is_some();
            let (sieve, directory, tables) = (&self.sieve, &*self.directory, &*self.tables);
            let sweep = NameSweep { sieve, directory, tables };
            // An unrelated shard that is down must not prevent a rename.
            if is_upgrading && let Err(error) = sweep.bind_all_names().await {
                tracing::warn!(%error, "cannot bind the names of shared folders");
            }
            Ok(())
        })
    }

    fn record_owners(&self, addresses: Vec<Address>) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            self.bind_entries().await?;
            let distinct = BTreeSet::from_iter(addresses.iter().map(Address::to_lowercase));
            let distinct = Vec::from_iter(distinct);
            for batch in distinct.chunks(BATCH) {
                let reads = Vec::from_iter(batch.iter().map(|address| self.record_of(address)));
                let changes = try_join_all(reads).await?;
                let changes = Vec::from_iter(changes.into_iter().flatten());
                let stored = self.store(changes).await;
                let renames = BindingWindow::record_renames(&*self.directory, batch);
                let stored = stored.and(renames.await);
                match stored.and(self.record_former(batch).await) {
                    // Removing an account is a way to free space.
                    Err(error @ StoreError::Full(_)) => {
                        tracing::warn!(%error, "cannot record the owner of an address");
                    }
                    stored => stored?,
                }
            }
            Ok(())
        })
    }
}

impl AddressHolds {
    /// Lets the next owner have an address, whatever names it.
    pub(super) async fn release(&self, address: &Address) -> Result<(), StoreError> {
        let is_taken = self.is_taken(address).await?;
        let released = FormerOwner { is_released: true, ..FormerOwner::default() };
        let names = address_in_all_domains(&*self.directory, address).await?;
        let mut changes = self.former_deletions(&names).await?;
        for name in names {
            changes.push(policies::delete(FormerOwner::key(&name)));
        }
        if is_taken && let Some(primary) = changes.pop() {
            changes.push(policies::put(primary.key, &released));
        }
        self.store(changes).await
    }

    async fn find_holds(
        &self,
        mut claims: Vec<AddressClaim>,
    ) -> Result<BTreeMap<Address, String>, StoreError> {
        let version = self.directory.setting(&FormerOwner::KIND.version_setting()).await?;
        claims.retain(|claim| claim.takes_over || version.is_some());
        let mut reused = Vec::new();
        for batch in claims.chunks(BATCH) {
            let checks = Vec::from_iter(batch.iter().map(|claim| self.is_reuse(claim)));
            let verdicts = try_join_all(checks).await?;
            for (claim, is_reuse) in batch.iter().zip(verdicts) {
                reused.extend(is_reuse.then(|| claim.address.to_lowercase()));
            }
        }
        let mut holds = Box::pin(self.find_references(&reused)).await?;
        for (address, reason) in &mut holds {
            *reason = format!(
                "{address} is held back from a new owner: {reason}; correct that, or run `mailrook \
                 account release {address}` (in the console: Accounts, Release address)"
            );
        }
        let claimed = BTreeSet::from_iter(claims.iter().map(|of| of.address.to_lowercase()));
        for claim in &claims {
            if let Some(reason) = Box::pin(self.freed_target(&claim.targets, &claimed)).await? {
                holds.entry(claim.address.to_lowercase()).or_insert(reason);
            }
        }
        for (address, reason) in Box::pin(self.renames_of_freed_targets(&claims, &claimed)).await? {
            holds.entry(address).or_insert(reason);
        }
        Ok(holds)
    }

    /// Lists the renames in which the directory would rewrite a freed target as a subaddress of the
    /// account, which would then get its mail.
    async fn renames_of_freed_targets(
        &self,
        claims: &[AddressClaim],
        claimed: &BTreeSet<Address>,
    ) -> Result<Vec<(Address, String)>, StoreError> {
        let renames = BTreeMap::from_iter(claims.iter().filter_map(|claim| {
            Some((claim.renames.as_ref()?.to_lowercase(), claim.address.to_lowercase()))
        }));
        let (directory, mut found) = (&*self.directory, Vec::new());
        if renames.is_empty() {
            return Ok(found);
        }
        let aliases = directory.list(meta_list::aliases(None)).all().await?;
        let domains = directory.list(meta_list::domains()).all().await?;
        let aliases = aliases.into_iter().map(|of| (format!("alias {}", of.address), of.targets));
        let catch_alls = (domains.into_iter())
            .map(|of| (format!("catch-all of {}", of.domain), Vec::from_iter(of.catch_all)));
        let locals = BTreeSet::from_iter(renames.keys().map(|from| from.local.as_str()));
        for (referrer, targets) in aliases.chain(catch_alls) {
            for target in &targets {
                let mut users = RecipientDelimiters::ALL.users(&target.to_lowercase());
                users.retain(|user| locals.contains(user.local.as_str()));
                for user in users {
                    let user = directory.canonical_address(&user).await?.to_lowercase();
                    if let Some(to) = renames.get(&user)
                        && self.freed_target(slice::from_ref(target), claimed).await?.is_some()
                    {
                        let reason = format!(
                            "the {referrer} has the target {target}, which no longer exists, and \
                             would reach {to} after the rename; remove that target first"
                        );
                        found.push((to.clone(), reason));
                    }
                }
            }
        }
        Ok(found)
    }

    /// Describes a target that the directory would accept as a subaddress, although its mail is not
    /// delivered as one. `claimed` are the lower-case addresses that are about to exist.
    pub(super) async fn freed_target(
        &self,
        targets: &[Address],
        claimed: &BTreeSet<Address>,
    ) -> Result<Option<String>, StoreError> {
        let directory = &*self.directory;
        let may_be_subaddress =
            |target: &&Address| !RecipientDelimiters::ALL.users(target).is_empty();
        let targets = Vec::from_iter(targets.iter().filter(may_be_subaddress));
        if targets.is_empty() {
            return Ok(None);
        }
        let site = directory.recipient_delimiters().await?;
        for target in targets {
            let delimiters = delimiters_in(directory, &target.domain, site).await?;
            for user in [target.clone()].into_iter().chain(delimiters.users(target)) {
                if self.is_taken(&user).await? {
                    if user != *target && is_freed(directory, target, &user, delimiters).await? {
                        return Ok(Some(format!(
                            "the target {target} no longer exists; to make it a subaddress of \
                             {user}, run `mailrook account release` for the removed address"
                        )));
                    }
                    break;
                }
                if claimed.contains(&user.to_lowercase()) {
                    break;
                }
            }
        }
        Ok(None)
    }

    /// True if the address has had an owner, and the claim has no recipient in common with it.
    async fn is_reuse(&self, claim: &AddressClaim) -> Result<bool, StoreError> {
        let address = &claim.address.to_lowercase();
        // RFC 2142 §4, §5: these name a function, and must always be assignable.
        if [SETTING_POSTMASTER, SETTING_ABUSE].contains(&address.local.as_str()) {
            return Ok(false);
        }
        let former = match self.former_owner(address).await? {
            Some(former) if former.is_released => return Ok(false),
            _ if claim.takes_over => self.recipients(slice::from_ref(address)).await?,
            Some(former) => former,
            None => return Ok(false),
        };
        if self.is_taken(address).await? != claim.takes_over {
            return Ok(false);
        }
        let mut next = self.recipients(&claim.targets).await?;
        next.accounts.extend(&claim.accounts);
        for id in &former.accounts {
            let current = current_account(&*self.directory, *id).await?;
            if current.is_some_and(|record| next.accounts.contains(&record.id)) {
                return Ok(false);
            }
        }
        Ok(former.others.is_disjoint(&next.others))
    }

    /// Reads the record of an address, which may be under a former name of its domain.
    pub(super) async fn former_owner(
        &self,
        address: &Address,
    ) -> Result<Option<FormerOwner>, StoreError> {
        let mut names = address_in_all_domains(&*self.directory, address).await?;
        while let Some(name) = names.pop() {
            if let Some(stored) =
                policies::get::<FormerOwner>(&*self.directory, FormerOwner::key(&name)).await?
            {
                return Ok(Some(stored.value));
            }
        }
        Ok(None)
    }

    /// Builds the record of an address's present owner; `None` if it has none.
    async fn record_of(&self, address: &Address) -> Result<Option<PolicyChange>, StoreError> {
        if !self.is_taken(address).await? {
            return Ok(None);
        }
        let all = self.recipients(slice::from_ref(address)).await?;
        let owner = FormerOwner {
            accounts: all.accounts.into_iter().take(RECIPIENTS_MAX).collect(),
            others: all.others.into_iter().take(RECIPIENTS_MAX).collect(),
            is_released: false,
        };
        Ok(Some(policies::put(FormerOwner::key(address), &owner)))
    }

    pub(super) async fn is_taken(&self, address: &Address) -> Result<bool, StoreError> {
        let address = self.directory.canonical_address(address).await?.to_lowercase();
        if self.directory.account_by_address(&address).await?.is_some() {
            return Ok(true);
        }
        let aliases = self.directory.traversed_aliases(&address).await?;
        Ok(aliases.iter().any(|alias| alias.to_lowercase() == address))
    }

    pub(crate) async fn recipients(
        &self,
        addresses: &[Address],
    ) -> Result<FormerOwner, StoreError> {
        let (mut ids, mut others) = (BTreeSet::new(), Vec::new());
        for address in addresses {
            match self.directory.resolve(address).await? {
                RecipientResolution::Local { accounts, elsewhere, external } => {
                    ids.extend(accounts.iter().map(|to| to.account));
                    others.extend(elsewhere);
                    for to in external {
                        ids.extend(to.account);
                        others.extend(to.account.is_none().then_some(to.address));
                    }
                }
                RecipientResolution::NotLocal => others.push(address.clone()),
                RecipientResolution::NoSuchUser | RecipientResolution::TooManyTargets => {}
            }
        }
        Ok(FormerOwner {
            accounts: ids,
            others: others.iter().map(FormerOwner::digest).collect(),
            is_released: false,
        })
    }

    /// Changes records. If the directory has no room for more, the oldest ones go.
    async fn store(&self, changes: Vec<PolicyChange>) -> Result<(), StoreError> {
        let directory = &*self.directory;
        if changes.is_empty() || policies::change(directory, changes.clone()).await?.is_ok() {
            return Ok(());
        }
        let mut oldest =
            policies::records(directory, PolicySelection::Kind(FormerOwner::KIND)).await?;
        oldest.sort_by_key(|record| record.version);
        oldest.truncate(EVICTED);
        let evictions = Vec::from_iter(oldest.into_iter().map(|of| policies::delete(of.key)));
        for batch in [evictions, changes] {
            let changed = policies::change(directory, batch).await?;
            changed.map_err(|refusal| StoreError::Internal(refusal.to_string()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::meta::PolicyKind;

    use super::*;

    #[test]
    fn former_owner_keeps_its_format() {
        let golden = r#"{"accounts":[7],"others":["0a"],"is_released":false}"#;
        assert_eq!(FormerOwner::KIND, PolicyKind(35));
        let owner: FormerOwner = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&owner).unwrap(), golden);
        let name = hex::encode(&blake3::hash(b"bob@a.test").as_bytes()[..16]);
        assert_eq!(FormerOwner::key(&Address::parse("Bob@a.test").unwrap()).name, name);
    }
}
