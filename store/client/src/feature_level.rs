//! Cached feature level of the cluster.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use mailrook_mailbox::{BodySource, LEVEL_EMAILS, LEVEL_SHARING, NewMessageBody};
use mailrook_meta::{MetaAnswer, MetaQuery};
use mailrook_store_api::{ParsedMessageDetail, PreparedMessage, StoreError};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{StoreClient, client::unexpected_reply};

/// Interval between queries on behalf of deliveries while nodes are upgraded. The level is raised ten minutes after the
/// last upgrade anyway.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Last known feature level, which never falls.
#[derive(Default)]
pub(crate) struct FeatureLevelCache {
    reached: AtomicU32,
    /// Time of the last query on behalf of a delivery.
    asked: Mutex<Option<Instant>>,
}

impl StoreClient {
    /// True if the cluster is known to have reached this feature level.
    pub(crate) fn has_reached(&self, level: u32) -> bool {
        self.inner.level.reached.load(Ordering::Relaxed) >= level
    }

    /// Notes a level that the cluster has reached.
    pub(crate) fn record_level(&self, level: u32) {
        self.inner.level.reached.fetch_max(level, Ordering::Relaxed);
    }

    /// True if the cluster has reached this feature level.
    pub(crate) async fn is_at_level(&self, level: u32) -> Result<bool, StoreError> {
        let known = &self.inner.level.reached;
        if known.load(Ordering::Relaxed) >= level {
            return Ok(true);
        }
        match self
            .inner
            .groups
            .meta_query(&MetaQuery::ClusterSettings)
            .await?
        {
            MetaAnswer::ClusterSettings(settings) => {
                known.fetch_max(settings.feature_level, Ordering::Relaxed);
                Ok(settings.feature_level >= level)
            }
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Feature level that a message's details have to fit. It never delays a message or makes it fail: without an
    /// answer it is the last known one.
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
            // The answer is in the cache, if there was one.
            let _ = self.is_at_level(LEVEL_EMAILS).await;
        }
        known.reached.load(Ordering::Relaxed)
    }
}

/// Message data for a command, in a form that all nodes can read at this feature level.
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
