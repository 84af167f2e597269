//! Queue runner settings and limits, with their rationale.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use mailrook_config::OutgoingConfig;
use mailrook_recovery_state::CloneMark;
use mailrook_store_api::shard::QueuedEnvelope;
use mailrook_types::{Domain, Timestamp, millis};

use crate::{
    DsnGenerator, DsnSigner, QueueJournal, RetrySchedule, ReturnPaths, SenderPolicies,
    TrafficShaper,
};

/// Duration of the lease on claimed delivery jobs, in Raft log time. Including the store's takeover
/// delay, the jobs of a dead runner resume within five seconds, and one lost renewal is harmless.
pub(crate) const LEASE_DURATION: Duration = Duration::from_millis(1500);

/// Interval between lease renewals: three per lease duration.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_millis(400);

/// Time for which a lease is trusted after its last renewal was sent. The store reassigns the jobs
/// only after a takeover delay of two seconds of Raft log time. That clock runs at most one eighth
/// faster than the local one, so the delay lasts at least 1.78 local seconds.
pub(crate) const LEASE_TRUST_DURATION: Duration = Duration::from_millis(1200);

const _: () = assert!(
    LEASE_TRUST_DURATION.as_millis() * 9 / 8
        < mailrook_store_api::shard::limits::CLAIM_TAKEOVER_DELAY.as_millis(),
    "a lease that is valid locally must still be valid in the store, even if the Raft log's time jumps"
);

/// Maximum interval between polls for due jobs on a shard with a local replica. Jobs abandoned by
/// another front end are found within this time.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls per second across shards without a local replica, for front ends that host replicas of
/// other shards. Polling a local replica is almost free, so remote polls only need to detect that
/// none of a shard's own nodes is serving its queue.
const REMOTE_POLLS_PER_SECOND: u32 = 4;

/// Polls per second for front ends without a store. With the eight shards of a new cluster, each is
/// polled as often as a local one.
const STORELESS_POLLS_PER_SECOND: u32 = 16;

/// Mean interval between polls for due jobs on each shard without a local replica. It grows with
/// the number of such shards, so that the poll rate per front end stays constant as the cluster
/// grows.
pub(crate) fn remote_poll_interval(remote_shards: usize, has_replicas: bool) -> Duration {
    let polls_per_second = match has_replicas {
        true => REMOTE_POLLS_PER_SECOND,
        false => STORELESS_POLLS_PER_SECOND,
    };
    let shards = u32::try_from(remote_shards).unwrap_or(u32::MAX);
    let interval = Duration::from_secs(shards.into()) / polls_per_second;
    interval.max(POLL_INTERVAL)
}

/// Backoff after the store was unreachable.
pub(crate) const STORE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Maximum number of active jobs: a few megabytes, and a few seconds of work for all connections.
pub(crate) const ACTIVE_JOBS_MAX: usize = 2_000;

/// Maximum number of delivery results per store command. With a typical DSN each, they fit in one
/// Raft log entry.
pub(crate) const REPORT_BATCH_MAX: usize = 64;

/// Idle timeout of an open connection. RFC 5321 §4.5.3.2.7 requires servers to wait five minutes,
/// but few do when they are busy.
pub(crate) const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum size of a message returned in full in a bounce, unless the sender specified RET.
pub(crate) const RETURNED_WHOLE_MAX: u32 = 64 * 1024;

/// Maximum size of a message returned in full if the sender specified `RET=FULL` (RFC 3461 §4.3
/// leaves the limit to the reporting MTA).
pub(crate) const RETURNED_ON_REQUEST_MAX: u32 = 1 << 20;

/// Settings of the queue runner.
#[derive(Clone, Debug)]
pub struct QueueRunnerSettings {
    /// Name of this server in DSNs.
    pub hostname: Domain,
    /// Table `[outgoing]`.
    pub outgoing: OutgoingConfig,
    /// Schedule built from `outgoing.retry`.
    pub retry_schedule: RetrySchedule,
    /// Backoff for all mail to an unreachable destination.
    pub unreachable_retry_delay: Duration,
    /// DKIM signer for DSNs.
    pub dsn_signer: Option<Arc<dyn DsnSigner>>,
    /// Lookups for failed mail. If `None`, a failed forward is treated as if its owner were gone.
    pub return_paths: Option<Arc<ReturnPaths>>,
    /// Recorder of the events for `mailrook trace`.
    pub tracer: mailrook_trace::Tracer,
    /// Holds and relay hosts by sender. If `None`, the mail of all senders is treated alike.
    pub sender_policies: Option<Arc<SenderPolicies>>,
    /// Rates and pauses. If `None`, mail is sent as fast as possible.
    pub shaper: Option<Arc<TrafficShaper>>,
    /// Journal of the mail that is created after acceptance. If `None`, that mail is not journaled.
    pub journal: Option<Arc<dyn QueueJournal>>,
    /// Maximum number of concurrent jobs per destination and shard, across all front ends.
    pub jobs_per_destination_max: u32,
    /// While set, the runner claims no jobs, which leaves them to other front ends.
    pub standby: Arc<AtomicBool>,
    /// Mark that stops the runner, because the cluster's original sends the queued mail.
    pub clone_mark: Option<CloneMark>,
}

impl QueueRunnerSettings {
    /// Creates the default settings for this host name.
    pub fn new(hostname: Domain) -> QueueRunnerSettings {
        QueueRunnerSettings {
            hostname,
            retry_schedule: RetrySchedule::default(),
            outgoing: OutgoingConfig::default(),
            unreachable_retry_delay: Duration::from_secs(60),
            dsn_signer: None,
            return_paths: None,
            tracer: mailrook_trace::Tracer::default(),
            sender_policies: None,
            shaper: None,
            journal: None,
            jobs_per_destination_max: 100,
            standby: Arc::default(),
            clone_mark: None,
        }
    }

    /// Returns the time after which the sender gets a delay DSN. If `None`, one is sent only on
    /// request (RFC 3461 §4.1).
    pub fn delay_notice_after(&self) -> Option<Duration> {
        Some(self.outgoing.delay_notice_after.0).filter(|delay| !delay.is_zero())
    }

    /// Time since a message first became due. The envelope lacks the release time of scheduled
    /// mail, but its lifetime counts from then.
    pub(crate) fn time_waited(&self, envelope: &QueuedEnvelope, now: Timestamp) -> Duration {
        let mut since = envelope.received;
        if envelope.custody.is_scheduled {
            let lifetime_ms = millis(self.outgoing.expire_after.0);
            since = since.max(Timestamp(envelope.expires.0.saturating_sub(lifetime_ms)));
        }
        now.saturating_since(since)
    }

    pub(crate) fn dsn_generator(&self) -> DsnGenerator {
        DsnGenerator {
            hostname: self.hostname.clone(),
            lifetime: self.outgoing.expire_after.0,
            signer: self.dsn_signer.clone(),
            return_paths: self.return_paths.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_front_end_asks_no_more_in_a_larger_cluster() {
        let seconds =
            |shards, has_replicas| remote_poll_interval(shards, has_replicas).as_secs_f64();
        assert_eq!(seconds(8, false), 0.5);
        assert_eq!(seconds(1, true), 0.5);
        for shards in [16, 100, 20_000] {
            assert_eq!(shards as f64 / seconds(shards, false), 16.0);
            assert_eq!(shards as f64 / seconds(shards, true), 4.0);
        }
    }
}
