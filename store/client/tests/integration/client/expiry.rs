//! Removed mail disappears also from shards without further commands.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering},
};

use mailrook_cluster::{Node, NodeOptions};
use mailrook_kv::{ApplyError, ApplyResult, KvError, StateMachine, StateView};
use mailrook_mailbox::{
    AccountOperation, MailboxRef, ShardStateMachine, has_bodies_to_free, has_overdue_cleanup,
};
use mailrook_store_api::{AppendRequest, Mailstore};
use mailrook_store_client::{StoreClientOptions, state_machine_factory};
use mailrook_types::{Flags, MailboxName, ShardId, Timestamp};

use crate::client::rig::{add_account, client_of, closing::wait_for_close_at_end, message, open};

#[tokio::test]
async fn removed_mail_is_purged_on_idle_shards() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = client_of(
        node.groups().map(|group| (group.shard(), group)).collect(),
        StoreClientOptions::default(),
    )
    .await;
    let account = add_account(&client, "a").await;
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let name = MailboxName::parse("Trash").unwrap();
    let one = (message("one of many"), Flags::default(), Timestamp::now());
    let append =
        AppendRequest { mailbox: MailboxRef::Name(name.clone()), messages: vec![one; 500] };
    // More than a single command removes.
    client.append(&mut sequence, account, append).await.unwrap().unwrap();
    let delete = AccountOperation::DeleteMailbox(name);
    client.execute_operation(&mut sequence, account, delete).await.unwrap().unwrap();
    let is_left = || {
        let overdue =
            node.groups().map(|group| group.read_with_time(has_overdue_cleanup).unwrap().unwrap());
        overdue.collect::<Vec<_>>().contains(&true)
    };
    assert!(is_left());
    assert!(client.remove_expired().await.unwrap() > 0);
    assert!(!is_left());
    assert_eq!(client.remove_expired().await.unwrap(), 0, "an idle shard writes nothing");
}

/// Shards of which the first can be damaged, so that it refuses commands.
struct Damaged(Arc<AtomicBool>);

impl StateMachine for Damaged {
    fn apply(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError> {
        match self.0.load(Ordering::SeqCst) {
            true => Err(KvError::Damaged("a block".to_owned()).into()),
            false => ShardStateMachine.apply(view, time_ms, command),
        }
    }

    fn frees_space(&self, command: &[u8]) -> bool {
        ShardStateMachine.frees_space(command)
    }
}

#[tokio::test]
async fn a_failing_shard_does_not_delay_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let is_damaged = Arc::new(AtomicBool::new(false));
    let machines = {
        let (is_damaged, usual) = (Arc::clone(&is_damaged), state_machine_factory());
        Arc::new(move |shard| match shard {
            ShardId(1) => Arc::new(Damaged(Arc::clone(&is_damaged))) as Arc<dyn StateMachine>,
            _ => usual(shard),
        })
    };
    let mut options = NodeOptions::new(dir.path());
    options.first_shards = 2;
    options.disk_reserve_bytes = 0;
    let node = Node::open(options, machines).await.unwrap();
    wait_for_close_at_end(dir.path());
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups, StoreClientOptions::default()).await;
    let name = MailboxName::parse("Trash").unwrap();
    // One account per shard.
    for account in ["a", "b"] {
        let account = add_account(&client, account).await;
        let mut sequence = client.open_operation_sequence().await.unwrap();
        let one = (message("one of many"), Flags::default(), Timestamp::now());
        let append =
            AppendRequest { mailbox: MailboxRef::Name(name.clone()), messages: vec![one; 500] };
        let appended = client.append(&mut sequence, account, append).await.unwrap();
        appended.unwrap();
        let delete = AccountOperation::DeleteMailbox(name.clone());
        let deleted = client.execute_operation(&mut sequence, account, delete).await.unwrap();
        deleted.unwrap();
    }
    let left = || {
        let shards = node.groups().filter(|group| group.shard() != ShardId::META);
        let left =
            shards.filter(|group| group.read_with_time(has_overdue_cleanup).unwrap().unwrap());
        left.map(|group| group.shard()).collect::<Vec<_>>()
    };
    assert_eq!(left(), [ShardId(1), ShardId(2)]);
    is_damaged.store(true, Ordering::SeqCst);
    client.remove_expired().await.unwrap_err();
    assert_eq!(left(), [ShardId(1)]);
}

/// Shard whose commands are dated this many milliseconds back.
struct Earlier(Arc<AtomicI64>);

impl StateMachine for Earlier {
    fn apply(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError> {
        ShardStateMachine.apply(view, time_ms - self.0.load(Ordering::SeqCst), command)
    }

    fn frees_space(&self, command: &[u8]) -> bool {
        ShardStateMachine.frees_space(command)
    }
}

#[tokio::test]
async fn bodies_are_removed_sooner_on_a_full_disk() {
    assert_eq!(commands_that_remove_bodies(1).await, 1);
}

#[tokio::test]
#[ignore = "needs --long"]
async fn one_call_removes_all_bodies_of_a_large_deletion() {
    assert!(commands_that_remove_bodies(110_000).await > 100);
}

async fn commands_that_remove_bodies(count: u32) -> u32 {
    const MINUTES: i64 = 60_000;
    let dir = tempfile::tempdir().unwrap();
    let earlier = Arc::new(AtomicI64::new(10 * MINUTES));
    let machines = {
        let (earlier, usual) = (Arc::clone(&earlier), state_machine_factory());
        Arc::new(move |shard| match shard {
            ShardId::META => usual(shard),
            _ => Arc::new(Earlier(Arc::clone(&earlier))) as Arc<dyn StateMachine>,
        })
    };
    let mut options = NodeOptions::new(dir.path());
    options.first_shards = 2;
    options.disk_reserve_bytes = 0;
    let node = Node::open(options, machines).await.unwrap();
    wait_for_close_at_end(dir.path());
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let client = client_of(groups, StoreClientOptions::default()).await;
    let account = add_account(&client, "a").await;
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let name = MailboxName::parse("Trash").unwrap();
    for numbers in Vec::from_iter(0..count).chunks(1_000) {
        let one = |n: &u32| (message(&n.to_string()), Flags::default(), Timestamp::now());
        let append = AppendRequest {
            mailbox: MailboxRef::Name(name.clone()),
            messages: numbers.iter().map(one).collect(),
        };
        let appended = client.append(&mut sequence, account, append).await.unwrap();
        appended.unwrap();
    }
    let delete = AccountOperation::DeleteMailbox(name);
    let deleted = client.execute_operation(&mut sequence, account, delete).await.unwrap();
    deleted.unwrap();
    client.remove_expired().await.unwrap();
    earlier.store(0, Ordering::SeqCst);
    let is_left = || {
        let mut shards = node.groups().filter(|group| group.shard() != ShardId::META);
        shards.any(|group| group.read_with_time(has_bodies_to_free).unwrap().unwrap())
    };
    assert!(is_left());
    let commands = client.remove_unused_bodies().await.unwrap();
    assert!(!is_left());
    assert_eq!(client.remove_unused_bodies().await.unwrap(), 0);
    commands
}
