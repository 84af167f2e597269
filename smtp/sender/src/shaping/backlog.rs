//! Due times for a sender's postponed jobs. They are spread at the rate at which they can be sent,
//! so they neither return all at once nor keep other senders' jobs from being claimed.
//!
//! The times are estimates: a job that returns too early is postponed again.

use std::{collections::HashMap, time::Duration};

use mailrook_types::{DeliveryJobId, ShardId, Timestamp};

use super::provider::{Epoch, resumption_interval};

/// Maximum time over which jobs are spread. It bounds the delay that a wrong estimate causes.
const SPREAD_MAX: Duration = Duration::from_secs(3_600);

/// Maximum number of due times that are remembered: about a megabyte.
const JOBS_MAX: usize = 25_000;

/// Current limits on a job.
#[derive(Clone, Copy, Default)]
pub(super) struct Schedule {
    pub(super) epoch: Epoch,
    /// Identifies the pauses that apply, since only jobs under the same ones form a backlog.
    pub(super) group: u64,
    /// Earliest time of the next message.
    pub(super) next: Timestamp,
    /// Level of the resumption, if the provider has throttled.
    pub(super) level: Option<u64>,
    /// Interval of the configured rate, or zero.
    pub(super) rate_interval: Duration,
}

impl Schedule {
    pub(super) fn interval(&self) -> Duration {
        self.level.map_or(Duration::ZERO, resumption_interval).max(self.rate_interval)
    }
}

/// Jobs of one sender and group in one lane, as far as this node knows them.
#[derive(Default)]
pub(super) struct Backlog {
    /// Number of jobs that wait in memory.
    pub(super) waiting: u32,
    postponed: HashMap<(ShardId, DeliveryJobId), Timestamp>,
    /// Expected schedule after the last postponed job.
    end: Schedule,
}

impl Backlog {
    /// Number of jobs that wait, or were postponed since the backlog began.
    pub(super) fn size(&self, now: Timestamp) -> usize {
        let postponed = if now < self.end.next { self.postponed.len() } else { 0 };
        self.waiting as usize + postponed
    }

    /// Returns the time at which a job can probably be sent.
    pub(super) fn postpone(
        &mut self,
        job: (ShardId, DeliveryJobId),
        schedule: Schedule,
    ) -> Timestamp {
        if self.end.epoch != schedule.epoch
            || self.end.next <= schedule.next
            || self.end.next.saturating_since(schedule.next) > SPREAD_MAX
            || self.postponed.len() >= JOBS_MAX
        {
            (self.end, self.postponed) = (schedule, HashMap::new());
        }
        // A job that an administrator has retried keeps its place.
        if let Some(at) = self.postponed.get(&job).filter(|at| **at >= schedule.next) {
            return *at;
        }
        let at = self.end.next;
        self.postponed.insert(job, at);
        self.end.next = at.saturating_add(self.end.interval());
        self.end.level = self.end.level.map(|level| level + 1);
        at
    }
}
