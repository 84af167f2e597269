//! Cached feature level of the cluster.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use mailrook_mailbox::{BodySource, LEVEL_EMAILS, LEVEL_SHARING, NewMessageBody};
use mailrook_meta::meta_query;
use mailrook_store_api::{ParsedMessageDetail, PreparedMessage, StoreError};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::StoreClient;

/// Interval at which deliveries refresh the level during an upgrade. The level is raised only ten
/// minutes after the last node is upgraded.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Last known feature level, which never decreases.
#[derive(Default)]
pub(crate) struct FeatureLevelCache {
    reached: AtomicU32,
    /// Time at which a delivery last refreshed the feature level.
    asked: Mutex<Option<Instant>>,
}

impl StoreClient {
    /// True if the cluster is known to have reached this feature level.
    pub fn has_reached(&self, level: u32) -> bool {
        self.inner.level.reached.load(Ordering::Relaxed) >= level
    }

    /// Records a feature level that the cluster has reached.
    pub(crate) fn record_level(&self, level: u32) {
        self.inner.level.reached.fetch_max(level, Ordering::Relaxed);
    }

    /// True if the cluster has reached this feature level.
    pub(crate) async fn is_at_level(&self, level: u32) -> Result<bool, StoreError> {
        Ok(self.feature_level_for(level).await? >= level)
    }

    /// Returns the cluster's feature level, which never decreases. The cached value is refreshed
    /// while it is below `needed`.
    pub(crate) async fn feature_level_for(&self, needed: u32) -> Result<u32, StoreError> {
        let known = &self.inner.level.reached;
        let last = known.load(Ordering::Relaxed);
        if last >= needed {
            return Ok(last);
        }
        let call = meta_query::cluster_settings();
        let level = self.inner.groups.read_meta(&call).await?.feature_level;
        known.fetch_max(level, Ordering::Relaxed);
        Ok(level)
    }

    /// Returns the feature level for which a message's details must be encoded. Never delays or
    /// fails a delivery: without a response, it returns the last known level.
    pub(crate) async fn detail_level(&self) -> u32 {
        let known = &self.inner.level;
        let reached = known.reached.load(Ordering::Relaxed);
        if reached >= LEVEL_EMAILS {
            return reached;
        }
        let now = Instant::now();
        let is_due = {
            let mut asked = known.asked.lock();
            let is_fresh = |asked: Instant| reached > 0 && now < asked + REFRESH_INTERVAL;
            let is_due = !asked.is_some_and(is_fresh);
            if is_due {
                *asked = Some(now);
            }
            is_due
        };
        if is_due {
            // A successful query updates the cache.
            let _ = self.is_at_level(LEVEL_EMAILS).await;
        }
        known.reached.load(Ordering::Relaxed)
    }
}

/// Builds a message's data for a command, in a format that all nodes can read at this feature
/// level.
pub(crate) fn new_body(
    message: &PreparedMessage,
    source: BodySource,
    level: u32,
) -> Result<NewMessageBody, StoreError> {
    let mut body = message.to_new_body(source);
    let older = match level {
        LEVEL_EMAILS.. => return Ok(body),
        LEVEL_SHARING.. => ParsedMessageDetail::without_thread_keys(&body.detail),
        _ => ParsedMessageDetail::without_preview(&body.detail),
    };
    body.detail = older.map_err(|error| StoreError::Internal(error.to_string()))?;
    Ok(body)
}
