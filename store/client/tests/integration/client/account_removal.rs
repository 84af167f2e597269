//! A removed account is gone with its mail, whatever happens between the steps in the directory and on the shard: a
//! crash, an unreachable shard, or a session that completes a missing step at the same time. It uses a real node whose
//! groups can be cut off and whose commands can be held up.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError, Node};
use mailrook_kv::ReadView;
use mailrook_mailbox::{
    AccountAdminOperation, AccountCommand, AccountOperation, QuotaLimit, ShardAnswer, ShardCommand,
    ShardQuery, execute_query,
};
use mailrook_meta::{AccountRecord, MetaCommand, MetaReply, NewAccount};
use mailrook_store_api::{AccountDirectory, Mailstore, default_mailboxes};
use mailrook_store_client::{StoreClient, StoreClientOptions};
use mailrook_types::{AccountId, Address, Domain, OperationId, ShardId, StoreClientId, Timestamp};

use crate::client::rig::{Hold, Meddler, account_change, meddled_client, open};

/// Interference with the shards' commands.
#[derive(Default)]
struct Rules {
    /// True while no command gets through.
    cut: AtomicBool,
    /// Holds up commands that create accounts.
    creates: Hold,
}

/// The shards' groups with this interference.
struct Gate(Arc<Rules>);

impl Meddler for Gate {
    fn propose<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
        command: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, GroupError>> {
        async move {
            let Gate(rules) = self;
            if group.shard() != ShardId::META {
                if rules.cut.load(Ordering::SeqCst) {
                    return Err(GroupError::NotLeader { leader: None });
                }
                if matches!(account_change(&command), Some(AccountAdminOperation::Create { .. })) {
                    rules.creates.pass().await;
                }
            }
            group.propose(command).await
        }
        .boxed()
    }
}

struct World {
    node: Node,
    client: StoreClient,
    rules: Arc<Rules>,
}

impl World {
    async fn open(dir: &Path) -> World {
        World::open_with(dir, StoreClientOptions::default()).await
    }

    /// For tests that wait for the deadline. Commands that succeed must meet it too.
    async fn open_impatient(dir: &Path) -> World {
        let deadline = Duration::from_secs(6);
        World::open_with(dir, StoreClientOptions { deadline }).await
    }

    async fn open_with(dir: &Path, options: StoreClientOptions) -> World {
        let node = open(dir).await;
        let rules = Arc::new(Rules::default());
        let client = meddled_client(&node, options, || Gate(Arc::clone(&rules))).await;
        let domain = Domain::parse("example.test").unwrap();
        client.command(MetaCommand::AddDomain(domain)).await.unwrap();
        World { node, client, rules }
    }

    fn group(&self, shard: ShardId) -> Arc<dyn ConsensusGroup> {
        self.node.groups().find(|group| group.shard() == shard).unwrap()
    }

    /// Adds an account in both steps, or in the directory only, as before a crash.
    async fn add_account(&self, both: bool) -> AccountRecord {
        let command = MetaCommand::AddAccount(NewAccount {
            address: user(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: Some(1),
        });
        let reply = if both {
            self.client.command(command).await.unwrap()
        } else {
            let meta = self.group(ShardId::META);
            let reply = meta.propose(command.encode().into()).await.unwrap();
            MetaReply::decode(&reply).unwrap()
        };
        match reply {
            MetaReply::Account(record) => *record,
            other => panic!("the account was not added: {other:?}"),
        }
    }

    async fn remove_account(&self) {
        let removed = self.client.command(MetaCommand::RemoveAccount(user()));
        let removed = removed.await.unwrap();
        assert!(matches!(removed, MetaReply::Removed(_)), "{removed:?}");
    }

    /// Quota of the account on its shard; `None` if it is missing there.
    async fn on_shard(&self, record: &AccountRecord) -> Option<QuotaLimit> {
        let group = self.group(record.shard);
        group.read_barrier().await.unwrap();
        let mut told = None;
        let account = record.id;
        let mut ask = |state: &dyn ReadView, _now: i64| {
            let now = Timestamp::now().0;
            told = Some(execute_query(state, now, &ShardQuery::Quota { account }).unwrap());
        };
        group.visit_state(&mut ask).unwrap();
        match told {
            Some(ShardAnswer::Quota(usage)) => Some(usage.limit),
            Some(ShardAnswer::NoSuchAccount) => None,
            other => panic!("not a quota: {other:?}"),
        }
    }

    /// Starts a session that lists the account's mailboxes, and returns true if it got any.
    fn session(&self, account: AccountId) -> tokio::task::JoinHandle<bool> {
        let client = self.client.clone();
        tokio::spawn(async move {
            let store: &dyn Mailstore = &client;
            store.mailboxes(account).await.unwrap().is_some()
        })
    }
}

fn user() -> Address {
    Address::parse("user@example.test").unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn a_removal_is_completed_after_a_crash_between_its_steps() {
    let dir = tempfile::tempdir().unwrap();
    let record = {
        let world = World::open_impatient(dir.path()).await;
        let record = world.add_account(true).await;
        world.rules.cut.store(true, Ordering::SeqCst);
        world.remove_account().await;
        assert!(world.on_shard(&record).await.is_some(), "the second half");
        world.client.complete_removals().await.unwrap_err();
        world.node.shutdown().await;
        record
    };
    let world = World::open(dir.path()).await;
    assert!(world.on_shard(&record).await.is_some(), "still left to do");
    assert_eq!(world.client.complete_removals().await.unwrap(), 1);
    assert_eq!(world.on_shard(&record).await, None);
    assert_eq!(world.client.complete_removals().await.unwrap(), 0);
    // A new account with the same address gets none of the old mail.
    let second = world.add_account(true).await;
    assert_ne!(second.id, record.id);
    assert_eq!(world.on_shard(&record).await, None);
    assert!(world.on_shard(&second).await.is_some());
    world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_removal_is_reported_and_completed() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::open_impatient(dir.path()).await;
    let record = world.add_account(true).await;
    world.rules.cut.store(true, Ordering::SeqCst);
    world.remove_account().await;
    tokio::time::timeout(Duration::from_secs(10), world.client.wait_for_incomplete_removal())
        .await
        .unwrap();
    world.rules.cut.store(false, Ordering::SeqCst);
    assert_eq!(world.client.complete_removals().await.unwrap(), 1);
    assert_eq!(world.on_shard(&record).await, None);
    world.node.shutdown().await;
}

/// The session reads the account's record, the account is removed, and then the session tries to create it on the
/// shard.
#[tokio::test(flavor = "multi_thread")]
async fn creating_a_missing_account_does_not_restore_a_removed_one() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::open(dir.path()).await;
    let record = world.add_account(false).await;
    assert_eq!(world.on_shard(&record).await, None);
    world.rules.creates.next.store(1, Ordering::SeqCst);
    let session = world.session(record.id);
    world.rules.creates.held.notified().await;
    world.remove_account().await;
    world.rules.creates.release.notify_one();
    assert!(!session.await.unwrap(), "there is no such account");
    assert_eq!(world.on_shard(&record).await, None);
    assert_eq!(world.client.complete_removals().await.unwrap(), 0);
    world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_set_before_the_shard_has_the_account_stays() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::open(dir.path()).await;
    let set = |messages| MetaCommand::SetQuota {
        address: user(),
        storage_bytes: None,
        messages: Some(messages),
    };
    let limit = |messages| Some(QuotaLimit { storage_bytes: None, messages: Some(messages) });

    // The account is created with the new quota before the session creates it from the older record.
    let record = world.add_account(false).await;
    world.rules.creates.next.store(1, Ordering::SeqCst);
    let session = world.session(record.id);
    world.rules.creates.held.notified().await;
    world.client.command(set(2)).await.unwrap();
    assert_eq!(world.on_shard(&record).await, limit(2));
    world.rules.creates.release.notify_one();
    assert!(session.await.unwrap());
    assert_eq!(world.on_shard(&record).await, limit(2));
    world.remove_account().await;

    // The session creates it with the older quota in between.
    let record = world.add_account(false).await;
    world.rules.creates.next.store(1, Ordering::SeqCst);
    let client = world.client.clone();
    let setting = tokio::spawn(async move { client.command(set(2)).await });
    world.rules.creates.held.notified().await;
    let create = ShardCommand::Account(AccountCommand {
        account: record.id,
        op: OperationId { client: StoreClientId(99), sequence: 1, number: 1, lowest_unanswered: 1 },
        operation: AccountOperation::Account(AccountAdminOperation::Create {
            mailboxes: default_mailboxes(),
            quota: limit(1).unwrap(),
        }),
    });
    let group = world.group(record.shard);
    group.propose(create.encode().into()).await.unwrap();
    assert_eq!(world.on_shard(&record).await, limit(1));
    world.rules.creates.release.notify_one();
    setting.await.unwrap().unwrap();
    assert_eq!(world.on_shard(&record).await, limit(2));
    world.node.shutdown().await;
}
