//! Conditional writes of settings, which migrations make below the floor too.

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::StoreError;
use mailrook_store_client::StoreClientOptions;
use mailrook_types::feature::LEVEL_FLOOR;

use crate::client::rig::{client_of, open, raise_level};

const NUMBER: Setting<u32> = Setting::new("number", Codec::JSON);

#[tokio::test]
async fn setting_is_updated_at_any_level() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups, StoreClientOptions::default()).await;
    let directory = client.cached_directory();
    for (updates, level) in (1..).zip([12, LEVEL_FLOOR]) {
        raise_level(&client, level).await;
        let increment = |old: Option<u32>| Ok::<_, StoreError>(Some(old.unwrap_or(0) + 1));
        NUMBER.update(&directory, increment).await.unwrap();
        assert_eq!(NUMBER.get(&directory).await.unwrap(), Some(updates));
    }
    node.shutdown().await;
}
