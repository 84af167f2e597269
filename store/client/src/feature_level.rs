//! Cached feature level of the cluster, and the check of requests against it.

use std::sync::atomic::{AtomicU32, Ordering};

use futures::FutureExt;
use mailrook_meta::meta_query;
use mailrook_store_api::StoreError;
use mailrook_types::{Feature, FeatureDisabled, feature::LEVEL_FLOOR};

use crate::{StoreClient, group_client::GroupClient};

/// Last known feature level, which never decreases.
#[derive(Default)]
pub(crate) struct FeatureLevelCache(AtomicU32);

impl GroupClient {
    /// Returns the cluster's feature level. The cached value is refreshed while it is below
    /// `needed`.
    pub(crate) async fn feature_level_for(&self, needed: u32) -> Result<u32, StoreError> {
        let last = self.level.0.load(Ordering::Relaxed);
        if last >= needed {
            return Ok(last);
        }
        let level = self.read_meta(&meta_query::cluster_settings()).await?.feature_level;
        self.level.0.fetch_max(level, Ordering::Relaxed);
        Ok(level)
    }

    /// Checks that all nodes can decode a request of this feature. Every peer supports the levels
    /// up to the floor, even while the cluster is below it.
    pub(crate) async fn require(
        &self,
        feature: Feature,
    ) -> Result<Result<(), FeatureDisabled>, StoreError> {
        if feature.level() <= LEVEL_FLOOR {
            return Ok(Ok(()));
        }
        // Boxed, so that the future of every request does not grow by a directory query.
        let level = self.feature_level_for(feature.level()).boxed().await?;
        Ok(feature.require(level))
    }

    /// Fails temporarily unless all nodes can decode a request of this feature.
    pub(crate) async fn check_sendable(&self, feature: Feature) -> Result<(), StoreError> {
        let required = self.require(feature).await?;
        required.map_err(|disabled| StoreError::Unavailable(disabled.to_string()))
    }
}

impl StoreClient {
    /// True if the cluster is known to have reached the feature's level. Never waits.
    pub(crate) fn has_reached(&self, feature: Feature) -> bool {
        self.inner.groups.level.0.load(Ordering::Relaxed) >= feature.level()
    }

    /// Records a feature level that the cluster has reached.
    pub(crate) fn record_level(&self, level: u32) {
        self.inner.groups.level.0.fetch_max(level, Ordering::Relaxed);
    }

    /// True if the cluster has reached the feature's level.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn is_enabled(&self, feature: Feature) -> Result<bool, StoreError> {
        let needed = feature.level();
        Ok(self.inner.groups.feature_level_for(needed).await? >= needed)
    }
}
