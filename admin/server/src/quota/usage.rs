//! Usage of many accounts at once, and repair of the limits that their shards enforce.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use futures::{StreamExt, future::BoxFuture, stream};
use mailrook_admin_api::{AccountUsage, AccountWithUsage, QuotaReply};
use mailrook_directory::display_name::DisplayName;
use mailrook_directory::domain_controls::is_suspended;
use mailrook_limits::quota::{QuotaDefaults, effective_limit};
use mailrook_store_api::{
    meta::AccountRecord,
    shard::{AccountAdminOperation, AccountOperation, CommandRefusal, QuotaLimit, QuotaUsage},
};
use mailrook_types::{AccountId, Address, Domain, ShardId};
use tokio::time::timeout;

use super::{
    ATTEMPTS_MAX, CONCURRENCY, contended, defaults::effective_quota, kept_use::may_have_kept_mail,
};
use crate::{
    account_names::named_account_info,
    listing::AddressRange,
    request_handler::{AdminError, RequestHandler},
};

/// Accounts per page.
pub(crate) const PAGE_ACCOUNTS: u32 = 500;

/// Timeout for reading one account's usage: longer than a failover, shorter than the store's
/// deadline.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of timeouts after which a shard's other accounts on the page are not tried. A single
/// timeout may be due to the account, which may be moving.
const SHARD_TIMEOUTS_MAX: usize = 3;

/// Page of the directory's accounts.
pub(super) struct AccountPage {
    pub(super) records: Vec<AccountRecord>,
    /// Default quotas that apply to the accounts on this page.
    pub(super) defaults: QuotaDefaults,
    /// Last address, if more accounts follow.
    pub(super) next: Option<Address>,
}

impl RequestHandler {
    /// Lists a page of accounts with their usage. With `repairs`, also corrects their limits.
    pub(super) async fn usage_page(
        &self,
        range: AddressRange,
        repairs: bool,
    ) -> Result<QuotaReply, AdminError> {
        let page = self.quota_page(range).await?;
        let listing = self.with_usage(&page.records, &page.defaults, repairs);
        let (accounts, next) = (listing.await?, page.next);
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
        let mut reads: Vec<ShardTask<'_, Option<QuotaUsage>>> = Vec::new();
        for record in records {
            let (account, limit) = (record.id, defaults.limit(record));
            let read = async move {
                if repairs_retention {
                    self.follow_retention(record).await?;
                }
                match repairs {
                    true => self.enforce_quota(account, limit).await,
                    false => Ok(self.mailstore.quota(account).await?),
                }
            };
            reads.push((record.shard, Box::pin(read)));
        }
        let results = run_on_shards(reads, LIST_TIMEOUT).await;
        let (mut suspended, mut rows) = (BTreeMap::new(), Vec::new());
        for (record, result) in records.iter().zip(results) {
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

    pub(super) async fn quota_page(&self, range: AddressRange) -> Result<AccountPage, AdminError> {
        let records = range.accounts(&*self.directory, PAGE_ACCOUNTS).await?;
        let mut next = records.last().map(|last| last.address.clone());
        let after = next.clone();
        let rest = AddressRange { after, ..range };
        if next.is_some() && rest.accounts(&*self.directory, 1).await?.is_empty() {
            next = None;
        }
        let domains = records.iter().map(|of| of.address.domain.clone()).collect();
        Ok(AccountPage {
            defaults: QuotaDefaults::read(&*self.directory, domains).await?,
            records,
            next,
        })
    }

    pub(crate) async fn account_records(
        &self,
        domain: Option<Domain>,
        after: Option<Address>,
        limit: u32,
    ) -> Result<Vec<AccountRecord>, AdminError> {
        let range = AddressRange { domain, after, ..AddressRange::default() };
        range.accounts(&*self.directory, limit).await
    }

    /// Returns an account's usage, and corrects its shard's limits unless they are as `expected`.
    /// The directory is read again after each write, so the last writer leaves the current limits.
    pub(super) async fn enforce_quota(
        &self,
        account: AccountId,
        expected: QuotaLimit,
    ) -> Result<Option<QuotaUsage>, AdminError> {
        let mut usage = match self.mailstore.quota(account).await? {
            Some(usage) if usage.limit != expected => usage,
            other => return Ok(other),
        };
        for _ in 0..ATTEMPTS_MAX {
            let Some(record) = self.directory.account_by_id(account).await? else {
                return Ok(None);
            };
            let limit = effective_limit(&*self.directory, &record).await?;
            if limit == usage.limit {
                return Ok(Some(usage));
            }
            let change = AccountOperation::Account(AccountAdminOperation::SetQuota(limit));
            let mut sequence = self.mailstore.open_operation_sequence().await?;
            let outcome = (self.mailstore).execute_operation(&mut sequence, account, change);
            match outcome.await? {
                Ok(_) => usage.limit = limit,
                Err(CommandRefusal::NoSuchAccount) => return Ok(None),
                Err(refusal) => return Err(AdminError::Refused(refusal.to_string())),
            }
        }
        Err(contended())
    }
}

/// Work for one account, with the shard that it waits for.
pub(crate) type ShardTask<'a, T> = (ShardId, BoxFuture<'a, Result<T, AdminError>>);

/// Runs tasks concurrently, and returns their results in order. An unreachable shard costs about
/// one timeout, however many tasks it has.
pub(crate) async fn run_on_shards<T: Send>(
    tasks: Vec<ShardTask<'_, T>>,
    each_max: Duration,
) -> Vec<Result<T, AdminError>> {
    let silent = |shard| AdminError::Unavailable(format!("shard {shard} does not answer"));
    let mut timeouts: BTreeMap<ShardId, usize> = BTreeMap::new();
    let mut results = BTreeMap::new();
    let mut waiting = tasks.into_iter().enumerate();
    let mut running = stream::FuturesUnordered::new();
    loop {
        while running.len() < CONCURRENCY
            && let Some((at, (shard, task))) = waiting.next()
        {
            if timeouts.get(&shard).copied().unwrap_or(0) >= SHARD_TIMEOUTS_MAX {
                results.insert(at, Err(silent(shard)));
            } else {
                running.push(async move { (at, shard, timeout(each_max, task).await) });
            }
        }
        let Some((at, shard, result)) = running.next().await else {
            return results.into_values().collect();
        };
        *timeouts.entry(shard).or_default() += usize::from(result.is_err());
        results.insert(at, result.unwrap_or_else(|_| Err(silent(shard))));
    }
}

/// Returns the usage in percent of the tighter quota limit, rounded down; `None` without limits.
pub(super) fn used_percent(usage: &QuotaUsage) -> Option<u64> {
    let storage = percent(usage.storage_bytes, usage.limit.storage_bytes);
    storage.max(percent(usage.messages, usage.limit.messages))
}

pub(super) fn percent(used: u64, limit: Option<u64>) -> Option<u64> {
    Some(used.saturating_mul(100).checked_div(limit?).unwrap_or(100))
}

fn listed(
    record: &AccountRecord,
    name: Option<&DisplayName>,
    defaults: &QuotaDefaults,
    result: Result<Option<QuotaUsage>, AdminError>,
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

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_shard_costs_one_timeout_and_fails_only_its_accounts() {
        let task = |number: u32| -> ShardTask<'static, u32> {
            let work = async move {
                if number % 4 == 1 {
                    pending::<()>().await;
                }
                sleep(Duration::from_millis(50)).await;
                Ok(number)
            };
            (ShardId(number % 4), Box::pin(work))
        };
        let started = Instant::now();
        let results = run_on_shards((0..500).map(task).collect(), LIST_TIMEOUT).await;
        assert!(started.elapsed() < LIST_TIMEOUT * 2);
        let found: Vec<_> = results.into_iter().map(Result::ok).collect();
        let expected: Vec<_> = (0..500).map(|n| (n % 4 != 1).then_some(n)).collect();
        assert_eq!(found, expected);
    }
}
