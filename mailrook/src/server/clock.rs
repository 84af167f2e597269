//! Time keeping: the process's notion of the current time, clock problems, and recovery from a
//! clock that ran ahead.

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::Finding;
use mailrook_admin_host::AdminError;
use mailrook_cluster::{CLOCK_JUMP_MIN, ClockStatus, EARLIEST_PLAUSIBLE_MS, NodeStatus, RaftRole};
use mailrook_health::clock_problems;
use mailrook_store_api::{StoreError, shard::ShardCommand};
use mailrook_store_client::ShardClient;
use mailrook_supervisor::Supervisor;
use mailrook_types::{Domain, ShardId, Timestamp};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::{RunningServer, store::StoreServices};

/// Interval between readings of the node's clock. [`Timestamp::now`] follows the monotonic clock in between.
const READ_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between comparisons of the Raft logs' time with the clock.
const COMPARE_INTERVAL: Duration = Duration::from_secs(20);

/// Time for which a Raft log's timestamps must stay ahead of the clock before they are rewound.
/// This gives NTP time to correct a machine that booted with a date in the past.
const REWIND_AFTER: Duration = Duration::from_secs(300);

/// Idle time after which a node writes a Raft log entry, so that the next start can check the clock
/// against a recent timestamp.
const IDLE_MAX: Duration = Duration::from_secs(3600);

/// Starts the jobs that maintain the process time and rewind Raft logs that are ahead.
pub(super) fn start(jobs: &mut Supervisor, running: &Arc<RunningServer>) {
    jobs.spawn("clock", Arc::clone(running), |running| Box::pin(keep_time(running)));
    jobs.spawn("clock-rewind", Arc::clone(running), |running| Box::pin(rewind_when_ahead(running)));
    jobs.spawn("idle-timestamp", Arc::clone(running), |running| {
        Box::pin(record_time_when_idle(running))
    });
}

/// Passes the node's clock state to [`Timestamp`], which provides the process's current time.
pub(super) fn publish(store: &StoreServices) -> ClockStatus {
    // Without a majority that agrees, each node uses its own clock.
    if let Some(cluster) = &store.cluster
        && most_clocks_agree(store) == Some(false)
    {
        store.node.note_peer_clock(cluster.admission.lowest_clock_offset_ms());
    }
    let clock = store.node.clock_status();
    Timestamp::set_unconfirmed_jump(clock.unconfirmed_jump);
    // Otherwise, pings from other nodes set the time together with the matching correction.
    if most_clocks_agree(store).is_none() {
        Timestamp::set_cluster_time(Some(Timestamp(clock.now_ms)));
    }
    clock
}

/// Resets the log time of Raft logs that are ahead of the clock, and returns the number of logs
/// that were ahead.
pub(super) async fn rewind(running: &RunningServer) -> Result<u32, AdminError> {
    let stopping = || AdminError::Unavailable("the server is stopping".to_owned());
    let store = open_store(running).ok_or_else(stopping)?;
    let now = Timestamp::now();
    if now.0 < EARLIEST_PLAUSIBLE_MS {
        let text = format!(
            "the system clock shows {}, which cannot be correct: set the clock first",
            now.rfc3339()
        );
        return Err(AdminError::Refused(text));
    }
    let logs = match store.client.rewind_time().await {
        Err(StoreError::Unacceptable(why)) => return Err(AdminError::Refused(why)),
        other => other?,
    };
    if logs > 0 {
        info!(logs, "rewound the time of the Raft logs to the system clock");
    }
    Ok(logs)
}

/// Problems of this node's clock.
pub(super) fn problems(running: &RunningServer, host: &Domain, node: &NodeStatus) -> Vec<Finding> {
    let clock = open_store(running).map(|store| {
        let mut clock = store.node.clock_status();
        let cluster = store.cluster.as_ref();
        if cluster.is_some_and(|cluster| cluster.admission.is_time_confirmed(CLOCK_JUMP_MIN)) {
            clock.unconfirmed_jump = Duration::ZERO;
        }
        clock
    });
    let log_time = node.groups.iter().map(|group| group.log_time_ms).max();
    let lead = Timestamp(log_time.unwrap_or(0)).saturating_since(Timestamp::now());
    clock_problems(host, &clock.unwrap_or_default(), lead)
}

async fn keep_time(running: &RunningServer) {
    let mut before = ClockStatus::default();
    loop {
        if let Some(clock) = open_store(running).map(|store| publish(&store)) {
            if before.ignored_jump.is_zero() && !clock.ignored_jump.is_zero() {
                let seconds = clock.ignored_jump.as_secs();
                warn!(
                    seconds,
                    "the system clock has jumped ahead; ignoring the jump unless it persists"
                );
            }
            if before.unconfirmed_jump.is_zero() && !clock.unconfirmed_jump.is_zero() {
                let seconds = clock.unconfirmed_jump.as_secs();
                warn!(
                    seconds,
                    "the clock is far ahead of the server's last known time; check the date"
                );
            }
            before = clock;
        }
        sleep(READ_INTERVAL).await;
    }
}

async fn rewind_when_ahead(running: &RunningServer) {
    let mut ahead_since = None;
    loop {
        sleep(COMPARE_INTERVAL).await;
        if !open_store(running).is_some_and(|store| leads_a_log_that_is_ahead(&store)) {
            ahead_since = None;
        } else if ahead_since.get_or_insert_with(Instant::now).elapsed() >= REWIND_AFTER {
            ahead_since = None;
            if let Err(error) = rewind(running).await {
                warn!(%error, "cannot rewind the time of the Raft logs; retrying");
            }
        }
    }
}

async fn record_time_when_idle(running: &RunningServer) {
    loop {
        sleep(IDLE_MAX).await;
        let Some(store) = open_store(running) else {
            continue;
        };
        let log_times: Vec<(ShardId, Timestamp)> = (store.node.groups())
            .map(|group| (group.shard(), Timestamp(group.status().log_time_ms)))
            .collect();
        if let Some(shard) = shard_to_tick(&log_times, Timestamp::now())
            && let Err(error) = store.client.shard_command(shard, ShardCommand::Tick).await
        {
            debug!(%error, "cannot record the time in an idle Raft log; retrying");
        }
    }
}

/// Chooses a shard in which to write a timestamp entry, if all of the node's Raft logs are idle.
fn shard_to_tick(log_times: &[(ShardId, Timestamp)], now: Timestamp) -> Option<ShardId> {
    let newest = log_times.iter().map(|(_, time)| *time).max()?;
    let mut shards = log_times.iter().map(|(shard, _)| *shard);
    let first = shards.find(|shard| *shard != ShardId::META)?;
    (now.saturating_since(newest) >= IDLE_MAX).then_some(first)
}

/// True if this node leads a Raft group whose log timestamps are ahead of the clock. Always false
/// unless a majority of clocks agree, because successive leaders would move the time back and
/// forth.
fn leads_a_log_that_is_ahead(store: &StoreServices) -> bool {
    let now = Timestamp::now();
    most_clocks_agree(store).unwrap_or(true)
        && store.node.groups().map(|group| group.status()).any(|group| {
            group.role == RaftRole::Leader
                && Timestamp(group.log_time_ms).saturating_since(now) > CLOCK_JUMP_MIN
        })
}

/// Returns whether a majority of clocks agree; `None` if no other node has reported its time.
fn most_clocks_agree(store: &StoreServices) -> Option<bool> {
    store.cluster.as_ref()?.admission.most_clocks_agree(CLOCK_JUMP_MIN)
}

fn open_store(running: &RunningServer) -> Option<Arc<StoreServices>> {
    running.store.read().clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_idle_node_records_the_time() {
        let log_times = [(ShardId::META, Timestamp(5)), (ShardId(3), Timestamp(0))];
        let after = |ms| shard_to_tick(&log_times, Timestamp(ms).saturating_add(IDLE_MAX));
        assert_eq!((after(4), after(5)), (None, Some(ShardId(3))));
    }
}
