//! Health of a node, measured as the progress of its work.
//!
//! A [`ProgressTimer`] measures one kind of operation. The node samples its timers, exchanges the
//! results with its peers, and passes both to the [`OutlierDetector`], which decides whether the
//! node is *degraded*. This module does no I/O.

mod outlier_detector;
mod progress_timer;
mod slow_disk_detector;

use std::{fmt, time::Duration};

use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

pub(crate) use outlier_detector::{HealthSample, OutlierDetector};
pub(crate) use progress_timer::{InFlight, ProgressTimer};
pub(crate) use slow_disk_detector::SlowDiskDetector;

/// Interval between samples. Longer periods are counted in samples, so that time during which the
/// process did not run is no evidence.
pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Latency at which a disk is reported even if no peer is faster. Store requests time out by then.
const STALLED_MS: u32 = 10_000;

/// Latest measurements of a node, and the verdict on them. Part of a wire format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    /// Highest latencies of any replica.
    pub latencies: Latencies,
    /// Latencies of each replica. All replicas share the log, and so its fsync latency.
    pub replicas: Vec<(ShardId, Latencies)>,
    /// Round-trip times to up to eight connected voters of this node's groups.
    pub round_trips_ms: Vec<(NodeId, u32)>,
    /// Set while the node is, or recently was, much slower than its peers.
    pub degraded: Option<Degradation>,
    /// Disk operation that is persistently slow, whatever the peers measure, with its latency in
    /// milliseconds. It degrades no node, and is not sent.
    #[serde(skip)]
    pub slow_disk: Option<(SlowOperation, u32)>,
    /// True until [`NodeOptions::leader_backoff`](crate::NodeOptions::leader_backoff) has elapsed.
    /// Sent separately, because this encoding is frozen.
    #[serde(skip)]
    pub is_in_leader_backoff: bool,
}

impl NodeHealth {
    /// Returns a disk operation that takes ten seconds or more, with its latency in milliseconds.
    /// This also covers a single node, and storage that all nodes share.
    pub fn stalled(&self) -> Option<(SlowOperation, u32)> {
        let disk = [
            (SlowOperation::Fsync, self.latencies.fsync_ms),
            (SlowOperation::Read, self.latencies.read_ms),
            (SlowOperation::Apply, self.latencies.apply_ms),
        ];
        disk.into_iter().find(|(_, ms)| *ms >= STALLED_MS)
    }
}

/// For each kind of operation, the age of the oldest unfinished one or the duration of the slowest
/// recent one, whichever is greater. Part of a wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latencies {
    /// Writing and syncing the Raft log.
    pub fsync_ms: u32,
    /// Applying a committed entry.
    pub apply_ms: u32,
    /// Reading from the tables.
    pub read_ms: u32,
    /// Confirming leadership for a read.
    pub read_barrier_ms: u32,
}

/// Reason why a node is degraded, as last observed. Part of a wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Degradation {
    /// The slow operation.
    pub cause: SlowOperation,
    /// Its latency on this node.
    pub latency_ms: u32,
    /// Its median latency on the peers.
    pub peers_ms: u32,
}

/// Operation whose latency can degrade a node. Variants are append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SlowOperation {
    /// Writing and syncing the Raft log.
    Fsync,
    /// Reading from the tables.
    Read,
    /// Applying a committed entry.
    Apply,
    /// A round trip to the nearest quorum.
    RoundTrip,
    /// Confirming leadership for a read.
    ReadBarrier,
    /// A running peer's attempt to connect to this node.
    Connect,
}

impl fmt::Display for SlowOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SlowOperation::Fsync => "fsync",
            SlowOperation::Read => "disk read",
            SlowOperation::Apply => "apply",
            SlowOperation::RoundTrip => "network round trip",
            SlowOperation::ReadBarrier => "read barrier",
            SlowOperation::Connect => "inbound connection",
        })
    }
}

/// Timers of one replica.
#[derive(Default)]
pub(crate) struct ReplicaTimers {
    pub(crate) apply: ProgressTimer,
    pub(crate) read: ProgressTimer,
    pub(crate) read_barrier: ProgressTimer,
}

/// Converts to milliseconds, saturating after 49 days.
pub(crate) fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}
