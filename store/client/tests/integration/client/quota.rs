//! A quota is set in the directory and on the shard, which agree in the end, however two changes interleave. It uses a
//! real node and holds up one command to the shard.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_mailbox::AccountAdminOperation;
use mailrook_meta::MetaCommand;
use mailrook_store_api::{AccountDirectory, Mailstore};
use mailrook_store_client::StoreClientOptions;
use mailrook_types::{Address, ShardId};

use crate::client::rig::{Hold, Meddler, account_change, add_account, meddled_client, open};

/// Holds up changes of a quota on their way to the shard.
struct Held(Arc<Hold>);

impl Meddler for Held {
    fn propose<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
        command: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, GroupError>> {
        async move {
            let change = account_change(&command).filter(|_| group.shard() != ShardId::META);
            if matches!(change, Some(AccountAdminOperation::SetQuota(_))) {
                self.0.pass().await;
            }
            group.propose(command).await
        }
        .boxed()
    }
}

#[tokio::test]
async fn the_last_quota_in_the_directory_holds_on_the_shard() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let hold = Arc::new(Hold::default());
    hold.next.store(1, Ordering::SeqCst);
    let held = || Held(Arc::clone(&hold));
    let client = meddled_client(&node, StoreClientOptions::default(), held).await;
    let account = add_account(&client, "a").await;
    let set = |storage_bytes: u64| {
        client.command(MetaCommand::SetQuota {
            address: Address::parse("a@example.test").unwrap(),
            storage_bytes: Some(storage_bytes),
            messages: None,
        })
    };
    let first = set(1_000_000);
    let second = async {
        hold.held.notified().await;
        set(5_000_000).await.unwrap();
        hold.release.notify_one();
    };
    let (first, ()) = tokio::join!(first, second);
    first.unwrap();
    let store: &dyn Mailstore = &client;
    let usage = store.quota(account).await.unwrap().unwrap();
    assert_eq!(usage.limit.storage_bytes, Some(5_000_000));
}
