//! Status of the cold tier, for administrators and for the metrics.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use mailrook_admin_api::{ColdShardStatus, ColdStatus, Finding, Severity, Subsystem};
use mailrook_admin_host::{AdminError, ColdHost};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_config::Config;
use mailrook_store_api::{AccountDirectory as _, DirectoryCalls as _, meta::meta_query};
use mailrook_tiering::TierReport;
use mailrook_types::{Domain, ShardId, Timestamp};
use tokio::time::{Instant, timeout_at};

use super::{
    ColdService, NodeTierReport, peers::ColdRequest, probe, record::TierRecord, tier::tier_config,
};

/// Time for all reads of the directory, which leaves a scrape within its timeout.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for which a failed read is a problem. The probe reports an outage that lasts.
const READ_FAILURE_MS: i64 = 15_000;

/// Maximum number of accounts that are named for lost packs.
const ACCOUNTS_MAX: usize = 1_000;

impl ColdService {
    /// Returns the problem of this node's own access to the tier, from memory.
    pub fn problem(&self, host: &Domain) -> Option<Finding> {
        let report = self.tier().report();
        let is_recent = |at: Timestamp| Timestamp::now().0 - at.0 < READ_FAILURE_MS;
        let read = report.last_read_failure.filter(|(at, _)| is_recent(*at));
        let found = match (report.to, report.access_failure, read) {
            (None, ..) if report.shards.is_empty() => return None,
            (None, ..) => "Attachments are in the cold tier, but cold.to is not set.".to_owned(),
            (_, Some(cause), _) => format!("The cold tier is unreachable: {cause}."),
            (_, _, read) => format!("A read from the cold tier has failed: {}.", read?.1),
        };
        let advice = "Old attachments cannot be read; other mail is not affected. Check cold.to in \
                      `mailrook config show`, and its mount or its S3 service and credentials.";
        let finding = Finding::new(Severity::Warning, "node", host, found);
        Some(finding.with_advice(advice).in_subsystem(Subsystem::Cold))
    }

    /// Adds metrics, if the tier is configured.
    pub fn add_metrics(&self, page: &mut MetricsPage) {
        let report = self.tier().report();
        if report.to.is_none() {
            return;
        }
        let bytes = report.shards.values().map(|shard| shard.cold_bytes).sum::<u64>();
        let lost = report.shards.values().map(|shard| shard.lost_packs).sum::<u64>();
        let (gauge, counter) = (MetricKind::Gauge, MetricKind::Counter);
        let (requests, failures) = (report.read_requests, report.read_failures);
        page.one(gauge, "cold_bytes", "Cold bytes of the shards that this node leads.", bytes);
        page.one(gauge, "cold_lost_packs", "Lost packs of the shards that this node leads.", lost);
        page.one(counter, "cold_read_requests_total", "Read requests to the cold tier.", requests);
        page.one(counter, "cold_read_bytes_total", "Cold bytes requested.", report.read_bytes);
        page.one(counter, "cold_read_failures_total", "Failed reads of cold mail.", failures);
    }

    async fn collect_status(&self) -> ColdStatus {
        let tier = &self.tier();
        let (own, others) = (tier.report(), (tier.other_members)());
        let others = join_all(others.into_iter().map(|(node, name)| async move {
            Some((name, tier.ask::<NodeTierReport>(node, ColdRequest::Report).await.ok()?))
        }));
        let deadline = Instant::now() + DIRECTORY_TIMEOUT;
        let (reports, record, all_shards) = futures::join!(
            others,
            timeout_at(deadline, TierRecord::read(tier.directory(), tier.backups.cluster)),
            timeout_at(deadline, tier.directory().read(meta_query::shards())),
        );
        let mut status = ColdStatus {
            after_seconds: tier.config.after.0.as_secs(),
            read_requests: own.read_requests,
            read_bytes: own.read_bytes,
            read_failures: own.read_failures,
            ..ColdStatus::default()
        };
        let mut shards = BTreeMap::new();
        let own = (tier.backups.name.clone(), own);
        for (node, mut report) in [own].into_iter().chain(reports.into_iter().flatten()) {
            let outage =
                report.access_failure.map(|why| format!("{node} cannot reach the tier: {why}"));
            for shard in report.shards.values_mut() {
                shard.failure = shard.failure.take().map(|why| format!("{why} (on {node})"));
                shard.waiting = outage.clone().or(shard.waiting.take());
            }
            status.to = status.to.or(report.to);
            status.unknown_directories.extend(report.unknown_directories);
            shards.extend(report.shards);
        }
        if let (Ok(Ok(record)), Ok(Ok(all))) = (record, all_shards) {
            status.is_recalling = record.is_recalling;
            status.is_new = status.to.as_ref().is_some_and(|to| !record.initialised.contains(to));
            let mut all = all.into_iter().filter(|(shard, _)| *shard != ShardId::META);
            status.is_complete =
                all.all(|(id, _)| is_current(shards.get(&id), record.is_recalling));
        }
        let lost = shards.values().flat_map(|report| &report.lost);
        let accounts = BTreeSet::from_iter(lost.flat_map(|pack| pack.accounts.iter().copied()));
        let directory = tier.directory().cached_directory();
        for id in accounts.into_iter().take(ACCOUNTS_MAX) {
            let found = timeout_at(deadline, directory.account_by_id(id)).await;
            let account = found.ok().and_then(Result::ok).flatten();
            status.lost_accounts.push(account.map_or(id.to_string(), |it| it.address.to_string()));
        }
        for (ShardId(shard), report) in shards {
            let TierReport { local_bytes, cold_bytes, packs, waiting, failure, .. } = report;
            status.local_bytes += local_bytes;
            status.cold_bytes += cold_bytes;
            status.packs += packs;
            status.pack_bytes += report.pack_bytes;
            status.lost_packs += report.lost_packs;
            status.unknown_packs += report.unknown_packs;
            let shard = ColdShardStatus { shard, local_bytes, cold_bytes, packs, waiting, failure };
            status.shards.push(shard);
        }
        status
    }
}

impl ColdHost for ColdService {
    fn status(&self) -> BoxFuture<'_, ColdStatus> {
        Box::pin(self.collect_status())
    }

    fn check_access(&self, config: &Config, dry_run: bool) -> BoxFuture<'_, Result<(), String>> {
        let (tier, config) = (self.tier(), tier_config(config));
        Box::pin(async move { probe::try_settings(&tier, config, dry_run).await })
    }

    fn recall(&self, is_recalling: bool) -> BoxFuture<'_, Result<(), AdminError>> {
        let tier = self.tier();
        Box::pin(async move {
            let change = |record: &mut TierRecord| record.is_recalling = is_recalling;
            Ok(TierRecord::update(tier.directory(), tier.backups.cluster, change).await?)
        })
    }
}

/// A leader that has not yet seen the recall may still move parts, so its report does not count.
fn is_current(report: Option<&TierReport>, is_recalling: bool) -> bool {
    report.is_some_and(|report| report.has_totals && (report.is_recalling || !is_recalling))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_are_complete_only_with_a_current_report_of_each_shard() {
        assert!(!is_current(None, false));
        for (has_totals, has_seen_recall, is_recalling, expected) in [
            (true, false, false, true),
            (true, true, true, true),
            (true, false, true, false),
            (false, false, false, false),
        ] {
            let report =
                TierReport { has_totals, is_recalling: has_seen_recall, ..TierReport::default() };
            assert_eq!(is_current(Some(&report), is_recalling), expected);
        }
    }
}
