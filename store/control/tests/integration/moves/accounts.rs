//! Account moves during writes, reads and deliveries.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use mailrook_mailbox::{AccountOperation, DeduplicationKey, DeliveryOutcome, MailboxRef};
use mailrook_meta::{
    AccountMove, AccountMoveState, AccountRecord, MetaAnswer, MetaCommand, MetaQuery, MetaReply,
    NewAccount,
};
use mailrook_store_api::{
    AccountDirectory, AppendRequest, DeliveryRequest, MailboxRecipient, Mailstore, PreparedMessage,
};
use mailrook_store_client::StoreClient;
use mailrook_types::{
    AccountId, Address, Domain, FlagUpdate, Flags, MailboxName, ShardId, SystemFlags, Timestamp,
    Uid, UidSet,
};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::moves::rig::{self, Cluster, Mortal, PATIENCE};

/// Pause of a client between two messages while there are few.
const PAUSE: Duration = Duration::from_millis(30);
/// Number of messages that lengthens the pause by once its length, as each move copies all of them.
const FEW: u32 = 50;

pub(crate) async fn add_account(client: &StoreClient) -> AccountRecord {
    let domain = Domain::parse("example.test").unwrap();
    let added = AccountDirectory::command(client, MetaCommand::AddDomain(domain)).await;
    assert!(matches!(added, Ok(MetaReply::Done)), "{added:?}");
    let new = NewAccount {
        address: Address::parse("someone@example.test").unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    };
    match AccountDirectory::command(client, MetaCommand::AddAccount(new)).await {
        Ok(MetaReply::Account(record)) => *record,
        other => panic!("{other:?}"),
    }
}

/// Record of everything that the store acknowledged.
pub(crate) struct Ledger {
    account: AccountId,
    /// Text of each message by UID.
    pub(crate) there: Mutex<BTreeMap<Uid, String>>,
    removed: Mutex<BTreeSet<Uid>>,
    /// Messages whose removal was requested.
    may_be_removed: Mutex<BTreeSet<Uid>>,
    next: AtomicU64,
    pub(crate) stop: AtomicBool,
    pub(crate) slowest_ms: AtomicU64,
}

pub(crate) fn inbox() -> MailboxRef {
    MailboxRef::Name(MailboxName::inbox())
}

pub(crate) fn message(text: &str) -> Arc<PreparedMessage> {
    let raw = format!("Subject: {text}\r\n\r\n{text}\r\n");
    Arc::new(PreparedMessage::new(raw.as_bytes()).unwrap())
}

/// Every few messages have a text that is uploaded in chunks.
fn text(number: u64) -> String {
    match number % 40 {
        7 => format!("{number} ").repeat(100_000),
        _ => format!("message {number}"),
    }
}

impl Ledger {
    pub(crate) fn new(account: AccountId) -> Arc<Ledger> {
        Arc::new(Ledger {
            account,
            there: Mutex::default(),
            removed: Mutex::default(),
            may_be_removed: Mutex::default(),
            next: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            slowest_ms: AtomicU64::new(0),
        })
    }

    fn is_over(&self) -> bool {
        self.stop.load(Ordering::SeqCst)
    }

    fn text(&self) -> String {
        text(self.next.fetch_add(1, Ordering::SeqCst))
    }

    async fn pause(&self) {
        let messages = self.there.lock().len() as u32;
        tokio::time::sleep(PAUSE * (1 + messages / FEW)).await;
    }

    fn took(&self, begun: Instant) {
        let took = begun.elapsed().as_millis() as u64;
        self.slowest_ms.fetch_max(took, Ordering::SeqCst);
    }

    /// Appends and flags messages, and removes every third one.
    pub(crate) async fn write_on(&self, client: StoreClient) {
        let mut sequence = client.open_operation_sequence().await.unwrap();
        let store: &dyn Mailstore = &client;
        let status = store.status(self.account, inbox()).await.unwrap().unwrap();
        let mut number = 0;
        while !self.is_over() {
            let text = self.text();
            let messages = vec![(message(&text), Flags::default(), Timestamp(0))];
            let mailbox = inbox();
            let begun = Instant::now();
            let append = AppendRequest { mailbox, messages };
            let appended = store.append(&mut sequence, self.account, append).await;
            self.took(begun);
            let uids = appended.unwrap().unwrap().uids;
            let uid = uids.first().unwrap();
            let before = self.there.lock().insert(uid, text);
            assert_eq!(before, None, "{uid} was given twice");
            number += 1;
            if number % 3 == 0 {
                self.may_be_removed.lock().insert(uid);
            }
            let change = match number % 3 {
                0 => AccountOperation::Remove { mailbox: status.id, uids },
                _ => AccountOperation::StoreFlags {
                    mailbox: status.id,
                    uids,
                    unchanged_since: None,
                    update: FlagUpdate::Add,
                    flags: Flags::system(SystemFlags::SEEN),
                },
            };
            let begun = Instant::now();
            store.execute_operation(&mut sequence, self.account, change).await.unwrap().unwrap();
            self.took(begun);
            if number % 3 == 0 {
                self.removed.lock().insert(uid);
            }
            self.pause().await;
        }
    }

    /// Delivers each message twice, as after a lost acknowledgement.
    pub(crate) async fn deliver_on(&self, client: StoreClient) {
        let mut sequence = client.open_operation_sequence().await.unwrap();
        let mut confirmed = Vec::new();
        while !self.is_over() {
            let text = self.text();
            let delivery = |confirmed: &[_]| DeliveryRequest {
                message: message(&text),
                received: Timestamp(0),
                key: Some(DeduplicationKey(*blake3::hash(text.as_bytes()).as_bytes())),
                begun: None,
                recipients: vec![MailboxRecipient {
                    account: self.account,
                    mailbox: None,
                    instead_of: None,
                    prefix: Vec::new().into(),
                    flags: Flags::default(),
                }],
                confirmed_acks: confirmed.to_vec(),
            };
            let mut places = Vec::new();
            for _ in 0..2 {
                let begun = Instant::now();
                let taken = std::mem::take(&mut confirmed);
                let done = client.deliver(&mut sequence, delivery(&taken)).await.unwrap();
                self.took(begun);
                match &done[0] {
                    Ok(DeliveryOutcome::Delivered(place) | DeliveryOutcome::Duplicate(place)) => {
                        places.push(*place);
                    }
                    other => panic!("not delivered: {other:?}"),
                }
            }
            assert_eq!(places[0], places[1], "it is there twice");
            let before = self.there.lock().insert(places[0].uid, text.clone());
            assert_eq!(before, None, "{} was given twice", places[0].uid);
            confirmed.push(mailrook_mailbox::DeliveryAckConfirmation {
                account: self.account,
                mailbox: places[0].mailbox,
                uid: places[0].uid,
                key: DeduplicationKey(*blake3::hash(text.as_bytes()).as_bytes()),
            });
            self.pause().await;
        }
    }

    /// Checks that reads see everything acknowledged before them.
    pub(crate) async fn read_on(&self, client: StoreClient) {
        while !self.is_over() {
            let removed = self.removed.lock().clone();
            let before: Vec<Uid> = self.there.lock().keys().copied().collect();
            let found = self.uids(&client).await;
            for uid in before {
                // Every third message is removed, perhaps between the two reads.
                let may_be_gone = self.may_be_removed.lock().contains(&uid);
                assert!(found.contains(uid) || may_be_gone, "{uid} is lost");
                assert!(!found.contains(uid) || !removed.contains(&uid), "{uid} is back");
            }
            self.pause().await;
        }
    }

    async fn uids(&self, client: &StoreClient) -> UidSet {
        let store: &dyn Mailstore = client;
        let status = store.status(self.account, inbox()).await.unwrap().unwrap();
        let uids = store.uids(self.account, status.id).await.unwrap();
        uids.unwrap()
    }

    /// Checks that the account has exactly what was acknowledged.
    pub(crate) async fn verify(&self, client: &StoreClient) {
        let store: &dyn Mailstore = client;
        let mut expected = self.there.lock().clone();
        expected.retain(|uid, _| !self.removed.lock().contains(uid));
        let status = store.status(self.account, inbox()).await.unwrap().unwrap();
        let found: Vec<Uid> = self.uids(client).await.iter().collect();
        let wanted: Vec<Uid> = expected.keys().copied().collect();
        assert_eq!(found, wanted);
        for (uid, text) in expected {
            let uids: UidSet = [uid].into_iter().collect();
            let details = store.details(self.account, status.id, uids, 1).await;
            let detail = &details.unwrap().unwrap()[0];
            let expected = format!("Subject: {text}\r\n\r\n{text}\r\n");
            let mut found = Vec::new();
            while (found.len() as u32) < detail.body_size {
                let at = found.len() as u32;
                let piece = store.read_body(self.account, detail.hash, at, detail.body_size);
                found.extend_from_slice(&piece.await.unwrap());
            }
            assert!(found == expected.as_bytes(), "{uid} is another message");
        }
    }
}

pub(crate) async fn shard_of(client: &StoreClient, account: AccountId) -> ShardId {
    match AccountDirectory::query(client, MetaQuery::AccountById(account)).await {
        Ok(MetaAnswer::Account(Some(record))) => record.shard,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn ask_for(client: &StoreClient, account: AccountId) {
    let to = ShardId(3 - shard_of(client, account).await.0);
    let accounts = vec![account];
    let asked = AccountDirectory::command(client, MetaCommand::MoveAccounts { accounts, to }).await;
    assert!(matches!(asked, Ok(MetaReply::AccountMoves(_))), "{asked:?}");
}

pub(crate) type Step = rig::Step<AccountMove>;

/// Runs a mover that dies or is held up at its nth command. Returns the move's state if the mover reached its end.
pub(crate) async fn control(
    client: StoreClient,
    left: i64,
    carried_out: bool,
    held: &mut Vec<(Arc<Mortal>, Step)>,
) -> Option<AccountMove> {
    let mortal = Mortal::new(client, left, carried_out);
    let mover = mortal.account_mover();
    let due = mover.due_moves(&BTreeSet::new(), &BTreeSet::new(), 1).await;
    let pending = due.unwrap().pop()?;
    let step = tokio::spawn(async move { mover.advance(&pending).await });
    mortal.until_end(step, left % 2 == 0, held).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs --system"]
async fn nothing_is_lost_or_duplicated_wherever_a_mover_dies() {
    let mut cluster = Cluster::new(3).await;
    let ids = cluster.ids();
    let client = cluster.client(ids[0]);
    let account = add_account(&client).await.id;
    let ledger = Ledger::new(account);
    let mut users = JoinSet::new();
    for id in [ids[0], ids[1]] {
        let (writes, client) = (Arc::clone(&ledger), cluster.client(id));
        users.spawn(async move { writes.write_on(client).await });
        let (delivers, client) = (Arc::clone(&ledger), cluster.client(id));
        users.spawn(async move { delivers.deliver_on(client).await });
        let (reads, client) = (Arc::clone(&ledger), cluster.client(id));
        users.spawn(async move { reads.read_on(client).await });
    }
    let mut held: Vec<(Arc<Mortal>, Step)> = Vec::new();
    let (mut done, mut failed) = (0, 0);
    let mut count = |of: &AccountMove| match of.state {
        AccountMoveState::Done => done += 1,
        AccountMoveState::Failed(_) => failed += 1,
        _ => {}
    };
    // A move has some twenty commands; the mover dies after some of them, and before others.
    for death in 0..60 {
        if death == 20 {
            cluster.crash(ids[2]);
        }
        if death == 40 {
            cluster.start(ids[2]).await;
        }
        ask_for(&client, account).await;
        // The number of commands depends on the clients' changes meanwhile: some movers reach the end.
        if let Some(of) = control(client.clone(), death / 2, death % 2 == 1, &mut held).await {
            count(&of);
        }
        let begun = Instant::now();
        // The next movers continue.
        while let Some(of) = control(client.clone(), i64::MAX, false, &mut held).await {
            count(&of);
            assert!(begun.elapsed() < PATIENCE, "no end: {of:?}");
        }
        if held.len() > 3 {
            // Late commands of held-up movers must do no harm, whatever became of the move.
            let (mortal, step) = held.remove(0);
            mortal.resume.notify_one();
            let _ = step.await.unwrap();
        }
    }
    for (mortal, step) in held {
        mortal.resume.notify_one();
        let _ = step.await.unwrap();
    }
    ledger.stop.store(true, Ordering::SeqCst);
    while let Some(ended) = users.join_next().await {
        ended.unwrap();
    }
    let sent = ledger.there.lock().len();
    eprintln!(
        "{done} moves, {failed} given up, {sent} messages, the slowest call took {} ms",
        ledger.slowest_ms.load(Ordering::SeqCst)
    );
    assert!(done > 30, "{done} moved");
    for id in ids {
        ledger.verify(&cluster.client(id)).await;
    }
    for shard in [1, 2] {
        cluster.verify(ShardId(shard)).await;
    }
    cluster.end().await;
}
