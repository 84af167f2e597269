//! Tests of the reconciliation between two stores in memory.

mod damage;
mod encodings;

use std::{
    collections::BTreeMap,
    io,
    ops::ControlFlow,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_kv::{
    BodyKeyDecoder, KeySpace, KvError, KvStore, KvWriteBatch, MemoryStore, ReadView, ScanDirection,
    encode,
};
use mailrook_transport::NodeChannel;
use mailrook_types::NodeId;
use serde_bytes::ByteBuf;
use tokio::sync::mpsc;

use super::{
    CatchUpProgress, CatchUpTraffic, CommitMonitor,
    channel::CatchUpChannel,
    protocol::{BodyAnswer, LeaderMessage, RangeDigest, RecordHasher, ReplicaMessage, WireSpace},
    reconciler::Reconciler,
    source::Source,
};
use crate::{SnapshotVisitor, StateStore};

/// Value whose lookup fails like a checksum mismatch.
const CORRUPT: &[u8] = b"corrupt";

/// Store that counts the bodies that are read.
struct CountingStore {
    store: MemoryStore,
    bodies_read: AtomicUsize,
}

impl ReadView for CountingStore {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let value = self.store.snapshot().get(space, key)?;
        if value.as_deref() == Some(CORRUPT) {
            return Err(KvError::Damaged("CRC mismatch".to_owned()));
        }
        let is_body = space == KeySpace::Body && value.is_some();
        (self.bodies_read).fetch_add(usize::from(is_body), Ordering::Relaxed);
        Ok(value)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        let snapshot = self.store.snapshot();
        snapshot.scan(space, start, end, direction, &mut |key, value| {
            (self.bodies_read).fetch_add(usize::from(space == KeySpace::Body), Ordering::Relaxed);
            visit(key, value)
        })
    }
}

impl StateStore for CountingStore {
    fn record(&self) -> Result<Option<Vec<u8>>, KvError> {
        Ok(None)
    }

    fn commit(&self, batch: KvWriteBatch, _record: Vec<u8>) -> Result<(), KvError> {
        self.store.write(batch)
    }

    fn flush(&self) -> Result<(), KvError> {
        Ok(())
    }

    fn close(&self) {}

    fn visit(&self, visit: &mut dyn FnMut(&dyn ReadView)) {
        visit(self);
    }

    fn visit_with_record(&self, visit: SnapshotVisitor<'_>) -> Result<(), KvError> {
        visit(self, None);
        Ok(())
    }

    fn checkpoint(&self, _folder: &Path) -> Result<(), KvError> {
        Err(KvError::Engine("it has no files".into()))
    }
}

type Pairs = BTreeMap<(KeySpace, Vec<u8>), Vec<u8>>;

fn store_of(pairs: &Pairs) -> Arc<CountingStore> {
    let mut batch = KvWriteBatch::default();
    for ((space, key), value) in pairs {
        batch.put(*space, key.clone(), value.clone());
    }
    let store = MemoryStore::new();
    store.write(batch).unwrap();
    let bodies_read = AtomicUsize::new(0);
    Arc::new(CountingStore { store, bodies_read })
}

fn pairs_of(store: &CountingStore) -> Pairs {
    let snapshot = store.store.snapshot();
    let pairs = snapshot.pairs();
    pairs.map(|(space, key, value)| ((space, key.to_vec()), value.to_vec())).collect()
}

/// Tag of the index records that name bodies. The first byte of their value is the number of chunks.
const BODY: u8 = 2;

fn body_keys(key: &[u8], value: &[u8]) -> Result<Vec<Vec<u8>>, KvError> {
    let chunks = if key[0] == BODY { value[0] } else { 0 };
    Ok((0..chunks).map(|chunk| [key, &[chunk]].concat()).collect())
}

fn random(seed: (u32, u32)) -> [u8; 32] {
    *blake3::hash(&encode(&seed)).as_bytes()
}

/// Adds a message as a shard does: records in its account's order, and others at random places.
fn add_message(pairs: &mut Pairs, number: u32, chunks: u8, chunk_bytes: usize) {
    let hash = random((number, 0));
    let ordered = [&[1, hash[0] % 30][..], &number.to_be_bytes()].concat();
    let body = [&[BODY][..], &hash].concat();
    let record = vec![chunks; 12];
    for key in body_keys(&body, &record).unwrap() {
        pairs.insert((KeySpace::Body, key), vec![hash[1]; chunk_bytes]);
    }
    pairs.insert((KeySpace::Index, body), record);
    pairs.insert((KeySpace::Index, [&[3][..], &hash].concat()), vec![1; 8]);
    pairs.insert((KeySpace::Index, ordered.clone()), vec![2; 40]);
    pairs.insert((KeySpace::Detail, ordered), vec![3; 100]);
}

fn channels() -> (CatchUpChannel, CatchUpChannel) {
    let (there, here) = (mpsc::channel(4), mpsc::channel(4));
    let channel = |outgoing, incoming| CatchUpChannel(NodeChannel { outgoing, incoming });
    (channel(there.0, here.1), channel(here.0, there.1))
}

/// Runs an attempt of at most `requests` requests, and returns the received bytes if it got to the end.
async fn attempt(
    leader: &Arc<CountingStore>,
    replica: &Arc<CountingStore>,
    body_keys: Option<BodyKeyDecoder>,
    requests: usize,
) -> Option<u64> {
    let (mut at_leader, mut at_replica) = channels();
    let hasher = RecordHasher(random((0, requests as u32)));
    let (traffic, progress) = (CatchUpTraffic::new(u64::MAX), CatchUpProgress::default());
    let source = Source { store: Arc::<CountingStore>::clone(leader), live: None, hasher };
    let made = AtomicUsize::new(0);
    let check_space = || match made.fetch_add(1, Ordering::Relaxed) < requests {
        true => Ok(()),
        false => Err(io::Error::from(io::ErrorKind::StorageFull)),
    };
    let mut reconciler = Reconciler {
        staging: Arc::<CountingStore>::clone(replica),
        replica: None,
        hasher,
        body_keys,
        channel: &mut at_replica,
        traffic: &traffic,
        progress: &progress,
        check_space: &check_space,
        log_appends: &|| 0,
        is_urgent: false,
        is_rebuild: false,
    };
    let commits = CommitMonitor::default();
    let urgency = commits.urgency(NodeId(1));
    let reconciled = tokio::select! {
        reconciled = reconciler.run() => reconciled,
        served = source.serve(&mut at_leader, &traffic, urgency, &|| false) => panic!("the leader ended: {served:?}"),
    };
    match reconciled {
        Ok(()) => Some(traffic.received_bytes()),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => None,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn one_percent_of_missed_mail_costs_little_more_and_no_other_body_is_read() {
    const MESSAGES: u32 = 12_000;
    const MISSED: u32 = MESSAGES / 100;
    // A tenth of the usual body, so that the rest weighs ten times as much.
    const BODY_BYTES: usize = 2_400;
    let mut pairs = Pairs::new();
    (MISSED..MESSAGES).for_each(|number| add_message(&mut pairs, number, 1, 1));
    let replica = store_of(&pairs);
    (0..MISSED).for_each(|number| add_message(&mut pairs, number, 1, BODY_BYTES));
    let leader = store_of(&pairs);
    let received = attempt(&leader, &replica, Some(body_keys), usize::MAX).await;
    assert!(pairs_of(&replica) == pairs);
    let (received, missed) = (received.unwrap(), u64::from(MISSED) * BODY_BYTES as u64);
    assert!(received < missed * 13 / 10, "{received} for {missed}");
    assert_eq!(leader.bodies_read.load(Ordering::Relaxed), MISSED as usize);
    assert_eq!(replica.bodies_read.load(Ordering::Relaxed), 0);
}

/// State in which messages come, go and return, and change their records and their numbers of chunks.
fn random_state(seed: u32) -> Pairs {
    let mut pairs = Pairs::new();
    let count = u32::from(random((seed, u32::MAX))[0] % 4) * 100;
    for number in 0..count {
        let [is_there, chunks, is_large, ..] = random((number, seed));
        // Large ones fill several replies, and end them within a body.
        let chunk_bytes = if number % 25 == 0 { 300 << 10 } else { 10 };
        if is_there % 4 > 0 {
            add_message(&mut pairs, number, chunks % 4, chunk_bytes);
        }
        if is_large % 32 == 0 {
            let key = [&[1, 40][..], &number.to_be_bytes()].concat();
            pairs.insert((KeySpace::Detail, key), vec![is_there; 400 << 10]);
        }
    }
    pairs
}

#[tokio::test]
async fn interrupted_attempts_against_changing_states_end_equal() {
    for seed in 0..12 {
        let decoder = (seed % 4 > 0).then_some(body_keys as BodyKeyDecoder);
        let replica = store_of(&random_state(seed * 10 + 1));
        for round in 2..5 {
            let leader = store_of(&random_state(seed * 10 + round));
            let requests = usize::from(random((seed, round))[0] % 8);
            attempt(&leader, &replica, decoder, requests).await;
        }
        let last = random_state(seed * 10 + 5);
        let ended = attempt(&store_of(&last), &replica, decoder, usize::MAX).await;
        assert!(ended.is_some() && pairs_of(&replica) == last, "seed {seed}");
    }
}

#[tokio::test]
async fn body_of_a_changed_record_is_sent_only_if_it_differs() {
    let mut pairs = Pairs::new();
    add_message(&mut pairs, 1, 2, 10_000);
    let replica = store_of(&pairs);
    let record = [&[BODY][..], &random((1, 0))].concat();
    pairs.insert((KeySpace::Body, [&record[..], &[1]].concat()), vec![9; 500]);
    pairs.insert((KeySpace::Index, record), vec![2; 13]);
    let received = attempt(&store_of(&pairs), &replica, Some(body_keys), usize::MAX).await;
    assert!(pairs_of(&replica) == pairs);
    assert!(received.unwrap() < 1_000, "{received:?}");
}

#[tokio::test]
async fn value_of_a_part_follows_its_record_to_and_from_the_cold_tier() {
    /// A local part owns the value with its own key. Any other record is a location.
    const LOCAL: u8 = 0;
    let part_keys: BodyKeyDecoder =
        |key, record| Ok(Vec::from_iter((record == [LOCAL]).then(|| key.to_vec())));
    let state = |record: Option<u8>| {
        let mut pairs = Pairs::new();
        pairs.extend(record.map(|record| ((KeySpace::Index, vec![BODY]), vec![record])));
        if record == Some(LOCAL) {
            pairs.insert((KeySpace::Body, vec![BODY]), vec![9; 10_000]);
        }
        pairs
    };
    let records = [None, Some(LOCAL), Some(1), Some(2)];
    for theirs in records {
        for own in records {
            let (leader, replica) = (store_of(&state(theirs)), store_of(&state(own)));
            let received = attempt(&leader, &replica, Some(part_keys), usize::MAX).await.unwrap();
            assert!(pairs_of(&replica) == state(theirs), "{theirs:?}, {own:?}");
            let is_fetched = theirs == Some(LOCAL) && own != theirs;
            assert_eq!(received > 1_000, is_fetched, "{theirs:?}, {own:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_peer_is_waited_for_and_a_silent_one_is_not() {
    let (slow, mut waiting) = channels();
    let working = async {
        let _ = tokio::time::timeout(Duration::from_secs(600), slow.keep_alive()).await;
        slow.send(&7u8).await.unwrap();
    };
    let (received, ()) = tokio::join!(waiting.receive::<u8>(), working);
    assert_eq!(received.unwrap(), (7, 1));
    let error = waiting.receive::<u8>().await.unwrap_err();
    assert_eq!(error.to_string(), "timed out waiting for data from the peer");
}

#[test]
fn version_1_keeps_its_encoding() {
    let compare = ReplicaMessage::Compare {
        space: WireSpace::Detail,
        start: ByteBuf::from([7]),
        ranges: vec![(ByteBuf::from([8]), RangeDigest::default())],
    };
    let expected = [&[0, 1, 1, 7, 1, 1, 8][..], &[0; 17]].concat();
    assert_eq!(encode(&compare), expected);
    let bodies = LeaderMessage::Bodies(vec![
        BodyAnswer::Same,
        BodyAnswer::Absent,
        BodyAnswer::Value(ByteBuf::from([9])),
    ]);
    assert_eq!(encode(&bodies), [3, 3, 0, 1, 2, 1, 9]);
    let hash = blake3::keyed_hash(&[5; 32], b"\x01\0\0\0\0\0\0\0kv");
    let expected = [&hash.as_bytes()[..8], &hash.as_bytes()[16..]].concat();
    assert_eq!(encode(&RecordHasher([5; 32]).hash(b"k", b"v")), expected);
}
