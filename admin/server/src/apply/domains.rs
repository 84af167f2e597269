//! Plans the changes of domains and of default quotas.

use mailrook_admin_api::{
    AdminRequest, DeclaredDomain, DeclaredQuota, LifecycleRequest, LimitSetting, QuotaRequest,
};
use mailrook_limits::quota::DefaultQuota;
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{MetaCommand, PolicyKey, PolicyKind, PolicySubject};
use mailrook_types::{Address, Domain};

use super::{
    accounts::describe_quota,
    planner::{Planner, Refusal},
};
use crate::quota::edited;

impl Planner {
    pub(super) fn plan_domain(&mut self, domain: &DeclaredDomain) -> Result<(), Refusal> {
        self.add_domain(domain)?;
        if let Some(quota) = domain.quota {
            self.plan_default_quota(Some(domain.name.clone()), quota)?;
        }
        if domain.catch_all.is_some() || domain.without_catch_all {
            self.plan_catch_all(&domain.name, domain.catch_all.as_ref())?;
        }
        Ok(())
    }

    pub(super) fn add_domain(&mut self, domain: &DeclaredDomain) -> Result<(), Refusal> {
        self.key = Some("name");
        let name = &domain.name;
        self.claim(&format!("the domain {name}"))?;
        let present = self.draft.domain(name)?;
        let lacks_keys = self.without_keys.remove(name) && !domain.without_keys;
        let add = AdminRequest::domain_add(name.clone(), domain.without_keys).request;
        if let Some(primary) = &domain.alias_of
            && present.as_ref().is_none_or(|of| of.alias_of != domain.alias_of)
        {
            self.key = Some("alias_of");
            if domain.without_keys {
                return Err("a new alias domain always gets DKIM keys".into());
            }
            self.execute(MetaCommand::AddDomainAlias {
                alias: name.clone(),
                primary: primary.clone(),
            })?;
            let call = LifecycleRequest::domain_alias_add(name.clone(), primary.clone());
            self.add_step(format!("make {name} an alias of {primary}"), &call.request)?;
        } else if present.is_none() {
            self.execute(MetaCommand::AddDomain(name.clone()))?;
            self.add_step(format!("add the domain {name}"), &add)?;
        } else if lacks_keys {
            // Adding a domain takes two writes, and may have been interrupted between them.
            self.add_step(format!("create DKIM keys for {name}"), &add)?;
        }
        Ok(())
    }

    pub(super) fn plan_default_quota(
        &mut self,
        domain: Option<Domain>,
        quota: DeclaredQuota,
    ) -> Result<(), Refusal> {
        for (key, limit) in [("quota_messages", quota.messages), ("quota", quota.bytes)] {
            self.key = Some(key);
            if limit == Some(LimitSetting::Value(0)) {
                return Err(
                    "a default of 0 would defer all mail; \"none\" removes the limit".into()
                );
            }
        }
        let owner = (domain.clone()).map_or(PolicySubject::Site, PolicySubject::Domain);
        let key = PolicyKey::of(PolicyKind::DEFAULT_QUOTA, owner);
        let present = self.policy::<DefaultQuota>(&key)?.unwrap_or_default();
        let wanted = DefaultQuota {
            storage_bytes: edited(present.storage_bytes, quota.bytes, domain.is_none()),
            messages: edited(present.messages, quota.messages, domain.is_none()),
            ..present
        };
        if wanted == present {
            return Ok(());
        }
        self.change_policy(policies::put(key, &wanted))?;
        let owner = domain.as_ref().map_or("the site", Domain::as_str);
        let text = format!("set the default quota of {owner}: {}", describe_quota(quota));
        let call = QuotaRequest::default_set(domain, quota.bytes, quota.messages);
        self.add_step(text, &call.request)
    }

    fn plan_catch_all(&mut self, name: &Domain, target: Option<&Address>) -> Result<(), Refusal> {
        self.key = Some("catch_all");
        let present = self.draft.domain(name)?.and_then(|of| of.catch_all);
        if present.as_ref().map(Address::to_lowercase) == target.map(Address::to_lowercase) {
            return Ok(());
        }
        if !self.plans_catch_alls {
            return Err("the catch-all waits for the other changes".into());
        }
        self.execute(MetaCommand::SetCatchAll { domain: name.clone(), target: target.cloned() })?;
        let text = match target {
            Some(target) => format!("set the catch-all of {name} to {target}"),
            None => format!("remove the catch-all of {name}"),
        };
        let call = AdminRequest::domain_catch_all(name.clone(), target.cloned());
        self.add_step(text, &call.request)
    }
}
