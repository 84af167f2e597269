//! Supervision of background jobs: a job that panics is logged, reported and restarted.
//!
//! A server starts its jobs through a [`Supervisor`], which also stops them at shutdown. A library
//! that owns a task wraps the task's body in [`supervise`]. Both record failures in one table per
//! process, like the log, and [`job_statuses`] reads it.
//!
//! A [`lease`] lets one node at a time do a job.
//!
//! A restarted job finds whatever the panic left behind. It should build its working state anew in
//! each run, and release flags and registrations in `Drop`.
//!
//! *Architecture Invariant:* this crate knows no specific job and no cluster; the caller decides
//! which node leads.

mod cpu_time;
pub mod lease;
mod restart;
mod schedule;
mod shutdown;
mod status;
mod supervisor;
#[cfg(test)]
mod tests;

pub use cpu_time::{
    cpu_times, meter, meter_blocking, record_cpu_time, spawn_blocking, thread_cpu_time,
};
pub use restart::{catch_panic, supervise, supervise_blocking};
pub use schedule::Schedule;
pub use shutdown::{ShutdownSignal, ShutdownTrigger};
pub use status::{JobProblem, JobStatus, LOG_TARGET, job_statuses, record_result};
pub use supervisor::{JobFuture, Supervisor};
