//! Tests of the pack format and the reader.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_mailbox::{ColdLocation, ColdPart, PackId, PartKey};
use mailrook_types::ShardId;
use parking_lot::{Condvar, Mutex};
use tokio::time::{self, Instant};

use crate::{
    ColdReader, PackBuilder, PackStore, TierError, check_header, read_parts,
    reader::{PAUSE, SLOTS},
};

const PACK: PackId = PackId { cluster: 1, shard: ShardId(2), number: 3 };

/// Store that has the same content under every name.
#[derive(Default)]
struct OnePack {
    content: Vec<u8>,
    requests: Mutex<usize>,
    is_hung: Mutex<bool>,
    resumed: Condvar,
}

impl OnePack {
    fn new(content: &[u8]) -> OnePack {
        OnePack { content: content.to_vec(), ..OnePack::default() }
    }
}

impl PackStore for OnePack {
    fn read(&self, pack: PackId, range: Range<u64>) -> Result<Vec<u8>, TierError> {
        *self.requests.lock() += 1;
        self.resumed.wait_while(&mut self.is_hung.lock(), |is_hung| *is_hung);
        let bytes = self.content.get(range.start as usize..range.end as usize);
        bytes.map(<[u8]>::to_vec).ok_or(TierError::Wrong(pack))
    }

    fn write(&self, _pack: PackId, _content: Bytes) -> Result<(), TierError> {
        unreachable!()
    }

    fn remove(&self, _pack: PackId) -> Result<(), TierError> {
        unreachable!()
    }

    fn list(&self, _directory: &str) -> Result<Vec<(String, u64)>, TierError> {
        unreachable!()
    }

    fn directories(&self) -> Result<Vec<String>, TierError> {
        unreachable!()
    }
}

fn build(values: &[Vec<u8>]) -> (OnePack, Vec<ColdPart>) {
    let mut builder = PackBuilder::new(PACK);
    let parts = values.iter().map(|value| builder.add(value).unwrap()).collect();
    (OnePack::new(&builder.finish()), parts)
}

#[test]
fn parts_of_any_size_come_back_in_the_order_asked_for() {
    for seed in 0..20_u8 {
        let random = *blake3::hash(&[seed]).as_bytes();
        let value = |byte: &u8| vec![*byte; usize::from(*byte) << (byte % 8) >> 4];
        let mut values = Vec::from_iter(random.iter().map(value));
        let (store, mut parts) = build(&values);
        values.rotate_left(usize::from(seed));
        parts.rotate_left(usize::from(seed));
        // A part can occur twice in a body.
        values.push(values[0].clone());
        parts.push(parts[0]);
        assert!(read_parts(&store, &parts, 1 << seed) == Ok(values), "seed {seed}");
    }
}

#[test]
fn every_flipped_byte_and_every_truncation_is_refused() {
    let (store, parts) = build(&[b"one".to_vec(), Vec::new(), b"three".to_vec()]);
    let check = |content: &[u8]| {
        let store = OnePack::new(content);
        check_header(&store, PACK).and_then(|()| read_parts(&store, &parts, 1 << 20))
    };
    check(&store.content).unwrap();
    for at in 0..store.content.len() {
        let mut flipped = store.content.clone();
        flipped[at] ^= 1;
        assert_eq!(check(&flipped), Err(TierError::Wrong(PACK)), "byte {at}");
        assert_eq!(check(&store.content[..at]), Err(TierError::Wrong(PACK)), "length {at}");
    }
    let other = ColdPart { digest: [0; 32], ..parts[0] };
    assert_eq!(read_parts(&store, &[other], 1 << 20), Err(TierError::Wrong(PACK)));
}

#[test]
fn pack_reveals_no_plaintext_key_or_repetition() {
    let value = b"sixteen bytes ..".to_vec();
    let (store, parts) = build(&[value.clone(), value.clone()]);
    let count = |bytes: &[u8]| store.content.windows(bytes.len()).filter(|at| *at == bytes).count();
    assert_eq!(count(&value), 0);
    for part in parts {
        assert_eq!(count(&part.digest) + count(&part.location.key.0), 0);
        assert_eq!(count(&store.content[part.location.offset as usize..][..value.len()]), 1);
    }
}

#[test]
fn neighbours_share_a_request() {
    let (store, parts) = build(&[100, 100, 100, 200 << 10, 100].map(|len| vec![1_u8; len]));
    let cases: [(&[usize], u64, usize); 4] = [
        (&[2, 0, 1], 1 << 20, 1),
        (&[0, 2], 1 << 20, 1),
        (&[0, 4], 1 << 20, 2),
        (&[0, 1, 2], 300, 2),
    ];
    for (numbers, bytes_max, requests) in cases {
        let wanted = Vec::from_iter(numbers.iter().map(|number| parts[*number]));
        *store.requests.lock() = 0;
        read_parts(&store, &wanted, bytes_max).unwrap();
        assert_eq!(*store.requests.lock(), requests, "{numbers:?}");
    }
}

#[test]
fn sample_of_pack_format_1_opens() {
    let header = b"mailrook cold pack 1 00000001-2/0000000000000003\n".as_slice();
    let sealed =
        b"\x47\xe5\x5b\x78\x57\xd9\x71\x4c\x13\x86\x12\x0d\xab\xe6\x8a\x27\x67\xad\x93\x23"
            .as_slice();
    let store = OnePack::new(&[header, sealed].concat());
    let location = ColdLocation { pack: PACK, offset: 49, key: PartKey([7; 32]) };
    let part = ColdPart { digest: *blake3::hash(b"part").as_bytes(), len: 4, location };
    check_header(&store, PACK).unwrap();
    assert_eq!(read_parts(&store, &[part], 1 << 20).unwrap(), [b"part"]);
}

#[tokio::test(start_paused = true)]
async fn hung_store_holds_bounded_slots_and_is_not_waited_for_twice() {
    let (store, parts) = build(&[b"part".to_vec()]);
    let (store, reader) = (Arc::new(store), ColdReader::default());
    reader.set_store(Some(Arc::<OnePack>::clone(&store)));
    let in_pack = |number| {
        let location = ColdLocation { pack: PackId { number, ..PACK }, ..parts[0].location };
        ColdPart { location, ..parts[0] }
    };
    let scattered = Vec::from_iter((0..2 * SLOTS as u64).map(in_pack));
    *store.is_hung.lock() = true;
    for _ in 0..2 {
        let error = reader.read(None, &scattered).await.unwrap_err();
        assert_eq!((error.pack(), reader.totals().requests), (None, SLOTS as u64));
        let begun = Instant::now();
        reader.read(None, &parts).await.unwrap_err();
        assert_eq!(begun.elapsed(), Duration::ZERO);
        time::advance(PAUSE).await;
    }
    assert!(reader.take_suspects().is_empty());
    time::timeout(Duration::from_secs(5), reader.stalled()).await.unwrap();

    time::resume();
    *store.is_hung.lock() = false;
    store.resumed.notify_all();
    assert_eq!(reader.read(None, &parts).await.unwrap(), [b"part"]);
}
