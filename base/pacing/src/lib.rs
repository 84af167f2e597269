//! Limits on the pace of work: [`Backoff`] for retries, [`BytePacer`] for bulk transfers, and
//! [`LogLimiter`] for repeated log lines.
//!
//! *Architecture Invariant:* this crate spawns no task and draws no random number, so simulations
//! that use it stay repeatable.

mod backoff;
mod byte_pacer;
mod log_limiter;

pub use backoff::Backoff;
pub use byte_pacer::BytePacer;
pub use log_limiter::LogLimiter;
