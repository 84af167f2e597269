//! Lookup of a delivery's recipients: once, and only for unknown ones.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use crate::client::rig::{add_account, client_of, message, open};
use bytes::Bytes;
use mailrook_cluster::ConsensusGroup;
use mailrook_mailbox::DeliveryOutcome;
use mailrook_store_api::{
    AccountDirectory, DeliveryRequest, MailboxRecipient, Mailstore, OperationTracker, StoreError,
};
use mailrook_store_client::{
    LocalReplicas, StoreClient, StoreClientDependencies, StoreClientOptions,
};
use mailrook_transport::SingleNodeNetwork;
use mailrook_types::{AccountId, Address, Flags, NodeId, ShardId, StoreClientId, Timestamp};

/// Counts the lookups of the meta group.
#[derive(Default)]
struct Counting {
    copies: BTreeMap<ShardId, Arc<dyn ConsensusGroup>>,
    meta: AtomicUsize,
}

impl LocalReplicas for Counting {
    fn replica(&self, shard: ShardId) -> Option<Arc<dyn ConsensusGroup>> {
        if shard == ShardId::META {
            self.meta.fetch_add(1, Ordering::SeqCst);
        }
        self.copies.replica(shard)
    }
}

fn client(copies: &Arc<Counting>, options: StoreClientOptions) -> StoreClient {
    let reach = StoreClientDependencies {
        replicas: Arc::clone(copies) as _,
        network: Arc::new(SingleNodeNetwork(NodeId(1))),
        peers: Arc::new(Vec::new()),
    };
    StoreClient::new(reach, rand::random(), options)
}

fn delivery(accounts: impl Iterator<Item = AccountId>) -> DeliveryRequest {
    let recipient = |account| MailboxRecipient {
        account,
        mailbox: None,
        instead_of: None,
        prefix: Bytes::new(),
        flags: Flags::default(),
    };
    DeliveryRequest {
        message: message("to many"),
        received: Timestamp(0),
        key: None,
        begun: None,
        recipients: accounts.map(recipient).collect(),
        confirmed_acks: Vec::new(),
    }
}

#[tokio::test]
async fn a_directory_that_is_gone_is_asked_once_for_all_recipients() {
    let asked = async |recipients: u64| {
        let copies = Arc::new(Counting::default());
        // Shorter than the pause before a retry, so that each call is one attempt.
        let deadline = Duration::from_millis(1);
        let client = client(&copies, StoreClientOptions { deadline });
        let mut sequence = OperationTracker::new(StoreClientId(1), 1);
        let delivery = delivery((1..=recipients).map(AccountId));
        let outcomes = client.deliver(&mut sequence, delivery).await.unwrap();
        assert_eq!(outcomes.len() as u64, recipients);
        for outcome in outcomes {
            assert!(matches!(outcome, Err(StoreError::Unavailable(_))));
        }
        copies.meta.load(Ordering::SeqCst)
    };
    assert_eq!(asked(100).await, asked(1).await);
}

#[tokio::test]
async fn resolved_recipients_are_not_looked_up_again() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let groups = || node.groups().map(|group| (group.shard(), group)).collect();
    let options = StoreClientOptions::default();
    let admin = client_of(groups(), options).await;
    let account = add_account(&admin, "user").await;
    let other = add_account(&admin, "other").await;

    let copies = Arc::new(Counting { copies: groups(), ..Counting::default() });
    let client = client(&copies, options);
    let mut sequence = client.open_operation_sequence().await.unwrap();
    // The first delivery of a client also finds the leaders.
    let first = client.deliver(&mut sequence, delivery([other].into_iter()));
    assert!(matches!(first.await.unwrap()[..], [Ok(DeliveryOutcome::Delivered(_))]));
    let address = Address::parse("user@example.test").unwrap();
    client.resolve(&address).await.unwrap();
    let before = copies.meta.load(Ordering::SeqCst);
    let outcomes = client.deliver(&mut sequence, delivery([account].into_iter()));
    let outcomes = outcomes.await.unwrap();
    assert!(matches!(outcomes[..], [Ok(DeliveryOutcome::Delivered(_))]));
    assert_eq!(copies.meta.load(Ordering::SeqCst), before);
    node.shutdown().await;
}
