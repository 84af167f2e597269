//! Long reads do not block other tasks of their thread, and short ones do not change threads.

use std::{
    sync::{Arc, mpsc},
    thread::ThreadId,
};

use mailrook_cluster::{ConsensusGroup, GroupError};
use mailrook_kv::ReadView;
use mailrook_mailbox::MailboxRef;
use mailrook_store_api::{AppendRequest, Mailstore};
use mailrook_store_client::{StoreClient, StoreClientOptions};
use mailrook_types::{
    AccountId, BlobHash, Flags, MailboxId, MailboxName, ModSeq, Timestamp, Uid, UidSet,
};
use parking_lot::Mutex;

use crate::client::rig::{Meddler, add_account, meddled_client, message, open};

/// Slow disk: reads on threads other than the first wait for a permit.
struct Slow {
    serving: ThreadId,
    let_through: Arc<Mutex<mpsc::Receiver<()>>>,
}

impl Meddler for Slow {
    fn visit_state(
        &self,
        group: &dyn ConsensusGroup,
        visit: &mut dyn FnMut(&dyn ReadView, i64),
    ) -> Result<(), GroupError> {
        if std::thread::current().id() != self.serving {
            self.let_through.lock().recv().unwrap();
        }
        group.visit_state(visit)
    }
}

struct Unmeddled;

impl Meddler for Unmeddled {}

/// Creates an account with `count` messages in INBOX.
async fn fill(client: &StoreClient, count: usize) -> (AccountId, MailboxId) {
    let account = add_account(client, "a").await;
    let inbox = MailboxRef::Name(MailboxName::inbox());
    let mut sequence = client.open_operation_sequence().await.unwrap();
    let message = message("one of many");
    for _ in 0..count / 100 {
        let one = (Arc::clone(&message), Flags::default(), Timestamp::now());
        let append = AppendRequest { mailbox: inbox.clone(), messages: vec![one; 100] };
        let appended = client.append(&mut sequence, account, append).await.unwrap();
        assert_eq!(appended.unwrap().uids.len(), 100);
    }
    let store: &dyn Mailstore = client;
    let status = store.status(account, inbox).await.unwrap().unwrap();
    (account, status.id)
}

#[tokio::test]
async fn a_long_read_does_not_block_others() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let (release, let_through) = mpsc::channel();
    let let_through = Arc::new(Mutex::new(let_through));
    let slow =
        || Slow { serving: std::thread::current().id(), let_through: Arc::clone(&let_through) };
    let client = meddled_client(&node, StoreClientOptions::default(), slow).await;
    let (account, inbox) = fill(&client, 1000).await;

    let store: &dyn Mailstore = &client;
    let uids = |last| UidSet::from_range(Uid::MIN..=Uid::new(last).unwrap());
    let long = async {
        let all = uids(1000);
        let index = store.index(account, inbox, all.clone(), 1000).await;
        assert_eq!(index.unwrap().unwrap().len(), 1000);
        let changes = store.changes(account, inbox, ModSeq(1), None, (None, 1000));
        assert_eq!(changes.await.unwrap().unwrap().changed.len(), 1000);
        let details = store.details(account, inbox, all, 128).await;
        assert_eq!(details.unwrap().unwrap().len(), 128);
    };
    tokio::pin!(long);
    for _ in 0..3 {
        // All on this thread, while the long read has no permit.
        for _ in 0..100 {
            assert!(futures::poll!(&mut long).is_pending());
            let index = store.index(account, inbox, uids(1), 9).await;
            assert_eq!(index.unwrap().unwrap().len(), 1);
            let details = store.details(account, inbox, uids(1), 9).await;
            assert_eq!(details.unwrap().unwrap().len(), 1);
            let last = store.changes(account, inbox, ModSeq(10), None, (None, 1000));
            assert_eq!(last.await.unwrap().unwrap().changed.len(), 100);
        }
        release.send(()).unwrap();
    }
    long.await;
}

#[tokio::test]
async fn a_prefetch_returns_the_ranges_before_the_first_missing_body() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = meddled_client(&node, StoreClientOptions::default(), || Unmeddled).await;
    let (account, inbox) = fill(&client, 100).await;
    let store: &dyn Mailstore = &client;
    let first = UidSet::from_range(Uid::MIN..=Uid::MIN);
    let details = store.details(account, inbox, first, 1).await;
    let (hash, missing) = (details.unwrap().unwrap()[0].hash, BlobHash([0; 32]));
    let ranges = vec![(hash, 0..7), (hash, 9..12), (missing, 0..1), (hash, 0..1)];
    let mut prefetcher = store.body_prefetcher(account).unwrap();
    let read = prefetcher.start(ranges).unwrap().await;
    assert_eq!(read, ["Subject", "one"]);
}
