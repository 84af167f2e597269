//! Handlers for the limits, suspension and usage of hosted domains.
//!
//! These only write and read the records: the directory enforces the limits, and each service that
//! checks a disabled account checks the suspension.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use mailrook_admin_api::{
    AdminReply, DomainInfo, DomainLimitsInfo, DomainUsage, HostingReply, HostingRequest,
    SuspensionInfo,
};
use mailrook_directory::domain_controls::{
    DomainLimits, DomainSuspension, domain_limits, domain_suspension,
};
use mailrook_directory::sweep::{ShardTask, run_on_shards};
use mailrook_limits::quota::QuotaDefaults;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{DomainAliasRefusal, DomainRecord, MetaRefusal, PolicySubject, meta_list},
};
use mailrook_types::{Domain, Timestamp};

use crate::{
    quota::edited,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Maximum number of accounts whose usage one request reads, each from its shard.
const MEASURED_ACCOUNTS_MAX: usize = 10_000;

/// Timeout for reading one account's usage: longer than a failover.
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length of the reason for a suspension, which lists print on one line.
const REASON_CHARS_MAX: usize = 200;

impl RequestHandler {
    pub(super) async fn handle_hosting(&self, request: HostingRequest) -> AdminResult {
        let reply = match request {
            HostingRequest::Usage { domain } => {
                HostingReply::Usage(self.domain_usage(&domain).await?)
            }
            HostingRequest::Limit { domain, accounts, storage_bytes } => {
                let edit = move |old: DomainLimits| DomainLimits {
                    accounts: edited(old.accounts, accounts, true),
                    storage_bytes: edited(old.storage_bytes, storage_bytes, true),
                };
                let owner = self.hosted_domain(domain).await?;
                let (limits, changed) =
                    self.edit_limits(PolicySubject::Domain(owner), edit).await?;
                let limits = limits_info(limits);
                HostingReply::Limited { limits, changed }
            }
            HostingRequest::Suspend { domain, reason } => {
                self.suspend_domain(domain, reason).await?
            }
            HostingRequest::Resume { domain } => {
                let key = DomainSuspension::key(&self.hosted_domain(domain).await?);
                let changes = vec![policies::delete(key)];
                let changed = policies::change(&*self.directory, changes).await??;
                HostingReply::Suspension { suspension: None, changed: changed.contains(&true) }
            }
        };
        let hosting_reply = Box::new(reply);
        Ok(AdminReply::Hosting { hosting_reply })
    }

    /// Builds the reply for a page of domains.
    pub(crate) async fn describe_domains(&self, records: Vec<DomainRecord>) -> AdminResult {
        let suspended = policies::list::<DomainSuspension>(&*self.directory, None).await?;
        let by_owner = suspended.into_iter().map(|of| (of.key.owner, of.value));
        let by_owner: HashMap<_, _> = by_owner.collect();
        let info = |record: DomainRecord| {
            let primary = record.alias_of.as_ref().unwrap_or(&record.domain);
            let suspension = by_owner.get(&PolicySubject::Domain(primary.clone()));
            DomainInfo {
                domain: record.domain,
                catch_all: record.catch_all,
                backend: record.backend,
                alias_of: record.alias_of,
                renaming_from: record.renaming_from,
                suspension: suspension.cloned().map(suspension_info),
                created: record.created.rfc3339(),
            }
        };
        let domains = records.into_iter().map(info).collect();
        Ok(AdminReply::Domains { domains })
    }

    /// Returns the part of a domain's storage limit that no quota takes; `None` without a limit.
    pub(crate) async fn unallocated_storage(
        &self,
        domain: &Domain,
    ) -> Result<Option<u64>, AdminError> {
        let directory = &*self.directory;
        let Some(mut free) = domain_limits(directory, domain).await?.storage_bytes else {
            return Ok(None);
        };
        let defaults = QuotaDefaults::read(directory, BTreeSet::from([domain.clone()])).await?;
        let mut records = directory.list(meta_list::accounts(Some(domain.clone())));
        while let Some(record) = records.next_record().await? {
            let quota = defaults.limit(&record).storage_bytes;
            free = quota.map_or(0, |quota| free.saturating_sub(quota));
        }
        Ok(Some(free))
    }

    /// Suspends a domain. A repeated request keeps the start and, unless it has one, the reason.
    async fn suspend_domain(
        &self,
        domain: Domain,
        reason: Option<String>,
    ) -> Result<HostingReply, AdminError> {
        let reason = reason.as_deref().map(str::trim).unwrap_or_default();
        if reason.chars().count() > REASON_CHARS_MAX || reason.contains(char::is_control) {
            return Err(AdminError::Invalid(format!(
                "the reason must be one line of at most {REASON_CHARS_MAX} characters"
            )));
        }
        let (directory, domain) = (&*self.directory, self.hosted_domain(domain).await?);
        let before = domain_suspension(directory, &domain).await?;
        let mut suspension =
            before.unwrap_or_else(|| DomainSuspension { since: Timestamp::now(), reason: None });
        if !reason.is_empty() {
            suspension.reason = Some(reason.to_owned());
        }
        let change = policies::put(DomainSuspension::key(&domain), &suspension);
        let changed = policies::change(directory, vec![change]).await??;
        Ok(HostingReply::Suspension {
            suspension: Some(suspension_info(suspension)),
            changed: changed.contains(&true),
        })
    }

    /// Refuses any name but that of a primary domain.
    async fn hosted_domain(&self, domain: Domain) -> Result<Domain, AdminError> {
        let record = self.directory.domain_record(&domain).await?;
        let refusal: MetaRefusal = match record.map(|record| record.alias_of) {
            Some(None) => return Ok(domain),
            Some(Some(primary)) => {
                MetaRefusal::DomainAlias(DomainAliasRefusal::IsAlias { alias: domain, primary })
            }
            None => MetaRefusal::NoSuchDomain(domain),
        };
        Err(refusal.into())
    }

    async fn domain_usage(&self, name: &Domain) -> Result<DomainUsage, AdminError> {
        let directory = &*self.directory;
        if !directory.has_domain(name).await? {
            return Err(MetaRefusal::NoSuchDomain(name.clone()).into());
        }
        let domain = directory.canonical_domain(name).await?;
        let defaults = QuotaDefaults::read(directory, BTreeSet::from([domain.clone()])).await?;
        let mut usage = DomainUsage {
            accounts: 0,
            allocated_bytes: Some(0),
            used_bytes: 0,
            unmeasured_accounts: 0,
            limits: limits_info(domain_limits(directory, &domain).await?),
            suspension: (domain_suspension(directory, &domain).await?).map(suspension_info),
            domain: domain.clone(),
        };
        let mut reads: Vec<ShardTask<'_, u64>> = Vec::new();
        let mut records = directory.list(meta_list::accounts(Some(domain)));
        while let Some(record) = records.next_record().await? {
            usage.accounts += 1;
            let both = (usage.allocated_bytes).zip(defaults.limit(&record).storage_bytes);
            usage.allocated_bytes = both.and_then(|(sum, quota)| sum.checked_add(quota));
            if !record.home.is_here() {
                continue;
            }
            if reads.len() == MEASURED_ACCOUNTS_MAX {
                usage.unmeasured_accounts += 1;
                continue;
            }
            let account = record.id;
            let read = async move {
                let used = self.mailstore.quota(account).await?;
                Ok(used.map_or(0, |used| used.storage_bytes))
            };
            reads.push((record.shard, Box::pin(read)));
        }
        for result in run_on_shards(reads, USAGE_TIMEOUT).await {
            match result {
                Ok(bytes) => usage.used_bytes += bytes,
                Err(_) => usage.unmeasured_accounts += 1,
            }
        }
        Ok(usage)
    }
}

fn limits_info(limits: DomainLimits) -> DomainLimitsInfo {
    DomainLimitsInfo { accounts: limits.accounts, storage_bytes: limits.storage_bytes }
}

fn suspension_info(suspension: DomainSuspension) -> SuspensionInfo {
    SuspensionInfo { since: suspension.since.rfc3339(), reason: suspension.reason }
}
