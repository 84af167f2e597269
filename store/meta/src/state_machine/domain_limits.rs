//! Enforcement of [`DomainLimits`].
//!
//! Invariant: the storage quotas of a domain's accounts add up to at most its storage limit. Every
//! command that could break this is refused, including one that lowers the limit.

use mailrook_kv::{KvError, ReadView, WriteOverlay};
use mailrook_types::Domain;

use super::{
    CommandHandler, HandlerError, domain_aliases::refuse_rename_in_progress, invalid, limit,
};
use crate::{
    AccountRecord, DomainLimits, PolicyChange, PolicyKey, PolicyKind, PolicySubject, key,
    tables::{DomainRow, QuotaTotals, delete, put},
};

type CheckResult = Result<(), HandlerError>;

impl CommandHandler<'_, '_> {
    /// Refuses another account with this storage quota if a limit of the domain forbids it.
    pub(super) fn check_room(&self, row: &DomainRow, quota: Option<u64>) -> CheckResult {
        let domain = &row.record.domain;
        self.refuse_limits_in_rename(domain)?;
        if let Some(most) = self.tables().domain_limits(domain)?.accounts
            && row.accounts >= most
        {
            return Err(limit(format!(
                "{domain} has {} accounts, and its limit is {most}",
                row.accounts
            )));
        }
        self.check_storage(domain, |totals| totals.plus(quota))
    }

    /// Refuses a new storage quota for an account if it exceeds its domain's limit.
    pub(super) fn check_quota(&self, record: &AccountRecord, quota: Option<u64>) -> CheckResult {
        let (domain, old) = (&record.address.domain, record.quota_storage_bytes);
        self.refuse_limits_in_rename(domain)?;
        self.check_storage(domain, |totals| totals.minus(old).plus(quota))
    }

    /// Refuses changes of limits or default quotas that leave a domain above its storage limit.
    pub(super) fn check_limit_changes(&self, changes: &[PolicyChange]) -> CheckResult {
        let kinds = [PolicyKind::DOMAIN_LIMITS, PolicyKind::DEFAULT_QUOTA];
        let relevant = Vec::from_iter(changes.iter().filter(|of| kinds.contains(&of.key.kind)));
        if relevant.is_empty() {
            return Ok(());
        }
        let base: &dyn ReadView = &*self.view;
        let mut view = WriteOverlay::new(base);
        let mut trial = CommandHandler { view: &mut view, now: self.now };
        let mut owners = Vec::from_iter(relevant.iter().map(|of| of.key.owner.clone()));
        trial.write_policies(relevant.into_iter().cloned().collect())?;
        if owners.contains(&PolicySubject::Site) {
            owners = trial.tables().limited_domains()?;
        }
        for owner in owners {
            if let PolicySubject::Domain(domain) = owner {
                trial.refuse_limits_in_rename(&domain)?;
                trial.check_storage(&domain, |totals| totals)?;
            }
        }
        Ok(())
    }

    /// Refuses a rename after which the accounts would be subject to other limits or, with a
    /// storage limit, to another default quota: the new name's own records take precedence.
    pub(super) fn check_limits_follow(&self, from: &Domain, to: &Domain) -> CheckResult {
        let tables = self.tables();
        let default = PolicyKey::of(PolicyKind::DEFAULT_QUOTA, PolicySubject::Domain(to.clone()));
        let changes_default = tables.domain_limits(from)?.storage_bytes.is_some()
            && tables.policy(&default)?.is_some();
        if changes_default || tables.domain_limits(to)? != DomainLimits::default() {
            return Err(invalid(format!(
                "{to} has limits or a default quota of its own: remove them first"
            )));
        }
        Ok(())
    }

    /// Updates a domain's totals, if it has any.
    pub(super) fn update_quota_totals(
        &mut self,
        domain: &Domain,
        update: impl FnOnce(QuotaTotals) -> QuotaTotals,
    ) -> Result<(), KvError> {
        if let Some(totals) = self.tables().quota_totals(domain)? {
            put(self.view, key::quota_totals(domain), &update(totals));
        }
        Ok(())
    }

    /// Creates or deletes a domain's totals after the record with this key has changed.
    pub(super) fn follow_limits(&mut self, changed: &PolicyKey) -> Result<(), KvError> {
        let (PolicyKind::DOMAIN_LIMITS, PolicySubject::Domain(domain)) =
            (changed.kind, &changed.owner)
        else {
            return Ok(());
        };
        if self.tables().domain_limits(domain)?.storage_bytes.is_some() {
            let totals = self.tables().count_quotas(domain)?;
            put(self.view, key::quota_totals(domain), &totals);
        } else {
            delete(self.view, key::quota_totals(domain));
        }
        Ok(())
    }

    fn check_storage(
        &self,
        domain: &Domain,
        update: impl FnOnce(QuotaTotals) -> QuotaTotals,
    ) -> CheckResult {
        let tables = self.tables();
        let (Some(totals), Some(most)) =
            (tables.quota_totals(domain)?, tables.domain_limits(domain)?.storage_bytes)
        else {
            return Ok(());
        };
        match update(totals).sum(tables.default_storage(domain)?) {
            Some(sum) if sum <= most => Ok(()),
            Some(sum) => Err(limit(format!(
                "the quotas in {domain} would add up to {sum} bytes, above its storage limit of \
                 {most} bytes"
            ))),
            None => Err(limit(format!(
                "with a storage limit on {domain}, each of its accounts needs a quota: set a \
                 default quota, and make no account unlimited"
            ))),
        }
    }

    /// Refuses a change in a domain with limits while a rename has split its accounts and records
    /// between two names. `domain` is either name.
    fn refuse_limits_in_rename(&self, domain: &Domain) -> CheckResult {
        let tables = self.tables();
        let Some(row) = tables.domain(domain)? else {
            return Ok(());
        };
        let new = match &row.record.alias_of {
            Some(primary) => self.require_domain(primary)?.record,
            None => row.record,
        };
        let Some(old) = &new.renaming_from else {
            return Ok(());
        };
        for name in [old, &new.domain] {
            if tables.domain_limits(name)? != DomainLimits::default() {
                return refuse_rename_in_progress(&new);
            }
        }
        Ok(())
    }
}
