//! Cache of the queue overview in the status. Building it queries every shard, which is too
//! expensive for each metrics scrape of each node.

use std::time::Duration;

use mailrook_admin_api::QueueOverview;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time for which metrics scrapes may reuse a queue overview. Deferred mail becomes a problem only
/// after hours.
const REUSED_FOR: Duration = Duration::from_secs(120);

/// Last queue overview to which all shards responded.
#[derive(Default)]
pub struct QueueOverviewCache(Mutex<Option<(Instant, QueueOverview)>>);

impl QueueOverviewCache {
    /// Returns the last overview, if it is recent.
    pub fn recent(&self) -> Option<QueueOverview> {
        let last = self.0.lock().clone();
        last.filter(|(at, _)| at.elapsed() < REUSED_FOR).map(|(_, overview)| overview)
    }

    /// Replaces the cached overview. An incomplete overview is not cached, so that a short outage
    /// raises no alert.
    pub fn update(&self, overview: &QueueOverview) {
        let is_complete = overview.unreached.is_empty();
        *self.0.lock() = is_complete.then(|| (Instant::now(), overview.clone()));
    }
}

#[cfg(test)]
mod tests {
    use mailrook_admin_api::UnreachedShard;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_recent_and_complete_overview_is_reused() {
        let (cache, mut overview) = (QueueOverviewCache::default(), QueueOverview::default());
        cache.update(&overview);
        assert!(cache.recent().is_some());
        tokio::time::advance(REUSED_FOR).await;
        assert!(cache.recent().is_none());
        cache.update(&overview);
        overview.unreached.push(UnreachedShard { shard: Some(1), why: "timeout".to_owned() });
        cache.update(&overview);
        assert!(cache.recent().is_none());
    }
}
