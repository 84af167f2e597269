//! Tests of the records of the cold tier. [`World`] checks the invariants after every command.

use mailrook_kv::{KeySpace, KvStore, KvWriteBatch, ReadView, encode};
use mailrook_types::ShardId;

use super::{PackState, StoredPart, find_pack, find_part, pack_key};
use crate::{
    AccountOperation, BodySource, ColdCommand, ColdLocation, MailboxRef, PackId, PackedPart,
    PartKey, RecalledPart, ShardCommand, key, part::PartRecord, shard_digest, testing::*,
};

const PACK: PackId = PackId { cluster: 1, shard: ShardId(2), number: 3 };
const OTHER: PackId = PackId { number: 4, ..PACK };
const THIRD: PackId = PackId { number: 5, ..PACK };
const KEY: PartKey = PartKey([9; 32]);

fn world_with_parts() -> World {
    let mut world = World::new();
    world.append_chunk(1, split_chunk(&["one", "two"]));
    world
}

fn stored(world: &World, text: &str) -> StoredPart {
    let key = key::part(blake3::hash(text.as_bytes()).as_bytes());
    find_part(&world.store.snapshot(), &key).unwrap().unwrap()
}

fn state(world: &World, pack: PackId) -> Option<PackState> {
    find_pack(&world.store.snapshot(), pack).unwrap()
}

/// Commit of both parts, as their records are now.
fn commit(world: &World, pack: PackId) -> ColdCommand {
    let parts = ["one", "two"].map(|text| {
        let StoredPart { digest, written_ms, location, .. } = stored(world, text);
        let from = location.map(|location| location.pack);
        PackedPart { digest, written_ms: written_ms.unwrap(), from, offset: 5, key: KEY }
    });
    ColdCommand::Commit { pack, len: 100, parts: parts.into() }
}

fn apply(world: &mut World, command: &ColdCommand) {
    world.apply(&ShardCommand::Cold(command.clone()));
}

fn move_parts(world: &mut World) {
    let commit = commit(world, PACK);
    apply(world, &ColdCommand::Begin(PACK));
    apply(world, &commit);
}

fn recall() -> ColdCommand {
    ColdCommand::Recall(vec![RecalledPart(b"one".to_vec()), RecalledPart(b"two".to_vec())])
}

#[test]
fn cold_commands_take_effect_once() {
    let mut world = world_with_parts();
    let steps: [fn(&World) -> ColdCommand; 9] = [
        |_| ColdCommand::Begin(PACK),
        |world| commit(world, PACK),
        |_| ColdCommand::SetLost { pack: PACK, is_lost: true },
        |_| ColdCommand::Begin(OTHER),
        |world| commit(world, OTHER),
        |_| ColdCommand::Retire(PACK),
        |_| recall(),
        |_| ColdCommand::Retire(OTHER),
        |_| ColdCommand::Forget(OTHER),
    ];
    let records = |world: &World| {
        let parts = [stored(world, "one"), stored(world, "two")];
        (parts, state(world, PACK), state(world, OTHER))
    };
    for step in steps {
        let (before, command) = (records(&world), step(&world));
        apply(&mut world, &command);
        let after = records(&world);
        assert_ne!(after, before, "{command:?}");
        apply(&mut world, &command);
        assert_eq!(records(&world), after, "{command:?}");
    }
}

#[test]
fn pack_with_parts_stays_and_retired_pack_takes_none() {
    let mut world = world_with_parts();
    move_parts(&mut world);
    let late = commit(&world, OTHER);
    let ending = [ColdCommand::Retire(PACK), ColdCommand::Forget(PACK), ColdCommand::Begin(PACK)];
    let abandoned = [ColdCommand::Begin(OTHER), ColdCommand::Retire(OTHER), late];
    ending.iter().chain(&abandoned).for_each(|command| apply(&mut world, command));
    let expected = PackState::Stored { len: 100, live_bytes: 6, is_lost: false };
    assert_eq!(state(&world, PACK), Some(expected));
}

#[test]
fn new_reference_and_repair_make_a_cold_part_local() {
    let is_local = |world: &World| ["one", "two"].map(|of| stored(world, of).location.is_none());
    let mut world = world_with_parts();
    let outdated = commit(&world, OTHER);
    move_parts(&mut world);
    let rewrite = commit(&world, THIRD);
    assert_eq!(is_local(&world), [false, false]);
    world.append_chunk(2, split_chunk(&["one"]));
    assert_eq!(is_local(&world), [true, false]);

    let AccountOperation::Append(mut batch) = append(MailboxRef::REPAIR_ONLY, 1) else {
        unreachable!()
    };
    batch.messages[0].body = body(1);
    batch.messages[0].body.source = BodySource::Inline(vec![split_chunk(&["one", "two"])]);
    let _refused = world.change(AccountOperation::Append(batch));
    assert_eq!(is_local(&world), [true, true]);

    for (pack, late) in [(OTHER, outdated), (THIRD, rewrite)] {
        apply(&mut world, &ColdCommand::Begin(pack));
        apply(&mut world, &late);
        assert_eq!(is_local(&world), [true, true]);
    }
}

#[test]
fn replica_that_lacks_a_part_gets_the_same_cold_records() {
    let mut replicas = [world_with_parts(), world_with_parts()];
    for world in &mut replicas {
        apply(world, &ColdCommand::Begin(PACK));
    }
    let (key, mut batch) = (stored(&replicas[1], "one").key(), KvWriteBatch::default());
    batch.delete(KeySpace::Body, key.clone());
    replicas[1].store.write(batch).unwrap();
    for command in [commit(&replicas[0], PACK), recall()] {
        let [intact, damaged] = replicas.each_mut().map(|world| {
            apply(world, &command);
            shard_digest(&world.store.snapshot()).unwrap()
        });
        assert_eq!(intact, damaged);
    }
    assert_eq!(replicas[1].store.snapshot().get(KeySpace::Body, &key).unwrap().unwrap(), b"one");
}

#[test]
fn cold_records_and_commands_of_level_16_keep_their_bytes() {
    let location = Some(ColdLocation { pack: PACK, offset: 5, key: KEY });
    let record = PartRecord { refs: 2, len: 9, written_ms: Some(3), location };
    let sample = [&[1, 2, 9, 1, 6, 1, 2, 3, 5][..], &KEY.0].concat();
    assert_eq!(record.encode(), sample);
    assert_eq!(PartRecord::decode(&sample).unwrap().location, location);

    assert_eq!(pack_key(PACK), [0x26, 1, 2, 3]);
    assert_eq!(PackState::Uploading.encode(), [0, 0]);
    let stored = PackState::Stored { len: 7, live_bytes: 6, is_lost: true };
    assert_eq!(stored.encode(), [0, 1, 7, 6, 1]);
    assert_eq!(PackState::Retired { len: 7, since_ms: 3 }.encode(), [0, 2, 7, 6]);

    let packed =
        PackedPart { digest: [8; 32], written_ms: 3, from: Some(OTHER), offset: 5, key: KEY };
    let commit = [&[1_u8, 1, 2, 3, 7, 1][..], &[8; 32], &[6, 1, 1, 2, 4, 5], &KEY.0].concat();
    for (command, sample) in [
        (ColdCommand::Begin(PACK), vec![0, 1, 2, 3]),
        (ColdCommand::Commit { pack: PACK, len: 7, parts: vec![packed] }, commit),
        (ColdCommand::Retire(PACK), vec![2, 1, 2, 3]),
        (ColdCommand::Forget(PACK), vec![3, 1, 2, 3]),
        (ColdCommand::SetLost { pack: PACK, is_lost: true }, vec![4, 1, 2, 3, 1]),
        (recall(), b"\x05\x02\x03one\x03two".to_vec()),
    ] {
        assert_eq!(encode(&ShardCommand::Cold(command)), [vec![17], sample].concat());
    }
}
