//! Background work: removes expired data, and completes what another node left unfinished.

use std::{convert::Infallible, fmt::Display, sync::Arc, time::Duration};

use mailrook_admin_server::{
    AUTO_REBALANCE_TICK, AutoRebalancer, QUOTA_SWEEP_TICK, QuotaSweeper, RequestHandler,
};
use mailrook_admin_server::{DKIM_ROTATION_TICK, REPORT_COLLECTION_TICK};
use mailrook_cluster::RaftRole;
use mailrook_jmap_submission::complete_interrupted_undos;
use mailrook_net::ShutdownSignal;
use mailrook_store_api::meta::LEVEL_READ_LEASES;
use mailrook_store_client::StoreClient;
use mailrook_types::ShardId;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::RunningServer;

/// Interval between checks for unfinished work. A check costs one read of the directory.
const EVERY: Duration = Duration::from_secs(60);
/// Retry delay after a failure. A new leader or free disk space is usually available within
/// seconds.
const RETRY: Duration = Duration::from_secs(5);
/// Interval between checks for interrupted undo-send requests of JMAP submissions. A check reads
/// each shard once.
const UNDO_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// Interval at which expired rules are deleted. They stop matching on expiry, even before they are
/// deleted.
const RULE_EXPIRY_TICK: Duration = Duration::from_secs(10 * 60);

/// Time after which a task that keeps failing is logged as an error, which `status` reports.
const FAILING_MAX: Duration = Duration::from_secs(15 * 60);

/// Consecutive failures of one background task.
#[derive(Default)]
struct Failures {
    since: Option<Instant>,
}

impl Failures {
    /// Records the result of an attempt, and logs a failure.
    fn record<T>(&mut self, task: &str, result: Result<T, impl Display>) -> Option<T> {
        match result {
            Ok(value) => {
                self.since = None;
                return Some(value);
            }
            Err(why) if self.since.get_or_insert_with(Instant::now).elapsed() >= FAILING_MAX => {
                error!(%why, "{task} keeps failing");
                self.since = None;
            }
            Err(why) => warn!(%why, "{task} failed, and will be retried"),
        }
        None
    }
}

/// Runs the background work until the server stops.
pub(super) async fn run(
    running: Arc<RunningServer>,
    client: StoreClient,
    admin: RequestHandler,
    mut shutdown: ShutdownSignal,
) {
    tokio::select! {
        () = shutdown.wait_for_request() => {}
        _ = remove_mail_of_removed(&client) => {}
        _ = sweep(&running, &client) => {}
        _ = complete_undos(&running, &client) => {}
        _ = rebalance(&running, &admin) => {}
        _ = repeat_on_leader(&running, "removing expired rules", RULE_EXPIRY_TICK, || Box::pin(admin.remove_expired_rules())) => {}
        _ = repeat_on_leader(&running, "reading received reports", REPORT_COLLECTION_TICK, || Box::pin(admin.collect_reports())) => {}
        _ = repeat_on_leader(&running, "DKIM key rotation", DKIM_ROTATION_TICK, || Box::pin(admin.rotate_dkim_keys())) => {}
        _ = sweep_quotas(&running, &admin) => {}
    }
}

/// Rebalances accounts automatically while this node leads the meta group of a cluster.
async fn rebalance(running: &RunningServer, admin: &RequestHandler) -> Infallible {
    let (mut rebalancer, mut failures) = (AutoRebalancer::default(), Failures::default());
    loop {
        sleep(AUTO_REBALANCE_TICK).await;
        let is_clustered =
            (running.store.read().as_ref()).is_some_and(|store| store.others.is_some());
        if is_clustered && leads_meta_group(running) {
            failures.record("automatic rebalancing", rebalancer.tick(admin).await);
        } else {
            (rebalancer, failures) = Default::default();
        }
    }
}

/// Checks quotas and expires mail while this node leads the meta group.
async fn sweep_quotas(running: &RunningServer, admin: &RequestHandler) -> Infallible {
    let (mut sweeper, mut failures) = (QuotaSweeper::default(), Failures::default());
    loop {
        sleep(QUOTA_SWEEP_TICK).await;
        if !leads_meta_group(running) {
            (sweeper, failures) = Default::default();
        } else if let Some(result) = sweeper.tick(admin, mailrook_types::Timestamp::now()).await {
            failures.record("checking quotas and expiring mail", result);
        }
    }
}

/// Runs `job` at an interval while this node leads the meta group.
async fn repeat_on_leader<E: Display, F: Future<Output = Result<(), E>>>(
    running: &RunningServer,
    task: &str,
    interval: Duration,
    job: impl Fn() -> F,
) -> Infallible {
    let mut failures = Failures::default();
    loop {
        sleep(interval).await;
        if leads_meta_group(running) {
            failures.record(task, job().await);
        } else {
            failures = Failures::default();
        }
    }
}

fn leads_meta_group(running: &RunningServer) -> bool {
    let store = running.store.read().clone();
    let meta = store.and_then(|store| store.node.group(ShardId::META));
    meta.is_some_and(|meta| meta.status().role == RaftRole::Leader)
}

/// Completes JMAP undo-send requests whose node has failed. Only one node does this, because a
/// check reads every shard.
async fn complete_undos(running: &RunningServer, client: &StoreClient) -> Infallible {
    let mut failures = Failures::default();
    loop {
        sleep(UNDO_CHECK_INTERVAL).await;
        // Below this level the leader may run a release that does not complete undos.
        if leads_meta_group(running) || !client.has_reached(LEVEL_READ_LEASES) {
            let completed = complete_interrupted_undos(client, client).await;
            failures.record("completing interrupted undo-send requests", completed);
        } else {
            failures = Failures::default();
        }
    }
}

/// Removes expired data from shards that receive no commands; if disk space is low, also removes
/// data that would expire within the hour.
async fn sweep(running: &RunningServer, client: &StoreClient) -> Infallible {
    let (mut bodies, mut expiry) = (Failures::default(), Failures::default());
    loop {
        sleep(EVERY).await;
        if running.node_status().is_some_and(|node| node.disk_full) {
            bodies.record(
                "freeing the space of deleted mail",
                client.free_disk_space().await,
            );
        }
        expiry.record("removing expired data", client.remove_expired().await);
    }
}

/// Deletes the mail of accounts whose removal was interrupted: at startup, and again whenever such
/// mail may remain.
async fn remove_mail_of_removed(client: &StoreClient) -> Infallible {
    let mut failures = Failures::default();
    loop {
        let result = client.complete_removals().await;
        let Some(accounts) = failures.record("deleting the mail of removed accounts", result)
        else {
            sleep(RETRY).await;
            continue;
        };
        if accounts > 0 {
            info!(accounts, "completed the removal of accounts");
        }
        tokio::select! {
            () = client.wait_for_incomplete_removal() => {}
            () = sleep(EVERY) => {}
        }
    }
}
