//! Directory queries shared by several modules of this crate.

use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError, meta::meta_query};

/// Number of accounts read concurrently; concurrent reads share one read barrier.
pub(crate) const READ_AHEAD: usize = 64;

pub(crate) async fn feature_level(directory: &dyn AccountDirectory) -> Result<u32, StoreError> {
    let settings = directory.read(meta_query::cluster_settings()).await?;
    Ok(settings.feature_level)
}
