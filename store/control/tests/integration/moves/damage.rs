//! Moves of an account with a damaged message.

use std::fs;

use bytes::Bytes;
use mailrook_meta::{AccountMoveState, MetaCommand};
use mailrook_store_api::{AccountDirectory, Mailstore, StoreError};
use mailrook_store_client::StoreClient;
use mailrook_types::{AccountId, Uid, UidSet};

use crate::moves::{
    accounts::{add_account, ask_for, inbox, shard_of},
    edges::{append, due, mover},
    rig::Cluster,
};

/// Reads the start of a message.
async fn read(client: &StoreClient, account: AccountId, uid: Uid) -> Result<Bytes, StoreError> {
    let store: &dyn Mailstore = client;
    let status = store.status(account, inbox()).await?.unwrap();
    let details = store.details(account, status.id, UidSet::from_iter([uid]), 1).await;
    let hash = details?.unwrap()[0].hash;
    store.read_body(account, hash, 0, 10).await
}

#[tokio::test(flavor = "multi_thread")]
async fn move_passes_over_a_damaged_body_which_the_same_message_repairs() {
    // A body that is sent inline, and one that is uploaded.
    for words in [50_u32, 2_500] {
        let text = String::from_iter(
            (0..words).map(|n| format!("{}\r\n ", blake3::hash(&n.to_be_bytes()))),
        );
        // The empty line keeps the subject short.
        let text = format!("noise\r\n\r\n{text}");
        let mut cluster = Cluster::new(1).await;
        let id = cluster.ids()[0];
        let client = cluster.client(id);
        let to = mailrook_types::feature::LEVEL_FLOOR;
        AccountDirectory::command(&client, MetaCommand::RaiseFeatureLevel { to }).await.unwrap();
        let account = add_account(&client).await.id;
        let damaged = append(&client, account, &text).await;
        let tables = cluster.group_path(id, shard_of(&client, account).await).join("state-1");
        drop(client);
        cluster.stop(id).await;
        for entry in fs::read_dir(tables).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_some_and(|end| end == "blob") {
                let mut bytes = fs::read(&path).unwrap();
                bytes[500] ^= 1;
                fs::write(path, bytes).unwrap();
            }
        }
        cluster.start(id).await;
        let client = cluster.client(id);
        let intact = append(&client, account, "intact").await;
        ask_for(&client, account).await;
        let mover = mover(&client);
        let moved = mover.advance(&due(&mover).await[0]).await.unwrap();
        assert_eq!(moved.state, AccountMoveState::Moved);
        read(&client, account, intact).await.unwrap();
        let lost = read(&client, account, damaged).await;
        assert!(matches!(lost, Err(StoreError::Damaged(_))), "{lost:?}");
        append(&client, account, &text).await;
        assert_eq!(read(&client, account, damaged).await.unwrap(), "Subject: n");
        cluster.verify(moved.to).await;
        cluster.end().await;
    }
}
