//! Directory queries that several parts of this crate make.

use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{AccountRecord, MetaAnswer, MetaQuery},
    unexpected_reply,
};
use mailrook_types::AccountId;

/// Accounts read concurrently, which then share one read barrier.
pub(crate) const READ_AHEAD: usize = 64;

pub(crate) async fn account_by_id(
    directory: &dyn AccountDirectory,
    id: AccountId,
) -> Result<Option<Box<AccountRecord>>, StoreError> {
    match directory.query(MetaQuery::AccountById(id)).await? {
        MetaAnswer::Account(record) => Ok(record),
        other => Err(unexpected_reply(&other)),
    }
}

pub(crate) async fn feature_level(directory: &dyn AccountDirectory) -> Result<u32, StoreError> {
    match directory.query(MetaQuery::ClusterSettings).await? {
        MetaAnswer::ClusterSettings(settings) => Ok(settings.feature_level),
        other => Err(unexpected_reply(&other)),
    }
}
