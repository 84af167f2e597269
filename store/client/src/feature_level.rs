//! Cached feature level of the cluster.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use futures::FutureExt;
use mailrook_mailbox::{BodySource, NewMessageBody};
use mailrook_meta::meta_query;
use mailrook_store_api::{DetailSummary, ParsedMessageDetail, PreparedMessage, StoreError};
use mailrook_types::{Feature, FeatureDisabled};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{StoreClient, group_client::GroupClient};

/// Highest level of the first release. Every node can decode the requests up to this level, even in
/// a new cluster, which starts at level 1.
const LEVEL_OF_FIRST_RELEASE: u32 = Feature::Queue.level();

/// Highest level whose queries and shard commands are checked only by their callers. Some of those
/// know the level from another source, or read from a cluster whose level has not been raised.
const LEVEL_CHECKED_BY_CALLERS: u32 = 14;

/// Interval at which deliveries refresh the level during an upgrade.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Last known feature level, which never decreases.
#[derive(Default)]
pub(crate) struct FeatureLevelCache {
    reached: AtomicU32,
    /// Time at which a delivery last refreshed the feature level.
    asked: Mutex<Option<Instant>>,
}

impl FeatureLevelCache {
    pub(crate) fn has_reached(&self, feature: Feature) -> bool {
        self.reached.load(Ordering::Relaxed) >= feature.level()
    }
}

impl GroupClient {
    /// Returns the cluster's feature level, which never decreases. The cached value is refreshed
    /// while it is below `needed`.
    pub(crate) async fn feature_level_for(&self, needed: u32) -> Result<u32, StoreError> {
        let known = &self.level.reached;
        let last = known.load(Ordering::Relaxed);
        if last >= needed {
            return Ok(last);
        }
        let call = meta_query::cluster_settings();
        let level = self.read_meta(&call).await?.feature_level;
        known.fetch_max(level, Ordering::Relaxed);
        Ok(level)
    }

    /// Fails temporarily unless the feature is enabled.
    pub(crate) async fn defer_without(&self, feature: Feature) -> Result<(), StoreError> {
        let level = self.feature_level_for(feature.level()).await?;
        feature.require(level).map_err(|disabled| StoreError::Unavailable(disabled.to_string()))
    }

    /// Stops a request that older nodes cannot decode, in case its caller has not checked.
    pub(crate) async fn check_sendable(&self, feature: Feature) -> Result<(), StoreError> {
        if feature.level() <= LEVEL_CHECKED_BY_CALLERS {
            return Ok(());
        }
        // Boxed, so that the future of every request does not grow by a directory query.
        self.defer_without(feature).boxed().await
    }
}

impl StoreClient {
    /// True if the cluster is known to have reached the feature's level. Never waits.
    pub fn has_reached(&self, feature: Feature) -> bool {
        self.inner.groups.level.has_reached(feature)
    }

    /// Records a feature level that the cluster has reached.
    pub(crate) fn record_level(&self, level: u32) {
        let known = &self.inner.groups.level.reached;
        known.fetch_max(level, Ordering::Relaxed);
    }

    /// True if the cluster has reached the feature's level.
    pub(crate) async fn is_enabled(&self, feature: Feature) -> Result<bool, StoreError> {
        let needed = feature.level();
        Ok(self.inner.groups.feature_level_for(needed).await? >= needed)
    }

    /// Checks that all nodes can decode a command of this feature.
    pub(crate) async fn require(
        &self,
        feature: Feature,
    ) -> Result<Result<(), FeatureDisabled>, StoreError> {
        let is_known =
            feature.level() <= LEVEL_OF_FIRST_RELEASE || self.is_enabled(feature).await?;
        Ok(is_known.then_some(()).ok_or(FeatureDisabled(feature)))
    }

    /// Fails permanently unless all nodes can decode a command of this feature.
    pub(crate) async fn refuse_without(&self, feature: Feature) -> Result<(), StoreError> {
        let required = self.require(feature).await?;
        required.map_err(|disabled| StoreError::Unacceptable(disabled.to_string()))
    }

    /// Returns the feature level for which a message's details must be encoded. Never delays or
    /// fails a delivery: without a response, it returns the last known level.
    pub(crate) async fn detail_level(&self) -> u32 {
        let known = &self.inner.groups.level;
        let reached = known.reached.load(Ordering::Relaxed);
        if reached >= Feature::Emails.level() {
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
            let _ = self.is_enabled(Feature::Emails).await;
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
    if level < Feature::DetailSummaries.level() {
        DetailSummary::remove_from(&mut body.detail);
    }
    if level >= Feature::Emails.level() {
        return Ok(body);
    }
    let older = match level >= Feature::Previews.level() {
        true => ParsedMessageDetail::without_thread_keys(&body.detail),
        false => ParsedMessageDetail::without_preview(&body.detail),
    };
    body.detail = older.map_err(|error| StoreError::Internal(error.to_string()))?;
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_have_the_newest_version_that_the_level_allows() {
        let message = PreparedMessage::new(b"Subject: x\r\n\r\n").unwrap();
        for (level, version) in [(9, 0), (11, 1), (14, 2), (15, 3)] {
            let body = new_body(&message, BodySource::Inline(Vec::new()), level).unwrap();
            assert_eq!(body.detail[0], version, "level {level}");
            assert!(ParsedMessageDetail::decode(&body.detail).is_ok());
        }
    }
}
