//! Edge cases of account moves: kept replies, watches, reads and removals during a move, and a target that fails at the
//! worst moment.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use mailrook_control::{AccountMoveThrottle, AccountMover, MOVED_ACCOUNT_RETENTION};
use mailrook_mailbox::{
    AccountMoveStep, AccountOperation, DeduplicationKey, DeliveryOutcome, ShardAnswer,
    ShardCommand, ShardQuery, ShardReply,
};
use mailrook_meta::{AccountMove, AccountMoveState, MetaAnswer, MetaCommand, MetaQuery, MetaReply};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, DeliveryRequest, MailboxRecipient, Mailstore, StoreError,
    StoreFuture,
};
use mailrook_store_client::{ShardClient, StoreClient};
use mailrook_types::{AccountId, Address, Flags, ShardId, Timestamp, Uid, UidSet};

use crate::moves::{
    accounts::{add_account, ask_for, control, inbox, message, shard_of},
    rig::{Cluster, PATIENCE},
};

pub(super) async fn append(client: &StoreClient, account: AccountId, text: &str) -> Uid {
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let messages = vec![(message(text), Flags::default(), Timestamp(0))];
    let append = AppendRequest { mailbox: inbox(), messages };
    let store: &dyn Mailstore = client;
    let appended = store.append(&mut sequence, account, append).await;
    appended.unwrap().unwrap().uids.first().unwrap()
}

async fn uids(client: &StoreClient, account: AccountId) -> String {
    let store: &dyn Mailstore = client;
    let status = store.status(account, inbox()).await.unwrap().unwrap();
    let uids = store.uids(account, status.id).await.unwrap().unwrap();
    uids.to_string()
}

pub(super) fn mover(client: &StoreClient) -> AccountMover {
    AccountMover {
        directory: Arc::new(client.clone()),
        shards: Arc::new(client.clone()),
        retention: MOVED_ACCOUNT_RETENTION,
        throttle: Arc::new(AccountMoveThrottle::default()),
    }
}

pub(super) async fn due(mover: &AccountMover) -> Vec<AccountMove> {
    mover.due_moves(&BTreeSet::new(), &BTreeSet::new(), 9).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn old_data_is_kept_until_the_account_moves_back() {
    let cluster = Cluster::new(1).await;
    let client = cluster.client(cluster.ids()[0]);
    let account = add_account(&client).await.id;
    append(&client, account, "one").await;
    let home = shard_of(&client, account).await;
    ask_for(&client, account).await;
    let mover = mover(&client);
    let moved = mover.advance(&due(&mover).await[0]).await.unwrap();
    assert_eq!(moved.state, AccountMoveState::Moved);
    assert!(moved.copy_progress.is_open_at_target);
    assert_eq!(moved.copy_progress.messages, 1);
    assert_eq!(due(&mover).await, [], "it is kept");
    append(&client, account, "two").await;
    // On the way back the remains on the first shard are removed first.
    ask_for(&client, account).await;
    let first = due(&mover).await;
    assert_eq!((first.len(), first[0].id), (1, moved.id));
    let ended = mover.advance(&first[0]).await.unwrap();
    assert_eq!(ended.state, AccountMoveState::Done);
    let then = due(&mover).await;
    let back = mover.advance(&then[0]).await.unwrap();
    assert_eq!((back.state, back.to), (AccountMoveState::Moved, home));
    assert_eq!(uids(&client, account).await, "1:2");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_and_reads_continue_during_a_move() {
    let cluster = Cluster::new(3).await;
    let (client, other) = (cluster.client(cluster.ids()[0]), cluster.client(cluster.ids()[1]));
    let account = add_account(&client).await.id;
    let text = "a long one ".repeat(100_000);
    let uid = append(&client, account, &text).await;
    let store: &dyn Mailstore = &client;
    let status = store.status(account, inbox()).await.unwrap().unwrap();
    let details = store.details(account, status.id, UidSet::from_iter([uid]), 1).await;
    let detail = details.unwrap().unwrap().remove(0);
    let mut watch = store.watch_account(account).await.unwrap();
    let half = detail.body_size / 2;
    let first = store.read_body(account, detail.hash, 0, half).await.unwrap();
    // The message is removed while it is read, and the account moves.
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let remove = AccountOperation::Remove { mailbox: status.id, uids: UidSet::from_iter([uid]) };
    store.execute_operation(&mut sequence, account, remove).await.unwrap().unwrap();
    ask_for(&client, account).await;
    let mut held = Vec::new();
    let done = control(client.clone(), i64::MAX, false, &mut held).await.unwrap();
    assert_eq!(done.state, AccountMoveState::Done);
    let mut found = first.to_vec();
    while (found.len() as u32) < detail.body_size {
        let at = found.len() as u32;
        let piece = store.read_body(account, detail.hash, at, detail.body_size).await;
        found.extend_from_slice(&piece.unwrap());
    }
    assert_eq!(found, format!("Subject: {text}\r\n\r\n{text}\r\n").as_bytes());
    // A client that is notified finds the account on its new shard.
    while let Ok(told) =
        tokio::time::timeout(Duration::from_millis(300), watch.wait_for_change()).await
    {
        told.unwrap();
        store.status(account, inbox()).await.unwrap().unwrap();
    }
    append(&other, account, "new").await;
    let told = tokio::time::timeout(PATIENCE, watch.wait_for_change()).await;
    told.expect("who watches hears nothing any more").unwrap();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_is_removed_while_it_moves() {
    let cluster = Cluster::new(1).await;
    let client = cluster.client(cluster.ids()[0]);
    let mut held = Vec::new();
    let record = add_account(&client).await;
    let account = record.id;
    append(&client, account, "one").await;
    ask_for(&client, account).await;
    // The mover has begun to copy.
    control(client.clone(), 5, true, &mut held).await;
    let address = Address::parse("someone@example.test").unwrap();
    let remove = MetaCommand::RemoveAccount(address);
    let removing = {
        let client = client.clone();
        tokio::spawn(async move { AccountDirectory::command(&client, remove).await })
    };
    let begun = Instant::now();
    // The removal must reach the directory before the next mover commits the move.
    loop {
        let found = AccountDirectory::query(&client, MetaQuery::AccountById(account)).await;
        if matches!(found, Ok(MetaAnswer::Account(None))) {
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "not removed: {found:?}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let mut last = None;
    while !matches!(last, Some(AccountMoveState::Failed(_))) {
        if let Some(of) = control(client.clone(), i64::MAX, false, &mut held).await {
            last = Some(of.state);
        }
        assert!(begun.elapsed() < PATIENCE, "no end: {last:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let removed = removing.await.unwrap();
    assert!(matches!(removed, Ok(MetaReply::Removed(_))), "{removed:?}");
    for (mortal, step) in held {
        mortal.resume.notify_one();
        let _ = step.await.unwrap();
    }
    for shard in [1, 2] {
        cluster.verify(ShardId(shard)).await;
    }
    let store: &dyn Mailstore = &client;
    assert_eq!(store.quota(account).await.unwrap(), None);
    cluster.end().await;
}

/// Shards of which only the source can be reached once the account is fenced.
struct LostInTheFence(StoreClient);

impl ShardClient for LostInTheFence {
    fn shard_command(&self, shard: ShardId, command: ShardCommand) -> StoreFuture<'_, ShardReply> {
        let is_late = |step: &AccountMoveStep| {
            matches!(step, AccountMoveStep::Complete { .. } | AccountMoveStep::Discard)
        };
        match &command {
            ShardCommand::MoveAccount(of) if is_late(&of.step) => {
                let text = format!("{shard} has no leader");
                async { Err(StoreError::Unavailable(text)) }.boxed()
            }
            _ => self.0.shard_command(shard, command),
        }
    }

    fn shard_query(&self, shard: ShardId, query: ShardQuery) -> StoreFuture<'_, ShardAnswer> {
        self.0.shard_query(shard, query)
    }

    fn log_time(&self, group: ShardId) -> StoreFuture<'_, Timestamp> {
        self.0.log_time(group)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_returns_to_its_shard_if_the_target_fails_while_it_is_fenced() {
    let cluster = Cluster::new(1).await;
    let client = cluster.client(cluster.ids()[0]);
    let account = add_account(&client).await.id;
    append(&client, account, "one").await;
    let home = shard_of(&client, account).await;
    for _ in 0..2 {
        ask_for(&client, account).await;
        let lost =
            AccountMover { shards: Arc::new(LostInTheFence(client.clone())), ..mover(&client) };
        let asked = due(&lost).await.pop().unwrap();
        let error = lost.advance(&asked).await.unwrap_err();
        assert!(error.to_string().contains("has no leader"), "{error}");
        // The account is served although its copy cannot be removed yet.
        // No mover runs, so a fence would stay for good.
        append(&client, account, "more").await;
        assert_eq!(shard_of(&client, account).await, home);
        let mover = mover(&client);
        let ended = mover.advance(&due(&mover).await[0]).await.unwrap();
        assert!(matches!(ended.state, AccountMoveState::Failed(_)), "{ended:?}");
    }
    // The third move succeeds.
    ask_for(&client, account).await;
    let mover = mover(&client);
    let moved = mover.advance(&due(&mover).await[0]).await.unwrap();
    assert_eq!(moved.state, AccountMoveState::Moved);
    assert_eq!(uids(&client, account).await, "1:3");
    cluster.end().await;
}

/// A confirmation that waits while the account moves still arrives: the same bytes, sent again on purpose, are a new
/// message.
#[tokio::test(flavor = "multi_thread")]
async fn confirmations_move_with_the_account() {
    let cluster = Cluster::new(1).await;
    let client = cluster.client(cluster.ids()[0]);
    let account = add_account(&client).await.id;
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let key = DeduplicationKey([7; 32]);
    let mut confirmed = Vec::new();
    for round in 1..=4 {
        let delivery = DeliveryRequest {
            message: message("again"),
            received: Timestamp(0),
            key: Some(key),
            begun: None,
            recipients: vec![MailboxRecipient {
                account,
                mailbox: None,
                instead_of: None,
                prefix: Vec::new().into(),
                flags: Flags::default(),
            }],
            confirmed_acks: std::mem::take(&mut confirmed),
        };
        let outcomes = client.deliver(&mut sequence, delivery).await.unwrap();
        let Ok(DeliveryOutcome::Delivered(place)) = &outcomes[0] else {
            panic!("the {round}th is taken for a repetition: {outcomes:?}");
        };
        confirmed.push(mailrook_mailbox::DeliveryAckConfirmation {
            account,
            mailbox: place.mailbox,
            uid: place.uid,
            key,
        });
        if round == 2 {
            // The confirmation is pending when the account moves.
            let confirming = {
                let (client, confirmed) = (client.clone(), confirmed.clone());
                tokio::spawn(async move { client.confirm_delivery_acks(confirmed).await })
            };
            ask_for(&client, account).await;
            let mover = mover(&client);
            mover.advance(&due(&mover).await[0]).await.unwrap();
            confirming.await.unwrap().unwrap();
            confirmed.clear();
        }
    }
    assert_eq!(uids(&client, account).await, "1:4");
    cluster.end().await;
}

/// The kept replies of an operation sequence can exceed the size of a log entry.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --long"]
async fn cached_replies_longer_than_an_entry_move_with_the_account() {
    let cluster = Cluster::new(1).await;
    let client = cluster.client(cluster.ids()[0]);
    let account = add_account(&client).await.id;
    let store: &dyn Mailstore = &client;
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let one = message("one");
    for _ in 0..40 {
        let messages = (0..1_000).map(|_| (Arc::clone(&one), Flags::default(), Timestamp(0)));
        let append = AppendRequest { mailbox: inbox(), messages: messages.collect() };
        store.append(&mut sequence, account, append).await.unwrap().unwrap();
    }
    let status = store.status(account, inbox()).await.unwrap().unwrap();
    // Every other UID, which gives the longest encoding.
    let odd: UidSet = (1..40_000).step_by(2).filter_map(Uid::new).collect();
    let mut copying = client.open_operation_sequence().await.unwrap();
    let mut longest = 0;
    for _ in 0..6 {
        // Replies of unanswered operations are kept.
        let op = copying.begin_operation();
        let command = ShardCommand::Account(mailrook_mailbox::AccountCommand {
            account,
            op,
            operation: AccountOperation::Copy {
                mailbox: status.id,
                uids: odd.clone(),
                to: inbox(),
                remove_originals: false,
            },
        });
        let home = shard_of(&client, account).await;
        let reply = ShardClient::shard_command(&client, home, command).await.unwrap();
        longest += reply.encode().len();
    }
    assert!(longest > 512 << 10, "{longest} bytes are not enough to show anything");
    ask_for(&client, account).await;
    let mover = mover(&client);
    let moved = mover.advance(&due(&mover).await[0]).await.unwrap();
    assert_eq!(moved.state, AccountMoveState::Moved, "{moved:?}");
    assert_eq!(uids(&client, account).await, "1:160000");
    cluster.end().await;
}
