//! Unacknowledged replication traffic per peer, from which AppendEntries timeouts are derived.
//!
//! All groups share one connection to a peer, so a request waits behind those of the other groups.
//! With a fixed timeout, a narrow link would fill with retransmissions of requests that are still
//! queued.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mailrook_types::NodeId;
use parking_lot::Mutex;

/// Timeout for an AppendEntries response on an idle link, allowing for a slow disk.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Lowest throughput at which no request times out: about 250 kbit/s.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;

/// Backlogs of all peers of a node. Clones share them.
#[derive(Clone, Default)]
pub(super) struct ReplicationBacklogs(Arc<Mutex<BTreeMap<NodeId, ReplicationBacklog>>>);

impl ReplicationBacklogs {
    pub(super) fn of(&self, peer: NodeId) -> ReplicationBacklog {
        self.0.lock().entry(peer).or_default().clone()
    }
}

/// Bytes that one peer has not acknowledged, across all groups.
#[derive(Clone, Default)]
pub(super) struct ReplicationBacklog(Arc<AtomicU64>);

impl ReplicationBacklog {
    /// Counts a request until the returned guard is dropped.
    pub(super) fn add(&self, bytes: usize) -> BacklogShare {
        let (backlog, bytes) = (self.clone(), bytes as u64);
        self.0.fetch_add(bytes, Ordering::Relaxed);
        BacklogShare { backlog, bytes }
    }
}

/// One request's share of a [`ReplicationBacklog`].
pub(super) struct BacklogShare {
    backlog: ReplicationBacklog,
    bytes: u64,
}

impl BacklogShare {
    /// Timeout for the response, assuming that the whole backlog is ahead of the request.
    pub(super) fn response_timeout(&self) -> Duration {
        let bytes = self.backlog.0.load(Ordering::Relaxed);
        RESPONSE_TIMEOUT_MIN + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
    }
}

impl Drop for BacklogShare {
    fn drop(&mut self) {
        self.backlog.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_allows_for_other_groups_requests_to_the_same_peer() {
        let backlogs = ReplicationBacklogs::default();
        let ahead = backlogs.of(NodeId(1)).add(1 << 20);
        let [behind, elsewhere] = [1, 2].map(|peer| backlogs.of(NodeId(peer)).add(100));
        assert_eq!(behind.response_timeout().as_secs(), 37);
        assert_eq!(elsewhere.response_timeout(), RESPONSE_TIMEOUT_MIN);
        drop(ahead);
        assert_eq!(behind.response_timeout(), RESPONSE_TIMEOUT_MIN);
    }
}
