//! Purges the Raft log of a single server at a graceful shutdown.
//!
//! The rule is that of any other flush: flushed entries go, unless another replica or the backup
//! needs them. raft-engine would keep their files until the log is nearly full, and every startup
//! would read them.

use std::sync::Arc;

use super::NodeInner;
use crate::group::raft::RaftGroup;

/// A log of up to this fraction of its maximum size is left alone. It may be just two empty files.
const SMALL_LOG_DIVISOR: u64 = 8;

/// True if the log is worth purging, and belongs to healthy groups only. Call it before they stop.
pub(super) fn is_due(inner: &NodeInner, groups: &[Arc<RaftGroup>]) -> bool {
    let log_bytes = inner.log.store().map_or(0, |log| log.used_bytes());
    log_bytes > inner.log_bytes_max / SMALL_LOG_DIVISOR
        && !inner.reserve.is_full()
        && inner.damaged.lock().is_empty()
        && groups.iter().all(|group| group.is_running())
}

/// Purges the logs of groups that have shut down. Returns false, and purges nothing, if one of the
/// logs is still needed: its entries would have to be copied to new files.
pub(super) async fn purge_entries(groups: &[Arc<RaftGroup>]) -> bool {
    let is_needed = |group: &Arc<RaftGroup>| {
        !group.is_only_replica()
            || group.archived_before_flushed().is_some()
            || group.state().unflushed_since().is_some()
    };
    if groups.iter().any(is_needed) {
        return false;
    }
    for group in groups {
        if let Some(flushed) = group.state().flushed().log_id {
            group.log().purge_entries(flushed).await;
        }
    }
    true
}
