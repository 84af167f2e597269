//! Real node for the client's tests, and helpers to fill it.

#[path = "../../../../../cluster/src/node/tests/closing.rs"]
pub mod closing;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_cluster::{ConsensusGroup, GroupError, GroupStatus, GroupWatch, Node, NodeOptions};
use mailrook_kv::ReadView;
use mailrook_mailbox::{AccountAdminOperation, AccountCommand, AccountOperation, ShardCommand};
use mailrook_meta::{FeatureLevels, MetaCommand, MetaReply, NewAccount, NodeDescription};
use mailrook_store_api::{AccountDirectory, PreparedMessage};
use mailrook_store_client::{
    StoreClient, StoreClientDependencies, StoreClientOptions, state_machine_factory,
};
use mailrook_transport::SingleNodeNetwork;
use mailrook_types::{AccountId, Address, Domain, NodeId, ShardId};
use tokio::sync::Notify;

pub async fn open(dir: &Path) -> Node {
    let mut options = NodeOptions::new(dir);
    options.first_shards = 2;
    options.disk_reserve_bytes = 0;
    let node = Node::open(options, state_machine_factory()).await.unwrap();
    closing::wait_for_close_at_end(dir);
    node
}

pub async fn add_account(client: &StoreClient, name: &str) -> AccountId {
    let domain = Domain::parse("example.test").unwrap();
    assert_eq!(client.command(MetaCommand::AddDomain(domain)).await.unwrap(), MetaReply::Done);
    let address = Address::parse(&format!("{name}@example.test")).unwrap();
    let new =
        NewAccount { address, credential: None, quota_storage_bytes: None, quota_messages: None };
    match client.command(MetaCommand::AddAccount(new)).await.unwrap() {
        MetaReply::Account(record) => record.id,
        other => panic!("the account was not added: {other:?}"),
    }
}

/// Raises the cluster's feature level in the directory.
pub async fn raise_level(client: &StoreClient, to: u32) {
    let node = NodeDescription {
        id: NodeId(1),
        name: "mail1".to_owned(),
        address: "mail1.example.test:7700".to_owned(),
        zone: String::new(),
        levels: FeatureLevels { lowest: 1, highest: to },
    };
    let announced = client.command(MetaCommand::AnnounceNode(node)).await;
    assert!(!matches!(announced, Err(_) | Ok(MetaReply::Refused(_))), "{announced:?}");
    let raised = client.command(MetaCommand::RaiseFeatureLevel { to }).await;
    assert_eq!(raised.unwrap(), MetaReply::Done);
}

pub fn message(text: &str) -> Arc<PreparedMessage> {
    Arc::new(PreparedMessage::new(format!("Subject: {text}\r\n\r\n{text}\r\n").as_bytes()).unwrap())
}

/// Interference with a group's calls; the default does nothing.
pub trait Meddler: Send + Sync + 'static {
    fn propose<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
        command: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, GroupError>> {
        group.propose(command)
    }

    fn read_barrier<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
    ) -> BoxFuture<'a, Result<(), GroupError>> {
        group.read_barrier()
    }

    fn visit_state(
        &self,
        group: &dyn ConsensusGroup,
        visit: &mut dyn FnMut(&dyn ReadView, i64),
    ) -> Result<(), GroupError> {
        group.visit_state(visit)
    }
}

struct Meddled<M> {
    group: Arc<dyn ConsensusGroup>,
    meddler: M,
}

impl<M: Meddler> ConsensusGroup for Meddled<M> {
    fn shard(&self) -> ShardId {
        self.group.shard()
    }

    fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>> {
        self.meddler.propose(&*self.group, command)
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), GroupError>> {
        self.meddler.read_barrier(&*self.group)
    }

    fn visit_state(&self, visit: &mut dyn FnMut(&dyn ReadView, i64)) -> Result<(), GroupError> {
        self.meddler.visit_state(&*self.group, visit)
    }

    fn visit_state_at_index(
        &self,
        index: u64,
        visit: &mut dyn FnMut(&dyn ReadView, u64),
    ) -> Result<(), GroupError> {
        self.group.visit_state_at_index(index, visit)
    }

    fn watch(&self) -> GroupWatch {
        self.group.watch()
    }

    fn status(&self) -> GroupStatus {
        self.group.status()
    }

    fn shutdown(&self) -> BoxFuture<'_, ()> {
        self.group.shutdown()
    }
}

/// Client of the node's groups, each with interference of its own.
pub async fn meddled_client<M: Meddler>(
    node: &Node,
    options: StoreClientOptions,
    meddler: impl Fn() -> M,
) -> StoreClient {
    let meddled = |group: Arc<dyn ConsensusGroup>| -> (ShardId, Arc<dyn ConsensusGroup>) {
        let meddler = meddler();
        (group.shard(), Arc::new(Meddled { group, meddler }))
    };
    let groups = node.groups().map(meddled).collect();
    client_of(groups, options).await
}

/// Client of these groups, without other nodes.
pub async fn client_of(
    groups: BTreeMap<ShardId, Arc<dyn ConsensusGroup>>,
    options: StoreClientOptions,
) -> StoreClient {
    let shards = groups.keys().copied().filter(|shard| *shard != ShardId::META);
    let shards = shards.collect();
    let reach = StoreClientDependencies {
        replicas: Arc::new(groups),
        network: Arc::new(SingleNodeNetwork(NodeId(1))),
        peers: Arc::new(Vec::new()),
    };
    let client = StoreClient::new(reach, rand::random(), options);
    client.register_shards(shards).await.unwrap();
    client
}

/// Holds up a given number of commands, one at a time.
#[derive(Default)]
pub struct Hold {
    /// Number of the next commands that wait for `release`.
    pub next: AtomicU32,
    pub held: Notify,
    pub release: Notify,
}

impl Hold {
    /// Returns once the command may continue.
    pub async fn pass(&self) {
        let (order, less_one) = (Ordering::SeqCst, |left: u32| left.checked_sub(1));
        if self.next.try_update(order, order, less_one).is_ok() {
            self.held.notify_one();
            self.release.notified().await;
        }
    }
}

/// The administrative operation in a shard's command, if it has one.
pub fn account_change(command: &[u8]) -> Option<AccountAdminOperation> {
    match ShardCommand::decode(command) {
        Ok(ShardCommand::Account(AccountCommand {
            operation: AccountOperation::Account(change),
            ..
        })) => Some(change),
        _ => None,
    }
}
