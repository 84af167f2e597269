//! Size of the attachments in this node's replicas, for `status`.

use std::time::Duration;

use mailrook_kv::ReadView;
use mailrook_mailbox::{AttachmentUsage, attachment_usage};
use mailrook_types::ShardId;
use tokio::time::{Instant, timeout_at};

use crate::StoreClient;

/// Time for all reads together: `status` must answer while a disk hangs.
const TIMEOUT: Duration = Duration::from_secs(1);

impl StoreClient {
    /// Sums the attachments of the local replicas of `shards`; `None` if one cannot be read.
    pub async fn local_attachment_usage(&self, shards: Vec<ShardId>) -> Option<AttachmentUsage> {
        let (groups, deadline) = (&self.inner.groups, Instant::now() + TIMEOUT);
        let mut sum = AttachmentUsage::default();
        for shard in shards {
            if shard == ShardId::META {
                continue;
            }
            let replica = groups.local_replica(shard)?;
            let read = timeout_at(deadline, groups.reads.read(&replica, read_usage)).await;
            let usage = read.ok()?.ok()??;
            sum.base64_bytes += usage.base64_bytes;
            sum.stored_bytes += usage.stored_bytes;
        }
        Some(sum)
    }
}

fn read_usage(state: &dyn ReadView, _time_ms: i64) -> Option<AttachmentUsage> {
    attachment_usage(state).ok()
}
