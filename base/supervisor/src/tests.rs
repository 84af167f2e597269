//! All tests share the process's job table, so each uses its own job names.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use crate::{
    status::{CRASH_REPORTED_FOR, FAILING_MAX},
    *,
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn status(name: &str) -> (u64, Option<JobProblem>) {
    let job = job_statuses().into_iter().find(|job| job.name == name);
    job.map(|job| (job.crashes, job.problem)).unwrap()
}

fn supervisor() -> Supervisor {
    Supervisor::new(ShutdownSignal::never())
}

#[tokio::test(start_paused = true)]
async fn panicked_job_restarts_and_is_reported_for_an_hour() {
    let (mut jobs, runs) = (supervisor(), Arc::new(AtomicU32::new(0)));
    jobs.spawn("panics-once", Arc::clone(&runs), |runs| {
        assert!(runs.fetch_add(1, SeqCst) > 0, "first run");
        Box::pin(pending())
    });
    jobs.spawn("neighbour", (), |()| Box::pin(pending()));
    sleep(2 * SECOND).await;
    assert_eq!(runs.load(SeqCst), 2);
    assert_eq!(status("panics-once"), (1, Some(JobProblem::Crashed)));
    assert_eq!(status("neighbour"), (0, None));
    sleep(CRASH_REPORTED_FOR).await;
    assert_eq!(status("panics-once"), (1, None));
}

#[tokio::test(start_paused = true)]
async fn early_return_restarts_with_backoff_that_a_long_run_resets() {
    let (mut jobs, starts) = (supervisor(), Arc::new(Mutex::new(Vec::new())));
    let context = (Instant::now(), Arc::clone(&starts));
    jobs.spawn("returns", context, |(begin, starts)| {
        let second = begin.elapsed().as_secs();
        starts.lock().push(second);
        Box::pin(sleep(MINUTE * u32::from(second == 7)))
    });
    sleep(71 * SECOND).await;
    assert_eq!(*starts.lock(), [0, 1, 3, 7, 68, 70]);
    assert_eq!(status("returns"), (6, Some(JobProblem::Crashed)));
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_only_for_graceful_jobs() {
    let (trigger, shutdown) = ShutdownTrigger::new();
    let mut jobs = Supervisor::new(shutdown);
    jobs.spawn("cancelled", (), |()| Box::pin(pending()));
    jobs.spawn("in-backoff", (), |()| panic!("always"));
    jobs.spawn_graceful("graceful", (), |(), mut shutdown| {
        Box::pin(async move {
            shutdown.wait_for_request().await;
            sleep(3 * SECOND).await;
        })
    });
    sleep(10 * MINUTE).await;
    let requested = Instant::now();
    trigger.shut_down();
    jobs.join().await;
    assert_eq!(requested.elapsed(), 3 * SECOND);
    assert_eq!([status("cancelled"), status("graceful")], [(0, None); 2]);
}

#[tokio::test(start_paused = true)]
async fn lasting_errors_are_a_problem_until_a_run_succeeds() {
    let (mut jobs, fails) = (supervisor(), Arc::new(AtomicBool::new(true)));
    jobs.spawn_periodic("errs", Schedule::every(MINUTE), Arc::clone(&fails), |fails| {
        Box::pin(async { if fails.load(SeqCst) { Err("no leader") } else { Ok(()) } })
    });
    sleep(FAILING_MAX + SECOND).await;
    assert_eq!(status("errs"), (0, None));
    sleep(MINUTE).await;
    assert_eq!(status("errs"), (0, Some(JobProblem::Failing)));
    fails.store(false, SeqCst);
    sleep(MINUTE).await;
    assert_eq!(status("errs"), (0, None));
}

#[tokio::test(start_paused = true)]
async fn crash_of_a_daily_job_is_reported_until_its_next_success() {
    let (mut jobs, day) = (supervisor(), 24 * 60 * MINUTE);
    jobs.spawn_periodic("daily", Schedule::every(day), AtomicU32::new(0), |runs| {
        assert!(runs.fetch_add(1, SeqCst) > 0, "first run");
        Box::pin(async { Ok::<(), &str>(()) })
    });
    sleep(2 * day - MINUTE).await;
    assert_eq!(status("daily"), (1, Some(JobProblem::Crashed)));
    sleep(2 * MINUTE).await;
    assert_eq!(status("daily"), (1, None));
}

#[tokio::test(start_paused = true)]
async fn lost_leadership_skips_runs_and_resets_state_and_errors() {
    let (mut jobs, begin) = (supervisor(), Instant::now());
    let leads = move || begin.elapsed() != 20 * MINUTE;
    let schedule = Schedule::every(MINUTE).only_if(leads);
    let seen = Arc::new(AtomicU32::new(0));
    jobs.spawn_stateful("leads", schedule, Arc::clone(&seen), |seen, runs: &mut u32| {
        *runs += 1;
        seen.store(*runs, SeqCst);
        Box::pin(async { Some(Err("failed")) })
    });
    sleep(19 * MINUTE + SECOND).await;
    assert_eq!(status("leads").1, Some(JobProblem::Failing));
    sleep(MINUTE).await;
    assert_eq!((seen.load(SeqCst), status("leads").1), (19, None));
    sleep(MINUTE).await;
    assert_eq!(seen.load(SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn library_task_keeps_its_queue_across_a_panic() {
    let (sender, receiver) = mpsc::unbounded_channel();
    for item in [1, 0, 2] {
        sender.send(item).unwrap();
    }
    drop(sender);
    let task = tokio::spawn(async move {
        let (receiver, sum) = (tokio::sync::Mutex::new(receiver), AtomicU32::new(0));
        supervise("worker", || async {
            let mut receiver = receiver.lock().await;
            while let Some(item) = receiver.recv().await {
                sum.fetch_add(10 / item, SeqCst);
            }
        })
        .await;
        sum.into_inner()
    });
    assert_eq!(task.await.unwrap(), 15);
    assert_eq!(status("worker"), (1, Some(JobProblem::Crashed)));
}

#[test]
fn thread_restarts_until_it_must_exit() {
    let mut delays = Vec::new();
    let wait = |delay: Duration| {
        delays.push(delay.as_secs());
        delays.len() < 3
    };
    supervise_blocking("thread", || panic!("always"), wait);
    assert_eq!((delays, status("thread").0), (vec![1, 2, 4], 3));
}
