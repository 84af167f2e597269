//! Retry schedule.

use std::time::Duration;

use mailrook_config::OutgoingConfig;
use mailrook_store_api::shard::DeliveryJobId;

/// Delays between the attempts of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetrySchedule {
    /// Delay after each attempt. The last one is repeated.
    waits: Vec<Duration>,
}

impl RetrySchedule {
    /// Maximum number of delays, more than any configuration needs.
    pub const WAITS_MAX: usize = 100;

    /// Creates a schedule. Returns `None` if the list is empty, too long, or contains a zero delay.
    pub fn new(waits: Vec<Duration>) -> Option<RetrySchedule> {
        let well = (1..=RetrySchedule::WAITS_MAX).contains(&waits.len())
            && waits.iter().all(|wait| *wait >= Duration::from_secs(1));
        well.then_some(RetrySchedule { waits })
    }

    /// Delay after attempt number `tries` (1-based) of a job. Up to a tenth is subtracted as
    /// jitter, based on the job id, so that jobs that failed together are not retried together.
    pub fn retry_delay(&self, job: DeliveryJobId, tries: u32) -> Duration {
        let at = (tries.max(1) - 1) as usize;
        let last = self.waits.last().copied().unwrap_or(Duration::from_secs(1800));
        let wait = self.waits.get(at).copied().unwrap_or(last);
        let mut seed = [0; 16];
        seed[..8].copy_from_slice(&job.message.0.to_le_bytes());
        seed[8..12].copy_from_slice(&job.number.to_le_bytes());
        seed[12..].copy_from_slice(&tries.to_le_bytes());
        let part = u32::from(blake3::hash(&seed).as_bytes()[0]);
        wait - wait * part / (10 * 256)
    }

    /// Limits `tries` to the number of attempts that the schedule allows within `age`. The store
    /// also counts postponements, which must not lengthen the delays.
    pub(crate) fn tries_within(&self, tries: u32, age: Duration) -> u32 {
        let mut earliest = Duration::ZERO;
        for (done, wait) in (1..tries).zip(&self.waits) {
            earliest += *wait * 9 / 10;
            if age < earliest {
                return done;
            }
        }
        tries
    }

    /// Upper bound of [`RetrySchedule::retry_delay`].
    #[cfg(test)]
    pub(crate) fn longest_delay(&self) -> Duration {
        self.waits.iter().copied().max().unwrap_or_default()
    }
}

impl Default for RetrySchedule {
    fn default() -> RetrySchedule {
        let retry = OutgoingConfig::default().retry;
        RetrySchedule { waits: retry.iter().map(|wait| wait.0).collect() }
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::QueuedMessageId;

    use super::*;

    fn job(number: u64) -> DeliveryJobId {
        DeliveryJobId { message: QueuedMessageId(number), number: 0 }
    }

    #[test]
    fn waits_grow_and_the_last_repeats() {
        let schedule = RetrySchedule::default();
        let minutes = |tries| schedule.retry_delay(job(1), tries).as_secs_f64() / 60.0;
        for (tries, wait) in
            [(0, 1.0), (1, 1.0), (2, 5.0), (8, 180.0), (9, 180.0), (u32::MAX, 180.0)]
        {
            let minutes = minutes(tries);
            assert!(minutes <= wait && minutes >= 0.9 * wait, "{tries}: {minutes}");
        }
    }

    #[test]
    fn jobs_that_failed_together_are_spread() {
        let schedule = RetrySchedule::default();
        let mut waits: Vec<_> = (0..100).map(|n| schedule.retry_delay(job(n), 5)).collect();
        waits.sort();
        waits.dedup();
        assert!(waits.len() > 50, "{}", waits.len());
    }

    #[test]
    fn postponements_do_not_advance_the_schedule() {
        let (schedule, mut age) = (RetrySchedule::default(), Duration::ZERO);
        for tries in 1..=8 {
            assert_eq!(schedule.tries_within(tries, age), tries);
            assert_eq!(schedule.tries_within(tries + 30, age), tries);
            age += schedule.retry_delay(job(1), tries);
        }
    }

    #[test]
    fn a_schedule_has_waits() {
        let second = Duration::from_secs(1);
        assert!(RetrySchedule::new(vec![]).is_none());
        assert!(RetrySchedule::new(vec![Duration::ZERO]).is_none());
        assert!(RetrySchedule::new(vec![second; RetrySchedule::WAITS_MAX + 1]).is_none());
        assert_eq!(
            RetrySchedule::new(vec![second]).unwrap().retry_delay(job(0), 7).as_secs_f32().ceil(),
            1.0
        );
    }
}
