//! Time series of metrics that the cluster records about itself.

use serde::{Deserialize, Serialize};

/// Period that a metric history covers, up to now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum HistoryRange {
    /// 24 hours, in steps of five minutes.
    #[default]
    Day,
    /// 30 days, in steps of two hours.
    Month,
}

/// Cluster-wide metrics at regular intervals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MetricHistory {
    pub step_seconds: u32,
    /// One point per time step, oldest first. The last step may still be in progress.
    pub points: Vec<MetricPoint>,
    /// Reasons why parts of the history could not be read. Those parts appear as gaps.
    pub incomplete: Vec<String>,
}

/// Metrics for one time step. Counts are totals for the step. An unmeasured value is null.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MetricPoint {
    /// Start of the step (RFC 3339).
    pub time: String,
    /// Number of nodes that recorded the step; 0 for a gap.
    pub nodes: u32,
    /// Messages accepted.
    pub received: Option<u64>,
    /// Outbound deliveries that succeeded.
    pub sent: Option<u64>,
    /// Outbound deliveries that were deferred.
    pub deferred: Option<u64>,
    /// Outbound deliveries that failed permanently.
    pub bounced: Option<u64>,
    /// Recipients rejected at RCPT, plus messages rejected at the end of DATA.
    pub rejected: Option<u64>,
    /// Messages classified as spam.
    pub spam: Option<u64>,
    /// Copies delivered to Junk, plus messages rejected for their spam score.
    pub spam_caught: Option<u64>,
    /// Messages that users reported as spam.
    pub spam_reported: Option<u64>,
    /// Messages that users rescued from Junk.
    pub spam_rescued: Option<u64>,
    /// Mean time from the end of a message's data to its acceptance, in microseconds.
    pub accept_latency_us: Option<u64>,
    /// Largest sampled number of messages in the outbound queue.
    pub queued: Option<u64>,
    /// Lowest free disk space of any storage node.
    pub disk_free_bytes: Option<u64>,
}
