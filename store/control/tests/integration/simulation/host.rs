//! Machine with a runtime and a clock of its own, which runs step by step.
//!
//! All hosts run on one thread, one after the other, each up to the same moment of simulated time. Steps are no longer
//! than the fastest message, so that no host hears from another's future.

use std::{cell::Cell, fmt, future::Future, time::Duration};

use mailrook_types::NodeId;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    time::Instant,
};
use tracing_subscriber::fmt::{format::Writer, time::FormatTime};

thread_local! {
    /// Running node, and the moment up to which it runs.
    static RUNNING: Cell<Option<(NodeId, u64)>> = const { Cell::new(None) };
}

/// Prints simulated time in logs.
pub struct Moment;

impl FormatTime for Moment {
    fn format_time(&self, w: &mut Writer<'_>) -> fmt::Result {
        match RUNNING.get() {
            Some((node, ms)) => write!(w, "{ms} ms, {node}:"),
            None => Ok(()),
        }
    }
}

/// Simulated machine. Dropping it ends all its tasks, as a process's end does.
pub struct Host {
    node: NodeId,
    runtime: Runtime,
    started: Instant,
    /// Simulated time of its start.
    began_ms: u64,
}

impl Host {
    /// Starts the machine at this simulated time.
    pub fn start(node: NodeId, now_ms: u64) -> Host {
        let mut builder = Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        let started = runtime.block_on(async { Instant::now() });
        Host { node, runtime, started, began_ms: now_ms }
    }

    /// Handle for tasks from elsewhere.
    pub fn handle(&self) -> Handle {
        self.runtime.handle().clone()
    }

    /// Starts a task.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Runs the tasks up to this simulated time.
    pub fn run_until(&self, now_ms: u64) {
        let end = self.started + Duration::from_millis(now_ms - self.began_ms);
        RUNNING.set(Some((self.node, now_ms)));
        // Created on the runtime, whose clock it uses.
        self.runtime.block_on(async { tokio::time::sleep_until(end).await });
        RUNNING.set(None);
    }

    /// Advances to this time without running tasks, as after a pause: then all timers are late.
    pub fn resume_at(&self, now_ms: u64) {
        let end = self.started + Duration::from_millis(now_ms - self.began_ms);
        self.runtime.block_on(async {
            let late = end.saturating_duration_since(Instant::now());
            tokio::time::advance(late).await;
        });
    }
}
