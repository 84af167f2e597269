//! The process's table of CPU time by job name. Reading a thread's clock is a system call, so only
//! background work is metered.

use std::{cell::Cell, collections::BTreeMap, future::poll_fn, pin::pin, time::Duration};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinHandle;

static CPU_TIMES: Mutex<BTreeMap<&'static str, Duration>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// Job that is being metered on this thread.
    static CURRENT_JOB: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// CPU time of each job since the process started.
pub fn cpu_times() -> BTreeMap<&'static str, Duration> {
    CPU_TIMES.lock().clone()
}

/// Adds CPU time that the caller has measured to a job.
pub fn record_cpu_time(name: &'static str, used: Duration) {
    *CPU_TIMES.lock().entry(name).or_default() += used;
}

/// Charges the CPU time of `work` to a job, except for tasks that it spawns.
pub async fn meter<T>(name: &'static str, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| meter_blocking(name, || work.as_mut().poll(context))).await
}

/// Like [`meter`], for a closure. Within another job, the time is charged to that one.
pub fn meter_blocking<T>(name: &'static str, work: impl FnOnce() -> T) -> T {
    if CURRENT_JOB.get().is_some() {
        return work();
    }
    CURRENT_JOB.set(Some(name));
    let _charge = Charge(name, thread_cpu_time());
    work()
}

/// Like tokio's function. If the caller is metered, so is `run`.
pub fn spawn_blocking<T: Send + 'static>(
    run: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let job = CURRENT_JOB.get();
    tokio::task::spawn_blocking(move || match job {
        Some(name) => meter_blocking(name, run),
        None => run(),
    })
}

/// Job and clock reading at the start of a measurement. Dropping it, also in a panic, ends that.
struct Charge(&'static str, Duration);

impl Drop for Charge {
    fn drop(&mut self) {
        CURRENT_JOB.set(None);
        record_cpu_time(self.0, thread_cpu_time().saturating_sub(self.1));
    }
}

/// CPU time that the current thread has used.
pub fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ShutdownSignal, Supervisor, catch_panic};

    const WORK: Duration = Duration::from_millis(5);

    fn compute() {
        let started = thread_cpu_time();
        while thread_cpu_time() - started < WORK {}
    }

    #[tokio::test]
    async fn job_is_charged_for_its_polls_and_its_blocking_work() {
        let (done, mut is_done) = tokio::sync::mpsc::unbounded_channel::<()>();
        let mut jobs = Supervisor::new(ShutdownSignal::never());
        jobs.spawn("computes", done, |done| {
            Box::pin(async move {
                compute();
                spawn_blocking(compute).await.unwrap();
                done.send(()).unwrap();
                std::future::pending::<()>().await;
            })
        });
        is_done.recv().await.unwrap();
        assert!(cpu_times()["computes"] >= 2 * WORK);
    }

    #[tokio::test]
    async fn metering_ends_with_a_panic_and_does_not_nest() {
        let work = async { meter_blocking("inner", || panic!("injected fault")) };
        let crashed: Option<()> = catch_panic("outer", meter("outer", work)).await;
        assert_eq!(crashed, None);
        assert!(cpu_times().contains_key("outer") && !cpu_times().contains_key("inner"));
        assert_eq!(spawn_blocking(|| CURRENT_JOB.get()).await.unwrap(), None);
    }
}
