//! Paced sweep over all accounts: expires mail, repairs limits, sends warnings, and counts full
//! mailboxes.
//!
//! The meta group's leader visits one page of accounts per tick, so the load does not depend on
//! the size of the site. The position is kept in a cluster-wide table, where the next leader finds it.
//! Every step is idempotent, so two nodes may sweep at once.

use std::time::Duration;

use futures::future::BoxFuture;
use mailrook_admin_api::{Finding, RESTORE_STAGING_PREFIX, Severity};
use mailrook_policies::PolicyCache;
use mailrook_shared_state::{Codec, Table, table_ids::QUOTA_SWEEP};
use mailrook_store_api::{
    SharedTables,
    meta::{AccountRecord, PolicyKind},
    shard::QuotaLimit,
};
use mailrook_types::{Address, Domain, Feature, SpecialUse, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    autoexpunge::{Autoexpunge, ExpiryRules},
    expiry_clock::ExpiryClock,
    usage::{ShardTask, run_on_shards, used_percent},
    warnings::NEARLY_FULL_PERCENT,
};
use crate::{
    listing::AddressRange,
    request_handler::{AdminError, RequestHandler},
};

/// Interval at which to call [`QuotaSweeper::tick`]: at most 100 accounts per second are visited.
pub const QUOTA_SWEEP_TICK: Duration = Duration::from_secs(5);

/// Pause between two passes over all accounts, unless a setting changes.
const PASS_PAUSE: Duration = Duration::from_secs(60);
/// Pause between two passes that also expire mail.
const EXPIRY_PAUSE: Duration = Duration::from_secs(3_600);
/// Timeout for processing one account.
const VISIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for reading the quota summary, which must not delay a metrics scrape.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(1);

/// Usage at which an account counts as full. Mail that does not fit is deferred, so few accounts
/// ever reach 100%.
const FULL_PERCENT: u64 = 99;
/// Maximum number of accounts that the summary names.
const NAMED_MAX: usize = 5;

const KEY: &[u8] = b"sweep";
const RECORD: Table<SweepRecord> = Table::new(QUOTA_SWEEP, Codec::JSON);

/// State of the sweep on the leader of the meta group.
pub struct QuotaSweeper {
    rules: PolicyCache<Autoexpunge, ExpiryRules>,
    /// Versions of the default quotas and of the autoexpunge settings.
    versions: (Option<Vec<u8>>, Option<Vec<u8>>),
    /// End of the last pass, unless another is in progress or due.
    idle_since: Option<Timestamp>,
    /// End of the last pass that expired mail without a failure.
    expired_at: Option<Timestamp>,
}

/// Accounts that are short of space, as of the last complete pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaSummary {
    /// Number of accounts that use at least 99% of their quota.
    pub full: u64,
    /// Number of other accounts that use at least 95%.
    pub nearly_full: u64,
    /// Fullest of the full and nearly full accounts, with their usage in percent.
    fullest: Vec<(u64, Address)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct SweepRecord {
    summary: QuotaSummary,
    unfinished: Option<Pass>,
}

/// Progress of one pass over all accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Pass {
    after: Option<Address>,
    expires_mail: bool,
    summary: QuotaSummary,
    failed_accounts: u64,
    first_failure: Option<String>,
}

/// Work to do for one account.
struct Visit<'a> {
    record: &'a AccountRecord,
    /// Quota limits that the account's shard should enforce; `None` if the account cannot have any.
    limit: Option<QuotaLimit>,
    ages: Vec<(SpecialUse, Duration)>,
    clock: Option<&'a ExpiryClock>,
    now: Timestamp,
}

/// Result for one account: quota usage in percent, and the first error of its independent steps.
type Visited = (Option<u64>, Result<(), AdminError>);

impl Default for QuotaSweeper {
    fn default() -> QuotaSweeper {
        QuotaSweeper {
            rules: PolicyCache::new(ExpiryRules::new),
            versions: (None, None),
            idle_since: None,
            expired_at: None,
        }
    }
}

impl QuotaSweeper {
    /// Visits the next page of accounts, if one is due. Returns the result of a pass when it ends,
    /// and any error that keeps the sweep from advancing.
    pub fn tick<'a>(
        &'a mut self,
        admin: &'a RequestHandler,
        now: Timestamp,
    ) -> BoxFuture<'a, Option<Result<(), AdminError>>> {
        Box::pin(async move {
            let pass = match self.advance(admin, now).await {
                Ok(finished) => finished?,
                Err(error) => return Some(Err(error)),
            };
            self.idle_since = Some(now);
            let Some(first) = pass.first_failure else {
                if pass.expires_mail {
                    self.expired_at = Some(now);
                }
                return Some(Ok(()));
            };
            Some(Err(AdminError::Unavailable(match pass.failed_accounts {
                1 => first,
                count => format!("{first} ({count} accounts failed)"),
            })))
        })
    }

    /// Visits the next page of accounts. Returns the completed pass if that page was the last.
    async fn advance(
        &mut self,
        admin: &RequestHandler,
        now: Timestamp,
    ) -> Result<Option<Pass>, AdminError> {
        if !self.is_due(admin, now).await? {
            return Ok(None);
        }
        let before = RECORD.get(&*admin.tables, KEY).await?.unwrap_or_default();
        let mut pass = before.unfinished.clone().unwrap_or_else(|| Pass {
            expires_mail: (self.expired_at).is_none_or(|at| now.distance(at) >= EXPIRY_PAUSE),
            ..Pass::default()
        });
        self.visit_page(admin, &mut pass, now).await?;
        let is_finished = pass.after.is_none();
        let mut record = before.clone();
        record.unfinished = (!is_finished).then(|| pass.clone());
        if is_finished {
            record.summary = pass.summary.clone();
        }
        if record != before {
            RECORD.put(KEY, &record, None).apply(&*admin.tables).await?;
        }
        Ok(is_finished.then_some(pass))
    }

    async fn is_due(&mut self, admin: &RequestHandler, now: Timestamp) -> Result<bool, AdminError> {
        if !admin.mailstore.has_feature(Feature::Policies).await? {
            return Ok(false);
        }
        let version = |kind: PolicyKind| admin.directory.setting(&kind.version_setting());
        let versions = futures::try_join!(
            version(PolicyKind::DEFAULT_QUOTA),
            version(PolicyKind::AUTOEXPUNGE)
        )?;
        if versions != self.versions {
            (self.versions, self.idle_since, self.expired_at) = (versions, None, None);
        }
        self.idle_since = self.idle_since.filter(|at| now.distance(*at) < PASS_PAUSE);
        Ok(self.idle_since.is_none())
    }

    async fn visit_page(
        &self,
        admin: &RequestHandler,
        pass: &mut Pass,
        now: Timestamp,
    ) -> Result<(), AdminError> {
        // In this order: rules from before a rename would miss the accounts under the new name.
        let range = AddressRange { after: pass.after.clone(), ..AddressRange::default() };
        let page = admin.quota_page(range).await?;
        let rules = self.rules.get(&*admin.directory).await?;
        let clock = match rules.is_empty() {
            true => ExpiryClock::stop(&*admin.tables).await.map(|()| None)?,
            false => Some(ExpiryClock::advance(&*admin.tables, now).await?),
        };
        // A shard may still enforce a default that has been removed.
        let ever_had_defaults = self.versions.0.is_some();
        let mut tasks: Vec<ShardTask<'_, Visited>> = Vec::new();
        for record in &page.records {
            let has_own = record.quota_storage_bytes.is_some() || record.quota_messages.is_some();
            let visit = Visit {
                record,
                limit: (has_own || ever_had_defaults).then(|| page.defaults.limit(record)),
                ages: rules.ages(record),
                clock: clock.as_ref().filter(|_| pass.expires_mail),
                now,
            };
            tasks.push((record.shard, Box::pin(visit.run(admin))));
        }
        let results = run_on_shards(tasks, VISIT_TIMEOUT).await;
        for (record, result) in page.records.iter().zip(results) {
            let (percent, result) = result.unwrap_or_else(|error| (None, Err(error)));
            pass.summary.count(&record.address, percent.unwrap_or(0));
            if let Err(error) = result {
                pass.failed_accounts += 1;
                (pass.first_failure).get_or_insert_with(|| format!("{}: {error}", record.address));
            }
        }
        pass.after = page.next;
        Ok(())
    }
}

impl Visit<'_> {
    async fn run(self, admin: &RequestHandler) -> Result<Visited, AdminError> {
        let record = self.record;
        let is_staged = (record.address.local.as_str()).starts_with(RESTORE_STAGING_PREFIX);
        let is_served = record.home.is_here() && !is_staged;
        // Expiry comes first, as it may make a warning unnecessary.
        let expired = match self.clock {
            Some(clock) if is_served => {
                admin.expire_mail(record, &self.ages, clock, self.now).await
            }
            _ => Ok(()),
        };
        let usage = match self.limit {
            Some(limit) => admin.enforce_quota(record.id, limit).await?,
            None => None,
        };
        let Some(usage) = usage.filter(|_| is_served) else {
            return Ok((None, expired));
        };
        let warned = admin.warn_of_quota(record, &usage, self.now).await;
        Ok((used_percent(&usage), expired.and(warned)))
    }
}

impl QuotaSummary {
    fn count(&mut self, user: &Address, percent: u64) {
        match percent {
            FULL_PERCENT.. => self.full += 1,
            NEARLY_FULL_PERCENT.. => self.nearly_full += 1,
            _ => return,
        }
        let at = self.fullest.partition_point(|(other, _)| *other >= percent);
        self.fullest.insert(at, (percent, user.clone()));
        self.fullest.truncate(NAMED_MAX);
    }

    /// Returns advice for `doctor`, if any account is short of space.
    pub(crate) fn finding(&self, host: &Domain) -> Option<Finding> {
        let named: Vec<String> =
            (self.fullest.iter()).map(|(percent, user)| format!("{user} ({percent}%)")).collect();
        let named = named.join(", ");
        let found = match self.full + self.nearly_full {
            0 => return None,
            1 => format!("1 account is full or nearly full: {named}."),
            count => format!("{count} accounts are full or nearly full; the fullest are {named}."),
        };
        let advice = "Mail that does not fit is deferred. See `mailrook account list --fullest`, \
                      and raise a quota with `mailrook quota set`.";
        Some(Finding::new(Severity::Advice, "quota", host, found).with_advice(advice))
    }
}

/// Reads the result of the last pass; `None` if the store does not answer, which other checks
/// report.
pub fn quota_summary(tables: &dyn SharedTables) -> BoxFuture<'_, Option<QuotaSummary>> {
    Box::pin(async move {
        let read = timeout(SUMMARY_TIMEOUT, RECORD.get(tables, KEY)).await;
        Some(read.ok()?.ok()?.unwrap_or_default().summary)
    })
}
