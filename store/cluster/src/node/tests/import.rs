//! Tests of data directories that are filled from a backup.

use mailrook_kv::{KeySpace, KvError, KvWriteBatch};
use mailrook_types::ShardId;

use super::{
    machine::{Toy, command, count, value},
    start,
    test_cluster::ONE,
};
use crate::{
    DataDirImport, GroupImport, ImportError, ImportPosition, ImportStage, ImportedEntry,
    NodeOpenError, import_folder,
};

const GROUPS: [ShardId; 3] = [ShardId::META, ONE, ShardId(2)];

/// Position of the snapshot that the tests fill groups from.
const SNAPSHOT: ImportPosition = ImportPosition { index: 40, term: 3, time_ms: 1_000 };

fn entry(index: u64, key: u64) -> ImportedEntry {
    ImportedEntry {
        index,
        term: 4,
        time_ms: 2_000 + index.cast_signed(),
        command: command(key, b"replayed"),
    }
}

/// Writes a record of the snapshot, as the toy state machine would have.
fn write_record(group: &GroupImport, key: u64) {
    let mut records = KvWriteBatch::default();
    let value = b"from the snapshot".to_vec();
    records.put(KeySpace::Body, key.to_be_bytes().to_vec(), value);
    group.write(records).unwrap();
}

fn fill(group: &GroupImport) {
    write_record(group, 1);
    group.finish_records(SNAPSHOT).unwrap();
    let blank = ImportedEntry { command: Default::default(), ..entry(42, 0) };
    group.replay(&Toy, &[entry(41, 2), blank, entry(43, 3)]).unwrap();
}

fn seal(group: &GroupImport) {
    group
        .seal(|view, time_ms| {
            assert_eq!(time_ms, 2_043);
            view.put(KeySpace::Body, 7u64.to_be_bytes().to_vec(), b"sealed".to_vec());
            Ok::<(), KvError>(())
        })
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_with_the_imported_groups() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("store");
    let folder = import_folder(&target);
    let import = DataDirImport::open(&folder, &GROUPS, "plan").unwrap();
    let (cluster, node) = (import.cluster_id(), import.node_id());
    for group in import.groups() {
        fill(group);
        seal(group);
        assert_eq!(group.stage(), ImportStage::Sealed);
    }
    import.finish(&target).unwrap();
    assert!(!folder.exists());

    let started = start(&target).await;
    assert_eq!((started.cluster_id(), started.node_id()), (cluster, node));
    for shard in GROUPS {
        let group = started.group(shard).unwrap();
        for (key, expected) in
            [(1, &b"from the snapshot"[..]), (2, b"replayed"), (3, b"replayed"), (7, b"sealed")]
        {
            assert_eq!(value(&*group, key).as_deref(), Some(expected), "{shard}");
        }
        group.propose(command(9, b"new")).await.unwrap();
    }
    started.shutdown().await;
    drop(started);
    let again = start(&target).await;
    let group = again.group(ONE).unwrap();
    assert_eq!(value(&*group, 9).as_deref(), Some(&b"new"[..]));
    again.shutdown().await;
}

#[test]
fn an_interrupted_import_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("store");
    let open_with = |plan| DataDirImport::open(&import_folder(&target), &GROUPS, plan).unwrap();
    let open = || open_with("plan");
    let first = open();
    let node = first.node_id();
    // Killed with half of the records: they are written anew.
    write_record(first.group(ONE).unwrap(), 50);
    fill(first.group(ShardId(2)).unwrap());
    assert!(matches!(first.finish(&target), Err(ImportError::Open(NodeOpenError::Group { .. }))));
    assert!(!target.exists(), "nothing half is served");

    let second = open();
    assert_eq!(second.node_id(), node);
    let group = second.group(ONE).unwrap();
    assert_eq!(group.stage(), ImportStage::Records);
    let key = 50u64.to_be_bytes();
    let left = group.read(|view| view.get(KeySpace::Body, &key).unwrap());
    assert_eq!(left.unwrap(), None);
    let group = second.group(ShardId(2)).unwrap();
    let reached = ImportPosition { index: 43, term: 4, time_ms: 2_043 };
    // Replayed entries are not flushed one by one: they may have to be replayed again.
    match group.stage() {
        ImportStage::Replay(position) if position == SNAPSHOT => {
            let entries = [entry(41, 2), entry(42, 2), entry(43, 3)];
            group.replay(&Toy, &entries).unwrap();
        }
        stage => assert_eq!(stage, ImportStage::Replay(reached)),
    }
    assert!(matches!(
        group.replay(&Toy, &[entry(45, 5)]),
        Err(ImportError::Gap { expected: 44, .. })
    ));
    assert!(group.read(|view| count(view).unwrap()).unwrap() >= 2);
    seal(group);
    drop(second);
    let third = open();
    assert_eq!(third.group(ShardId(2)).unwrap().stage(), ImportStage::Sealed);
    drop(third);
    let other = open_with("another time");
    assert_ne!(other.node_id(), node);
    assert_eq!(other.group(ShardId(2)).unwrap().stage(), ImportStage::Records);
}
