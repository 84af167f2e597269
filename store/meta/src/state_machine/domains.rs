//! Commands that manage domains and their catch-alls.

use mailrook_kv::decrease_counter;
use mailrook_types::{Address, Domain, Feature};

use super::{CommandHandler, HandlerError, HandlerResult};
use crate::{
    DomainRecord, LIST_MAX, MetaRefusal, MetaReply, PolicySubject, key,
    resolve::{FallbackRules, reaches_anyone},
    tables::{DomainRow, Referrer, ReferrerKind, delete, put},
};

impl CommandHandler<'_, '_> {
    pub(super) fn add_domain(&mut self, domain: Domain) -> HandlerResult {
        if domain.is_literal() {
            // An address literal names a host, and not a mail domain.
            return Err(MetaRefusal::NoSuchDomain(domain).into());
        }
        if self.tables().domain(&domain)?.is_none() {
            self.put_domain(&self.new_domain(domain));
        }
        Ok(MetaReply::Done)
    }

    pub(super) fn new_domain(&self, domain: Domain) -> DomainRow {
        DomainRow { record: DomainRecord::new(domain, self.now), accounts: 0, aliases: 0 }
    }

    pub(super) fn remove_domain(&mut self, domain: Domain) -> HandlerResult {
        let mut row = self.require_domain(&domain)?;
        self.refuse_held_domain(&domain)?;
        self.refuse_addresses(&row)?;
        self.check_alias_removal(&row.record)?;
        self.remove_leftover_aliases(&mut row)?;
        self.unlink_domain_alias(&row.record)?;
        self.unlink_catch_all(&row);
        if row.record.backend.is_some() {
            self.recheck_all_sessions()?;
        }
        self.count_domain(row.record.backend.as_deref(), -1)?;
        self.remove_shared_scripts(&domain)?;
        self.replace_policy_subject(&PolicySubject::Domain(domain.clone()), None)?;
        delete(self.view, key::domain(&domain));
        Ok(MetaReply::Done)
    }

    /// Refuses a domain that has accounts, or aliases other than leftovers.
    pub(super) fn refuse_addresses(&self, row: &DomainRow) -> Result<(), HandlerError> {
        let aliases = row.aliases.saturating_sub(self.leftover_aliases(row)?.len() as u64);
        if row.accounts + aliases == 0 {
            return Ok(());
        }
        Err(MetaRefusal::DomainInUse {
            domain: row.record.domain.clone(),
            accounts: row.accounts,
            aliases,
        }
        .into())
    }

    pub(super) fn remove_leftover_aliases(
        &mut self,
        row: &mut DomainRow,
    ) -> Result<(), HandlerError> {
        for address in self.leftover_aliases(row)? {
            self.remove_alias(address, &[])?;
            row.aliases = decrease_counter(row.aliases, 1);
        }
        Ok(())
    }

    /// Lists the empty and default aliases among the first page of a domain's aliases.
    fn leftover_aliases(&self, row: &DomainRow) -> Result<Vec<Address>, HandlerError> {
        let (tables, mut found) = (self.tables(), Vec::new());
        if tables.has_feature(Feature::EmptyAliases)? {
            for alias in tables.aliases(Some(&row.record.domain), None, LIST_MAX as usize)? {
                if alias.targets.is_empty() || tables.is_default_alias(&alias.address)? {
                    found.push(alias.address);
                }
            }
        }
        Ok(found)
    }

    pub(super) fn set_catch_all(
        &mut self,
        domain: Domain,
        target: Option<Address>,
    ) -> HandlerResult {
        let mut row = self.require_primary_domain(&domain)?;
        if let Some(target) = &target {
            if row.record.backend.is_some() {
                return Err(MetaRefusal::CatchAllWithBackend(domain).into());
            }
            // The target must be reachable without catch-alls, as it could depend on this one.
            let rules = FallbackRules { catch_all: false, settings: true, freed: false };
            if !reaches_anyone(self.tables(), target, rules)? {
                return Err(MetaRefusal::NoSuchAccount(target.clone()).into());
            }
        }
        self.put_catch_all(&mut row, target);
        Ok(MetaReply::Done)
    }

    /// Stores a domain with a new catch-all, and updates the reference to its target.
    pub(super) fn put_catch_all(&mut self, row: &mut DomainRow, target: Option<Address>) {
        self.unlink_catch_all(row);
        if let Some(target) = &target {
            let domain = &row.record.domain;
            let referrer =
                Referrer { target: target.clone(), from: ReferrerKind::CatchAll(domain.clone()) };
            let key = key::referrer(target, &key::catch_all_referrer(domain));
            put(self.view, key, &referrer);
        }
        row.record.catch_all = target;
        self.put_domain(row);
    }

    fn unlink_catch_all(&mut self, row: &DomainRow) {
        if let Some(target) = &row.record.catch_all {
            let referrer = key::catch_all_referrer(&row.record.domain);
            delete(self.view, key::referrer(target, &referrer));
        }
    }
}
