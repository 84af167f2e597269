//! Purges the Raft log of a single server at a graceful shutdown.
//!
//! As after any other flush, the flushed entries are purged, unless another replica or the backup
//! needs them. Otherwise raft-engine would keep their files until the log is nearly full, and every
//! startup would read them.

use std::sync::Arc;

use super::NodeInner;
use crate::group::raft::RaftGroup;

/// A log no larger than its maximum size divided by this number is not purged. It may consist of
/// just two empty files.
const SMALL_LOG_DIVISOR: u64 = 8;

/// True if the log is large enough to purge, the disk is not full, and all groups are healthy. Must
/// be called before the groups stop.
pub(super) fn is_due(inner: &NodeInner, groups: &[Arc<RaftGroup>]) -> bool {
    let log_bytes = inner.log.store().map_or(0, |log| log.used_bytes());
    log_bytes > inner.log_bytes_max / SMALL_LOG_DIVISOR
        && !inner.reserve.is_full()
        && inner.damaged.lock().is_empty()
        && groups.iter().all(|group| group.is_serving())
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
