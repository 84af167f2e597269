//! Checks that repeat while a load runs.

use std::io;
use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use super::Tally;

/// A command to repeat.
pub type Check<'a> = Box<dyn FnMut() -> io::Result<()> + Send + 'a>;

/// Runs `work`, and meanwhile repeats each check on its own thread, with a pause between runs.
/// Returns the outcomes by check. Each check runs at least once.
pub fn watch<'a, T>(
    checks: impl IntoIterator<Item = Check<'a>>,
    pause: Duration,
    work: impl FnOnce() -> T,
) -> (T, Vec<Tally>) {
    thread::scope(|scope| {
        // A thread ends when its sender is dropped, so also if `work` panics.
        let (mut senders, mut threads) = (Vec::new(), Vec::new());
        for mut check in checks {
            let (sender, stop) = mpsc::channel::<()>();
            senders.push(sender);
            threads.push(scope.spawn(move || {
                let mut tally = Tally::default();
                loop {
                    let _ = tally.record(&mut check);
                    if stop.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                        return tally;
                    }
                }
            }));
        }
        let result = work();
        drop(senders);
        let tallies = threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        (result, tallies.collect())
    })
}
