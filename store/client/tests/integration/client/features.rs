//! The client's view of the cluster's feature level.

use mailrook_meta::MetaCommand;
use mailrook_store_api::AccountDirectory;
use mailrook_store_client::StoreClientOptions;
use mailrook_types::{Feature, feature::LEVEL_FLOOR};

use crate::client::rig::{add_account, client_of, open, raise_level};

#[tokio::test]
async fn commands_up_to_the_floor_are_sent_at_any_level_and_a_raise_shows_despite_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let groups = || node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups(), StoreClientOptions::default()).await;
    let other = client_of(groups(), StoreClientOptions::default()).await;
    let account = add_account(&client, "a").await;
    client.command(MetaCommand::RecheckSessions(account)).await.unwrap();

    let feature = Feature::CommonDefaults;
    for level in [LEVEL_FLOOR, feature.level()] {
        raise_level(&other, level).await;
        assert_eq!(client.is_enabled(feature).await.unwrap(), level == feature.level());
    }
    node.shutdown().await;
}
