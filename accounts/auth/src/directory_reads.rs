//! Directory queries shared by several modules of this crate.

use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{MetaAnswer, MetaQuery},
    unexpected_reply,
};

/// Number of accounts read concurrently; concurrent reads share one read barrier.
pub(crate) const READ_AHEAD: usize = 64;

pub(crate) async fn feature_level(directory: &dyn AccountDirectory) -> Result<u32, StoreError> {
    match directory.query(MetaQuery::ClusterSettings).await? {
        MetaAnswer::ClusterSettings(settings) => Ok(settings.feature_level),
        other => Err(unexpected_reply(&other)),
    }
}
