//! Read access to default aliases and to the site domain.

use mailrook_kv::KvError;
use mailrook_types::{AccountId, Address, Domain, Feature, LocalPart};
use serde::Deserialize;

use super::Tables;
use crate::{
    AccountRecord, DomainRecord, PolicyKey, PolicyKind, PolicyRecord, PolicySubject,
    SETTING_POSTMASTER, SETTING_POSTMASTER_CURSOR, key,
};

/// Value of the [`PolicyKind::SITE_POSTMASTER`] record.
#[derive(Default, Deserialize)]
struct RecordedSite {
    domain: Option<Domain>,
    origin: String,
}

/// Field of a [`PolicyKind::MASTER`] record that the site domain depends on.
#[derive(Deserialize)]
struct PublishedNode {
    hostname: Domain,
}

pub(crate) fn postmaster_of(domain: &Domain) -> Address {
    Address {
        local: LocalPart::parse(SETTING_POSTMASTER).expect("postmaster is a valid local part"),
        domain: domain.clone(),
    }
}

pub(crate) fn default_alias_key(alias: &Address) -> PolicyKey {
    PolicyKey::of(PolicyKind::DEFAULT_ALIAS, PolicySubject::Alias(alias.clone()))
}

impl Tables<'_> {
    pub(crate) fn has_feature(&self, feature: Feature) -> Result<bool, KvError> {
        Ok(self.cluster_settings()?.feature_level >= feature.level())
    }

    pub(crate) fn is_default_alias(&self, address: &Address) -> Result<bool, KvError> {
        let is_postmaster = address.local.as_str().eq_ignore_ascii_case(SETTING_POSTMASTER);
        Ok(is_postmaster && self.policy(&default_alias_key(address))?.is_some())
    }

    /// Last domain that the upgrade has given its default alias; `None` unless others remain.
    pub(crate) fn postmaster_cursor(&self) -> Result<Option<Domain>, KvError> {
        let value = self.setting(SETTING_POSTMASTER_CURSOR)?;
        Ok(value.and_then(|name| Domain::parse(std::str::from_utf8(&name).ok()?).ok()))
    }

    /// Oldest account of a primary domain, also while a rename is moving its accounts.
    pub(crate) fn oldest_account_in(
        &self,
        domain: &DomainRecord,
    ) -> Result<Option<AccountRecord>, KvError> {
        let mut ids: Vec<AccountId> = Vec::new();
        for name in [&domain.domain].into_iter().chain(&domain.renaming_from) {
            ids.extend(self.list::<AccountId>(&key::accounts_by_age(name), &[], 1)?);
        }
        let oldest = ids.into_iter().min_by_key(|id| id.0);
        oldest.map(|id| self.known_account(id)).transpose()
    }

    /// Finds the site domain, in the order of `SiteDomain::find` in the store's API.
    pub(crate) fn site_domain(&self) -> Result<Option<DomainRecord>, KvError> {
        if let Some(named) = self.named_site_domain()? {
            return Ok(Some(named));
        }
        let candidates = match self.recorded_site()?.domain {
            Some(name) if self.domain(&name)?.is_some() => return self.primary_domain(&name),
            Some(_) => self.domains(None, usize::MAX)?,
            None => self.domains(None, 1)?,
        };
        match candidates.iter().min_by_key(|row| row.record.created) {
            Some(row) => self.primary_domain(&row.record.domain),
            None => Ok(None),
        }
    }

    /// Site domain that an administrator chose, or else the first that contains a node's hostname.
    pub(crate) fn named_site_domain(&self) -> Result<Option<DomainRecord>, KvError> {
        let recorded = self.recorded_site()?;
        if recorded.origin == "chosen"
            && let Some(name) = &recorded.domain
            && let Some(domain) = self.primary_domain(name)?
        {
            return Ok(Some(domain));
        }
        let prefix = key::policies_of(PolicyKind::MASTER, Some(&PolicySubject::Site));
        for record in self.list::<PolicyRecord>(&prefix, &[], usize::MAX)? {
            let Ok(node) = serde_json::from_slice::<PublishedNode>(&record.value) else {
                continue;
            };
            let mut name = node.hostname.as_str();
            while let Ok(parsed) = Domain::parse(name) {
                if let Some(domain) = self.primary_domain(&parsed)? {
                    return Ok(Some(domain));
                }
                name = name.split_once('.').map_or("", |(_, parent)| parent);
            }
        }
        Ok(None)
    }

    fn recorded_site(&self) -> Result<RecordedSite, KvError> {
        self.policy_value(PolicyKind::SITE_POSTMASTER, PolicySubject::Site)
    }
}
