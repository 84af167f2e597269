//! Clusters that are restored in parts, on several machines.

use mailrook_cluster::{PartIdentity, QuorumRecovery, RestoredPart};
use mailrook_store_api::{
    meta::meta_query,
    shard::{AccountMoveReply, SlotMoveCommand, SlotMoveStep},
};
use mailrook_types::NodeId;

use super::*;
use crate::{
    cluster_import::read_directory,
    cluster_part::{ClusterPart, GroupSizes, parts_needed},
};

#[test]
fn parts_have_each_shard_once_and_give_the_planner_nothing_to_balance() {
    for shards in 2..=20_u32 {
        let size = |shard: u32| (ShardId(shard), u64::from((shard * shards % 7).pow(4)));
        let sizes: GroupSizes = (0..=shards).map(size).collect();
        for count in 2..=shards as usize {
            let (mut all, mut lengths) = (Vec::new(), Vec::new());
            for number in 1..=count {
                let groups = ClusterPart { number, count }.groups(&sizes).unwrap();
                assert!(groups.len() > 1 && groups[0] == ShardId::META);
                let kept = &groups[usize::from(number > 1)..];
                lengths.push(kept.len());
                all.extend_from_slice(kept);
            }
            all.sort_unstable();
            lengths.sort_unstable();
            assert!(all.iter().eq(sizes.keys()), "{shards} in {count}");
            assert!(lengths[count - 1] <= lengths[0] + 1, "{lengths:?}");
        }
    }
}

#[test]
fn number_of_parts_respects_disks_and_the_replica_limit() {
    let sizes: GroupSizes = (0..=320).map(|shard| (ShardId(shard), 188)).collect();
    assert_eq!(parts_needed(&sizes, 16_000), Some(6));
    assert_eq!(parts_needed(&sizes, 9_700), Some(8));
    assert_eq!(parts_needed(&sizes, 300), None);
    for text in ["1/5", "1/321"] {
        let refused = text.parse::<ClusterPart>().unwrap().groups(&sizes);
        assert!(refused.unwrap_err().to_string().contains("6 to 320"));
    }
    let two: GroupSizes = sizes.into_iter().take(3).collect();
    let refused = "4/4".parse::<ClusterPart>().unwrap().groups(&two);
    assert!(refused.unwrap_err().to_string().contains("in 2 parts"));
    for text in ["0/4", "5/4", "1/1", "2", "a/b"] {
        assert!(text.parse::<ClusterPart>().is_err(), "{text}");
    }
}

#[test]
fn size_of_a_shard_includes_bodies_that_an_earlier_snapshot_stored() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    let line = |number: u32| format!("{}\r\n", blake3::hash(&number.to_be_bytes()));
    let noise: String = (0..1_500).map(line).collect();
    let message = PreparedMessage::new(format!("Subject: a\r\n\r\n{noise}").as_bytes()).unwrap();
    cluster.deliver_chunks(&a, &message, message.chunks().to_vec());
    cluster.back_up();
    let (dir, identity) = (tempfile::tempdir().unwrap(), Identity::generate().unwrap());
    let target = BackupTarget::Folder(dir.path().join("backup"));
    let writer = store_backup(&cluster, &target, &identity);
    store_snapshot(&cluster, &writer, cluster.time_ms + 5_000);
    let source = RepositorySource::open(&target, &identity, None).unwrap();
    let sizes = source.sizes().unwrap();
    assert!(sizes[&a.shard] > 30_000, "{sizes:?}");
}

/// Moves an account up to its cutover. The target shard's last entry completes the copy.
pub(super) fn move_account(cluster: &mut TestCluster, record: &AccountRecord, to: ShardId) {
    let (account, from) = (record.id, record.shard);
    let accounts = vec![account];
    cluster.meta(MetaCommand::MoveAccounts { accounts, to });
    cluster.meta(MetaCommand::ClaimMove { id: 1, takeover_before: 0 });
    let token = MoveFencingToken { move_id: 1, takeover: 1 };
    let step = |step| {
        ShardCommand::MoveAccount(AccountMoveCommand { account, token, step, cursor: Vec::new() })
    };
    cluster.shard(to, &step(AccountMoveStep::Begin));
    cluster.shard(from, &step(AccountMoveStep::StartCopyRound { round: 1, noted_from: 1 }));
    let fenced = cluster.shard(from, &step(AccountMoveStep::Fence));
    let ShardReply::Move(Ok(AccountMoveReply::Fenced { record })) = fenced else {
        panic!("{fenced:?}");
    };
    let query = ShardQuery::MovedKeyValues { account, by: token, round: None, after: None };
    let answer = execute_query(&cluster.groups[&from].store.snapshot(), 0, &query);
    let ShardAnswer::MovedKeyValues { pairs, next: None } = answer.unwrap() else {
        panic!("expected a single page of pairs");
    };
    cluster.shard(to, &step(AccountMoveStep::Install(pairs)));
    cluster.shard(to, &step(AccountMoveStep::Complete { record }));
}

#[test]
fn every_part_places_a_moving_account_as_a_whole_restore_does() {
    for completion in ["in the snapshot", "in the log", "not archived"] {
        let mut cluster = TestCluster::new();
        let a = cluster.add("a@example.test");
        let to = if a.shard == ONE { TWO } else { ONE };
        cluster.back_up();
        move_account(&mut cluster, &a, to);
        let mut expected = to;
        if completion == "in the snapshot" {
            cluster.back_up();
        } else if completion == "not archived" {
            cluster.groups.get_mut(&to).unwrap().log.pop();
            expected = a.shard;
        }
        cluster.meta(MetaCommand::CommitMove { id: 1, takeover: 1, found_open: false });
        for (mut groups, copies) in [(vec![ONE, TWO], 3), (vec![ONE], 1), (vec![TWO], 1)] {
            groups.push(ShardId::META);
            let dir = tempfile::tempdir().unwrap();
            let import = DataDirImport::open(&dir.path().join("store"), &groups, "").unwrap();
            let losses =
                import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
            assert!(losses.is_empty(), "{}", losses.text());
            let meta = import.group(ShardId::META).unwrap();
            let record = read_directory(meta, meta_query::account_by_id(a.id)).unwrap();
            assert_eq!(record.unwrap().shard, expected, "{completion}: {groups:?}");
            let settings = read_directory(meta, meta_query::cluster_settings()).unwrap();
            assert_eq!(settings.copies, copies);
        }
    }
}

#[test]
fn shard_that_was_being_added_does_not_count_as_new() {
    let mut cluster = TestCluster::new();
    cluster.meta(MetaCommand::AddShards { to: 3 });
    cluster.groups.insert(ShardId(3), TestGroup::new(ShardStateMachine));
    cluster.back_up();
    let dir = tempfile::tempdir().unwrap();
    let import = DataDirImport::open(&dir.path().join("store"), &[ShardId::META, ONE], "").unwrap();
    import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
    let meta = import.group(ShardId::META).unwrap();
    assert_eq!(read_directory(meta, meta_query::shards()).unwrap().len(), 3);
}

#[test]
fn part_joins_only_when_finished_and_only_its_own_restore() {
    let mut cluster = TestCluster::new();
    cluster.back_up();
    let dir = tempfile::tempdir().unwrap();
    let (store, node) = (dir.path().join("store"), NodeId(9));
    let identity = Some(PartIdentity { restore_id: 7, joining_node: Some(node) });
    let run = || {
        let (folder, groups) = (import_folder(&store), [ShardId::META, TWO]);
        let import = DataDirImport::open_part(&folder, &groups, "", identity).unwrap();
        import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
        import
    };
    drop(run());
    assert!(RestoredPart::open(&store).is_err(), "it was interrupted");
    run().finish(&RestoredPart::folder(&store)).unwrap();
    assert!(Node::create_first_node(&store, 1).is_err());

    let part = RestoredPart::open(&store).unwrap().unwrap();
    assert_eq!(part.shards(), [TWO]);
    let cluster_id = (5_u128 << 64) | 7;
    assert!(part.check_belongs_to(cluster_id + 1, node).is_err());
    assert!(part.check_belongs_to(cluster_id, NodeId(8)).is_err());
    part.check_belongs_to(cluster_id, node).unwrap();
    let skip = Bytes::from(ShardCommand::SkipNumbers.encode());
    part.install(&store, cluster_id, &[skip.clone(), skip]).unwrap();
    let installed = QuorumRecovery::open(&store).unwrap();
    assert_eq!(installed.replicas().unwrap()[0].last_term >> 32, 3);
    installed.close();
    assert_eq!(Node::read_identity(&store).unwrap(), Some((cluster_id, node)));
}

#[test]
fn every_part_finishes_a_slot_move_only_if_the_target_has_opened() {
    for (is_open, is_in_snapshot) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut cluster = TestCluster::new();
        let directory = cluster.groups[&ShardId::META].store.snapshot();
        let Ok(MetaAnswer::SlotMap(Some(map))) = answer_query(&directory, 0, &MetaQuery::SlotMap)
        else {
            panic!("expected a slot map");
        };
        let (slot, _) = map.slots().find(|(_, shard)| *shard == ONE).unwrap();
        cluster.back_up();
        cluster.meta(MetaCommand::BeginSlotMove {
            epoch_before: map.epoch(),
            slots: vec![slot],
            from: ONE,
            to: TWO,
        });
        let step =
            |step| ShardCommand::MoveSlots(SlotMoveCommand { move_id: 1, slots: vec![slot], step });
        cluster.shard(TWO, &step(SlotMoveStep::Begin));
        cluster.shard(ONE, &step(SlotMoveStep::Fence));
        if is_open {
            cluster.shard(TWO, &step(SlotMoveStep::Open));
        }
        if is_in_snapshot {
            cluster.back_up();
        }
        cluster.meta(MetaCommand::FinishSlotMove { id: 1 });
        for shard in [ONE, TWO] {
            let (dir, groups) = (tempfile::tempdir().unwrap(), [ShardId::META, shard]);
            let import = DataDirImport::open(&dir.path().join("store"), &groups, "").unwrap();
            import_cluster(&import, &cluster, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
            let meta = import.group(ShardId::META).unwrap();
            let pending = read_directory(meta, meta_query::slot_move()).unwrap();
            assert_eq!(pending.unwrap().finished, is_open, "{is_in_snapshot}");
        }
    }
}
