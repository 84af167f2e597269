//! Conditional writes of settings depend on the feature level.

use mailrook_meta::MetaCommand;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_store_client::StoreClientOptions;
use mailrook_types::Feature;

use crate::client::rig::{client_of, open, raise_level};

const NUMBER: Setting<u32> = Setting::new("number", Codec::JSON);

#[tokio::test]
async fn setting_is_updated_at_any_level_and_the_conditional_command_needs_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups, StoreClientOptions::default()).await;
    let directory = client.cached_directory();
    let levels = [Feature::ConditionalSettings.level() - 1, Feature::ConditionalSettings.level()];
    for (updates, level) in (1..).zip(levels) {
        raise_level(&client, level).await;
        let increment = |old: Option<u32>| Ok::<_, StoreError>(Some(old.unwrap_or(0) + 1));
        NUMBER.update(&directory, increment).await.unwrap();
        assert_eq!(NUMBER.get(&directory).await.unwrap(), Some(updates));

        let command = MetaCommand::CompareAndPutSetting {
            name: "other".to_owned(),
            expected: None,
            value: Some(vec![1]),
        };
        let sent = client.command(command).await;
        match level < Feature::ConditionalSettings.level() {
            true => assert!(matches!(sent, Err(StoreError::Unacceptable(_))), "{sent:?}"),
            false => assert!(sent.is_ok(), "{sent:?}"),
        }
    }
    node.shutdown().await;
}
