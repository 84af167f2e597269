//! Group commit for the Raft log: the writer batches pending writes, fsyncs them together, and
//! notifies the callers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{Builder, JoinHandle},
    time::Duration,
};

use crossbeam_channel::{Receiver, Sender, unbounded};
use futures::FutureExt;
use mailrook_types::ShardId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::{RaftLogError, RaftLogStore, RaftLogWrite, WRITE_BYTES_MAX};
use crate::{
    FaultInjection,
    data_dir::{DirLock, HardStateGuard, SavedVote},
    disk_reserve::{self, DiskReserve, DiskSpaceWait},
    health::ProgressTimer,
    simulation,
};

/// Capacity of the write queue. The in-flight proposal limit allows each group only a few writes,
/// so even 64 groups do not fill it. If it does fill, tasks wait without blocking a thread.
const WAITING_WRITES_MAX: usize = 4096;

/// Delay between acknowledging and writing under fault injection, long enough to kill the process
/// in between.
const INJECTED_FAULT_DELAY: Duration = Duration::from_millis(50);

/// Group of the writes that probe the disk. No shard has this id.
const PROBE_GROUP: u64 = u64::MAX;

/// Callback that is called once, with the result of the write.
pub(crate) type WriteCallback = Box<dyn FnOnce(Result<(), RaftLogError>) + Send>;

/// Handler for errors that leave the log unwritable.
///
/// A failed fsync is never retried, because the kernel may have dropped the dirty pages and would
/// let the next fsync succeed without them. A write that ran out of space is retried, because it
/// was rolled back before any fsync; all writes wait until there is space.
#[derive(Clone)]
pub(crate) struct FatalLogErrorHandler(Arc<dyn Fn(&RaftLogError) + Send + Sync>);

impl FatalLogErrorHandler {
    /// Creates a handler that aborts the process.
    pub(crate) fn abort_process() -> FatalLogErrorHandler {
        FatalLogErrorHandler(Arc::new(|error| {
            tracing::error!(%error, "exiting: data can no longer be stored durably");
            std::process::abort();
        }))
    }

    /// Creates a handler for tests and simulations, which keep running after a fatal error.
    pub(crate) fn from_fn(
        call: impl Fn(&RaftLogError) + Send + Sync + 'static,
    ) -> FatalLogErrorHandler {
        FatalLogErrorHandler(Arc::new(call))
    }
}

/// Options of the writer.
#[derive(Clone)]
pub(crate) struct WriterOptions {
    pub(crate) on_fatal: FatalLogErrorHandler,
    pub(crate) fault_injection: Option<FaultInjection>,
}

struct WriteJob {
    write: RaftLogWrite,
    /// Vote that must also be saved in the hard state file before the write is considered durable.
    vote: Option<(ShardId, SavedVote)>,
    done: WriteCallback,
    /// Permit for this job's place in the write queue.
    _slot: Option<OwnedSemaphorePermit>,
}

impl WriteJob {
    fn len_bytes(&self) -> usize {
        match &self.write {
            RaftLogWrite::Append { entries, .. } => {
                entries.iter().map(super::EncodedRaftEntry::len_bytes).sum()
            }
            RaftLogWrite::PutRecord { value, .. } => value.len(),
            RaftLogWrite::Compact { .. } | RaftLogWrite::DeleteGroup { .. } => 0,
        }
    }
}

/// Sender to the writer's thread or task.
#[derive(Clone)]
enum WriteJobSender {
    Thread(Sender<WriteJob>),
    Task(mpsc::UnboundedSender<WriteJob>),
}

impl WriteJobSender {
    /// Sends a job to the writer, or returns the job if the writer has exited.
    fn send(&self, job: WriteJob) -> Option<WriteJob> {
        match self {
            WriteJobSender::Thread(queue) => queue.send(job).err().map(|error| error.into_inner()),
            WriteJobSender::Task(queue) => queue.send(job).err().map(|error| error.0),
        }
    }
}

/// Shared log with its writer.
pub(crate) struct SharedLog {
    /// Log storage. Like the fields below, it is `None` once the log is closed.
    store: RwLock<Option<Arc<dyn RaftLogStore>>>,
    jobs: Mutex<Option<WriteJobSender>>,
    queue_slots: Arc<Semaphore>,
    reserve: Arc<DiskReserve>,
    writer: Mutex<Option<JoinHandle<()>>>,
    lock: Mutex<Option<DirLock>>,
    fsync_timer: ProgressTimer,
    appends: AtomicU64,
    written_bytes: AtomicU64,
    is_abandoned: Arc<AtomicBool>,
}

impl SharedLog {
    /// Starts the writer as a thread, or as a task in a simulation.
    pub(crate) fn start(
        store: Arc<dyn RaftLogStore>,
        hard_state: Arc<HardStateGuard>,
        reserve: Arc<DiskReserve>,
        options: WriterOptions,
        lock: DirLock,
    ) -> std::io::Result<SharedLog> {
        let (fsync_timer, is_abandoned) = (ProgressTimer::default(), Arc::default());
        let writer = LogWriter {
            store: Arc::clone(&store),
            hard_state,
            reserve: Arc::clone(&reserve),
            options,
            fsync_timer: fsync_timer.clone(),
            is_abandoned: Arc::clone(&is_abandoned),
        };
        // Not supervised: a panic may leave a batch half written, so no write may follow it.
        let (jobs, thread) = if simulation::is_active() {
            let (jobs, queue) = mpsc::unbounded_channel();
            tokio::spawn(writer.run_as_task(queue));
            (WriteJobSender::Task(jobs), None)
        } else {
            let (jobs, queue) = unbounded();
            let thread =
                Builder::new().name("log-writer".into()).spawn(move || writer.run(&queue))?;
            (WriteJobSender::Thread(jobs), Some(thread))
        };
        Ok(SharedLog {
            store: RwLock::new(Some(store)),
            jobs: Mutex::new(Some(jobs)),
            queue_slots: Arc::new(Semaphore::new(WAITING_WRITES_MAX)),
            reserve,
            writer: Mutex::new(thread),
            lock: Mutex::new(Some(lock)),
            fsync_timer,
            appends: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
            is_abandoned,
        })
    }

    /// Records that the node was dropped. A write error then stops the writer but not the process,
    /// because the node's owner may already be deleting the data directory.
    pub(crate) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::SeqCst);
    }

    /// Total number of appends by all groups. It increases while the node is storing mail.
    pub(crate) fn appends(&self) -> u64 {
        self.appends.load(Ordering::Relaxed)
    }

    /// Total size of the writes since the log was opened.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Timer of the synced writes. It excludes waiting for disk space.
    pub(crate) fn fsync_timer(&self) -> &ProgressTimer {
        &self.fsync_timer
    }

    /// Enqueues a write without effect if there was none for `time`, so that a hung disk is noticed
    /// before mail depends on it.
    pub(crate) fn probe_if_idle_for(&self, time: Duration) {
        if self.fsync_timer.is_idle_for(time) {
            let write = RaftLogWrite::Compact { group: PROBE_GROUP, first_kept: 0 };
            // A full queue needs no probe.
            self.write(write, None, Box::new(drop)).now_or_never();
        }
    }

    /// Waits for a queue slot and enqueues a write. Each caller's writes stay in order. After
    /// [`SharedLog::close`], `done` receives an error.
    pub(crate) async fn write(
        &self,
        write: RaftLogWrite,
        vote: Option<(ShardId, SavedVote)>,
        done: WriteCallback,
    ) {
        if matches!(write, RaftLogWrite::Append { .. }) {
            self.appends.fetch_add(1, Ordering::Relaxed);
        }
        // Cannot fail: the semaphore is never closed.
        let slot = Arc::clone(&self.queue_slots).acquire_owned().await.ok();
        let jobs = self.jobs.lock().clone();
        let job = WriteJob { write, vote, done, _slot: slot };
        self.written_bytes.fetch_add(job.len_bytes() as u64, Ordering::Relaxed);
        let refused = match jobs {
            Some(jobs) => jobs.send(job),
            None => Some(job),
        };
        if let Some(job) = refused {
            (job.done)(Err(RaftLogError::closed()));
        }
    }

    /// Writes and waits until the write is durable.
    pub(crate) async fn write_durably(
        &self,
        write: RaftLogWrite,
        vote: Option<(ShardId, SavedVote)>,
    ) -> Result<(), RaftLogError> {
        let (result_sender, durable) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| {
            // An error means that the caller has given up.
            let _ = result_sender.send(result);
        });
        self.write(write, vote, done).await;
        durable.await.unwrap_or_else(|_| Err(RaftLogError::closed()))
    }

    /// Storage of the log, for reading.
    pub(crate) fn store(&self) -> Result<Arc<dyn RaftLogStore>, RaftLogError> {
        self.store.read().clone().ok_or_else(RaftLogError::closed)
    }

    /// Completes pending writes if there is disk space, and stops the writer.
    pub(crate) fn close(&self) {
        self.reserve.stop_waiting();
        self.jobs.lock().take();
        if let Some(writer) = self.writer.lock().take()
            && writer.join().is_err()
        {
            tracing::error!("the Raft log writer panicked");
        }
        self.store.write().take();
        self.lock.lock().take();
    }
}

impl Drop for SharedLog {
    fn drop(&mut self) {
        self.close();
    }
}

/// Log writes that share one fsync.
struct LogWriteBatch {
    writes: Vec<RaftLogWrite>,
    votes: Vec<(ShardId, SavedVote)>,
    /// True if the batch is already in the log, and only its votes remain to be saved in the hard
    /// state file.
    is_in_log: bool,
    /// Set while the batch is blocked on disk space.
    disk_space_wait: Option<DiskSpaceWait>,
}

impl LogWriteBatch {
    fn new(writes: Vec<RaftLogWrite>, votes: Vec<(ShardId, SavedVote)>) -> LogWriteBatch {
        LogWriteBatch { writes, votes, is_in_log: false, disk_space_wait: None }
    }
}

/// Outcome of an attempt to write a batch.
enum WriteOutcome {
    Written,
    /// The disk is full. Retry after this delay.
    DiskFull(Duration),
    Failed(RaftLogError),
}

impl WriteOutcome {
    /// Converts the outcome of the last attempt.
    fn into_result(self) -> Result<(), RaftLogError> {
        match self {
            WriteOutcome::Written => Ok(()),
            WriteOutcome::Failed(error) => Err(error),
            WriteOutcome::DiskFull(_) => Err(RaftLogError::closed()),
        }
    }
}

struct LogWriter {
    store: Arc<dyn RaftLogStore>,
    hard_state: Arc<HardStateGuard>,
    reserve: Arc<DiskReserve>,
    options: WriterOptions,
    fsync_timer: ProgressTimer,
    is_abandoned: Arc<AtomicBool>,
}

impl LogWriter {
    fn run(&self, queue: &Receiver<WriteJob>) {
        while let Ok(first) = queue.recv() {
            let (writes, votes, done) = collect_jobs(first, || queue.try_recv().ok());
            if self.options.fault_injection == Some(FaultInjection::AckBeforeFsync) {
                done.into_iter().for_each(|done| done(Ok(())));
                std::thread::sleep(INJECTED_FAULT_DELAY);
                if let Err(error) = self.write(LogWriteBatch::new(writes, votes)) {
                    self.fail(&error, Vec::new(), queue.iter());
                    return;
                }
                continue;
            }
            match self.write(LogWriteBatch::new(writes, votes)) {
                Ok(()) => done.into_iter().for_each(|done| done(Ok(()))),
                Err(error) => {
                    self.fail(&error, done, queue.iter());
                    return;
                }
            }
        }
    }

    /// Runs the writer in a simulation, where nothing may block. The store determines the duration of each
    /// write.
    async fn run_as_task(self, mut queue: mpsc::UnboundedReceiver<WriteJob>) {
        while let Some(first) = queue.recv().await {
            let (writes, votes, mut done) = collect_jobs(first, || queue.try_recv().ok());
            if self.options.fault_injection == Some(FaultInjection::AckBeforeFsync) {
                done.drain(..).for_each(|done| done(Ok(())));
                tokio::time::sleep(INJECTED_FAULT_DELAY).await;
            }
            let delayed = self.fsync_timer.start();
            tokio::time::sleep(self.store.write_delay(&writes)).await;
            drop(delayed);
            let mut batch = LogWriteBatch::new(writes, votes);
            let written = loop {
                match self.try_write(&mut batch) {
                    WriteOutcome::DiskFull(delay) if !self.reserve.is_stopped() => {
                        tokio::time::sleep(delay).await;
                    }
                    outcome => break outcome.into_result(),
                }
            };
            match written {
                Ok(()) => done.into_iter().for_each(|done| done(Ok(()))),
                Err(error) => {
                    let waiting = std::iter::from_fn(|| queue.try_recv().ok());
                    self.fail(&error, done, waiting);
                    return;
                }
            }
        }
    }

    fn write(&self, mut batch: LogWriteBatch) -> Result<(), RaftLogError> {
        loop {
            match self.try_write(&mut batch) {
                WriteOutcome::DiskFull(delay) if self.reserve.sleep_until_retry(delay) => {}
                outcome => return outcome.into_result(),
            }
        }
    }

    fn try_write(&self, batch: &mut LogWriteBatch) -> WriteOutcome {
        let _in_flight = self.fsync_timer.start();
        match self.write_now(batch) {
            Ok(()) => WriteOutcome::Written,
            Err(error) if error.is_disk_full() => {
                let space_wait =
                    || self.reserve.wait_for_space("the Raft log".to_owned(), &error.to_string());
                WriteOutcome::DiskFull(
                    batch.disk_space_wait.get_or_insert_with(space_wait).next_retry_delay(),
                )
            }
            Err(error) => WriteOutcome::Failed(error),
        }
    }

    fn write_now(&self, batch: &mut LogWriteBatch) -> Result<(), RaftLogError> {
        if !batch.is_in_log {
            self.store.write_synced(&batch.writes)?;
            batch.is_in_log = true;
        }
        if !batch.votes.is_empty() {
            const DOING: &str = "writing the hard state file (witness)";
            let saved = self.hard_state.raise_votes(&batch.votes);
            // The file is replaced atomically, so a failed attempt leaves nothing behind.
            saved.map_err(|error| match disk_reserve::is_disk_full(error.kind()) {
                true => RaftLogError::disk_full(DOING, error.to_string()),
                false => RaftLogError::other(DOING, error.to_string()),
            })?;
        }
        Ok(())
    }

    /// Handles a fatal error. Returns only in tests, if the node was dropped, or if it is stopping
    /// while the disk is full.
    fn fail(
        &self,
        error: &RaftLogError,
        done: Vec<WriteCallback>,
        waiting: impl Iterator<Item = WriteJob>,
    ) {
        if self.reserve.is_stopped() && error.is_closed() {
            tracing::warn!(
                "shutting down: discarding writes that were blocked on disk space; none had been acknowledged"
            );
        } else if self.is_abandoned.load(Ordering::SeqCst) {
            tracing::warn!(%error, "cannot write the Raft log of a node that was dropped");
        } else {
            (self.options.on_fatal.0)(error);
        }
        done.into_iter().for_each(|done| done(Err(error.clone())));
        waiting.for_each(|job| (job.done)(Err(error.clone())));
    }
}

/// Batches the first job with other pending jobs, up to the write size limit.
fn collect_jobs(
    first: WriteJob,
    mut waiting: impl FnMut() -> Option<WriteJob>,
) -> (Vec<RaftLogWrite>, Vec<(ShardId, SavedVote)>, Vec<WriteCallback>) {
    let (mut writes, mut votes, mut done) = (Vec::new(), Vec::new(), Vec::new());
    let mut bytes = 0;
    let mut next = Some(first);
    while let Some(job) = next {
        bytes += job.len_bytes();
        writes.push(job.write);
        votes.extend(job.vote);
        done.push(job.done);
        next = if bytes < WRITE_BYTES_MAX { waiting() } else { None };
    }
    (writes, votes, done)
}

#[cfg(test)]
mod tests {
    use parking_lot::Condvar;

    use super::*;
    use crate::{
        FileSystemFreeSpace,
        data_dir::DataDir,
        log::{EncodedRaftEntry, RaftLogRecordKey},
    };

    /// Disk that answers only when told to.
    #[derive(Default)]
    struct Gate {
        open: Mutex<bool>,
        opened: Condvar,
    }

    impl RaftLogStore for Gate {
        fn write_synced(&self, _writes: &[RaftLogWrite]) -> Result<(), RaftLogError> {
            let mut open = self.open.lock();
            while !*open {
                self.opened.wait(&mut open);
            }
            Ok(())
        }

        fn entry_bounds(&self, _group: u64) -> Option<(u64, u64)> {
            None
        }

        fn read_entries(
            &self,
            _group: u64,
            _from: u64,
            _to: u64,
            _bytes_max: usize,
        ) -> Result<Vec<EncodedRaftEntry>, RaftLogError> {
            Ok(Vec::new())
        }

        fn read_record(&self, _group: u64, _key: RaftLogRecordKey) -> Option<Vec<u8>> {
            None
        }

        fn purge_files(&self) -> Result<Vec<u64>, RaftLogError> {
            Ok(Vec::new())
        }

        fn used_bytes(&self) -> u64 {
            0
        }
    }

    /// Fills the queue on a single thread, which must not block.
    #[tokio::test]
    async fn full_queue_blocks_no_thread() {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path(), &[]).unwrap();
        let gate = Arc::new(Gate::default());
        let space = FileSystemFreeSpace { path: dir.path().to_owned() };
        let log = SharedLog::start(
            Arc::clone(&gate) as Arc<dyn RaftLogStore>,
            Arc::new(HardStateGuard::open(data.hard_state_path()).unwrap()),
            Arc::new(DiskReserve::new(Box::new(space), 0).unwrap()),
            WriterOptions {
                on_fatal: FatalLogErrorHandler::abort_process(),
                fault_injection: None,
            },
            data.lock(),
        );
        let log = Arc::new(log.unwrap());
        let write = || {
            let log = Arc::clone(&log);
            let write = RaftLogWrite::DeleteGroup { group: 1 };
            tokio::spawn(async move { log.write_durably(write, None).await })
        };
        let first = write();
        tokio::time::sleep(Duration::from_millis(50)).await;
        // The writer is working on the first write.
        let more: Vec<_> = (0..WAITING_WRITES_MAX + 50).map(|_| write()).collect();
        let waiting = Duration::from_millis(200);
        let goes_on = tokio::time::timeout(waiting, std::future::pending::<()>());
        assert!(goes_on.await.is_err());
        assert_eq!(log.queue_slots.available_permits(), 0, "the queue is full");
        assert!(more.iter().all(|write| !write.is_finished()));
        *gate.open.lock() = true;
        gate.opened.notify_all();
        for write in std::iter::once(first).chain(more) {
            write.await.unwrap().unwrap();
        }
        assert_eq!(log.queue_slots.available_permits(), WAITING_WRITES_MAX);
        log.close();
    }
}
