//! Usage of many accounts at once, and repair of the limits that their shards enforce.

use std::collections::{BTreeMap, btree_map::Entry};

use mailrook_admin_api::{AccountUsage, AccountWithUsage, QuotaReply};
use mailrook_directory::{
    display_name::DisplayName,
    domain_controls::is_suspended,
    sweep::{READ_TIMEOUT, SweepError, visit_accounts},
};
use mailrook_limits::quota::QuotaDefaults;
use mailrook_quota_sweep::{may_have_kept_mail, used_percent};
use mailrook_store_api::{meta::AccountRecord, shard::QuotaUsage};

use super::defaults::effective_quota;
use crate::{
    account_names::named_account_info,
    listing::AddressRange,
    request_handler::{AdminError, RequestHandler},
};

/// Accounts per page.
pub(crate) const PAGE_ACCOUNTS: u32 = 500;

impl RequestHandler {
    /// Lists a page of accounts with their usage. With `repairs`, also corrects their limits.
    pub(super) async fn usage_page(
        &self,
        range: AddressRange,
        repairs: bool,
    ) -> Result<QuotaReply, AdminError> {
        let records = range.accounts(&*self.directory, PAGE_ACCOUNTS).await?;
        let mut next = records.last().map(|last| last.address.clone());
        let rest = AddressRange { after: next.clone(), ..range };
        if next.is_some() && rest.accounts(&*self.directory, 1).await?.is_empty() {
            next = None;
        }
        let domains = records.iter().map(|of| of.address.domain.clone()).collect();
        let defaults = QuotaDefaults::read(&*self.directory, domains).await?;
        let accounts = self.with_usage(&records, &defaults, repairs).await?;
        Ok(QuotaReply::Usage { accounts, next })
    }

    /// Describes accounts with their names and usage. With `repairs`, also corrects their limits.
    pub(crate) async fn with_usage(
        &self,
        records: &[AccountRecord],
        defaults: &QuotaDefaults,
        repairs: bool,
    ) -> Result<Vec<AccountWithUsage>, AdminError> {
        let names = self.display_names.get(&*self.directory).await?;
        let repairs_retention = repairs && may_have_kept_mail(&*self.directory).await?;
        let services = self.quota_services();
        let reads = visit_accounts(records, READ_TIMEOUT, |record| async move {
            if repairs_retention {
                services.follow_retention(record).await?;
            }
            match repairs {
                true => services.enforce_quota(record.id, defaults.limit(record)).await,
                false => Ok(self.mailstore.quota(record.id).await?),
            }
        });
        let (mut suspended, mut rows) = (BTreeMap::new(), Vec::new());
        for (record, result) in records.iter().zip(reads.await) {
            let domain = &record.address.domain;
            if let Entry::Vacant(entry) = suspended.entry(domain) {
                entry.insert(is_suspended(&*self.directory, domain).await?);
            }
            let mut row = listed(record, names.of(record.id), defaults, result);
            row.account.domain_suspended = suspended[domain];
            row.account.team = self.is_team_mailbox(record).await?;
            rows.push(row);
        }
        Ok(rows)
    }
}

fn listed(
    record: &AccountRecord,
    name: Option<&DisplayName>,
    defaults: &QuotaDefaults,
    result: Result<Option<QuotaUsage>, SweepError>,
) -> AccountWithUsage {
    let mut account = named_account_info(record, name);
    account.effective_quota = Some(effective_quota(defaults, record));
    let usage_error = result.as_ref().err().map(ToString::to_string);
    let usage = result.ok().flatten().filter(|_| record.home.is_here());
    let limit = defaults.limit(record);
    AccountWithUsage {
        account,
        usage: usage.map(|usage| AccountUsage {
            bytes: usage.storage_bytes,
            messages: usage.messages,
            kept_bytes: None,
        }),
        used_percent: usage.and_then(|usage| used_percent(&QuotaUsage { limit, ..usage })),
        usage_error,
    }
}
