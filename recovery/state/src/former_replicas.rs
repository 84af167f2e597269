//! Number of replicas that each group had before a disaster, until it has them again.

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError, meta::SETTING_FORMER_REPLICAS};

const COUNT: Setting<'static, u8> = Setting::new(SETTING_FORMER_REPLICAS, Codec::JSON);

/// Records that each group had `count` replicas, unless a higher count is recorded.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn expect_replicas(
    directory: &dyn AccountDirectory,
    count: u8,
) -> Result<(), StoreError> {
    let raise = |known: Option<u8>| Ok::<_, StoreError>(known.max((count > 1).then_some(count)));
    COUNT.update(directory, raise).await.map(drop)
}

/// Reads the recorded count.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn former_replicas(directory: &dyn AccountDirectory) -> Result<Option<u8>, StoreError> {
    COUNT.get(directory).await
}

/// Removes the record, because the count is reached or no longer wanted.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn forget_replicas(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    COUNT.update(directory, |_| Ok::<_, StoreError>(None)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn second_loss_keeps_the_higher_count() {
        let store = MemoryCluster::new();
        for (count, expected) in [(1, None), (5, Some(5)), (3, Some(5))] {
            expect_replicas(&store, count).await.unwrap();
            assert_eq!(former_replicas(&store).await.unwrap(), expected);
        }
        forget_replicas(&store).await.unwrap();
        assert_eq!(former_replicas(&store).await.unwrap(), None);
    }
}
