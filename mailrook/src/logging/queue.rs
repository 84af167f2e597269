//! Bounded queue of log lines, which keeps a stalled log reader from stalling the server.
//!
//! One thread writes the lines in order. Lines that do not fit or cannot be written are dropped and
//! counted.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Capacity of the queue: about 20,000 lines.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Timeout for writing an error, well below the 1.5 s after which peers consider a node failed.
const ERROR_TIMEOUT: Duration = Duration::from_millis(500);

/// Handle of the queue.
#[derive(Clone, Default)]
pub struct LogQueue(Arc<Shared>);

/// Log lines that were lost since the start.
#[derive(Clone, Copy, Default)]
pub struct DroppedLines {
    /// Number of lines.
    pub count: u64,
    /// Time of the last loss.
    pub last: Option<Instant>,
}

/// Writer for the line of one event.
pub struct EventWriter<'a> {
    queue: &'a LogQueue,
    is_error: bool,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    line_queued: Condvar,
    line_finished: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// Size of the queued lines, including the one being written.
    bytes: usize,
    /// Number of lines ever queued.
    queued: u64,
    /// Number of lines whose write has returned.
    finished: u64,
    /// True from a flush that timed out until the queue is empty.
    is_stalled: bool,
    dropped: DroppedLines,
}

impl LogQueue {
    /// Starts the thread that writes to `output` for the rest of the process's life.
    pub fn start(output: impl Write + Send + 'static) -> io::Result<LogQueue> {
        let queue = LogQueue::default();
        let consumer = queue.clone();
        let builder = thread::Builder::new().name("stderr".to_owned());
        builder.spawn(move || consumer.write_lines(output))?;
        Ok(queue)
    }

    /// Waits until the lines queued so far are written, or the timeout expires.
    pub fn flush(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        let mut state = self.0.state.lock();
        let queued = state.queued;
        while state.finished < queued {
            if Instant::now() >= deadline {
                state.is_stalled = true;
                return;
            }
            self.0.line_finished.wait_until(&mut state, deadline);
        }
    }

    /// Returns the losses so far.
    pub fn dropped(&self) -> DroppedLines {
        self.0.state.lock().dropped
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.0.state.lock();
        if state.bytes + line.len() > QUEUED_BYTES_MAX {
            state.count_dropped_line();
            return;
        }
        state.lines.push_back(line.to_vec());
        state.bytes += line.len();
        state.queued += 1;
        self.0.line_queued.notify_one();
    }

    fn is_stalled(&self) -> bool {
        self.0.state.lock().is_stalled
    }

    fn write_lines(&self, mut output: impl Write) {
        let mut state = self.0.state.lock();
        loop {
            let Some(line) = state.lines.pop_front() else {
                state.is_stalled = false;
                self.0.line_queued.wait(&mut state);
                continue;
            };
            // One write per line keeps lines whole in a pipe that several processes share.
            let written = MutexGuard::unlocked(&mut state, || output.write_all(&line));
            if written.is_err() {
                state.count_dropped_line();
            }
            state.bytes -= line.len();
            state.finished += 1;
            self.0.line_finished.notify_all();
        }
    }
}

impl State {
    fn count_dropped_line(&mut self) {
        self.dropped.count += 1;
        self.dropped.last = Some(Instant::now());
    }
}

impl<'a> MakeWriter<'a> for LogQueue {
    type Writer = EventWriter<'a>;

    fn make_writer(&'a self) -> EventWriter<'a> {
        EventWriter { queue: self, is_error: false }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> EventWriter<'a> {
        EventWriter { queue: self, is_error: *metadata.level() == Level::ERROR }
    }
}

impl Write for EventWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.queue.push(line);
        // The process may abort right after an error. A stall costs only one timeout.
        if self.is_error && !self.queue.is_stalled() {
            self.queue.flush(ERROR_TIMEOUT);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Output that stalls while the test holds its lock.
    #[derive(Clone, Default)]
    struct Output(Arc<Mutex<Vec<u8>>>);

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn full_queue_drops_and_counts_lines() {
        let output = Output::default();
        let queue = LogQueue::start(output.clone()).unwrap();
        let stall = output.0.lock();
        let line = vec![b'x'; QUEUED_BYTES_MAX / 4];
        for _ in 0..6 {
            queue.push(&line);
        }
        assert_eq!(queue.dropped().count, 2);
        drop(stall);
        queue.flush(TIMEOUT);
        assert_eq!(output.0.lock().len(), QUEUED_BYTES_MAX);
        queue.push(b"resumed");
        queue.flush(TIMEOUT);
        assert!(output.0.lock().ends_with(b"resumed"));
    }

    #[test]
    fn only_errors_wait_for_the_reader() {
        let output = Output::default();
        let queue = LogQueue::start(output.clone()).unwrap();
        let stall = output.0.lock();
        let subscriber = tracing_subscriber::fmt().with_writer(queue.clone());
        tracing::subscriber::with_default(subscriber.finish(), || {
            tracing::warn!("slow");
            assert!(!queue.is_stalled());
            tracing::error!("exiting");
            assert!(queue.is_stalled());
        });
        drop(stall);
        queue.flush(TIMEOUT);
        assert!(!queue.is_stalled());
        assert!(output.0.lock().ends_with(b"exiting\n"));
    }
}
