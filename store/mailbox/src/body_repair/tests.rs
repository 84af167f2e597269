//! Two replicas apply the same log, and one of them has a damaged value.

use std::ops::ControlFlow;

use mailrook_kv::{
    KeySpace, KvError, KvStore, KvWriteBatch, MemoryStore, ReadView, ScanDirection, StateMachine,
    WriteOverlay,
};
use mailrook_types::{OperationId, StoreClientId, Timestamp, UploadId};

use crate::{
    AccountCommand, AccountOperation, BodyChunk, BodyChunkCodec, BodySource, MailboxRef,
    ShardCommand, ShardQuery, ShardStateMachine, UploadChunkCommand, check_invariants,
    execute_query, scan::all_key_values, shard_digest, stored_chunk::lost_chunk, testing::*,
};

const CORRUPT: &[u8] = b"corrupt";
const UNAVAILABLE: &[u8] = b"unavailable";
const TO_INBOX: MailboxRef = MailboxRef::Id(INBOX);

/// View in which a [`CORRUPT`] value fails its checksum, and an [`UNAVAILABLE`] one cannot be read.
struct Checksummed<'a>(&'a dyn ReadView);

impl ReadView for Checksummed<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        match self.0.get(space, key)? {
            Some(value) if value == CORRUPT => Err(KvError::Damaged("CRC mismatch".to_owned())),
            Some(value) if value.starts_with(UNAVAILABLE) => {
                Err(KvError::Engine("too many open files".to_owned()))
            }
            value => Ok(value),
        }
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.0.scan(space, start, end, direction, visit)
    }
}

/// Commands of operation `n`, which appends the body with this number.
fn commands(
    n: u64,
    mailbox: MailboxRef,
    number: u8,
    chunk: &BodyChunk,
    is_uploaded: bool,
) -> Vec<ShardCommand> {
    let AccountOperation::Append(mut batch) = append(mailbox, 1) else { unreachable!() };
    let mut commands = Vec::new();
    batch.messages[0].body = body(number);
    batch.messages[0].body.source = if is_uploaded {
        let upload = UploadId(n.into());
        commands.push(ShardCommand::Upload(UploadChunkCommand {
            upload,
            index: 0,
            expires: Timestamp(i64::MAX),
            chunk: chunk.clone(),
        }));
        let digests = vec![*blake3::hash(&chunk.bytes).as_bytes()];
        BodySource::Uploaded { upload, digests }
    } else {
        BodySource::Inline(vec![chunk.clone()])
    };
    commands.push(ShardCommand::Account(AccountCommand {
        account: ACCOUNT,
        op: OperationId { client: StoreClientId(9), sequence: 1, number: n, lowest_unanswered: n },
        operation: AccountOperation::Append(batch),
    }));
    commands
}

/// Returns the replies.
fn apply(world: &World, commands: &[ShardCommand]) -> Vec<Vec<u8>> {
    let apply = |command: &ShardCommand| {
        let snapshot = world.store.snapshot();
        let checked = Checksummed(&snapshot);
        let mut view = WriteOverlay::new(&checked as &dyn ReadView);
        let applied = ShardStateMachine.apply(&mut view, world.now, &command.encode());
        world.store.write(view.into_batch()).unwrap();
        applied.unwrap().reply
    };
    commands.iter().map(apply).collect()
}

fn values(store: &MemoryStore) -> Vec<(Vec<u8>, Vec<u8>)> {
    all_key_values(&store.snapshot(), KeySpace::Body, &[]).unwrap()
}

/// Corrupts the value at this position. Chunks come before parts.
fn corrupt(store: &MemoryStore, position: usize) {
    let mut batch = KvWriteBatch::default();
    batch.put(KeySpace::Body, values(store).remove(position).0, CORRUPT.to_vec());
    store.write(batch).unwrap();
}

/// Returns an intact replica, and one that was damaged between `first` and `second`.
fn replicas(first: &[ShardCommand], position: usize, second: &[ShardCommand]) -> [MemoryStore; 2] {
    let (intact, damaged) = (World::new(), World::new());
    apply(&intact, first);
    apply(&damaged, first);
    corrupt(&damaged.store, position);
    assert_eq!(apply(&intact, second), apply(&damaged, second));
    let digest = |world: &World| shard_digest(&world.store.snapshot()).unwrap();
    assert_eq!(digest(&intact), digest(&damaged));
    let violations = check_invariants(&damaged.store.snapshot()).unwrap();
    assert_eq!(violations, [""; 0], "{second:?}");
    [intact.store, damaged.store]
}

fn text_chunk() -> BodyChunk {
    BodyChunk { codec: BodyChunkCodec::Lz4, bytes: b"text".to_vec() }
}

/// Pairs of flags: the first copy is uploaded, and the second copy is uploaded.
const TRANSFERS: [(bool, bool); 4] = [(false, false), (false, true), (true, false), (true, true)];

#[test]
fn same_message_repairs_each_chunk_and_part() {
    let (text, split) = (text_chunk(), split_chunk(&["one", "two"]));
    for (chunk, position) in [(&text, 0), (&split, 0), (&split, 1), (&split, 2)] {
        for (was_uploaded, is_uploaded) in TRANSFERS {
            for mailbox in [TO_INBOX, MailboxRef::REPAIR_ONLY] {
                let first = commands(1, TO_INBOX, 1, chunk, was_uploaded);
                let second = commands(2, mailbox, 1, chunk, is_uploaded);
                let [intact, repaired] = replicas(&first, position, &second);
                assert_eq!(values(&intact), values(&repaired), "{second:?}");
            }
        }
    }
}

#[test]
fn other_message_repairs_a_recent_part() {
    for (was_uploaded, is_uploaded) in TRANSFERS {
        let first = commands(1, TO_INBOX, 1, &split_chunk(&["logo"]), was_uploaded);
        let second = commands(2, TO_INBOX, 2, &split_chunk(&["logo", "x"]), is_uploaded);
        let [intact, repaired] = replicas(&first, 1, &second);
        assert_eq!(values(&intact), values(&repaired));
    }
}

#[test]
fn other_encoding_replaces_only_a_damaged_chunk() {
    let (text, one, two) = (text_chunk(), split_chunk(&["one"]), split_chunk(&["two"]));
    for (old, new) in [(&text, &one), (&one, &text), (&one, &two)] {
        for (was_uploaded, is_uploaded) in TRANSFERS {
            let first = commands(1, TO_INBOX, 1, old, was_uploaded);
            let second = commands(2, TO_INBOX, 1, new, is_uploaded);
            for (store, expected) in replicas(&first, 0, &second).iter().zip([old, new]) {
                let read = first_chunk(&store.snapshot());
                assert_eq!(read.unwrap(), Some(vec![expected.clone()]));
            }
        }
    }
}

#[test]
fn transient_error_changes_no_encoding() {
    let old = BodyChunk { codec: BodyChunkCodec::Raw, bytes: UNAVAILABLE.to_vec() };
    for new in [text_chunk(), split_chunk(&["one"])] {
        for (was_uploaded, is_uploaded) in TRANSFERS {
            let world = World::new();
            apply(&world, &commands(1, TO_INBOX, 1, &old, was_uploaded));
            let before = values(&world.store);
            apply(&world, &commands(2, TO_INBOX, 1, &new, is_uploaded));
            assert_eq!(values(&world.store), before);
        }
    }
}

#[test]
fn move_does_not_rely_on_a_damaged_body() {
    let mut world = World::new();
    world.append_chunk(1, split_chunk(&["logo"]));
    corrupt(&world.store, 1);
    let query = ShardQuery::BodiesMissing(vec![body(1).hash]);
    let answer = execute_query(&Checksummed(&world.store.snapshot()), world.now, &query);
    assert_eq!(answer.unwrap(), crate::ShardAnswer::BodiesMissing(vec![body(1).hash]));
}

#[test]
fn placeholder_is_damage_until_the_message_arrives() {
    for chunk in [text_chunk(), split_chunk(&["one"])] {
        for (was_uploaded, is_uploaded) in TRANSFERS {
            let (world, lost) = (World::new(), lost_chunk());
            let read = || first_chunk(&world.store.snapshot());
            apply(&world, &commands(1, TO_INBOX, 1, &lost, was_uploaded));
            assert_eq!(values(&world.store)[0].1, b"\xff\xff\xff\xfflost\x02");
            assert!(matches!(read(), Err(KvError::Damaged(_))));
            apply(&world, &commands(2, TO_INBOX, 1, &chunk, is_uploaded));
            assert_eq!(read().unwrap(), Some(vec![chunk.clone()]));
        }
    }
}

#[test]
fn placeholder_does_not_replace_a_chunk_with_a_damaged_part() {
    for (was_uploaded, is_uploaded) in TRANSFERS {
        let (world, chunk, lost) = (World::new(), split_chunk(&["one"]), lost_chunk());
        apply(&world, &commands(1, TO_INBOX, 1, &chunk, was_uploaded));
        corrupt(&world.store, 1);
        let before = values(&world.store);
        apply(&world, &commands(2, TO_INBOX, 1, &lost, is_uploaded));
        assert_eq!(values(&world.store), before);
    }
}

/// Remains of a chunk on a replica whose value at this position is corrupt.
fn remains_of(chunk: &BodyChunk, position: usize) -> crate::ChunkRemains {
    let source = World::new();
    apply(&source, &commands(1, TO_INBOX, 1, chunk, false));
    corrupt(&source.store, position);
    let found = crate::inspect_chunk(&Checksummed(&source.store.snapshot()), &body(1).hash, 0);
    match found.unwrap() {
        crate::ChunkCondition::Damaged(remains) => remains,
        other => panic!("{other:?}"),
    }
}

#[test]
fn move_keeps_every_intact_piece_of_a_damaged_chunk() {
    let chunk = split_chunk(&["one", "two"]);
    let read = |world: &World| first_chunk(&world.store.snapshot());
    for position in 0..3 {
        for (was_uploaded, is_uploaded) in TRANSFERS {
            // Each copy has the piece that the other lacks.
            let [first, second] = [position, (position + 1) % 3].map(|at| remains_of(&chunk, at));
            let (repaired, merged) = (World::new(), World::new());
            apply(&repaired, &commands(1, TO_INBOX, 1, &first.to_chunk(), was_uploaded));
            assert!(matches!(read(&repaired), Err(KvError::Damaged(_))));
            apply(&repaired, &commands(2, TO_INBOX, 1, &second.to_chunk(), is_uploaded));
            let both = first.merge(second).unwrap().to_chunk();
            apply(&merged, &commands(1, TO_INBOX, 1, &both, is_uploaded));
            for world in [repaired, merged] {
                assert_eq!(read(&world).unwrap(), Some(vec![chunk.clone()]));
                assert_eq!(check_invariants(&world.store.snapshot()).unwrap(), [""; 0]);
            }
        }
    }
}

fn first_chunk(view: &dyn ReadView) -> Result<Option<Vec<BodyChunk>>, KvError> {
    let chunks = crate::body::chunks(view, &body(1).hash, 0, 1)?;
    Ok(chunks.map(|chunks| chunks.into_iter().map(crate::LoadedChunk::join).collect()))
}
