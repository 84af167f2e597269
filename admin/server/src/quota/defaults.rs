//! Default quotas of the site and of domains, and the origin of an account's limits.

use std::collections::BTreeSet;

use mailrook_admin_api::{
    AdminReply, DefaultQuotaInfo, EffectiveLimit, EffectiveQuota, LimitSetting, QUOTA_UNLIMITED,
    QuotaReply, QuotaSource,
};
use mailrook_limits::quota::{DefaultQuota, QuotaDefaults, UNLIMITED, finite};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{AccountRecord, PolicySubject};
use mailrook_types::Domain;

use super::{edited, shown};
use crate::request_handler::{AdminError, AdminResult, RequestHandler};

const _: () = assert!(QUOTA_UNLIMITED == UNLIMITED);

impl RequestHandler {
    pub(super) async fn list_default_quotas(
        &self,
        only: Option<Domain>,
    ) -> Result<QuotaReply, AdminError> {
        let mut site = DefaultQuota::default();
        let mut domains = Vec::new();
        for stored in policies::list::<DefaultQuota>(&*self.directory, None).await? {
            match stored.key.owner {
                PolicySubject::Site => site = stored.value,
                PolicySubject::Domain(domain) => domains.push(info(Some(domain), stored.value)),
                PolicySubject::Account(_) | PolicySubject::Alias(_) => {}
            }
        }
        if let Some(domain) = &only {
            self.known_domain(domain).await?;
            domains.retain(|listed| listed.domain == only);
        }
        domains.sort_by(|a, b| a.domain.cmp(&b.domain));
        domains.insert(0, info(None, site));
        Ok(QuotaReply::Defaults(domains))
    }

    /// Changes the default storage and message limits. A change that is not `by_site` keeps the
    /// limits that the site role assigned, and `default` returns to them.
    pub(crate) async fn set_default_quota(
        &self,
        domain: Option<Domain>,
        settings: [Option<LimitSetting>; 2],
        by_site: bool,
    ) -> Result<QuotaReply, AdminError> {
        // Other servers read 0 as unlimited.
        if settings.contains(&Some(LimitSetting::Value(0))) {
            let text = "a default of 0 would defer all mail; \"none\" removes the limit";
            return Err(AdminError::Invalid(text.to_owned()));
        }
        let is_site = domain.is_none();
        let owner = (domain.clone()).map_or(PolicySubject::Site, PolicySubject::Domain);
        let edit = move |old: DefaultQuota| {
            let (mut limits, mut assigned) = (old.limits(), old.assigned_limits());
            for (at, setting) in settings.into_iter().enumerate() {
                if by_site {
                    assigned[at] = edited(assigned[at], setting, is_site);
                }
                limits[at] = edited(limits[at], setting, is_site).or(assigned[at]);
            }
            DefaultQuota {
                storage_bytes: limits[0],
                messages: limits[1],
                assigned: (assigned != limits).then_some(assigned),
            }
        };
        let (value, changed) = self.edit_limits(owner, edit).await?;
        let default = info(domain, value);
        Ok(QuotaReply::DefaultSet { default, changed })
    }

    /// Adds the effective quota limits to a reply about one account.
    pub(crate) async fn with_effective_quota(&self, mut reply: AdminReply) -> AdminResult {
        if let AdminReply::Account { account, .. } = &mut reply {
            let record = self.known_account(&account.user).await?;
            let domains = BTreeSet::from([record.address.domain.clone()]);
            let defaults = QuotaDefaults::read(&*self.directory, domains).await?;
            account.effective_quota = Some(effective_quota(&defaults, &record));
        }
        Ok(reply)
    }
}

/// Returns the limits that apply to an account, each with its origin.
pub(super) fn effective_quota(defaults: &QuotaDefaults, record: &AccountRecord) -> EffectiveQuota {
    let first = |levels: [Option<u64>; 3]| {
        let sources = [QuotaSource::Account, QuotaSource::Domain, QuotaSource::Site];
        let found = (levels.into_iter().zip(sources)).find(|(limit, _)| limit.is_some());
        EffectiveLimit {
            limit: found.and_then(|(limit, _)| finite(limit)),
            source: found.map(|(_, source)| source),
        }
    };
    let domain = defaults.of_domain(&record.address.domain);
    let site = defaults.of_site();
    EffectiveQuota {
        bytes: first([record.quota_storage_bytes, domain.storage_bytes, site.storage_bytes]),
        messages: first([record.quota_messages, domain.messages, site.messages]),
    }
}

fn info(domain: Option<Domain>, value: DefaultQuota) -> DefaultQuotaInfo {
    DefaultQuotaInfo {
        bytes: shown(value.storage_bytes, domain.is_none()),
        messages: shown(value.messages, domain.is_none()),
        domain,
    }
}
