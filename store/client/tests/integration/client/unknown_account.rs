//! An account that the directory has and its shard keeps missing is never reported as nonexistent.

use crate::client::rig::{Meddler, add_account, meddled_client, open};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_kv::{KvStore, MemoryStore, ReadView};
use mailrook_mailbox::{
    AccountCommand, AccountOperation, CommandRefusal, MailboxRef, ShardCommand, ShardReply,
};
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_store_client::StoreClientOptions;
use mailrook_types::{MailboxName, ShardId};

/// Accepts new accounts and forgets them.
struct Forgetful;

impl Meddler for Forgetful {
    fn propose<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
        command: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, GroupError>> {
        match ShardCommand::decode(&command) {
            Ok(ShardCommand::Account(AccountCommand { operation: change, .. }))
                if group.shard() != ShardId::META
                    && !matches!(change, AccountOperation::Account(_)) =>
            {
                let refused = ShardReply::Account(Err(CommandRefusal::NoSuchAccount));
                async move { Ok(refused.encode().into()) }.boxed()
            }
            _ => group.propose(command),
        }
    }

    fn visit_state(
        &self,
        group: &dyn ConsensusGroup,
        visit: &mut dyn FnMut(&dyn ReadView, i64),
    ) -> Result<(), GroupError> {
        if group.shard() == ShardId::META {
            return group.visit_state(visit);
        }
        visit(&MemoryStore::new().snapshot(), 0);
        Ok(())
    }
}

#[tokio::test]
async fn an_account_missing_on_its_shard_is_not_absent() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = meddled_client(&node, StoreClientOptions::default(), || Forgetful).await;
    let account = add_account(&client, "user").await;

    let mut sequence = client.open_operation_sequence().await.unwrap();
    let inbox = MailboxName::inbox();
    let subscribe = AccountOperation::Subscribe { name: inbox.clone(), subscribed: true };
    let changed = client.execute_operation(&mut sequence, account, subscribe).await;
    assert!(matches!(changed, Err(StoreError::Unavailable(_))), "{changed:?}");

    let store: &dyn Mailstore = &client;
    let status = store.status(account, MailboxRef::Name(inbox)).await;
    assert!(matches!(status, Err(StoreError::Unavailable(_))), "{status:?}");
    node.shutdown().await;
}
