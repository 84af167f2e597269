//! Catches the panics of a job, and restarts it with backoff.

use std::{
    any::Any,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

use mailrook_pacing::Backoff;
use tokio::time::{Instant, sleep};

use crate::status::{record_crash, register};

/// Longest restart delay. A run that lasts this long resets the backoff.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(60);

pub(crate) const RESTART: Backoff = Backoff::new(Duration::from_secs(1), RESTART_DELAY_MAX);

/// Runs the future that `start` returns until it completes, and starts it again after each panic.
/// Dropping the returned future stops the job.
pub async fn supervise<F: Future<Output = ()> + Send>(
    name: &'static str,
    mut start: impl FnMut() -> F + Send,
) {
    let mut backoff = RESTART;
    loop {
        let started = Instant::now();
        // The block defers `start`, so that a panic in it is caught too.
        let run = Box::pin(async { start().await });
        if catch_panic(name, run).await.is_some() {
            return;
        }
        sleep(restart_delay(&mut backoff, started)).await;
    }
}

/// Like [`supervise`], for a job on its own thread. `wait` sleeps for the restart delay, and
/// returns false if the thread must exit.
pub fn supervise_blocking(
    name: &'static str,
    mut run: impl FnMut(),
    mut wait: impl FnMut(Duration) -> bool,
) {
    register(name);
    let mut backoff = RESTART;
    loop {
        let started = Instant::now();
        let Err(panic) = catch_unwind(AssertUnwindSafe(&mut run)) else {
            return;
        };
        record_panic(name, &*panic);
        if !wait(restart_delay(&mut backoff, started)) {
            return;
        }
    }
}

/// Runs `work` once. If it panics, reports a crash of the job and returns `None`.
pub async fn catch_panic<T>(name: &'static str, work: impl Future<Output = T> + Send) -> Option<T> {
    register(name);
    let mut work: Pin<&mut (dyn Future<Output = T> + Send)> = pin!(work);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
        Ok(poll) => poll.map(Some),
        Err(panic) => {
            record_panic(name, &*panic);
            Poll::Ready(None)
        }
    })
    .await
}

pub(crate) fn restart_delay(backoff: &mut Backoff, started: Instant) -> Duration {
    if started.elapsed() >= RESTART_DELAY_MAX {
        backoff.reset();
    }
    backoff.next_delay()
}

fn record_panic(name: &'static str, panic: &(dyn Any + Send)) {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or(panic.downcast_ref::<&str>().copied());
    record_crash(name, message.unwrap_or("panic without a message"));
}
