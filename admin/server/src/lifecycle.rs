//! Handlers for alias domains, and for the rename of an account that keeps its old address.

mod address_changes;
mod address_holds;
mod bindings;
mod disabled_forwardings;
mod domain_rename;
mod domain_uses;
mod former_addresses;
mod forwardings;
mod named_addresses;
mod offboarding;
mod queued_mail;
mod references;
mod unfinished_renames;

use mailrook_admin_api::{
    AdminReply, AdminRequest, DomainAliasChange, LifecycleReply, LifecycleRequest,
    RESTORE_STAGING_PREFIX,
};
use mailrook_directory::subaddress::subaddress_owner;
use mailrook_sieve_store::{NameSweep, request_forwarding_sweep};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{DomainRecord, MetaCommand, MetaRefusal},
};
use mailrook_types::{Address, Domain};

#[cfg(test)]
pub(crate) use self::unfinished_renames::RENAMES;
pub use self::{address_holds::AddressHolds, unfinished_renames::unfinished_renames};
use crate::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

impl RequestHandler {
    /// Returns the sweep that binds the names in subscriptions and scripts.
    pub fn name_sweep(&self) -> NameSweep<'_> {
        NameSweep { sieve: &self.sieve, directory: &*self.directory, tables: &*self.tables }
    }

    /// Sweeps before a request that takes an account's address away, while names may be unbound.
    pub(crate) async fn bind_names_before(&self, request: &AdminRequest) -> Result<(), AdminError> {
        let needs_sweep = matches!(
            request,
            AdminRequest::AccountRemove { .. }
                | AdminRequest::Lifecycle(
                    LifecycleRequest::AccountRename { .. } | LifecycleRequest::DomainRename { .. }
                )
        );
        if needs_sweep {
            self.name_sweep().run_if_unbound().await?;
        }
        Ok(())
    }

    pub(super) async fn handle_lifecycle(
        &self,
        by: Operator<'_>,
        request: LifecycleRequest,
    ) -> AdminResult {
        let reply = match request {
            LifecycleRequest::DomainAliasAdd { alias, domain } => {
                LifecycleReply::DomainAlias(self.add_alias_domain(alias, domain).await?)
            }
            LifecycleRequest::DomainAliasRemove { alias, force } => {
                LifecycleReply::DomainAlias(self.remove_alias_domain(alias, force).await?)
            }
            LifecycleRequest::DomainRenamePlan { from, to } => {
                LifecycleReply::DomainRenamePlan(self.plan_domain_rename(&from, &to).await?)
            }
            LifecycleRequest::DomainRename { from, to } => {
                LifecycleReply::DomainRename(self.advance_domain_rename(from, to).await?)
            }
            LifecycleRequest::AccountRename { from, to, keep_old_address } => {
                let is_restored = from.local.as_str().starts_with(RESTORE_STAGING_PREFIX);
                let renamed = self.rename_account(from, to, keep_old_address).await?;
                // The restore is complete; its forwardings work by address without the sweep.
                if is_restored && let Err(error) = request_forwarding_sweep(&*self.directory).await
                {
                    tracing::warn!(%error, "cannot schedule the binding of forwarding targets");
                }
                return Ok(renamed);
            }
            LifecycleRequest::AccountOffboard(request) => {
                LifecycleReply::Offboarding(self.offboard(by, &request).await?)
            }
            LifecycleRequest::AddressRelease { address } => {
                self.address_holds().release(&address).await?;
                let mut note = format!(
                    "{address} may get a new owner, to whom its rules and redirects will apply."
                );
                if let Some(user) = subaddress_owner(&*self.directory, &address).await? {
                    note += &format!(" Until then it is a subaddress of {user}.");
                }
                return Ok(AdminReply::Noted { done: true, note });
            }
            LifecycleRequest::MasterBind { address } => {
                let holds = self.address_holds();
                return holds.rebind(&address).await;
            }
            LifecycleRequest::AddressSettings { addresses, forwardings } => {
                let found = self.address_settings(&addresses, forwardings).await?;
                LifecycleReply::Settings(
                    by.scope.visible_dependents(&*self.directory, found).await?,
                )
            }
            LifecycleRequest::DomainSettings { domain } => {
                let found = self.domain_settings(&domain).await?;
                LifecycleReply::Settings(
                    by.scope.visible_dependents(&*self.directory, found).await?,
                )
            }
        };
        let lifecycle_reply = Box::new(reply);
        Ok(AdminReply::Lifecycle { lifecycle_reply })
    }

    async fn add_alias_domain(
        &self,
        alias: Domain,
        domain: Domain,
    ) -> Result<DomainAliasChange, AdminError> {
        let primary = self.require_domain_record(&domain).await?;
        self.change(MetaCommand::AddDomainAlias { alias: alias.clone(), primary: domain.clone() })
            .await?;
        Ok(DomainAliasChange {
            changed: !primary.alias_domains.contains(&alias),
            warnings: self.ensure_dkim_keys(&alias).await?,
            alias,
            domain,
        })
    }

    async fn remove_alias_domain(
        &self,
        alias: Domain,
        force: bool,
    ) -> Result<DomainAliasChange, AdminError> {
        let Some(domain) = self.require_domain_record(&alias).await?.alias_of else {
            return Err(AdminError::Refused(format!(
                "{alias} is not an alias domain; see `mailrook domain alias list`"
            )));
        };
        let warnings = self.prepare_alias_removal(&alias, force).await?;
        self.remove_domain(alias.clone()).await?;
        Ok(DomainAliasChange { alias, domain, changed: true, warnings })
    }

    /// Returns the address under each name of its domain: the primary domain and all its alias
    /// domains.
    pub(crate) async fn address_in_all_domains(
        &self,
        address: &Address,
    ) -> Result<Vec<Address>, AdminError> {
        Ok(address_in_all_domains(&*self.directory, address).await?)
    }

    /// Gives a local domain its first DKIM keys. Returns a warning if that fails.
    async fn ensure_dkim_keys(&self, domain: &Domain) -> Result<Vec<String>, AdminError> {
        if self.keys(domain).await?.keys().is_empty()
            && let AdminReply::Noted { note, .. } = self.add_domain(domain.clone()).await?
        {
            return Ok(vec![note]);
        }
        Ok(Vec::new())
    }

    /// Looks up a local domain.
    async fn require_domain_record(&self, domain: &Domain) -> Result<DomainRecord, AdminError> {
        let record = self.directory.domain_record(domain).await?;
        record.ok_or_else(|| MetaRefusal::NoSuchDomain(domain.clone()).into())
    }
}

/// Returns the address in lower case under each name of its domain, with the primary domain last.
async fn address_in_all_domains(
    directory: &dyn AccountDirectory,
    address: &Address,
) -> Result<Vec<Address>, StoreError> {
    let primary = directory.canonical_domain(&address.domain).await?;
    let record = directory.domain_record(&primary).await?;
    let aliases = record.into_iter().flat_map(|record| record.alias_domains);
    let local = address.local.to_lowercase();
    let in_domain = |domain| Address { local: local.clone(), domain };
    Ok(aliases.chain([primary]).map(in_domain).collect())
}
