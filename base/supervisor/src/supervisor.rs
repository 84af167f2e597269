//! Owner of a server's background jobs.

use std::{fmt::Display, pin::Pin};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    JobProblem, Schedule, ShutdownSignal, catch_panic, meter, record_result,
    restart::{RESTART, restart_delay},
    status::{record_crash, resolve, update},
};

/// Future of one run of a job, which may borrow the job's context.
pub type JobFuture<'a, T = ()> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs each job in its own task until shutdown, and restarts a job that panics or returns early.
/// Dropping the supervisor aborts its jobs.
///
/// A job's `context` holds what the job needs. It outlives a crash, and each run borrows it.
pub struct Supervisor {
    tasks: JoinSet<()>,
    shutdown: ShutdownSignal,
}

/// A job with its context, with their types erased.
trait Job: Send + Sync {
    fn run(&self, shutdown: ShutdownSignal) -> JobFuture<'_>;
}

impl<C, F> Job for (C, F)
where
    C: Send + Sync,
    F: Fn(&C, ShutdownSignal) -> JobFuture<'_> + Send + Sync,
{
    fn run(&self, shutdown: ShutdownSignal) -> JobFuture<'_> {
        (self.1)(&self.0, shutdown)
    }
}

impl Supervisor {
    /// Creates a supervisor whose jobs stop at `shutdown`.
    pub fn new(shutdown: ShutdownSignal) -> Supervisor {
        Supervisor { tasks: JoinSet::new(), shutdown }
    }

    /// Signal at which the jobs stop.
    pub fn shutdown(&self) -> ShutdownSignal {
        self.shutdown.clone()
    }

    /// Starts a long-running job, which is cancelled at shutdown.
    pub fn spawn<C: Send + Sync + 'static>(
        &mut self,
        name: &'static str,
        context: C,
        run: fn(&C) -> JobFuture<'_>,
    ) {
        self.spawn_graceful(name, (context, run), |(context, run), shutdown| {
            until_shutdown(run(context), shutdown)
        });
    }

    /// Starts a long-running job that watches the shutdown signal itself, so that it can finish
    /// its work.
    pub fn spawn_graceful<C: Send + Sync + 'static>(
        &mut self,
        name: &'static str,
        context: C,
        run: fn(&C, ShutdownSignal) -> JobFuture<'_>,
    ) {
        self.start(name, Box::new((context, run)), None);
    }

    /// Starts a job that runs on a schedule, and is cancelled at shutdown. Its results go to
    /// [`record_result`].
    pub fn spawn_periodic<C: Send + Sync + 'static, E: Display + 'static>(
        &mut self,
        name: &'static str,
        schedule: Schedule,
        context: C,
        run: fn(&C) -> JobFuture<'_, Result<(), E>>,
    ) {
        self.spawn_stateful(name, schedule, (context, run), |(context, run), (): &mut ()| {
            let running = run(context);
            Box::pin(async move { Some(running.await) })
        });
    }

    /// Like [`Supervisor::spawn_periodic`], with state that is kept between runs. A crash or a
    /// skipped run resets the state. A run that attempted nothing returns `None`.
    pub fn spawn_stateful<C, S, E>(
        &mut self,
        name: &'static str,
        schedule: Schedule,
        context: C,
        run: StatefulRun<C, S, E>,
    ) where
        C: Send + Sync + 'static,
        S: Default + Send + 'static,
        E: Display + 'static,
    {
        let job = Periodic { name, schedule, context, run };
        self.start(name, Box::new(job), Some(JobProblem::Crashed));
    }

    /// Starts a job that owns a resource such as a socket, and so must restart itself with
    /// [`supervise`](crate::supervise). It must end at shutdown.
    pub fn spawn_once(&mut self, name: &'static str, job: JobFuture<'static>) {
        self.tasks.spawn(async move {
            catch_panic(name, job).await;
        });
    }

    /// Waits until all jobs have ended, which they do after the shutdown signal.
    pub async fn join(mut self) {
        while self.tasks.join_next().await.is_some() {}
    }

    /// Starts the restart loop. A crash leaves the problem `unresolved` until a run succeeds.
    fn start(&mut self, name: &'static str, job: Box<dyn Job>, unresolved: Option<JobProblem>) {
        let mut shutdown = self.shutdown();
        self.tasks.spawn(async move {
            let mut backoff = RESTART;
            loop {
                let started = Instant::now();
                let run = async { job.run(shutdown.clone()).await };
                let returned = meter(name, catch_panic(name, run)).await;
                if shutdown.is_requested() {
                    return;
                }
                if returned.is_some() {
                    record_crash(name, "it ended before the shutdown");
                }
                update(name, |job| job.unresolved = unresolved);
                tokio::select! {
                    () = shutdown.wait_for_request() => return,
                    () = sleep(restart_delay(&mut backoff, started)) => {}
                }
            }
        });
    }
}

type StatefulRun<C, S, E> = for<'a> fn(&'a C, &'a mut S) -> JobFuture<'a, Option<Result<(), E>>>;

struct Periodic<C, S, E> {
    name: &'static str,
    schedule: Schedule,
    context: C,
    run: StatefulRun<C, S, E>,
}

impl<C: Send + Sync, S: Default + Send, E: Display> Job for Periodic<C, S, E> {
    fn run(&self, shutdown: ShutdownSignal) -> JobFuture<'_> {
        let repeat = async move {
            let mut state = S::default();
            loop {
                if !self.schedule.tick().await {
                    // The job is another node's, and so are its failures.
                    state = S::default();
                    resolve(self.name);
                } else if let Some(result) = (self.run)(&self.context, &mut state).await {
                    record_result(self.name, result);
                }
            }
        };
        until_shutdown(Box::pin(repeat), shutdown)
    }
}

fn until_shutdown(job: JobFuture<'_>, mut shutdown: ShutdownSignal) -> JobFuture<'_> {
    Box::pin(async move {
        tokio::select! {
            () = job => {}
            () = shutdown.wait_for_request() => {}
        }
    })
}
