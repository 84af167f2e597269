//! A change takes effect once, however often its command is sent. A transmission is delivered once until its sender has
//! received the acknowledgement. It uses a real node whose groups lose replies.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use mailrook_cluster::{ConsensusGroup, GroupError, Node};
use mailrook_mailbox::{
    AccountOperation, CommandRefusal, DeduplicationKey, DeliveryAckConfirmation, DeliveryOutcome,
    MailboxRef, SharedTableId, SharedTableOp, SharedTableReply,
};
use mailrook_meta::{Credential, MetaCommand, MetaReply};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, DeliveryRequest, MailboxRecipient, Mailstore,
    OperationTracker, PreparedMessage, SharedTables, StoreError, TransmissionBegin,
};
use mailrook_store_client::{StoreClient, StoreClientOptions};
use mailrook_types::{
    AccountId, Address, FlagUpdate, Flags, MailboxName, SystemFlags, Timestamp, UidSet,
};

use crate::client::rig::{Meddler, add_account, meddled_client, message, open};

/// Carries out every command, and loses every second reply.
#[derive(Default)]
struct Forgetful {
    calls: AtomicU32,
}

impl Meddler for Forgetful {
    fn propose<'a>(
        &'a self,
        group: &'a dyn ConsensusGroup,
        command: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, GroupError>> {
        async move {
            let reply = group.propose(command).await?;
            if self.calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
                return Err(GroupError::OutcomeUnknown);
            }
            Ok(reply)
        }
        .boxed()
    }
}

pub(crate) async fn forgetful_client(node: &Node) -> StoreClient {
    meddled_client(node, StoreClientOptions::default(), Forgetful::default).await
}

fn delivery(
    to: &[AccountId],
    message: &Arc<PreparedMessage>,
    confirmed: Vec<DeliveryAckConfirmation>,
) -> DeliveryRequest {
    let recipient = |account: &AccountId| MailboxRecipient {
        account: *account,
        mailbox: None,
        instead_of: None,
        prefix: Bytes::from_static(b"Return-Path: <>\r\n"),
        flags: Flags::default(),
    };
    DeliveryRequest {
        message: Arc::clone(message),
        received: Timestamp::now(),
        key: Some(DeduplicationKey(message.hash().0)),
        begun: Some(TransmissionBegin::now()),
        recipients: to.iter().map(recipient).collect(),
        confirmed_acks: confirmed,
    }
}

async fn inbox_count(client: &StoreClient, account: AccountId) -> u64 {
    let store: &dyn Mailstore = client;
    store.status(account, MailboxRef::Name(MailboxName::inbox())).await.unwrap().unwrap().messages
}

async fn sequence(client: &StoreClient) -> OperationTracker {
    client.open_operation_sequence().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_replies_duplicate_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    let mut accounts = Vec::new();
    for name in ["a", "b", "c"] {
        accounts.push(add_account(&client, name).await);
    }
    let mut sequence = sequence(&client).await;
    for n in 0..20 {
        let outcomes = client
            .deliver(&mut sequence, delivery(&accounts, &message(&n.to_string()), vec![]))
            .await
            .unwrap();
        assert!(
            outcomes.iter().all(|outcome| matches!(outcome, Ok(DeliveryOutcome::Delivered(_)))),
            "{outcomes:?}"
        );
        let append = AppendRequest {
            mailbox: MailboxRef::Name(MailboxName::inbox()),
            messages: vec![(message("appended"), Flags::default(), Timestamp::now())],
        };
        client.append(&mut sequence, accounts[0], append).await.unwrap().unwrap();
    }
    assert_eq!(inbox_count(&client, accounts[0]).await, 40);
    assert_eq!(inbox_count(&client, accounts[1]).await, 20);

    let store: &dyn Mailstore = &client;
    let inbox =
        store.status(accounts[0], MailboxRef::Name(MailboxName::inbox())).await.unwrap().unwrap();
    let copy = AccountOperation::Copy {
        mailbox: inbox.id,
        uids: UidSet::from_range(mailrook_types::Uid::MIN..=mailrook_types::Uid::MAX),
        to: MailboxRef::Name(MailboxName::parse("Archive").unwrap()),
        remove_originals: false,
    };
    client.execute_operation(&mut sequence, accounts[0], copy).await.unwrap().unwrap();
    let archive = MailboxRef::Name(MailboxName::parse("Archive").unwrap());
    assert_eq!(store.status(accounts[0], archive).await.unwrap().unwrap().messages, 40);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_replies_change_the_directory_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    let address = |name: &str| Address::parse(&format!("{name}@example.test")).unwrap();
    let id = add_account(&client, "old").await;
    let changed = async |command: MetaCommand| match client.command(command).await.unwrap() {
        MetaReply::Account(record) | MetaReply::Removed(record) => record,
        other => panic!("{other:?}"),
    };
    // A second execution would be refused, or count twice.
    let renamed = changed(MetaCommand::RenameAccount { from: address("old"), to: address("new") });
    assert_eq!(renamed.await.id, id);
    let credential = Credential {
        name: "main".to_owned(),
        scopes: Vec::new(),
        verifier: b"v".to_vec(),
        version: 0,
        created: Timestamp::default(),
    };
    let put = changed(MetaCommand::PutCredential { address: address("new"), credential });
    assert_eq!(put.await.credentials_version, 2);
    let removed =
        changed(MetaCommand::RemoveCredential { address: address("new"), name: "main".to_owned() });
    assert_eq!(removed.await.credentials_version, 3);
    let removed = changed(MetaCommand::RemoveAccount(address("new"))).await;
    assert_eq!(removed.id, id);
    let store: &dyn Mailstore = &client;
    assert!(store.mailboxes(id).await.unwrap().is_none());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_replies_change_the_tables_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    // Entries on all shards.
    let keys = || (0..8u8).map(|key| vec![key]);
    let add = |key| {
        let change = SharedTableOp::Add { delta: 1, expires: None };
        (SharedTableId(7), key, change)
    };
    for round in 1..=3 {
        let replies = client.update(keys().map(add).collect()).await.unwrap();
        assert_eq!(replies, vec![SharedTableReply::Done(Some(round)); 8]);
    }
    let take = |key| {
        let change = SharedTableOp::CompareAndPut {
            expected: Some(3i64.to_le_bytes().to_vec()),
            value: b"mine".to_vec(),
            expires: None,
        };
        (SharedTableId(7), key, change)
    };
    let replies = client.update(keys().map(take).collect()).await.unwrap();
    assert_eq!(replies, vec![SharedTableReply::Done(None); 8]);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_transmission_is_delivered_once_until_it_is_confirmed() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    let account = add_account(&client, "user").await;
    let same = message("the same bytes");

    let first = client
        .deliver(&mut sequence(&client).await, delivery(&[account], &same, vec![]))
        .await
        .unwrap();
    let Ok(DeliveryOutcome::Delivered(place)) = &first[0] else { panic!("{first:?}") };
    // The sender missed the 250, and sends the message again on another connection.
    let again = client
        .deliver(&mut sequence(&client).await, delivery(&[account], &same, vec![]))
        .await
        .unwrap();
    assert!(matches!(&again[0], Ok(DeliveryOutcome::Duplicate(at)) if at == place), "{again:?}");
    assert_eq!(inbox_count(&client, account).await, 1);

    // The sender continues with another command, and then sends the same bytes on purpose.
    let confirmation = DeliveryAckConfirmation {
        account,
        mailbox: place.mailbox,
        uid: place.uid,
        key: DeduplicationKey(same.hash().0),
    };
    let on_purpose = delivery(&[account], &same, vec![confirmation]);
    let third = client.deliver(&mut sequence(&client).await, on_purpose).await.unwrap();
    let Ok(DeliveryOutcome::Delivered(second_place)) = &third[0] else { panic!("{third:?}") };
    // A late confirmation of the first message does not count for the second.
    client.confirm_delivery_acks(vec![confirmation]).await.unwrap();
    let again = client
        .deliver(&mut sequence(&client).await, delivery(&[account], &same, vec![]))
        .await
        .unwrap();
    assert!(
        matches!(&again[0], Ok(DeliveryOutcome::Duplicate(at)) if at == second_place),
        "{again:?}"
    );
    let confirmation = DeliveryAckConfirmation { uid: second_place.uid, ..confirmation };
    client.confirm_delivery_acks(vec![confirmation]).await.unwrap();
    let fourth = client
        .deliver(&mut sequence(&client).await, delivery(&[account], &same, vec![]))
        .await
        .unwrap();
    assert!(matches!(&fourth[0], Ok(DeliveryOutcome::Delivered(_))), "{fourth:?}");
    assert_eq!(inbox_count(&client, account).await, 3);
    node.shutdown().await;
}

/// A front end hangs while it carries a message. Its client sends it through another one, and has heard the answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_that_was_held_back_is_no_new_message() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    let account = add_account(&client, "user").await;
    let same = message("the same bytes");
    let deliver = async |delivery| {
        let mut sequence = sequence(&client).await;
        let mut outcomes = client.deliver(&mut sequence, delivery).await.unwrap();
        outcomes.remove(0).unwrap()
    };
    let held_back = delivery(&[account], &same, vec![]);
    // Longer than a delivery takes that counts as prompt.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let DeliveryOutcome::Delivered(place) = deliver(delivery(&[account], &same, vec![])).await
    else {
        panic!("not delivered");
    };
    let confirmation = DeliveryAckConfirmation {
        account,
        mailbox: place.mailbox,
        uid: place.uid,
        key: DeduplicationKey(same.hash().0),
    };
    client.confirm_delivery_acks(vec![confirmation]).await.unwrap();
    assert_eq!(deliver(held_back.clone()).await, DeliveryOutcome::Duplicate(place));
    // The same bytes on purpose.
    let on_purpose = deliver(delivery(&[account], &same, vec![])).await;
    assert!(matches!(on_purpose, DeliveryOutcome::Delivered(_)));
    assert_eq!(inbox_count(&client, account).await, 2);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmation_covers_every_part_of_a_delivery() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    // More recipients per shard than two commands hold.
    let mut accounts = Vec::new();
    for n in 0..250 {
        accounts.push(add_account(&client, &format!("user{n}")).await);
    }
    let same = message("the same bytes");
    let mut sequence = sequence(&client).await;
    let mut confirmed = Vec::new();
    for round in 0..3 {
        let delivery = delivery(&accounts, &same, std::mem::take(&mut confirmed));
        let outcomes = client.deliver(&mut sequence, delivery).await.unwrap();
        for (account, outcome) in accounts.iter().zip(&outcomes) {
            let Ok(DeliveryOutcome::Delivered(place)) = outcome else {
                panic!("round {round}, {account}: {outcome:?}");
            };
            confirmed.push(DeliveryAckConfirmation {
                account: *account,
                mailbox: place.mailbox,
                uid: place.uid,
                key: DeduplicationKey(same.hash().0),
            });
        }
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_goes_in_chunks_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut raw = b"Subject: large\r\n\r\n".to_vec();
    // Random bytes, so that compression does not shorten the message.
    raw.extend((0..3 << 20).map(|_| rand::random::<u8>() | 1));
    let large = Arc::new(PreparedMessage::new(&raw).unwrap());
    let (account, hash) = {
        let node = open(dir.path()).await;
        let client = forgetful_client(&node).await;
        let account = add_account(&client, "user").await;
        let outcomes = client
            .deliver(&mut sequence(&client).await, delivery(&[account], &large, vec![]))
            .await
            .unwrap();
        assert!(matches!(&outcomes[0], Ok(DeliveryOutcome::Delivered(_))), "{outcomes:?}");
        node.shutdown().await;
        (account, large.hash())
    };
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    let mut read = Vec::new();
    while read.len() < raw.len() {
        let piece =
            client.read_body(account, hash, read.len() as u32, raw.len() as u32).await.unwrap();
        assert!(!piece.is_empty(), "the body ends after {} bytes", read.len());
        read.extend_from_slice(&piece);
    }
    assert!(read == raw, "the body is not what was delivered");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_notifies_watchers() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    let account = add_account(&client, "user").await;
    let mut watch = client.watch_account(account).await.unwrap();
    let mut sequence = sequence(&client).await;
    client.deliver(&mut sequence, delivery(&[account], &message("one"), vec![])).await.unwrap();
    let first = tokio::time::timeout(Duration::from_secs(60), watch.wait_for_change())
        .await
        .unwrap()
        .unwrap();

    let store: &dyn Mailstore = &client;
    let inbox =
        store.status(account, MailboxRef::Name(MailboxName::inbox())).await.unwrap().unwrap();
    let first = first.expect("a local replica tells the state");
    assert_eq!(inbox.highest_modseq, first);
    let store_flags = AccountOperation::StoreFlags {
        mailbox: inbox.id,
        uids: store.uids(account, inbox.id).await.unwrap().unwrap(),
        unchanged_since: None,
        update: FlagUpdate::Add,
        flags: Flags::system(SystemFlags::SEEN),
    };
    client.execute_operation(&mut sequence, account, store_flags).await.unwrap().unwrap();
    let second = tokio::time::timeout(Duration::from_secs(60), watch.wait_for_change())
        .await
        .unwrap()
        .unwrap();
    assert!(second > Some(first));
    let changes =
        store.changes(account, inbox.id, first, None, (None, 100)).await.unwrap().unwrap();
    assert_eq!(changes.changed.len(), 1);
    assert_eq!(changes.changed[0].flags.system, SystemFlags::SEEN);
    node.shutdown().await;
}

#[tokio::test]
async fn unknown_is_not_absent() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let options = StoreClientOptions::default();
    let groups = node.groups().map(|group| (group.shard(), group)).collect();
    let client = crate::client::rig::client_of(groups, options).await;
    let account = add_account(&client, "user").await;
    let nobody = AccountId(4711);
    let store: &dyn Mailstore = &client;
    // The directory confirms that the account does not exist.
    assert!(store.mailboxes(nobody).await.unwrap().is_none());
    let refused = client
        .execute_operation(
            &mut sequence(&client).await,
            nobody,
            AccountOperation::DeleteMailbox(MailboxName::inbox()),
        )
        .await;
    assert!(matches!(refused, Ok(Err(CommandRefusal::NoSuchAccount))), "{refused:?}");
    node.shutdown().await;
    // Without groups there is no answer. The paused clock skips the wait for the deadline.
    tokio::time::pause();
    assert!(matches!(store.mailboxes(account).await, Err(StoreError::Unavailable(_))));
    assert!(matches!(store.mailboxes(nobody).await, Err(StoreError::Unavailable(_))));
}
