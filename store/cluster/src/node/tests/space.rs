//! Tests of the log's size limit and of full disks.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use mailrook_kv::KeySpace;
use mailrook_test_wait::eventually;
use mailrook_types::ShardId;

use super::{
    log::open_watched,
    machine::{command, count, machines, value},
    opening, options, parts, start,
};
use crate::{FreeSpaceSource, GroupError, Node};

const ONE: ShardId = ShardId(1);
const TIMEOUT: Duration = Duration::from_secs(60);

async fn write_mebibytes(node: &Node, mebibytes: u64) {
    let group = node.group(ONE).unwrap();
    for round in 0..mebibytes {
        let proposals =
            (0..16).map(|key| group.propose(command(round << 8 | key, &[key as u8; 64 << 10])));
        futures::future::try_join_all(proposals).await.unwrap();
    }
}

#[tokio::test]
async fn idle_group_does_not_prevent_log_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let idle = node.group(ShardId(2)).unwrap();
    // The entries are so many that raft-engine does not rewrite them by itself.
    for key in 0..100 {
        idle.propose(command(key, b"x")).await.unwrap();
    }
    write_mebibytes(&node, 64).await;
    let log_bytes = || node.status().log_bytes;
    // The limit is the log's size limit plus the file that is being written.
    eventually(TIMEOUT, "the log is cut", async || log_bytes() <= 9 << 20).await;
    assert!(idle.status().flushed_index > 0, "flushed because it was in the way");
    assert!(idle.status().purged_index > 0);
    // The node is dropped without a flush, and the rest of the log is replayed.
    drop(idle);
    node.shutdown().await;
    let node = start(dir.path()).await;
    let idle = node.group(ShardId(2)).unwrap();
    assert_eq!(idle.read(|state| count(state).unwrap()).unwrap(), 100);
    let busy = node.group(ONE).unwrap();
    busy.read_barrier().await.unwrap();
    assert_eq!(busy.read(|state| count(state).unwrap()).unwrap(), 64 * 16);
}

struct Fake(Arc<AtomicU64>);

impl FreeSpaceSource for Fake {
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.0.load(Ordering::Relaxed))
    }
}

#[tokio::test]
async fn reserve_follows_a_disk_that_is_enlarged() {
    struct Enlarged(Fake);
    impl FreeSpaceSource for Enlarged {
        fn free_bytes(&self) -> io::Result<u64> {
            self.0.free_bytes()
        }
        fn used_bytes(&self) -> Option<u64> {
            Some(30_000_000)
        }
    }
    let (dir, free) = (tempfile::tempdir().unwrap(), Arc::new(AtomicU64::new(10_000_000)));
    let mut options = options(dir.path());
    options.grows_disk_reserve = true;
    let parts = parts().with_disk_space(Enlarged(Fake(Arc::clone(&free))));
    let node = opening::open(options, machines(), parts).await.unwrap();
    let used = || node.status().disk_usage.map(|usage| usage.used_bytes);
    eventually(TIMEOUT, "a measurement", async || used() == Some(31_000_000)).await;
    free.store(50_000_000, Ordering::Relaxed);
    eventually(TIMEOUT, "a larger reserve", async || used() == Some(32_000_000)).await;
    assert_eq!(node.status().disk_reserve_bytes, 2_000_000);
    node.shutdown().await;
}

#[tokio::test]
async fn commands_are_refused_while_the_disk_is_full() {
    let dir = tempfile::tempdir().unwrap();
    let free = Arc::new(AtomicU64::new(1 << 30));
    let mut parts = parts();
    parts.disk_space = Some(Box::new(Fake(Arc::clone(&free))));
    let mut options = options(dir.path());
    options.disk_reserve_bytes = 1 << 20;
    let node = opening::open(options, machines(), parts).await.unwrap();
    let group = node.group(ONE).unwrap();
    group.propose(command(1, b"before")).await.unwrap();
    free.store(1000, Ordering::Relaxed);
    eventually(TIMEOUT, "the disk is seen to be full", async || node.status().disk_full).await;
    assert_eq!(node.status().disk_resume_bytes, 9 << 17);
    let refusal = GroupError::DiskFull { free_bytes: 1000, reserve_bytes: 1 << 20 };
    assert_eq!(group.propose(command(2, b"during")).await, Err(refusal.clone()));
    assert!(refusal.is_temporary());
    // Commands that free space are accepted while half of the reserve is free.
    let removal = || group.propose(command(2, b""));
    assert!(matches!(removal().await, Err(GroupError::DiskFull { .. })));
    free.store(3 << 18, Ordering::Relaxed);
    eventually(TIMEOUT, "more is free", async || node.status().disk_free_bytes > 1000).await;
    assert!(matches!(group.propose(command(2, b"during")).await, Err(GroupError::DiskFull { .. })));
    removal().await.unwrap();
    group.read_barrier().await.unwrap();
    assert_eq!(value(&*group, 1).as_deref(), Some(&b"before"[..]), "reads go on");
    free.store(1 << 30, Ordering::Relaxed);
    eventually(TIMEOUT, "there is room again", async || !node.status().disk_full).await;
    group.propose(command(3, b"after")).await.unwrap();
}

#[tokio::test]
async fn directory_of_a_single_node_takes_small_commands_on_an_almost_exhausted_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut parts = parts();
    parts.disk_space = Some(Box::new(Fake(Arc::new(AtomicU64::new(8 << 20)))));
    let mut options = options(dir.path());
    options.disk_reserve_bytes = 512 << 20;
    let node = opening::open(options, machines(), parts).await.unwrap();
    let (directory, shard) = (node.group(ShardId::META).unwrap(), node.group(ONE).unwrap());
    directory.propose(command(1, b"")).await.unwrap();
    for refused in [directory.propose(command(1, b"new")), shard.propose(command(1, b""))] {
        assert!(matches!(refused.await, Err(GroupError::DiskFull { .. })));
    }
    node.shutdown().await;
}

#[tokio::test]
#[expect(
    clippy::await_holding_lock,
    reason = "only the upkeep waits for it, on a thread of its own"
)]
async fn free_space_is_sampled_while_a_flush_hangs() {
    let dir = tempfile::tempdir().unwrap();
    let free = Arc::new(AtomicU64::new(1 << 30));
    let mut parts = parts();
    parts.disk_space = Some(Box::new(Fake(Arc::clone(&free))));
    let mut options = options(dir.path());
    options.disk_reserve_bytes = 1 << 20;
    let budget = options.write_buffer_bytes as u64;
    let node = opening::open(options, machines(), parts).await.unwrap();
    let replica = node.inner.group(ONE).unwrap();
    let state = replica.state();
    let held = state.hold_flushes();
    // The size exceeds the half of the budget at which maintenance flushes, for several rounds.
    write_mebibytes(&node, (budget >> 20) * 3 / 4).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(state.unflushed_bytes() > budget / 2, "the flush hangs");
    free.store(1000, Ordering::Relaxed);
    eventually(TIMEOUT, "the disk is seen to be full", async || node.status().disk_full).await;
    free.store(1 << 30, Ordering::Relaxed);
    eventually(TIMEOUT, "there is room again", async || !node.status().disk_full).await;
    drop(held);
    eventually(TIMEOUT, "flushes go on", async || state.unflushed_bytes() < budget / 2).await;
}

#[tokio::test]
#[ignore = "needs --system"]
async fn shutdown_does_not_wait_for_a_compaction() {
    const BODY_BYTES: usize = 64 << 10;
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    let replica = node.inner.group(ONE).unwrap();
    let state = replica.state();
    let write = |keys: Vec<u64>, value: u8| {
        let proposals =
            keys.into_iter().map(|key| group.propose(command(key, &[value; BODY_BYTES])));
        futures::future::try_join_all(proposals)
    };
    // Half of the first 16 MiB is garbage then, in files that are still needed.
    write((0..256).collect(), 1).await.unwrap();
    state.flush().unwrap();
    write((0..256).step_by(2).collect(), 2).await.unwrap();
    state.flush().unwrap();
    state.compact_tables(KeySpace::Body, u64::MAX).unwrap();
    drop(group);
    node.shutdown().await;

    let mut parts = parts();
    parts.garbage.tick = Duration::from_millis(10);
    // The live 16 MiB take more than four minutes.
    parts.table_bytes_per_second = Some(64 << 10);
    let node = opening::open(options(dir.path()), machines(), parts).await.unwrap();
    let replica = node.inner.group(ONE).unwrap();
    let state = replica.state();
    eventually(TIMEOUT, "garbage is collected", async || state.compactions() > 0).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(state.compactions() > 0, "it takes long");
    let started = Instant::now();
    node.shutdown().await;
    assert!(started.elapsed() < Duration::from_secs(60), "{:?}", started.elapsed());
    let node = start(dir.path()).await;
    let group = node.group(ONE).unwrap();
    assert_eq!(value(&*group, 127), Some(vec![1; BODY_BYTES]));
    assert_eq!(value(&*group, 128), Some(vec![2; BODY_BYTES]));
}

/// Tests with a disk that has no space for some writes.
mod no_room {
    use std::{ops::ControlFlow, path::Path, sync::atomic::AtomicBool};

    use mailrook_kv::{KvError, KvWriteBatch, ReadView, ScanDirection, SkipVisitor};

    use super::*;
    use crate::{
        RaftRole, SnapshotVisitor, StateStore, StateStoreEngine,
        data_dir::DataDir,
        log::{FatalLogErrorHandler, RaftLogError},
        node::NodeEnvironment,
        state::RocksDbEngine,
    };

    /// Kinds of writes for which there is no space.
    #[derive(Default)]
    struct Full {
        log: AtomicBool,
        tables: AtomicBool,
        flushes: AtomicBool,
        /// Fails the next sync of a table. RocksDB then writes nothing until it is opened again.
        sync_fails: AtomicBool,
    }

    struct FullEngine {
        inner: Arc<RocksDbEngine>,
        full: Arc<Full>,
    }

    impl StateStoreEngine for FullEngine {
        fn open(
            self: Arc<Self>,
            folder: &Path,
            create: bool,
        ) -> Result<Arc<dyn StateStore>, KvError> {
            Ok(Arc::new(FullTables {
                inner: Arc::clone(&self.inner).open(folder, create)?,
                full: Arc::clone(&self.full),
                broken: AtomicBool::new(false),
            }))
        }
    }

    struct FullTables {
        inner: Arc<dyn StateStore>,
        full: Arc<Full>,
        broken: AtomicBool,
    }

    impl FullTables {
        fn check_broken(&self) -> Result<(), KvError> {
            match self.broken.load(Ordering::SeqCst) {
                true => Err(KvError::Engine("IO error: While fsync: a test's".into())),
                false => Ok(()),
            }
        }
    }

    fn check(is_full: &AtomicBool) -> Result<(), KvError> {
        match is_full.load(Ordering::SeqCst) {
            true => Err(KvError::Full("a test's disk is full".into())),
            false => Ok(()),
        }
    }

    impl ReadView for FullTables {
        fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            self.inner.get(space, key)
        }

        fn scan(
            &self,
            space: KeySpace,
            start: &[u8],
            end: &[u8],
            direction: ScanDirection,
            visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
        ) -> Result<(), KvError> {
            self.inner.scan(space, start, end, direction, visit)
        }

        fn skip_scan(
            &self,
            space: KeySpace,
            start: &[u8],
            end: &[u8],
            direction: ScanDirection,
            visit: SkipVisitor<'_>,
        ) -> Result<(), KvError> {
            self.inner.skip_scan(space, start, end, direction, visit)
        }
    }

    impl StateStore for FullTables {
        fn record(&self) -> Result<Option<Vec<u8>>, KvError> {
            self.inner.record()
        }

        fn commit(&self, batch: KvWriteBatch, record: Vec<u8>) -> Result<(), KvError> {
            check(&self.full.tables)?;
            self.check_broken()?;
            self.inner.commit(batch, record)
        }

        fn flush(&self) -> Result<(), KvError> {
            check(&self.full.flushes)?;
            if self.full.sync_fails.swap(false, Ordering::SeqCst) {
                self.broken.store(true, Ordering::SeqCst);
            }
            self.check_broken()?;
            self.inner.flush()
        }

        fn close(&self) {
            self.inner.close();
        }

        fn visit(&self, visit: &mut dyn FnMut(&dyn ReadView)) {
            self.inner.visit(visit);
        }

        fn visit_with_record(&self, visit: SnapshotVisitor<'_>) -> Result<(), KvError> {
            self.inner.visit_with_record(visit)
        }

        fn checkpoint(&self, folder: &Path) -> Result<(), KvError> {
            self.inner.checkpoint(folder)
        }
    }

    fn full_parts(full: &Arc<Full>, beside: &Path) -> NodeEnvironment {
        // Each test has its own lock, which is never released.
        let path = tempfile::tempdir_in(beside).unwrap().keep();
        let lock = DataDir::open(&path, &[]).unwrap().lock();
        let engine = RocksDbEngine::new(8 << 20, 8 << 20, 3, &lock).unwrap();
        std::mem::forget(lock);
        let for_log = Arc::clone(full);
        let mut parts = parts().with_state_store_engine(Arc::new(FullEngine {
            inner: Arc::new(engine),
            full: Arc::clone(full),
        }));
        parts.log_store_opener = Box::new(|dir, options| {
            open_watched(dir, options, move || match for_log.log.load(Ordering::SeqCst) {
                true => Err(RaftLogError::disk_full("writing", "a test's disk is full")),
                false => Ok(()),
            })
        });
        parts.on_fatal =
            FatalLogErrorHandler::from_fn(|error| panic!("that was no reason to end: {error}"));
        parts
    }

    async fn run(full: &Arc<Full>, dir: &Path) -> Node {
        let parts = full_parts(full, dir);
        let options = options(&dir.join("node"));
        opening::open(options, machines(), parts).await.unwrap()
    }

    async fn waits_and_goes_on(node: &Node, is_full: &AtomicBool, key: u64) {
        let group = node.group(ONE).unwrap();
        is_full.store(true, Ordering::SeqCst);
        let waiting = Arc::clone(&group);
        let waiting = tokio::spawn(async move { waiting.propose(command(key, b"waits")).await });
        eventually(TIMEOUT, "no room is noticed", async || node.status().disk_full).await;
        let refused = group.propose(command(key, b"refused")).await;
        assert!(matches!(refused, Err(GroupError::DiskFull { .. })), "{refused:?}");
        assert!(!waiting.is_finished(), "nobody is told what is not done");
        assert_eq!(group.status().role, RaftRole::Leader);
        is_full.store(false, Ordering::SeqCst);
        let done = tokio::time::timeout(Duration::from_secs(60), waiting).await;
        done.unwrap().unwrap().unwrap();
        eventually(TIMEOUT, "there is room", async || !node.status().disk_full).await;
        group.propose(command(key + 1, b"after")).await.unwrap();
        assert_eq!(value(&*group, key).as_deref(), Some(&b"waits"[..]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn log_and_tables_wait_for_disk_space() {
        let dir = tempfile::tempdir().unwrap();
        let full = Arc::new(Full::default());
        let node = run(&full, dir.path()).await;
        waits_and_goes_on(&node, &full.log, 10).await;
        waits_and_goes_on(&node, &full.tables, 20).await;
        node.shutdown().await;
        let node = run(&full, dir.path()).await;
        let group = node.group(ONE).unwrap();
        group.read_barrier().await.unwrap();
        assert_eq!(value(&*group, 10).as_deref(), Some(&b"waits"[..]));
        assert_eq!(group.read(|state| count(state).unwrap()).unwrap(), 4);
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn flush_without_space_is_no_damage() {
        let dir = tempfile::tempdir().unwrap();
        let full = Arc::new(Full::default());
        let node = run(&full, dir.path()).await;
        let group = node.group(ONE).unwrap();
        full.flushes.store(true, Ordering::SeqCst);
        let started_at = Instant::now();
        for key in 0.. {
            let put = group.propose(command(key, &[7; 64 << 10])).await;
            if matches!(put, Err(GroupError::DiskFull { .. })) {
                break;
            }
            put.unwrap();
            assert!(started_at.elapsed() < Duration::from_secs(60), "it is not noticed");
        }
        assert_eq!(group.status().role, RaftRole::Leader);
        full.flushes.store(false, Ordering::SeqCst);
        eventually(TIMEOUT, "there is room", async || !node.status().disk_full).await;
        assert!(group.status().flushed_index > 0);
        group.propose(command(1, b"after")).await.unwrap();
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failed_sync_restarts_a_single_replica() {
        let dir = tempfile::tempdir().unwrap();
        let full = Arc::new(Full::default());
        let node = run(&full, dir.path()).await;
        let group = node.group(ONE).unwrap();
        full.sync_fails.store(true, Ordering::SeqCst);
        let mut acknowledged = Vec::new();
        // The loop runs until maintenance flushes and notices the failure.
        for key in 0.. {
            match group.propose(command(key, &[7; 64 << 10])).await {
                Ok(_) => acknowledged.push(key),
                Err(_) => break,
            }
        }
        assert!(group.is_stopped() && !acknowledged.is_empty());
        drop(group);
        let serves = || !node.group(ONE).unwrap().is_stopped();
        eventually(TIMEOUT, "the group is started again", async || serves()).await;
        let group = node.group(ONE).unwrap();
        group.read_barrier().await.unwrap();
        for key in acknowledged {
            assert_eq!(value(&*group, key), Some(vec![7; 64 << 10]), "{key}");
        }
        group.propose(command(1 << 20, b"after")).await.unwrap();
        drop(group);
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn shutdown_does_not_wait_for_disk_space() {
        let dir = tempfile::tempdir().unwrap();
        let full = Arc::new(Full::default());
        for is_full in [&full.log, &full.tables] {
            let node = run(&full, dir.path()).await;
            let group = node.group(ONE).unwrap();
            group.propose(command(1, b"before")).await.unwrap();
            is_full.store(true, Ordering::SeqCst);
            let waiting = Arc::clone(&group);
            let waiting = tokio::spawn(async move { waiting.propose(command(2, b"x")).await });
            eventually(TIMEOUT, "no room is noticed", async || node.status().disk_full).await;
            let stopped = tokio::time::timeout(Duration::from_secs(60), node.shutdown()).await;
            assert!(stopped.is_ok(), "it hangs");
            assert!(waiting.await.unwrap().is_err());
            is_full.store(false, Ordering::SeqCst);
            let node = run(&full, dir.path()).await;
            let group = node.group(ONE).unwrap();
            group.propose(command(3, b"after")).await.unwrap();
            assert_eq!(value(&*group, 1).as_deref(), Some(&b"before"[..]));
            node.shutdown().await;
        }
    }
}

/// Tests with a log whose disk fails.
mod failing {
    use super::*;
    use crate::log::{FatalLogErrorHandler, RaftLogError};

    #[tokio::test]
    async fn failed_log_write_of_a_dropped_node_does_not_end_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let (is_broken, fatal) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let mut parts = parts();
        let switch = Arc::clone(&is_broken);
        parts.log_store_opener = Box::new(|dir, options| {
            open_watched(dir, options, move || match switch.load(Ordering::SeqCst) {
                0 => Ok(()),
                _ => Err(RaftLogError::other("writing", "the directory is gone")),
            })
        });
        let counted = Arc::clone(&fatal);
        parts.on_fatal = FatalLogErrorHandler::from_fn(move |_| {
            counted.fetch_add(1, Ordering::SeqCst);
        });
        let node = opening::open(options(dir.path()), machines(), parts).await.unwrap();
        let log = Arc::clone(&node.inner.log);
        drop(node);
        is_broken.store(1, Ordering::SeqCst);
        let write = crate::log::RaftLogWrite::DeleteGroup { group: 99 };
        assert!(log.write_durably(write, None).await.is_err());
        assert_eq!(fatal.load(Ordering::SeqCst), 0);
    }

    #[tokio::test]
    async fn failed_log_write_ends_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let fatal = Arc::new(AtomicU64::new(0));
        let mut parts = parts();
        parts.log_store_opener = Box::new(|dir, options| {
            let writes_left = AtomicU64::new(200);
            open_watched(dir, options, move || {
                let one_less = |remaining: u64| remaining.checked_sub(1);
                match writes_left.try_update(Ordering::SeqCst, Ordering::SeqCst, one_less) {
                    Ok(_) => Ok(()),
                    Err(_) => Err(RaftLogError::other("writing", "the disk is gone")),
                }
            })
        });
        let counted = Arc::clone(&fatal);
        parts.on_fatal = FatalLogErrorHandler::from_fn(move |error| {
            assert!(error.to_string().contains("the disk is gone"));
            counted.fetch_add(1, Ordering::SeqCst);
        });
        let node = opening::open(options(dir.path()), machines(), parts).await.unwrap();
        let group = node.group(ONE).unwrap();
        let mut acknowledged = 0;
        let error = loop {
            match group.propose(command(acknowledged, b"x")).await {
                Ok(_) => acknowledged += 1,
                Err(error) => break error,
            }
        };
        // The process would have ended; here no caller was told that the command succeeded.
        assert_eq!(error, GroupError::OutcomeUnknown);
        assert_eq!(fatal.load(Ordering::SeqCst), 1);
        assert!(group.propose(command(0, b"x")).await.is_err());
        assert!(acknowledged > 0);
        // The write is never repeated.
        assert_eq!(fatal.load(Ordering::SeqCst), 1);
    }
}

#[tokio::test]
async fn counts_of_expunged_mail_are_saved_without_a_clean_stop() {
    use mailrook_kv::{SpaceChange, SpaceCharge};

    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path()).await;
    let expires_ms = node.inner.clock.now_ms() + 3_600_000;
    let charge = SpaceCharge { account: 1, bytes: 1_000, expires_ms };
    let changes = [SpaceChange::Uploaded(charge), SpaceChange::Released(charge)];
    node.inner.reserve.unfreed.record_applied(ONE, 1, &changes);
    let file = node.inner.dir.root().join("unfreed-mail");
    eventually(TIMEOUT, "the counts are saved", async || file.exists()).await;
    node.shutdown().await;
}
