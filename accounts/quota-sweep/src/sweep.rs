//! Paced sweep over all accounts: expires mail, ends kept mail, repairs limits, sends warnings, and
//! counts full mailboxes.
//!
//! The meta group's leader visits one page of accounts per tick, so the load does not depend on
//! the size of the site. The position is kept in a cluster-wide table, where the next leader finds it.
//! Every step is idempotent, so two nodes may sweep at once.

use std::{collections::HashSet, sync::atomic::Ordering, time::Duration};

use futures::future::BoxFuture;
use mailrook_admin_types::{Finding, Severity};
use mailrook_directory::sweep::{ShardTask, SweepError, run_on_shards};
use mailrook_limits::quota::QuotaDefaults;
use mailrook_limits::retention::{
    Autoexpunge, LegalHold, RetentionPolicy, expiry_clock::ExpiryClock,
};
use mailrook_recovery_state::Permissions;
use mailrook_shared_state::policies::PolicyCache;
use mailrook_shared_state::{Codec, Table, table_ids::QUOTA_SWEEP};
use mailrook_store_api::{
    DirectoryCalls, SharedTables,
    meta::{PolicyKind, PolicySubject, meta_query},
    shard::RetentionState,
};
use mailrook_types::{Address, Domain, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    QuotaServices,
    autoexpunge::ExpiryRules,
    full_disks::{DiskRelief, FullDisks},
    kept_summary::KeptSummary,
    kept_use::may_have_kept_mail,
    visit::{PageConditions, Visit},
    warnings::NEARLY_FULL_PERCENT,
};

/// Interval at which to call [`QuotaSweeper::tick`]: at most 100 accounts per second are visited.
pub const QUOTA_SWEEP_TICK: Duration = Duration::from_secs(5);

/// Number of accounts that one tick visits.
const PAGE_ACCOUNTS: u32 = 500;
/// Pause between two passes over all accounts, unless a setting changes.
const PASS_PAUSE: Duration = Duration::from_secs(60);
/// Pause between two passes that also expire mail.
const EXPIRY_PAUSE: Duration = Duration::from_secs(3_600);
/// Timeout for checking one account.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for removing one account's mail, which suffices for millions of messages.
const CLEAN_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Timeout for reading the quota summary, which must not delay a metrics scrape.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(1);

/// Usage at which an account counts as full. Mail that does not fit is deferred, so few accounts
/// ever reach 100%.
const FULL_PERCENT: u64 = 99;
/// Maximum number of accounts that the summary names.
pub(crate) const NAMED_MAX: usize = 5;

const KEY: &[u8] = b"sweep";
const RECORD: Table<SweepRecord> = Table::new(QUOTA_SWEEP, Codec::JSON);

/// State of the sweep on the leader of the meta group.
pub struct QuotaSweeper {
    rules: PolicyCache<Autoexpunge, ExpiryRules>,
    legal_holds: PolicyCache<LegalHold, HashSet<PolicySubject>>,
    /// Versions of the default quotas, of the autoexpunge settings and of the legal holds.
    versions: [Option<Vec<u8>>; 3],
    /// End of the last pass, unless another is in progress or due.
    idle_since: Option<Timestamp>,
    /// End of the last pass that expired mail without a failure.
    expired_at: Option<Timestamp>,
    full_disks: Option<FullDisks>,
    disks_checked_at: Option<Timestamp>,
}

/// Accounts that are short of space, and kept mail, as of the last complete pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaSummary {
    /// Number of accounts that use at least 99% of their quota.
    pub full: u64,
    /// Number of other accounts that use at least 95%.
    pub nearly_full: u64,
    /// Fullest of the full and nearly full accounts, with their usage in percent.
    fullest: Vec<(u64, Address)>,
    /// Kept mail.
    pub kept: KeptSummary,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct SweepRecord {
    summary: QuotaSummary,
    unfinished: Option<Pass>,
    relief: DiskRelief,
}

/// Progress of one pass over all accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Pass {
    after: Option<Address>,
    expires_mail: bool,
    summary: QuotaSummary,
    /// Date of the oldest kept mail that could still make room on a full disk.
    oldest_kept: Option<Timestamp>,
    failed_accounts: u64,
    first_failure: Option<String>,
}

impl Default for QuotaSweeper {
    fn default() -> QuotaSweeper {
        QuotaSweeper {
            rules: PolicyCache::new(ExpiryRules::new),
            legal_holds: PolicyCache::new(|all| all.into_iter().map(|of| of.key.owner).collect()),
            versions: Default::default(),
            idle_since: None,
            expired_at: None,
            full_disks: None,
            disks_checked_at: None,
        }
    }
}

impl QuotaSweeper {
    /// Visits the next page of accounts, if one is due. Returns the result of a pass when it ends,
    /// and any error that keeps the sweep from advancing.
    pub fn tick<'a>(
        &'a mut self,
        services: QuotaServices<'a>,
        now: Timestamp,
    ) -> BoxFuture<'a, Option<Result<(), SweepError>>> {
        Box::pin(async move {
            let pass = match self.advance(services, now).await {
                Ok(finished) => finished?,
                Err(error) => return Some(Err(error)),
            };
            // Making room on a full disk takes several passes.
            self.idle_since = pass.oldest_kept.is_none().then_some(now);
            let Some(first) = pass.first_failure else {
                if pass.expires_mail {
                    self.expired_at = Some(now);
                }
                return Some(Ok(()));
            };
            Some(Err(SweepError::Unavailable(match pass.failed_accounts {
                1 => first,
                count => format!("{first} ({count} accounts failed)"),
            })))
        })
    }

    /// Visits the next page of accounts. Returns the completed pass if that page was the last.
    async fn advance(
        &mut self,
        services: QuotaServices<'_>,
        now: Timestamp,
    ) -> Result<Option<Pass>, SweepError> {
        if !self.is_due(services, now).await? {
            return Ok(None);
        }
        let before = RECORD.get(services.tables, KEY).await?.unwrap_or_default();
        let mut pass = before.unfinished.clone().unwrap_or_else(|| Pass {
            expires_mail: (self.expired_at).is_none_or(|at| now.distance(at) >= EXPIRY_PAUSE),
            ..Pass::default()
        });
        let mut record = before.clone();
        let kept = record.summary.kept.totals;
        match kept.messages > kept.held_messages {
            true => self.check_disks(services, now).await,
            false => (self.full_disks, self.disks_checked_at) = (None, None),
        }
        record.relief.observe(self.full_disks.as_ref(), now);
        self.visit_page(services, (&mut pass, &mut record.relief), now).await?;
        let is_finished = pass.after.is_none();
        record.unfinished = (!is_finished).then(|| pass.clone());
        if is_finished {
            record.summary = pass.summary.clone();
            record.relief.advance(pass.oldest_kept, now);
        }
        if record != before {
            RECORD.put(KEY, &record, None).apply(services.tables).await?;
        }
        Ok(is_finished.then_some(pass))
    }

    async fn is_due(
        &mut self,
        services: QuotaServices<'_>,
        now: Timestamp,
    ) -> Result<bool, SweepError> {
        let version = |kind: PolicyKind| services.directory.setting(&kind.version_setting());
        let (quotas, ages, legal_holds) = futures::try_join!(
            version(PolicyKind::DEFAULT_QUOTA),
            version(PolicyKind::AUTOEXPUNGE),
            version(PolicyKind::LEGAL_HOLD)
        )?;
        let versions = [quotas, ages, legal_holds];
        if versions != self.versions {
            (self.versions, self.idle_since, self.expired_at) = (versions, None, None);
        }
        self.idle_since = self.idle_since.filter(|at| now.distance(*at) < PASS_PAUSE);
        Ok(self.idle_since.is_none())
    }

    /// Looks for full disks, at most once between two passes.
    async fn check_disks(&mut self, services: QuotaServices<'_>, now: Timestamp) {
        if self.disks_checked_at.is_none_or(|at| now.distance(at) >= PASS_PAUSE) {
            self.full_disks = services.host.full_disks().await;
            self.disks_checked_at = Some(now);
        }
    }

    async fn visit_page(
        &self,
        services: QuotaServices<'_>,
        (pass, relief): (&mut Pass, &mut DiskRelief),
        now: Timestamp,
    ) -> Result<(), SweepError> {
        // In this order: rules from before a rename would miss the accounts under the new name.
        let accounts =
            |after, limit| services.directory.read(meta_query::accounts(None, after, limit));
        let records = accounts(pass.after.clone(), PAGE_ACCOUNTS).await?;
        let mut next = records.last().map(|last| last.address.clone());
        if next.is_some() && accounts(next.clone(), 1).await?.is_empty() {
            next = None;
        }
        let domains = records.iter().map(|of| of.address.domain.clone()).collect();
        let defaults = QuotaDefaults::read(services.directory, domains).await?;
        let rules = self.rules.get(services.directory).await?;
        let legal_holds = self.legal_holds.get(services.directory).await?;
        let built_in = Autoexpunge::built_in(services.directory).await?;
        let may_have_kept_mail =
            rules.keeps_deleted() || may_have_kept_mail(services.directory).await?;
        let clock = match rules.is_empty() && !may_have_kept_mail {
            true => ExpiryClock::stop(services.tables).await.map(|()| None)?,
            false => Some(ExpiryClock::advance(services.tables, now).await?),
        };
        // The other history may have legal holds.
        let awaits_merge = !Permissions::read(services.directory).await?.delete;
        pass.expires_mail &= !awaits_merge;
        let conditions = PageConditions {
            now,
            clock,
            expires_mail: pass.expires_mail,
            may_have_kept_mail,
            full_disks: self.full_disks.clone(),
            ration_bytes: relief.ration_bytes.into(),
            disk_cutoff: relief.cutoff,
        };
        // A shard may still enforce a default that has been removed.
        let ever_had_defaults = self.versions[0].is_some();
        let mut visits = Vec::new();
        for record in &records {
            let has_own = record.quota_storage_bytes.is_some() || record.quota_messages.is_some();
            let has_legal_hold =
                RetentionPolicy::owners(record).iter().any(|owner| legal_holds.contains(owner));
            visits.push(Visit {
                services,
                page: &conditions,
                record,
                limit: (has_own || ever_had_defaults).then(|| defaults.limit(record)),
                policy: RetentionPolicy { ages: rules.ages(record).or(built_in), has_legal_hold },
                used_percent: None,
                kept: RetentionState::default(),
                oldest: None,
                expiring: Vec::new(),
            });
        }
        let results = run_visits(&mut visits, !awaits_merge).await;
        for (visit, result) in visits.iter().zip(results) {
            pass.count(visit, result);
        }
        relief.ration_bytes = conditions.ration_bytes.load(Ordering::Relaxed);
        pass.after = next;
        Ok(())
    }
}

/// Checks all accounts, and then `cleans` them. The short timeout of the checks reveals a silent shard,
/// whose accounts then have nothing to clean.
async fn run_visits(visits: &mut [Visit<'_>], cleans: bool) -> Vec<Result<(), SweepError>> {
    let mut checks: Vec<ShardTask<'_, ()>> = Vec::new();
    for visit in &mut *visits {
        checks.push((visit.record.shard, Box::pin(visit.check())));
    }
    let checked = run_on_shards(checks, CHECK_TIMEOUT).await;
    if !cleans {
        return checked;
    }
    let mut cleanings: Vec<ShardTask<'_, ()>> = Vec::new();
    for visit in visits {
        cleanings.push((visit.record.shard, Box::pin(visit.clean())));
    }
    let cleaned = run_on_shards(cleanings, CLEAN_TIMEOUT).await;
    checked.into_iter().zip(cleaned).map(|(checked, cleaned)| checked.and(cleaned)).collect()
}

impl Pass {
    fn count(&mut self, visit: &Visit<'_>, result: Result<(), SweepError>) {
        let user = &visit.record.address;
        self.summary.count(user, visit.used_percent.unwrap_or(0));
        self.summary.kept.count(user, &visit.kept);
        self.oldest_kept = self.oldest_kept.into_iter().chain(visit.oldest).min();
        if let Err(error) = result {
            self.failed_accounts += 1;
            self.first_failure.get_or_insert_with(|| format!("{user}: {error}"));
        }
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
    pub fn finding(&self, host: &Domain) -> Option<Finding> {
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
