//! Automatic rebalancing: the leader of the meta group plans account moves about once an hour, and requests them a
//! few at a time. It first adds the shards that the cluster needs.
//!
//! The plan is kept only in memory, and cluster health is checked before each batch. A failure,
//! disabling rebalancing or a leader change therefore discards the plan, leaving at most one batch
//! to finish.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use mailrook_admin_api::{
    AUTO_REBALANCE_BYTES_PER_SECOND, AutoRebalanceStatus, ClusterNodeStatus, ClusterStatus,
    ServerStatus, Subsystem,
};
use mailrook_placement::{AccountUsage, AutoBalancer, PlannedAccountMove};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, StoreError,
    meta::{AccountRecord, MOVES_PER_COMMAND_MAX, MetaCommand, SETTING_MOVES_PAUSED, meta_query},
};
use mailrook_types::{AccountId, Feature, ShardId};
use tokio::time::Instant;

use super::{
    account_pins::{PlacedBy, RECORDS_AT_ONCE},
    auto_shards::{shards_wanted, stored_auto_shards},
    request_handler::{AdminError, RequestHandler},
};

/// Interval at which to call [`AutoRebalancer::tick`].
pub const AUTO_REBALANCE_TICK: Duration = Duration::from_secs(5);

/// Setting with the rate limit in bytes per second, in decimal; 0 turns automatic rebalancing off.
/// Persisted; must not change.
const SETTING_RATE: &str = "auto-rebalance-rate";
/// Setting that describes the last activity, so that `status` can show it on any node. Persisted;
/// must not change.
const SETTING_ACTIVITY: &str = "auto-rebalance-activity";

/// Interval between plans, and the lifetime of a plan. Planning reads the size of every account.
const PLAN_INTERVAL: Duration = Duration::from_secs(50 * 60);

/// Time for which the cluster must have been healthy, unless `heal_after` is shorter: longer than the pause between
/// two nodes of a rolling restart.
const HEALTHY_FOR: Duration = Duration::from_secs(10 * 60);

/// Maximum number of accounts per batch.
const BATCH_ACCOUNTS_MAX: usize = 8;

/// Divisor that limits a batch of moves to a fraction of any node's free disk space. The Raft log
/// and the database may each hold a copy, which still keeps a disk that is not nearly full (1.5
/// times its reserve) above its reserve.
const FREE_SPACE_PARTS: u64 = 10;

/// State of automatic rebalancing on the leader of the meta group.
#[derive(Default)]
pub struct AutoRebalancer {
    balancer: AutoBalancer,
    /// Planned moves that have not been requested yet, each with the account's size in bytes.
    plan: VecDeque<(PlannedAccountMove, u64)>,
    planned_at: Option<Instant>,
    has_failed_to_plan: bool,
    healthy_since: Option<Instant>,
    /// Time and size of the last batch, from which the rate limit derives the delay before the
    /// next.
    last_batch: Option<(Instant, u64)>,
}

impl AutoRebalancer {
    /// Runs the next step if automatic rebalancing is enabled and a step is due.
    ///
    /// # Errors
    /// The directory or a shard is unreachable. The next call retries.
    pub fn tick<'a>(
        &'a mut self,
        admin: &'a RequestHandler,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let Some(known) = fetch_auto_rebalance(&*admin.directory).await? else {
                *self = AutoRebalancer::default();
                return Ok(());
            };
            if !self.is_due(known.bytes_per_second) {
                return Ok(());
            }
            let status = admin.host.cached_status().await;
            let result = self.step(admin, &status, known.bytes_per_second).await;
            let activity = match &result {
                Ok(activity) => activity.clone(),
                Err(error) => format!("failed, will retry: {error}"),
            };
            if activity != known.activity {
                let (name, value) = (SETTING_ACTIVITY.to_owned(), Some(activity.into_bytes()));
                admin.change(MetaCommand::PutSetting { name, value }).await?;
            }
            result.map(drop)
        })
    }

    fn is_due(&self, bytes_per_second: u64) -> bool {
        let is_paid_for = self.last_batch.is_none_or(|(at, bytes)| {
            at.elapsed() >= Duration::from_secs(bytes.div_ceil(bytes_per_second))
        });
        is_paid_for && (!self.plan.is_empty() || self.is_plan_due())
    }

    fn is_plan_due(&self) -> bool {
        self.planned_at.is_none_or(|at| at.elapsed() >= PLAN_INTERVAL)
    }

    /// Computes a plan if one is due, and requests the next batch. Returns a description of the
    /// activity.
    pub(super) async fn step(
        &mut self,
        admin: &RequestHandler,
        status: &ServerStatus,
        bytes_per_second: u64,
    ) -> Result<String, AdminError> {
        let cluster = match healthy_cluster(status) {
            Ok(cluster) => cluster,
            Err(obstacle) => {
                (self.healthy_since, self.planned_at) = (None, None);
                self.plan.clear();
                return Ok(format!("waiting because {obstacle}"));
            }
        };
        let healthy_for = self.healthy_since.get_or_insert_with(Instant::now).elapsed();
        if healthy_for < HEALTHY_FOR.min(Duration::from_millis(cluster.heal_after_ms)) {
            return Ok("checking that the cluster stays healthy".to_owned());
        }
        if admin.directory.setting(SETTING_MOVES_PAUSED).await?.is_some() {
            return Ok("waiting because moves are paused".to_owned());
        }
        if admin.moves_pending().await? {
            return Ok("waiting for pending moves to finish".to_owned());
        }
        let room = room_bytes(cluster);
        if self.is_plan_due() {
            let adds_shards = cluster.auto_rebalance.as_ref().is_some_and(|auto| auto.adds_shards);
            if let Some(to) = shards_wanted(cluster).filter(|_| adds_shards) {
                admin.change(MetaCommand::AddShards { to }).await?;
                tracing::info!(to, "rebalancing: adding shards");
                self.healthy_since = None;
                return Ok(format!("growing to {to} shards"));
            }
            let started = Instant::now();
            let planned = self.make_plan(admin, room).await;
            let failed_before = std::mem::replace(&mut self.has_failed_to_plan, planned.is_err());
            if let Err(error) = planned {
                self.healthy_since = None;
                if failed_before {
                    // `status` reports logged errors as problems.
                    tracing::error!(%error, "automatic rebalancing repeatedly failed to compute a plan");
                }
                return Err(error);
            }
            if !self.plan.is_empty() && started.elapsed() >= AUTO_REBALANCE_TICK {
                // Planning may take minutes, so the next step checks cluster health again.
                return Ok(format!("planned {} moves", self.plan.len()));
            }
        }
        let wanted = bytes_per_second.saturating_mul(AUTO_REBALANCE_TICK.as_secs());
        self.request_batch(admin, wanted, room).await?;
        if self.plan.is_empty() {
            // Cluster health is not tracked until the next plan is due.
            self.healthy_since = None;
            return Ok("nothing more to move until the next check, in an hour".to_owned());
        }
        Ok(format!("moving accounts, {} to go", self.plan.len()))
    }

    async fn make_plan(&mut self, admin: &RequestHandler, room: u64) -> Result<(), AdminError> {
        // Planning is costly, so a failure is not retried before the next plan is due.
        self.planned_at = Some(Instant::now());
        self.plan.clear();
        let counted = admin.host.sessions().loads().await;
        let complete = counted.unreached.is_empty().then_some(&counted);
        let weighed = admin.weigh_all(complete).await?;
        let (shards, mut accounts) = (weighed.shards, weighed.accounts);
        self.balancer.smooth_loads(&mut accounts);
        if !self.balancer.has_work(&shards, &accounts) {
            return Ok(());
        }
        let fixed = fixed_accounts(admin, accounts.clone(), room).await?;
        let bytes: BTreeMap<AccountId, u64> =
            (accounts.iter()).map(|account| (account.account, account.bytes)).collect();
        let mut balancer = std::mem::take(&mut self.balancer);
        let planning = tokio::task::spawn_blocking(move || {
            let planned = balancer.plan(&shards, &accounts, &fixed, MOVES_PER_COMMAND_MAX);
            (balancer, planned)
        });
        let (balancer, planned) =
            planning.await.map_err(|error| AdminError::Internal(error.to_string()))?;
        self.balancer = balancer;
        self.plan.extend(planned.into_iter().filter_map(|planned| {
            let bytes = *bytes.get(&planned.account)?;
            Some((planned, bytes))
        }));
        Ok(())
    }

    /// Requests a batch of account moves totalling about `wanted` bytes, and at most `room` bytes.
    async fn request_batch(
        &mut self,
        admin: &RequestHandler,
        wanted: u64,
        room: u64,
    ) -> Result<(), AdminError> {
        let mut batch_bytes = 0;
        for _ in 0..BATCH_ACCOUNTS_MAX {
            let Some((planned, bytes)) = self.plan.pop_front() else {
                break;
            };
            if batch_bytes > 0 && batch_bytes + bytes > wanted.min(room) {
                self.plan.push_front((planned, bytes));
                break;
            }
            let Some(record) = still_movable(admin, planned.account, planned.from).await? else {
                continue;
            };
            let usage = admin.mailstore.quota(record.id).await?.unwrap_or_default();
            if batch_bytes + usage.storage_bytes > room {
                continue;
            }
            batch_bytes += usage.storage_bytes;
            self.last_batch = Some((Instant::now(), batch_bytes));
            tracing::info!(user = %record.address, to = %planned.to, reason = planned.reason, "rebalancing: moving an account");
            admin.place(vec![record], planned.to, PlacedBy::AutoRebalance).await?;
        }
        Ok(())
    }
}

/// Reads the state of automatic rebalancing; `None` if it is off.
///
/// # Errors
/// The directory cannot be reached.
pub async fn fetch_auto_rebalance(
    directory: &dyn AccountDirectory,
) -> Result<Option<AutoRebalanceStatus>, StoreError> {
    let (settings, rate, adds_shards, activity) = futures::try_join!(
        directory.read(meta_query::cluster_settings()),
        stored_rate(directory),
        stored_auto_shards(directory),
        directory.text_setting(SETTING_ACTIVITY),
    )?;
    let is_default = settings.feature_level >= Feature::CommonDefaults.level();
    let rate = rate.or(is_default.then_some(AUTO_REBALANCE_BYTES_PER_SECOND));
    Ok(rate.filter(|rate| *rate > 0).map(|bytes_per_second| AutoRebalanceStatus {
        bytes_per_second,
        adds_shards: adds_shards.unwrap_or(is_default),
        activity: activity.unwrap_or_else(|| "starting".to_owned()),
    }))
}

/// Reads the rate limit; `None` if nobody has chosen one.
pub(super) async fn stored_rate(
    directory: &dyn AccountDirectory,
) -> Result<Option<u64>, StoreError> {
    Ok(directory.text_setting(SETTING_RATE).await?.and_then(|rate| rate.parse().ok()))
}

/// Builds the directory commands that set the rate limit; 0 turns automatic rebalancing off.
pub(super) fn auto_rebalance_commands(bytes_per_second: u64) -> Vec<MetaCommand> {
    let put = |name: &str, value| MetaCommand::PutSetting { name: name.to_owned(), value };
    let mut commands = vec![put(SETTING_RATE, Some(bytes_per_second.to_string().into_bytes()))];
    commands.extend((bytes_per_second == 0).then(|| put(SETTING_ACTIVITY, None)));
    commands
}

/// Returns the cluster status if the cluster is healthy enough to move accounts, or else the reason
/// why not.
fn healthy_cluster(status: &ServerStatus) -> Result<&ClusterStatus, String> {
    let cluster = status.cluster.as_ref().ok_or("the cluster status is unavailable")?;
    let common_level = cluster.feature_level_possible.unwrap_or(cluster.feature_level);
    for node in cluster.nodes.iter().filter(|node| node.state != "removed") {
        let obstacle = if !node.reachable {
            "is unreachable"
        } else if node.disk_full {
            "has a full disk"
        } else if node.degraded.is_some() {
            "is degraded"
        } else if node.state == "draining" || node.client_drain.is_some() {
            "is drained"
        } else if node.feature_level_max > Some(common_level) {
            "is being upgraded"
        } else {
            continue;
        };
        return Err(format!("{} {obstacle}", node.name));
    }
    let is_changing = cluster.groups.iter().any(|group| {
        let has_spare_replica =
            group.voters.len() + group.learners.len() > usize::from(cluster.copies);
        group.leader.is_none() || group.changing || has_spare_replica
    });
    if is_changing || !cluster.under_replicated.is_empty() {
        return Err("replicas are missing or moving".to_owned());
    }
    let problems = mailrook_doctor::problems(status);
    match (problems.iter()).any(|problem| problem.subsystem == Some(Subsystem::Disk)) {
        true => Err("a disk is short of space or has another problem".to_owned()),
        false => Ok(cluster),
    }
}

/// Maximum bytes that one batch of moves may add to any node.
fn room_bytes(cluster: &ClusterStatus) -> u64 {
    let has_replicas = |node: &&ClusterNodeStatus| node.copies > 0;
    let nodes = cluster.nodes.iter().filter(has_replicas);
    let free = nodes.map(|node| node.disk_free_bytes.unwrap_or(0)).min();
    free.unwrap_or(0) / FREE_SPACE_PARTS
}

/// Accounts that must stay in place: pinned, recently moved, or larger than `room`.
async fn fixed_accounts(
    admin: &RequestHandler,
    accounts: Vec<AccountUsage>,
    room: u64,
) -> Result<BTreeSet<AccountId>, AdminError> {
    let checks = stream::iter(accounts).map(|usage: AccountUsage| async move {
        let may_move = usage.bytes <= room && admin.may_move_automatically(usage.account).await?;
        Ok::<_, AdminError>((!may_move).then_some(usage.account))
    });
    let fixed: Vec<Option<AccountId>> =
        checks.buffer_unordered(RECORDS_AT_ONCE).try_collect().await?;
    Ok(fixed.into_iter().flatten().collect())
}

/// Returns the account's record, unless the account was removed, moved or pinned after the plan was
/// computed.
async fn still_movable(
    admin: &RequestHandler,
    account: AccountId,
    from: ShardId,
) -> Result<Option<AccountRecord>, AdminError> {
    let record = admin.directory.account_by_id(account).await?;
    let record = record.filter(|record| record.shard == from);
    let may_move = admin.may_move_automatically(account).await?;
    Ok(record.filter(|_| may_move).map(|record| *record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_is_paid_for_before_the_next() {
        let rebalancer = AutoRebalancer {
            last_batch: Some((Instant::now(), 600_000_000)),
            ..AutoRebalancer::default()
        };
        tokio::time::advance(Duration::from_secs(299)).await;
        assert!(!rebalancer.is_due(2_000_000));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(rebalancer.is_due(2_000_000));
    }
}
