//! Settings of the queue runner, and its limits with their reasons.

use std::{sync::Arc, time::Duration};

use mailrook_types::Domain;

use crate::{DsnGenerator, DsnSigner, RetrySchedule};

/// Duration of a lease, in the log's time. With the store's notice period, the jobs of a dead runner continue within
/// five seconds, and one lost renewal is harmless.
pub(crate) const LEASE_DURATION: Duration = Duration::from_millis(1500);

/// Interval of renewals: three in the duration of a lease.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_millis(400);

/// Time for which a lease is trusted after its last renewal was sent. The store grants the claim to another runner only
/// after a notice period of two seconds in the log's time, which is at most an eighth faster than ours: 1.78 seconds of
/// our time.
pub(crate) const LEASE_TRUST_DURATION: Duration = Duration::from_millis(1200);

const _: () = assert!(
    LEASE_TRUST_DURATION.as_millis() * 9 / 8
        < mailrook_store_api::shard::limits::CLAIM_TAKEOVER_DELAY.as_millis(),
    "a lease that is believed must be alive, also where the log's time jumped over it"
);

/// Longest interval between claims in a shard with a replica here. Jobs that another front end left are found within
/// it.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Questions per second to shards without a replica here, for front ends that have other replicas: those with one ask
/// for almost nothing, so the rest need only notice that none of them is at work.
const REMOTE_POLLS_PER_SECOND: u32 = 4;

/// The same for front ends without a store. Eight shards, as a new cluster has, are asked as often as local ones.
const STORELESS_POLLS_PER_SECOND: u32 = 16;

/// Mean interval between claims in each shard without a replica here. It grows with the number of these shards, so
/// that a front end does not ask more in a larger cluster, where more of them ask.
pub(crate) fn remote_poll_interval(remote_shards: usize, has_replicas: bool) -> Duration {
    let polls_per_second = match has_replicas {
        true => REMOTE_POLLS_PER_SECOND,
        false => STORELESS_POLLS_PER_SECOND,
    };
    let shards = u32::try_from(remote_shards).unwrap_or(u32::MAX);
    let interval = Duration::from_secs(shards.into()) / polls_per_second;
    interval.max(POLL_INTERVAL)
}

/// Delay after the store could not be reached.
pub(crate) const STORE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Number of active jobs: some megabytes, and seconds of work for all connections.
pub(crate) const ACTIVE_JOBS_MAX: usize = 2_000;

/// Results in one command. With a report of usual size each, they fit a log entry.
pub(crate) const REPORT_BATCH_MAX: usize = 64;

/// Time for which an open connection waits for another message. RFC 5321 §4.5.3.2.7 requires servers to wait five
/// minutes, but few do when they are busy.
pub(crate) const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Size up to which a message is returned completely in a report of failure, unless its sender asked otherwise.
pub(crate) const RETURNED_WHOLE_MAX: u32 = 64 * 1024;

/// The same limit if the sender asked for it (RFC 3461 §4.3 leaves it to the reporter).
pub(crate) const RETURNED_ON_REQUEST_MAX: u32 = 1 << 20;

/// Settings of the queue runner.
#[derive(Clone, Debug)]
pub struct QueueRunnerSettings {
    /// Name of this server in reports.
    pub hostname: Domain,
    /// Delays between the attempts of a job.
    pub retry_schedule: RetrySchedule,
    /// Time after which the sender gets a report of the delay. `None`: only if it was requested (RFC 3461 §4.1).
    pub delay_notice_after: Option<Duration>,
    /// Delay for all mail to a destination that could not be reached.
    pub unreachable_retry_delay: Duration,
    /// Time for which delivery of a report is tried.
    pub notice_lifetime: Duration,
    /// DKIM signer for DSNs.
    pub dsn_signer: Option<Arc<dyn DsnSigner>>,
    /// Connections of this front end to one destination.
    pub connections_per_destination_max: usize,
    /// Connections in all.
    pub connections_max: usize,
    /// Jobs for one destination that all front ends together may process in one shard.
    pub jobs_per_destination_max: u32,
}

impl QueueRunnerSettings {
    /// Defaults for a host name.
    pub fn new(hostname: Domain) -> QueueRunnerSettings {
        QueueRunnerSettings {
            hostname,
            retry_schedule: RetrySchedule::default(),
            // RFC 5321 §4.5.4.1 asks for a retry interval of at least half an hour; after four hours the sender should
            // know.
            delay_notice_after: Some(Duration::from_secs(4 * 3600)),
            unreachable_retry_delay: Duration::from_secs(60),
            // RFC 5321 §4.5.4.1: four to five days.
            notice_lifetime: Duration::from_secs(5 * 86_400),
            dsn_signer: None,
            connections_per_destination_max: 20,
            connections_max: 200,
            jobs_per_destination_max: 100,
        }
    }

    pub(crate) fn dsn_generator(&self) -> DsnGenerator {
        DsnGenerator {
            hostname: self.hostname.clone(),
            lifetime: self.notice_lifetime,
            signer: self.dsn_signer.clone(),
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
