//! Tests of damaged data directories: the traces of a crash are accepted, and all other damage is refused
//! without changes.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mailrook_types::ShardId;

use super::{
    data_dirs::{
        ONE, applied, copy_dir, crashed, files_of, forget_last, image_of, last_file, log_files,
        refused, stopped, stopped_with_bodies,
    },
    machine::command,
    options, parts, start, try_start,
};
use crate::{
    NodeOpenError,
    data_dir::{DataDir, HardStateGuard, LogPosition},
    log::{
        APPEND_BYTES_MAX, RaftEngineLog, RaftEngineOptions, RaftLogRecordKey, RaftLogStore,
        RaftLogWrite, WRITE_BYTES_MAX,
    },
    startup_check::log_group_id,
};

#[tokio::test]
async fn directory_of_a_killed_process_is_complete() {
    let dir = crashed(20).await;
    assert_eq!(applied(dir.path()).await, 20);
}

#[tokio::test]
async fn torn_last_write_is_removed() {
    let image = crashed(20).await;
    let (_, bytes, end) = last_file(image.path());
    for (name, torn) in [
        ("cut short", bytes[..end - 1000].to_vec()),
        ("a page of zeros", [&bytes[..end - 3000], &[0; 3000]].concat()),
        ("one byte", [&bytes[..end - 2000], &[!bytes[end - 2000]], &bytes[end - 1999..]].concat()),
    ] {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(image.path(), dir.path());
        forget_last(dir.path());
        fs::write(last_file(dir.path()).0, torn).unwrap();
        assert_eq!(applied(dir.path()).await, 19, "{name}");
        // The node then continues.
        let node = start(dir.path()).await;
        node.group(ONE).unwrap().propose(command(77, b"")).await.unwrap();
        node.shutdown().await;
        assert_eq!(applied(dir.path()).await, 20, "{name}");
    }
}

#[tokio::test]
#[ignore = "needs --system"]
async fn damage_inside_the_last_file_is_refused() {
    let image = crashed(40).await;
    let (_, bytes, end) = last_file(image.path());
    let batch = 4096;
    // The offsets hit every part of a batch: its header, its entries and its footer.
    for offset in (end / 2..end / 2 + batch + 200).step_by(97) {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(image.path(), dir.path());
        let mut bytes = bytes.clone();
        bytes[offset] ^= 0x40;
        fs::write(last_file(dir.path()).0, bytes).unwrap();
        // Damage in the entries is found only by reading them, other damage by the batches that follow.
        refused(dir.path(), &["group 1: ", "followed by valid entries"]).await;
    }
}

#[tokio::test]
async fn damage_in_rewritten_entries_is_refused() {
    let dir = crashed(20).await;
    rewrite_entries(dir.path());
    let holds_entries = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap();
        bytes.windows(4096).any(|bytes| bytes == [7; 4096])
    };
    // The original files would make up for the damage.
    assert!(!log_files(dir.path()).iter().any(holds_entries));
    let path = files_of(dir.path(), "rewrite").pop().unwrap();
    assert!(holds_entries(&path));
    // Maintenance does the same before it purges.
    let hard_state = HardStateGuard::open(dir.path().join("witness")).unwrap();
    let last = LogPosition { term: 1, index: 20 };
    hard_state.raise_last_durable(&[(ONE, last)]).unwrap();
    let intact = image_of(dir.path());
    assert_eq!(applied(intact.path()).await, 20);

    let mut bytes = fs::read(&path).unwrap();
    // The offset is that of the first batch's length, behind the file's header.
    let first_batch = bytes.iter().position(|byte| *byte == 0).unwrap() + 16;
    bytes[first_batch + 4] ^= 0x40;
    fs::write(path, bytes).unwrap();
    refused(dir.path(), &["group "]).await;
}

/// Moves all entries of a [`crashed`] directory to the rewrite queue. No node runs, as it would purge and rewrite
/// again at any moment.
fn rewrite_entries(dir: &Path) {
    // The log is larger than this, so the next write begins a new file and the old one is purged.
    let options = RaftEngineOptions { bytes_max: 64 << 10, file_bytes: Some(64 << 10) };
    let log = RaftEngineLog::open(&dir.join("log"), &options).unwrap();
    let key = RaftLogRecordKey::Vote;
    let same_vote = |group| {
        let value = log.read_record(group, key)?;
        Some(RaftLogWrite::PutRecord { group, key, value })
    };
    let groups = (0..=2).map(|shard| log_group_id(ShardId(shard)));
    let votes: Vec<_> = groups.filter_map(same_vote).collect();
    log.write_synced(&votes).unwrap();
    log.purge_files().unwrap();
}

#[tokio::test]
#[ignore = "needs --system"]
async fn damage_at_the_end_of_a_file_is_refused_if_needed() {
    let damage = |dir: &Path| {
        let files = log_files(dir);
        assert!(files.len() > 2, "{}", files.len());
        let mut bytes = fs::read(&files[1]).unwrap();
        // The offset is in the entries of the last batch.
        let offset = bytes.len() - 2000;
        bytes[offset] ^= 0x40;
        fs::write(&files[1], bytes).unwrap();
    };
    let dir = crashed(1000).await;
    damage(dir.path());
    refused(dir.path(), &["the last entries, at offset"]).await;
    let dir = stopped_with_bodies(1000).await;
    damage(dir.path());
    assert_eq!(applied(dir.path()).await, 1000);
}

#[tokio::test]
#[ignore = "needs --system"]
async fn missing_file_is_refused() {
    let image = crashed(1000).await;
    let files = log_files(image.path());
    assert!(files.len() > 3, "{}", files.len());
    let last = files.len() - 1;
    for (missing, words) in [
        // Without the first batch, the votes or the first entries are missing.
        (0, ["vote is out of date: the log has none", "the Raft log starts at"]),
        (1, ["files are missing", "files are missing"]),
        (last, ["is known to have reached", "but the database has applied"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(image.path(), dir.path());
        // Maintenance does the same every second.
        let hard_state = HardStateGuard::open(dir.path().join("witness")).unwrap();
        hard_state.raise_last_durable(&[(ONE, LogPosition { term: 1, index: 1000 })]).unwrap();
        fs::remove_file(log_files(dir.path()).remove(missing)).unwrap();
        refused(dir.path(), &words).await;
    }
}

#[tokio::test]
async fn too_large_torn_write_is_refused() {
    let dir = crashed(20).await;
    let (path, bytes, end) = last_file(dir.path());
    // The torn write is longer than one unsynced write can leave, including framing.
    let torn = vec![7; WRITE_BYTES_MAX + APPEND_BYTES_MAX + (5 << 20)];
    fs::write(path, [&bytes[..end], torn.as_slice()].concat()).unwrap();
    refused(dir.path(), &["more than a single torn write"]).await;
}

#[tokio::test]
async fn torn_write_may_contain_log_data() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    for key in 0..20 {
        group.propose(command(key, &[7; 4096])).await.unwrap();
    }
    // The log's last file is itself sent by mail.
    let (_, bytes, end) = last_file(dir.path());
    group.propose(command(20, &bytes[..end])).await.unwrap();
    let image = image_of(dir.path());
    forget_last(image.path());
    let (path, mut bytes, end) = last_file(image.path());
    // One page of the file did not reach the disk.
    let page = (end - 40_000) / 4096 * 4096;
    bytes[page..page + 4096].fill(0);
    fs::write(path, bytes).unwrap();
    assert_eq!(applied(image.path()).await, 20);
}

#[tokio::test]
async fn large_torn_write_of_rewritten_entries_is_removed() {
    let dir = crashed(20).await;
    let files = fs::read_dir(dir.path().join("log")).unwrap();
    let rewritten = files
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|name| name == "rewrite"))
        .max()
        .unwrap();
    let bytes = fs::read(&rewritten).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    // The header ends in eight zeros.
    let mut torn = [&bytes[..end + 8], &[7; 10 << 20]].concat();
    // Data behind a damaged header cannot be identified.
    torn[0] ^= 1;
    fs::write(&rewritten, &torn).unwrap();
    refused(dir.path(), &["the file header is corrupt"]).await;
    torn[0] ^= 1;
    fs::write(rewritten, torn).unwrap();
    assert_eq!(applied(dir.path()).await, 20);
}

#[tokio::test]
async fn damage_in_applied_entries_is_ignored() {
    let image = stopped_with_bodies(40).await;
    let (_, bytes, end) = last_file(image.path());
    for part in 1..8 {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(image.path(), dir.path());
        let mut bytes = bytes.clone();
        let offset = end * part / 8;
        bytes[offset..offset + 8].fill(0x55);
        fs::write(last_file(dir.path()).0, bytes).unwrap();
        crate::QuorumRecovery::open(dir.path()).unwrap().close();
        assert_eq!(applied(dir.path()).await, 40, "damaged at {offset}");
        let node = start(dir.path()).await;
        let group = node.group(ONE).unwrap();
        group.propose(command(77, b"after")).await.unwrap();
        drop(group);
        node.shutdown().await;
        assert_eq!(applied(dir.path()).await, 41);
    }
}

#[tokio::test]
async fn log_is_not_needed_after_a_clean_stop() {
    let image = stopped_with_bodies(40).await;
    let (path, bytes, end) = last_file(image.path());
    let name = path.file_name().unwrap();
    let damaged = |offset: usize| {
        let mut bytes = bytes.clone();
        bytes[offset..offset + 8].fill(0x55);
        bytes
    };
    // The offsets are in the file's header, in a batch's header, and at the end of the last batch.
    for offset in [10, end / 2 / 4096 * 4096, end - 8] {
        let dir = tempfile::tempdir().unwrap();
        copy_dir(image.path(), dir.path());
        fs::write(dir.path().join("log").join(name), damaged(offset)).unwrap();
        assert_eq!(applied(dir.path()).await, 40, "damaged at {offset}");
        assert_eq!(applied(dir.path()).await, 40);
    }
    // The process was killed while the log was being created again.
    let dir = tempfile::tempdir().unwrap();
    copy_dir(image.path(), dir.path());
    let data = DataDir::open(dir.path(), &[]).unwrap();
    let hard_state = HardStateGuard::open(data.hard_state_path()).unwrap();
    data.discard_log(hard_state.generation()).unwrap();
    drop(data);
    assert_eq!(applied(dir.path()).await, 40);
    // A log that was written to since may have lost any entries.
    let crashed = tempfile::tempdir().unwrap();
    copy_dir(image.path(), crashed.path());
    let node = start(crashed.path()).await;
    let group = node.group(ONE).unwrap();
    group.propose(command(77, b"after")).await.unwrap();
    let dir = image_of(crashed.path());
    drop(group);
    node.shutdown().await;
    let (path, bytes, _) = last_file(dir.path());
    fs::write(path, [&bytes[..10], &[0x55; 8], &bytes[18..]].concat()).unwrap();
    refused(
        dir.path(),
        &[
            "followed by valid entries",
            "more than a single torn write",
            "is known to have reached",
            "the Raft log's vote",
        ],
    )
    .await;
}

#[tokio::test]
async fn a_missing_state_is_refused() {
    let dir = stopped(3).await;
    fs::remove_dir_all(dir.path().join("groups/1")).unwrap();
    let error = try_start(dir.path()).await.err().unwrap();
    assert!(matches!(error, NodeOpenError::Damaged { .. }), "{error}");
}

#[tokio::test]
async fn damaged_hard_state_is_refused() {
    let dir = stopped(3).await;
    fs::write(dir.path().join("witness"), b"").unwrap();
    refused(dir.path(), &["witness is damaged"]).await;
}

#[tokio::test]
async fn later_options_do_not_change_the_groups() {
    let dir = stopped(3).await;
    let mut more = options(dir.path());
    more.first_shards = 5;
    let node = super::opening::open(more, super::machines(), parts()).await.unwrap();
    assert_eq!(node.groups().count(), 3);
}
