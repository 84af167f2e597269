//! Housekeeping jobs, which remove expired data and complete what another node left unfinished.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::AdminRequest;
use mailrook_admin_cluster::UPGRADE_TICK;
use mailrook_admin_host::AdminError;
use mailrook_admin_server::{
    AUTO_REBALANCE_TICK, AutoRebalancer, DKIM_ROTATION_TICK, NODE_ADDRESSES_TICK, RequestHandler,
    ServerHost,
};
use mailrook_cluster::{RaftRole, simulation::run_blocking};
use mailrook_control::{Reconciler, UnreconciledAccounts};
use mailrook_health::forgotten_quarantine;
use mailrook_jmap_submission::complete_interrupted_undos;
use mailrook_quota_sweep::{QUOTA_SWEEP_TICK, QuotaSweeper};
use mailrook_reports::received::REPORT_COLLECTION_TICK;
use mailrook_sender::{
    HOLD_REVIEW_TICK, HeldMailSweep, QUARANTINE_TICK, UNDELIVERABLE_EXPIRY_TICK,
    is_expiry_announced, measure_quarantine,
};
use mailrook_sieve_store::{FORWARDING_SWEEP_TICK, SUBSCRIPTION_SWEEP_TICK};
use mailrook_store_api::{StoreError, StoreFuture};
use mailrook_store_client::StoreClient;
use mailrook_supervisor::{Schedule, Supervisor, record_result};
use mailrook_types::{Address, ShardId, Timestamp, millis};
use tokio::time::sleep;
use tracing::{error, info};

use super::{RunningServer, load_metrics::purge_backlog, scheduled_mail::ScheduledMailboxes};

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

/// Interval between checks whether the former replica count can return.
const REPLICA_COUNT_TICK: Duration = Duration::from_secs(5);

/// Interval between checks for expunged mail that an idle shard has yet to purge. Its owner cannot
/// restore it until then.
const PURGE_TICK: Duration = Duration::from_secs(1);

/// Interval between checks for a recovery. It is short, because an account's older copy is served
/// until then.
const RECONCILE_TICK: Duration = Duration::from_secs(1);

const ACCOUNT_REMOVAL: &str = "account-removal";

/// Context of the periodic jobs.
#[derive(Clone)]
struct Site {
    running: Arc<RunningServer>,
    client: StoreClient,
    admin: RequestHandler,
}

/// Starts the housekeeping jobs.
pub(super) fn start(
    jobs: &mut Supervisor,
    running: &Arc<RunningServer>,
    client: &StoreClient,
    admin: &RequestHandler,
) {
    let site = || Site { running: running.clone(), client: client.clone(), admin: admin.clone() };
    let on_leader = |interval| {
        let running = Arc::clone(running);
        Schedule::every(interval).only_if(move || leads_meta_group(&running))
    };
    jobs.spawn(ACCOUNT_REMOVAL, client.clone(), |client| Box::pin(complete_removals(client)));
    jobs.spawn_periodic("data-expiry", Schedule::every(EVERY), site(), |it| {
        Box::pin(remove_expired(&it.running, &it.client))
    });
    jobs.spawn_periodic("purge", purge_schedule(running), client.clone(), |client| {
        Box::pin(async move { client.remove_expired_if_idle().await.map(drop) })
    });
    jobs.spawn_periodic("table-index", Schedule::every(EVERY), client.clone(), |client| {
        Box::pin(async move { client.index_tables().await.map(drop) })
    });
    jobs.spawn_periodic("quarantine-check", Schedule::every(EVERY), site(), |it| {
        Box::pin(check_quarantine(&it.running))
    });
    jobs.spawn_periodic("undo-send", on_leader(UNDO_CHECK_INTERVAL), client.clone(), |client| {
        complete_interrupted_undos(client, client)
    });
    let mailboxes = ScheduledMailboxes(client.clone());
    jobs.spawn_periodic("scheduled-mail", on_leader(UNDO_CHECK_INTERVAL), mailboxes, |it| {
        Box::pin(it.sweep())
    });
    jobs.spawn_periodic("staged-accounts", on_leader(EVERY), client.clone(), |client| {
        Box::pin(mailrook_recovery_state::prune_staged(client))
    });
    jobs.spawn_stateful("reconcile", on_leader(RECONCILE_TICK), site(), |it, left| {
        Box::pin(async move { Some(reconcile(&it.client, &it.admin, left).await) })
    });
    jobs.spawn_periodic("rule-expiry", on_leader(RULE_EXPIRY_TICK), site(), |it| {
        it.admin.remove_expired_rules()
    });
    let schedule = on_leader(UNDELIVERABLE_EXPIRY_TICK);
    jobs.spawn_periodic("undeliverable-expiry", schedule, site(), |it| Box::pin(it.expire_held()));
    jobs.spawn_periodic("quarantine-limit", on_leader(QUARANTINE_TICK), site(), |it| {
        let bytes_max = it.running.config.read().outgoing.quarantine_size_max.0;
        measure_quarantine(&it.client, &it.client, bytes_max)
    });
    jobs.spawn_periodic("hold-review", on_leader(HOLD_REVIEW_TICK), site(), |it| {
        Box::pin(async { it.held_mail().review(&it.running.reporter(), confirmed_now()).await })
    });
    jobs.spawn_periodic("report-collection", on_leader(REPORT_COLLECTION_TICK), site(), |it| {
        Box::pin(async { it.admin.report_reader().collect_reports().await })
    });
    jobs.spawn_periodic("dkim-rotation", on_leader(DKIM_ROTATION_TICK), site(), |it| {
        it.admin.rotate_dkim_keys()
    });
    jobs.spawn_periodic("forwarding-binding", on_leader(FORWARDING_SWEEP_TICK), site(), |it| {
        it.admin.sieve.bind_forwardings(&it.client)
    });
    jobs.spawn_periodic("node-addresses", Schedule::every(NODE_ADDRESSES_TICK), site(), |it| {
        it.admin.publish_site_addresses()
    });
    let schedule = on_leader(SUBSCRIPTION_SWEEP_TICK);
    jobs.spawn_stateful("subscription-binding", schedule, site(), |it, is_done| {
        Box::pin(bind_subscriptions(&it.admin, is_done))
    });
    jobs.spawn_stateful("quota-sweep", on_leader(QUOTA_SWEEP_TICK), site(), |it, sweeper| {
        QuotaSweeper::tick(sweeper, it.admin.quota_services(), Timestamp::now())
    });
    jobs.spawn_stateful("feature-level", on_leader(UPGRADE_TICK), site(), |it, timer| {
        Box::pin(async move { Some(it.running.upgrade()?.tick(timer).await) })
    });
    if (running.store.read().as_ref()).is_some_and(|store| store.cluster.is_some()) {
        jobs.spawn_periodic("replica-count", on_leader(REPLICA_COUNT_TICK), site(), |it| {
            Box::pin(it.admin.restore_replica_count())
        });
        jobs.spawn_stateful(
            "auto-rebalance",
            on_leader(AUTO_REBALANCE_TICK),
            site(),
            |it, state| Box::pin(async move { Some(AutoRebalancer::tick(state, &it.admin).await) }),
        );
    }
}

impl Site {
    async fn expire_held(&self) -> Result<(), StoreError> {
        let now = confirmed_now();
        // At time zero no mail is old, so only the size limit applies.
        let is_announced = is_expiry_announced(&self.client, now).await?;
        self.held_mail().run(if is_announced { now } else { Timestamp(0) }).await
    }

    fn held_mail(&self) -> HeldMailSweep {
        HeldMailSweep {
            queue: Arc::new(self.client.clone()),
            directory: Arc::new(self.client.clone()),
            tracer: self.running.tracer.clone(),
            bytes_max: self.running.config.read().outgoing.undeliverable_size_max.0,
        }
    }
}

/// Sweeps until it has succeeded once.
async fn bind_subscriptions(
    admin: &RequestHandler,
    is_done: &mut bool,
) -> Option<Result<(), AdminError>> {
    if *is_done {
        return None;
    }
    let result = admin.name_sweep().run().await.map_err(AdminError::from);
    *is_done = result.is_ok();
    if !*is_done {
        sleep(RETRY).await;
    }
    unless_unavailable(result)
}

/// Hides a failure that `status` already reports as an unavailable shard.
fn unless_unavailable(result: Result<(), AdminError>) -> Option<Result<(), AdminError>> {
    (!matches!(result, Err(AdminError::Unavailable(_)))).then_some(result)
}

/// Reconciles the groups after a recovery.
async fn reconcile(
    client: &StoreClient,
    admin: &RequestHandler,
    left: &mut UnreconciledAccounts,
) -> Result<(), StoreError> {
    let remove = move |address: Address| -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let request =
                AdminRequest::AccountRemove { address: address.clone(), alias_to: Vec::new() };
            match admin.handle(request).await {
                Err(AdminError::Unavailable(cause)) => return Err(StoreError::Unavailable(cause)),
                Err(AdminError::Internal(cause)) => return Err(StoreError::Internal(cause)),
                // The cause is left out, because only the site role may learn of a legal hold.
                Err(_) => error!(
                    "a recovery has left the account {address} without its mail, and its removal \
                     was refused: restore it, or run `mailrook account remove {address}` to see why"
                ),
                Ok(_) => {}
            }
            Ok(())
        })
    };
    let (directory, shards) = (Arc::new(client.clone()), Arc::new(client.clone()));
    Reconciler { directory, shards, mailstore: client, remove: &remove }.run(left).await
}

async fn check_quarantine(running: &RunningServer) -> std::io::Result<()> {
    let host = running.config.read().hostname.clone();
    let store_dir = running.config.read().store_dir();
    let found =
        run_blocking(move || forgotten_quarantine(&host, &store_dir, Timestamp::now())).await?;
    *running.quarantine_reminder.write() = found;
    Ok(())
}

fn leads_meta_group(running: &RunningServer) -> bool {
    let store = running.store.read().clone();
    let meta = store.and_then(|store| store.node.group(ShardId::META));
    meta.is_some_and(|meta| meta.status().role == RaftRole::Leader)
}

/// Schedule for continuing the purges of the shards that this node leads.
fn purge_schedule(running: &Arc<RunningServer>) -> Schedule {
    let running = Arc::clone(running);
    Schedule::every(PURGE_TICK).only_if(move || {
        let store = running.store.read().clone();
        store.iter().flat_map(|store| store.node.groups()).any(|group| {
            group.status().role == RaftRole::Leader && purge_backlog(&*group).unwrap_or(0) > 0
        })
    })
}

/// Removes expired data from shards that receive no commands; if disk space is low, also removes
/// data that would expire within the hour.
async fn remove_expired(running: &RunningServer, client: &StoreClient) -> Result<(), StoreError> {
    let is_disk_full = running.node_status().is_some_and(|node| node.disk_full);
    let freed = match is_disk_full {
        true => client.free_disk_space().await.map(drop),
        false => Ok(()),
    };
    client.remove_expired().await.and(freed)
}

/// Returns the time without a recent jump of the clock, which must not expire mail.
fn confirmed_now() -> Timestamp {
    Timestamp(Timestamp::now().0 - millis(Timestamp::unconfirmed_jump()))
}

/// Deletes the mail of accounts whose removal was interrupted: at startup, and again whenever such
/// mail may remain.
async fn complete_removals(client: &StoreClient) {
    loop {
        let Some(accounts) = record_result(ACCOUNT_REMOVAL, client.complete_removals().await)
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

#[cfg(test)]
mod tests {
    use super::{AdminError, unless_unavailable};

    #[test]
    fn refused_sweep_is_a_failure_of_its_job() {
        let refused = unless_unavailable(Err(AdminError::Refused("too large".to_owned())));
        assert!(matches!(refused, Some(Err(_))));
        assert!(unless_unavailable(Err(AdminError::Unavailable("no leader".to_owned()))).is_none());
    }
}
