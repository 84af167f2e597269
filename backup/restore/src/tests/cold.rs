//! Restores and repairs of mail whose attachments are in the cold tier.

use mailrook_kv::KvWriteBatch;
use mailrook_mailbox::{ColdCommand, check_invariants, cold::packs};

use super::{
    cluster::{deliver_attachment, move_part},
    *,
};

fn bodies(state: &AccountState<'_>) -> Result<Vec<Vec<u8>>, RestoreError> {
    let messages = state.contents()?.into_iter().flat_map(|of| of.messages);
    messages.map(|message| state.body(&message)).collect()
}

#[test]
fn restore_takes_cold_parts_from_the_backup_and_knows_no_pack() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    let mut sent = vec![deliver_attachment(&mut cluster, &a, 1)];
    let (first_pack, key, value) = move_part(&mut cluster, a.shard);
    cluster.back_up();
    // A snapshot has the values of its cold parts.
    let (snapshot, mut batch) = (MemoryStore::new(), KvWriteBatch::default());
    for (space, key, value) in cluster.groups[&a.shard].backup.0.pairs() {
        batch.put(space, key.to_vec(), value.to_vec());
    }
    batch.put(KeySpace::Body, key, value);
    snapshot.write(batch).unwrap();
    cluster.groups.get_mut(&a.shard).unwrap().backup.0 = snapshot.snapshot();
    sent.push(deliver_attachment(&mut cluster, &a, 2));
    move_part(&mut cluster, a.shard);
    let target_time = Timestamp(cluster.time_ms);
    let lose = ColdCommand::SetLost { pack: first_pack, is_lost: true };
    cluster.shard(a.shard, &ShardCommand::Cold(lose));
    sent.push(deliver_attachment(&mut cluster, &a, 3));
    move_part(&mut cluster, a.shard);
    let (dir, identity) = (tempfile::tempdir().unwrap(), Identity::generate().unwrap());
    let target = BackupTarget::Folder(dir.path().join("backup"));
    store_backup(&cluster, &target, &identity);

    for (until, count) in [(Some(target_time), 2), (None, 3)] {
        let source = RepositorySource::open(&target, &identity, until).unwrap();
        assert_eq!(AccountState::with(&source, &a, bodies).unwrap(), sent[..count]);

        let store = dir.path().join(format!("store-{count}"));
        let import = DataDirImport::open(&store, &[ShardId::META, a.shard], "").unwrap();
        let losses = import_cluster(&import, &source, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
        assert!(losses.is_empty(), "{}", losses.text());
        let checked = import.group(a.shard).unwrap().read(|view| {
            assert_eq!(packs(view).unwrap(), []);
            assert_eq!(check_invariants(view).unwrap(), Vec::<String>::new());
            assert_eq!(bodies(&AccountState::of_view(view, a.id)).unwrap(), sent[..count]);
        });
        checked.unwrap();
    }
}

#[test]
fn check_of_a_cold_body_reports_only_a_lost_pack() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    let hash = PreparedMessage::new(&deliver_attachment(&mut cluster, &a, 1)).unwrap().hash();
    let (pack, ..) = move_part(&mut cluster, a.shard);
    for is_lost in [false, true] {
        cluster.shard(a.shard, &ShardCommand::Cold(ColdCommand::SetLost { pack, is_lost }));
        let state = cluster.groups[&a.shard].store.snapshot();
        let answer =
            execute_query(&state, 0, &ShardQuery::CheckChunks { hash, first: 0, count: 2 });
        assert_eq!(
            answer.unwrap(),
            ShardAnswer::CheckedChunks { count: 1, needs_lost_pack: is_lost }
        );
    }
}
