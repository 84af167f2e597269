//! A clock for tests that check which timers an operation waits for, with real sockets and threads.

use std::{sync::mpsc, thread, time::Duration};

use tokio::task::{JoinHandle, spawn_blocking};

const STEP: Duration = Duration::from_millis(1);
/// Least real time of a step, in which other threads and the kernel do their work.
const REAL_STEP: Duration = Duration::from_millis(3);

/// Replaces Tokio's clock until dropped. The clock advances a step at a time, and only when the
/// runtime gets to it, so a busy machine slows it down along with the code under test.
///
/// Needs the current-thread runtime, on which the code under test must run too. Measure with `tokio::time::Instant`.
pub struct SlowClock {
    stepper: JoinHandle<()>,
    _hold: mpsc::Sender<()>,
}

impl SlowClock {
    pub fn start() -> SlowClock {
        tokio::time::pause();
        // A paused clock does not jump to the next timer while a blocking task runs.
        let (hold, released) = mpsc::channel();
        spawn_blocking(move || released.recv());
        let stepper = tokio::spawn(async {
            while spawn_blocking(|| thread::sleep(REAL_STEP)).await.is_ok() {
                tokio::time::advance(STEP).await;
            }
        });
        SlowClock { stepper, _hold: hold }
    }
}

impl Drop for SlowClock {
    fn drop(&mut self) {
        self.stepper.abort();
        tokio::time::resume();
    }
}
