//! Default aliases: the `postmaster` aliases that the directory creates itself, for a site's first
//! account and at the upgrade to [`Feature::PostmasterAliases`].
//!
//! Nobody chose their target, so an account, an alias or a back end for the address replaces them.

use mailrook_types::{Address, Domain, Feature};

use super::{CommandHandler, HandlerError};
use crate::{
    AccountRecord, AliasRecord, MetaRefusal, PolicyChange, SETTING_POSTMASTER,
    SETTING_POSTMASTER_CURSOR, key,
    resolve::setting_address,
    tables::{default_alias_key, delete, postmaster_of, put},
};

/// Number of domains that one command upgrades, at about ten writes each.
const UPGRADE_STEP_DOMAINS: usize = 1000;

impl CommandHandler<'_, '_> {
    /// Gives the next domains after `after` a default alias for their oldest account.
    pub(super) fn upgrade_postmasters(
        &mut self,
        after: Option<&Domain>,
    ) -> Result<(), HandlerError> {
        let rows = self.tables().domains(after, UPGRADE_STEP_DOMAINS)?;
        for row in rows.iter().filter(|row| row.record.alias_of.is_none()) {
            if let Some(oldest) = self.tables().oldest_account_in(&row.record)? {
                self.add_default_alias(&row.record.domain, &oldest.address)?;
            }
        }
        let cursor = key::setting(SETTING_POSTMASTER_CURSOR);
        match rows.get(UPGRADE_STEP_DOMAINS - 1) {
            Some(last) => put(self.view, cursor, &last.record.domain.to_string().into_bytes()),
            None => delete(self.view, cursor),
        }
        Ok(())
    }

    /// Makes a site's first account the postmaster of its domain.
    pub(super) fn appoint_first_account(
        &mut self,
        record: &AccountRecord,
    ) -> Result<(), HandlerError> {
        if !self.tables().has_feature(Feature::PostmasterAliases)? {
            return Ok(());
        }
        self.add_default_alias(&record.address.domain, &record.address)
    }

    /// Takes an account that moves to another domain out of its old domain's default alias.
    pub(super) fn leave_default_alias(
        &mut self,
        from: &Address,
        to: &Address,
    ) -> Result<(), HandlerError> {
        let alias = postmaster_of(&from.domain);
        if self.tables().is_default_alias(&alias)?
            && self.tables().primary_address(from)?.domain != to.domain
        {
            self.remove_alias(alias, std::slice::from_ref(from))?;
        }
        Ok(())
    }

    /// Removes the alias with this address if it is a default alias.
    pub(super) fn remove_default_alias(&mut self, address: &Address) -> Result<(), HandlerError> {
        if self.tables().is_default_alias(address)? {
            self.remove_alias(address.clone(), &[])?;
        }
        Ok(())
    }

    /// Refuses to remove the default alias of the site domain, which nothing would stand in for.
    pub(super) fn refuse_site_default(&self, address: &Address) -> Result<(), HandlerError> {
        let tables = self.tables();
        if tables.is_default_alias(address)?
            && (tables.site_domain()?).is_some_and(|site| site.domain == address.domain)
        {
            return Err(MetaRefusal::Reserved(address.local.clone()).into());
        }
        Ok(())
    }

    pub(super) fn mark_default_alias(
        &mut self,
        address: &Address,
        is_default: bool,
    ) -> Result<(), HandlerError> {
        self.write_policies(vec![PolicyChange {
            key: default_alias_key(address),
            version_before: None,
            value: is_default.then(|| b"{}".to_vec()),
        }])?;
        Ok(())
    }

    /// Adds a default alias, unless something else decides where the mail goes.
    fn add_default_alias(&mut self, domain: &Domain, target: &Address) -> Result<(), HandlerError> {
        let (mut row, address) = (self.require_domain(domain)?, postmaster_of(domain));
        let tables = self.tables();
        let setting = tables.setting(SETTING_POSTMASTER)?;
        let has_setting = match setting.and_then(|value| setting_address(&value)) {
            Some(to) => tables.domain(&to.domain)?.is_none() || tables.is_taken(&to)?,
            None => false,
        };
        if has_setting || row.record.backend.is_some() || tables.is_taken(&address)? {
            return Ok(());
        }
        row.aliases += 1;
        self.put_domain(&row);
        self.mark_default_alias(&address, true)?;
        let targets = vec![target.clone()];
        self.insert_alias(&AliasRecord { address, targets });
        Ok(())
    }
}
