//! Applies [`AddressHolds`] to the admin requests that give out or take away addresses.

use std::{collections::BTreeSet, slice, sync::Arc};

use mailrook_account_sync::{AddressClaim, AddressGuard};
use mailrook_admin_api::{ApplyProblem, Declaration};
use mailrook_directory::restored::linked_ids;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{MetaCommand, meta_list, meta_query},
};
use mailrook_types::{Address, Domain};

use super::AddressHolds;
use crate::{
    request_handler::{AdminError, RequestHandler},
    restore::is_staged,
};

impl RequestHandler {
    /// Returns the guard against the reuse of addresses.
    pub fn address_holds(&self) -> AddressHolds {
        AddressHolds {
            directory: Arc::clone(&self.directory),
            mailstore: Arc::clone(&self.mailstore),
            tables: Arc::clone(&self.tables),
            sieve: self.sieve.clone(),
            node: self.host.site_addresses(),
            login_domain: self.host.login_domain(),
        }
    }

    /// Refuses a command that gives out a held address, and records the owners that it displaces.
    pub(crate) async fn guard_addresses(&self, command: &MetaCommand) -> Result<(), AdminError> {
        let vacated = match command {
            MetaCommand::AddAccount(account) | MetaCommand::AddAccountWithHome { account, .. } => {
                return self.refuse_held(vec![AddressClaim::new(&account.address, &[])]).await;
            }
            MetaCommand::AddAlias { address, targets } => {
                return self.refuse_held(vec![AddressClaim::new(address, targets)]).await;
            }
            MetaCommand::SetCatchAll { target: Some(target), .. } => {
                let (holds, claimed) = (self.address_holds(), BTreeSet::new());
                let reason = holds.freed_target(slice::from_ref(target), &claimed).await?;
                return reason.map_or(Ok(()), |reason| Err(AdminError::Refused(reason)));
            }
            MetaCommand::AddDomainAlias { alias, primary } => {
                return self.refuse_held(self.domain_claims(primary, alias).await?).await;
            }
            MetaCommand::RenameAccount { from, to }
            | MetaCommand::RenameAccountWithAlias { from, to, .. }
                if is_staged(from) =>
            {
                return self.guard_restore(to, from).await;
            }
            MetaCommand::RemoveAccount(address) if is_staged(address) => return Ok(()),
            MetaCommand::RenameAccount { from, to }
            | MetaCommand::RenameAccountWithAlias { from, to, .. } => {
                let claim = AddressClaim::new(to, slice::from_ref(from));
                self.refuse_held(vec![AddressClaim { renames: Some(from.clone()), ..claim }])
                    .await?;
                vec![from.clone()]
            }
            MetaCommand::ReplaceAccount { address, targets } => {
                let claim =
                    AddressClaim { takes_over: true, ..AddressClaim::new(address, targets) };
                self.refuse_held(vec![claim]).await?;
                self.with_own_aliases(address).await?
            }
            MetaCommand::RemoveAccount(address) => self.with_own_aliases(address).await?,
            MetaCommand::RemoveAlias { address, .. } => vec![address.clone()],
            MetaCommand::RemoveDomain(domain) => self.addresses_in_alias_domain(domain).await?,
            _ => return Ok(()),
        };
        let holds = self.address_holds();
        holds.record_owners(vacated).await?;
        Ok(())
    }

    /// Refuses to restore an address for `target` if the configuration names it, and somebody else
    /// had it last. Other references, such as the restored scripts, do not hold up a restore.
    pub(crate) async fn guard_restore(
        &self,
        address: &Address,
        target: &Address,
    ) -> Result<(), AdminError> {
        if self.naming_settings(slice::from_ref(address)).await?.is_empty() {
            return Ok(());
        }
        let (holds, targets) = (self.address_holds(), slice::from_ref(target));
        let former = holds.former_owner(address).await?.unwrap_or_default();
        for restored in holds.recipients(targets).await?.accounts {
            for id in &former.accounts {
                for earlier in linked_ids(&*self.directory, *id).await? {
                    if self.is_last_owner(earlier, restored).await? {
                        return Ok(());
                    }
                }
            }
        }
        self.refuse_held(vec![AddressClaim::new(address, targets)]).await
    }

    /// Reports the declarations of `mailrook apply` whose address is held back, or whose target is
    /// freed.
    pub(crate) async fn held_declarations(
        &self,
        declarations: &[Declaration],
    ) -> Result<Vec<ApplyProblem>, AdminError> {
        let (mut claims, mut origins) = (Vec::new(), Vec::new());
        for (at, declaration) in declarations.iter().enumerate() {
            let made = match declaration {
                Declaration::Account(account) => vec![AddressClaim::new(&account.address, &[])],
                Declaration::Alias(alias) => {
                    vec![AddressClaim::new(&alias.address, &alias.targets)]
                }
                Declaration::Domain(domain) => match &domain.alias_of {
                    Some(primary) => self.domain_claims(primary, &domain.name).await?,
                    None => continue,
                },
                Declaration::Site(_) | Declaration::Rule(_) => continue,
            };
            origins.extend(made.iter().map(|claim| (at, claim.address.to_lowercase())));
            claims.extend(made);
        }
        let (holds, mut problems) = (self.address_holds(), Vec::new());
        let claimed = BTreeSet::from_iter(origins.iter().map(|(_, address)| address.clone()));
        for (declaration, declared) in declarations.iter().enumerate() {
            if let Declaration::Domain(domain) = declared
                && let Some(message) =
                    holds.freed_target(domain.catch_all.as_slice(), &claimed).await?
            {
                problems.push(ApplyProblem { declaration, key: None, message });
            }
        }
        let mut held = holds.holds(claims).await?;
        let problem = |(declaration, address): (usize, Address)| {
            Some(ApplyProblem { declaration, key: None, message: held.remove(&address)? })
        };
        problems.extend(origins.into_iter().filter_map(problem));
        Ok(problems)
    }

    /// Lists the claims that a new name `to` of the domain `from` makes.
    pub(super) async fn domain_claims(
        &self,
        from: &Domain,
        to: &Domain,
    ) -> Result<Vec<AddressClaim>, AdminError> {
        if self.directory.canonical_domain(to).await? == *from {
            return Ok(Vec::new());
        }
        let addresses = self.addresses_in(from).await?;
        let claim = |old: &Address| AddressClaim::new(&in_domain(old, to), slice::from_ref(old));
        Ok(addresses.iter().map(claim).collect())
    }

    async fn refuse_held(&self, claims: Vec<AddressClaim>) -> Result<(), AdminError> {
        let held = self.address_holds().holds(claims).await?;
        match held.is_empty() {
            true => Ok(()),
            false => Err(AdminError::Refused(Vec::from_iter(held.into_values()).join("\n"))),
        }
    }

    /// Lists an account's address and the aliases that may vanish with it.
    async fn with_own_aliases(&self, address: &Address) -> Result<Vec<Address>, AdminError> {
        let Some(record) = self.directory.account_by_address(address).await? else {
            return Ok(Vec::new());
        };
        let aliases = self.directory.read(meta_query::account_aliases(record.id));
        let mut addresses = aliases.await?.unwrap_or_default().own;
        addresses.push(record.address);
        Ok(addresses)
    }

    /// Lists the addresses of an alias domain that something names; none for another domain.
    async fn addresses_in_alias_domain(&self, alias: &Domain) -> Result<Vec<Address>, AdminError> {
        let primary = self.directory.canonical_domain(alias).await?;
        if primary == *alias {
            return Ok(Vec::new());
        }
        let all = self.addresses_in(&primary).await?;
        let all = Vec::from_iter(all.iter().map(|of| in_domain(of, alias).to_lowercase()));
        // The addresses of a large domain would displace all other records.
        let named = self.address_holds().find_references(&all).await?;
        Ok(named.into_keys().collect())
    }

    async fn addresses_in(&self, domain: &Domain) -> Result<Vec<Address>, AdminError> {
        let directory = &*self.directory;
        let accounts = directory.list(meta_list::accounts(Some(domain.clone()))).all().await?;
        let aliases = directory.list(meta_list::aliases(Some(domain.clone()))).all().await?;
        let accounts = accounts.into_iter().map(|record| record.address);
        Ok(accounts.chain(aliases.into_iter().map(|record| record.address)).collect())
    }
}

fn in_domain(address: &Address, domain: &Domain) -> Address {
    Address { local: address.local.clone(), domain: domain.clone() }
}
