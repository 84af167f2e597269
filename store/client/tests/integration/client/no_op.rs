//! An operation that changes nothing needs no log entry, but is still linearizable.

use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_mailbox::{AccountCommand, AccountOperation, MailboxRef, ShardCommand};
use mailrook_store_api::{AppendRequest, Mailstore, OperationTracker};
use mailrook_store_client::StoreClientOptions;
use mailrook_types::{FlagUpdate, Flags, MailboxName, SystemFlags, Timestamp};
use parking_lot::Mutex;

use crate::client::rig::{Meddler, add_account, meddled_client, message, open};

#[derive(Default)]
struct Calls {
    has_proposed: bool,
    /// Command that is applied during the next barrier.
    concurrent: Option<Bytes>,
    has_lost_quorum: bool,
}

impl Meddler for Arc<Mutex<Calls>> {
    fn propose<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
        command: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, GroupError>> {
        if let Ok(ShardCommand::Account(_)) = ShardCommand::decode(&command) {
            self.lock().has_proposed = true;
        }
        group.propose(command)
    }

    fn read_barrier<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
    ) -> BoxFuture<'a, Result<(), GroupError>> {
        let mut calls = self.lock();
        match calls.concurrent.take() {
            Some(command) => group.propose(command).map(|reply| reply.map(drop)).boxed(),
            None if calls.has_lost_quorum => futures::future::err(GroupError::Timeout).boxed(),
            None => group.read_barrier(),
        }
    }
}

#[tokio::test]
async fn a_store_is_proposed_unless_it_certainly_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let calls = Arc::<Mutex<Calls>>::default();
    let client = meddled_client(&node, StoreClientOptions::default(), || Arc::clone(&calls)).await;
    let account = add_account(&client, "a").await;
    let request = AppendRequest {
        mailbox: MailboxRef::Name(MailboxName::inbox()),
        messages: vec![(message("text"), Flags::default(), Timestamp(5))],
    };
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let appended = client.append(&mut sequence, account, request).await;
    let appended = appended.unwrap().unwrap();
    let seen = |update| AccountOperation::StoreFlags {
        mailbox: appended.mailbox,
        uids: appended.uids.clone(),
        unchanged_since: None,
        update,
        flags: Flags::system(SystemFlags::SEEN),
    };
    let is_proposed = async |sequence: &mut OperationTracker| {
        calls.lock().has_proposed = false;
        let stored = client.execute_operation(sequence, account, seen(FlagUpdate::Add));
        stored.await.unwrap().unwrap();
        calls.lock().has_proposed
    };
    assert!(is_proposed(&mut sequence).await);
    assert!(!is_proposed(&mut sequence).await);

    calls.lock().has_lost_quorum = true;
    assert!(is_proposed(&mut sequence).await);
    calls.lock().has_lost_quorum = false;

    let mut other = client.open_operation_sequence().await.unwrap();
    let unseen = ShardCommand::Account(AccountCommand {
        account,
        op: other.begin_operation(),
        operation: seen(FlagUpdate::Remove),
    });
    assert!(is_proposed(&mut other).await, "an operation is unanswered");

    calls.lock().concurrent = Some(unseen.encode().into());
    assert!(is_proposed(&mut sequence).await);
    node.shutdown().await;
}
