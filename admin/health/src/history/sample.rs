//! Measurements of an interval, and the rules for combining them.

use mailrook_admin_api::MetricPoint;
use serde::{Deserialize, Serialize};

/// Counters that are summed over nodes and over time. Field order is part of the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailCounters {
    /// Messages accepted.
    pub received: u64,
    /// Outbound recipients delivered.
    pub sent: u64,
    /// Outbound recipients deferred, once per attempt.
    pub deferred: u64,
    /// Outbound recipients that failed permanently.
    pub bounced: u64,
    /// Recipients and messages rejected.
    pub rejected: u64,
    /// Messages classified as spam.
    pub spam: u64,
    /// Total time that it took to accept the `received` messages, in microseconds.
    pub accept_us: u64,
    /// Catches and corrections of the spam filter. A block stores them apart from its samples.
    #[serde(skip)]
    pub outcomes: SpamOutcomes,
}

impl MailCounters {
    /// Increase since `earlier`. A counter that has decreased was restarted from zero.
    pub(super) fn since(self, earlier: MailCounters) -> MailCounters {
        self.zip(earlier, |now, before| now.checked_sub(before).unwrap_or(now))
    }

    fn zip(self, other: MailCounters, combine: fn(u64, u64) -> u64) -> MailCounters {
        MailCounters {
            received: combine(self.received, other.received),
            sent: combine(self.sent, other.sent),
            deferred: combine(self.deferred, other.deferred),
            bounced: combine(self.bounced, other.bounced),
            rejected: combine(self.rejected, other.rejected),
            spam: combine(self.spam, other.spam),
            accept_us: combine(self.accept_us, other.accept_us),
            outcomes: self.outcomes.zip(other.outcomes, combine),
        }
    }
}

/// Catches and corrections of the spam filter. Field order is part of the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpamOutcomes {
    /// Copies delivered to Junk, and messages rejected for their score.
    pub caught: u64,
    /// Messages that users reported as spam.
    pub reported: u64,
    /// Messages that users rescued from Junk.
    pub rescued: u64,
}

impl SpamOutcomes {
    pub(super) fn zip(self, other: SpamOutcomes, combine: fn(u64, u64) -> u64) -> SpamOutcomes {
        SpamOutcomes {
            caught: combine(self.caught, other.caught),
            reported: combine(self.reported, other.reported),
            rescued: combine(self.rescued, other.rescued),
        }
    }
}

/// Gauges; each time step keeps the worst value. Field order is part of the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gauges {
    /// Messages in the queue of the whole cluster.
    pub queued: Option<u64>,
    pub disk_free_bytes: Option<u64>,
}

/// Metrics of one node's sampling interval, or of all nodes for a whole time step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sample {
    pub counters: MailCounters,
    pub gauges: Gauges,
}

impl Sample {
    pub fn merge(&mut self, other: Sample) {
        self.counters = self.counters.zip(other.counters, u64::saturating_add);
        let free = [self.gauges.disk_free_bytes, other.gauges.disk_free_bytes];
        self.gauges = Gauges {
            queued: self.gauges.queued.max(other.gauges.queued),
            disk_free_bytes: free.into_iter().flatten().min(),
        };
    }

    pub fn to_point(self, time: String, nodes: u32, outcomes: Option<SpamOutcomes>) -> MetricPoint {
        let Sample { counters, gauges } = self;
        MetricPoint {
            time,
            nodes,
            received: Some(counters.received),
            sent: Some(counters.sent),
            deferred: Some(counters.deferred),
            bounced: Some(counters.bounced),
            rejected: Some(counters.rejected),
            spam: Some(counters.spam),
            spam_caught: outcomes.map(|outcomes| outcomes.caught),
            spam_reported: outcomes.map(|outcomes| outcomes.reported),
            spam_rescued: outcomes.map(|outcomes| outcomes.rescued),
            accept_latency_us: counters.accept_us.checked_div(counters.received),
            queued: gauges.queued,
            disk_free_bytes: gauges.disk_free_bytes,
        }
    }
}
