//! Commands that manage alias domains.

use mailrook_kv::KvError;
use mailrook_types::Domain;

use super::{CommandHandler, HandlerError, HandlerResult, limit};
use crate::{
    DOMAIN_ALIASES_MAX, DomainAliasRefusal, DomainRecord, MetaRefusal, MetaReply, PolicyKind,
    PolicySelection, PolicySubject, SETTING_ABUSE, SETTING_POSTMASTER,
    resolve::setting_address,
    tables::{DomainRow, ReferrerKind},
};

impl From<DomainAliasRefusal> for HandlerError {
    fn from(refusal: DomainAliasRefusal) -> HandlerError {
        MetaRefusal::DomainAlias(refusal).into()
    }
}

impl CommandHandler<'_, '_> {
    pub(super) fn add_domain_alias(&mut self, alias: Domain, primary: Domain) -> HandlerResult {
        if alias == primary {
            return Err(DomainAliasRefusal::SameDomain(alias).into());
        }
        let mut primary = self.require_primary_domain(&primary)?;
        if primary.record.alias_domains.contains(&alias) {
            return Ok(MetaReply::Done);
        }
        let mut row = self.unused_domain(&alias)?;
        refuse_alias_domains(&row.record)?;
        self.refuse_policies_of(&alias)?;
        check_alias_count(primary.record.alias_domains.len() + 1)?;

        self.remove_leftover_aliases(&mut row)?;
        row.record.alias_of = Some(primary.record.domain.clone());
        primary.record.alias_domains.push(alias);
        self.put_domain(&row);
        self.put_domain(&primary);
        Ok(MetaReply::Done)
    }

    /// Returns the row of a local domain that is not an alias.
    pub(super) fn require_primary_domain(
        &self,
        domain: &Domain,
    ) -> Result<DomainRow, HandlerError> {
        let row = self.require_domain(domain)?;
        match row.record.alias_of {
            Some(primary) => {
                let alias = row.record.domain;
                Err(DomainAliasRefusal::IsAlias { alias, primary }.into())
            }
            None => Ok(row),
        }
    }

    /// Returns the row of a new or empty domain, which can become an alias domain or the target of
    /// a rename.
    pub(super) fn unused_domain(&self, domain: &Domain) -> Result<DomainRow, HandlerError> {
        if domain.is_literal() {
            return Err(MetaRefusal::NoSuchDomain(domain.clone()).into());
        }
        let row = match self.tables().domain(domain)? {
            Some(_) => self.require_primary_domain(domain)?,
            None => self.new_domain(domain.clone()),
        };
        self.refuse_addresses(&row)?;
        refuse_rename_in_progress(&row.record)?;
        if row.record.catch_all.is_some()
            || row.record.backend.is_some()
            || !self.tables().shared_scripts(Some(domain))?.is_empty()
        {
            return Err(DomainAliasRefusal::HasSettings(domain.clone()).into());
        }
        self.refuse_targets_in(domain)?;
        Ok(row)
    }

    /// Refuses to remove a domain that alias domains depend on, or an alias domain that is in use.
    pub(super) fn check_alias_removal(&self, record: &DomainRecord) -> Result<(), HandlerError> {
        refuse_alias_domains(record)?;
        let Some(primary) = &record.alias_of else {
            return Ok(());
        };
        refuse_rename_in_progress(&self.require_domain(primary)?.record)?;
        // Mail for these targets would leave the cluster.
        self.refuse_targets_in(&record.domain)
    }

    /// Removes an alias domain from the list of its primary domain.
    pub(super) fn unlink_domain_alias(&mut self, record: &DomainRecord) -> Result<(), KvError> {
        if let Some(primary) = &record.alias_of
            && let Some(mut primary) = self.tables().domain(primary)?
        {
            let aliases = &mut primary.record.alias_domains;
            aliases.retain(|alias| *alias != record.domain);
            self.put_domain(&primary);
        }
        Ok(())
    }

    /// Refuses a domain with policy records, other than the rotation of its own DKIM keys.
    fn refuse_policies_of(&self, domain: &Domain) -> Result<(), HandlerError> {
        let selection = PolicySelection::Referring(PolicySubject::Domain(domain.clone()));
        let records = self.tables().policies(&selection, None)?;
        let mut kinds = records.iter().map(|record| record.key.kind);
        match kinds.all(|kind| kind == PolicyKind::DKIM_ROTATION) {
            true => Ok(()),
            false => Err(DomainAliasRefusal::HasPolicies(domain.clone()).into()),
        }
    }

    /// Refuses a domain that an alias, a catch-all or a setting points into. The refusal texts are
    /// stored, so they must not change.
    fn refuse_targets_in(&self, domain: &Domain) -> Result<(), HandlerError> {
        if let Some(first) = self.tables().referrers_into(domain, 1)?.pop() {
            let referrer = match first.from {
                ReferrerKind::Alias(alias) => format!("the alias {alias}"),
                ReferrerKind::CatchAll(domain) => format!("the catch-all of {domain}"),
            };
            let target = first.target;
            return Err(DomainAliasRefusal::IsTarget { referrer, target }.into());
        }
        for name in [SETTING_POSTMASTER, SETTING_ABUSE] {
            let value = self.tables().setting(name)?;
            let target = value.and_then(|value| setting_address(&value));
            if let Some(target) = target.filter(|target| target.domain == *domain) {
                let referrer = format!("the setting {name}");
                return Err(DomainAliasRefusal::IsTarget { referrer, target }.into());
            }
        }
        Ok(())
    }
}

pub(super) fn refuse_rename_in_progress(record: &DomainRecord) -> Result<(), HandlerError> {
    let Some(from) = record.renaming_from.clone() else {
        return Ok(());
    };
    let to = record.domain.clone();
    Err(DomainAliasRefusal::RenameInProgress { from, to }.into())
}

pub(super) fn check_alias_count(count: usize) -> Result<(), HandlerError> {
    match count <= DOMAIN_ALIASES_MAX {
        true => Ok(()),
        false => Err(limit(format!("a domain has at most {DOMAIN_ALIASES_MAX} alias domains"))),
    }
}

fn refuse_alias_domains(record: &DomainRecord) -> Result<(), HandlerError> {
    let Some(alias) = record.alias_domains.first().cloned() else {
        return Ok(());
    };
    let domain = record.domain.clone();
    Err(DomainAliasRefusal::HasAliasDomain { domain, alias }.into())
}
