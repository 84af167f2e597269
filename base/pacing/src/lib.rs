//! Limits on the pace of work: [`Backoff`] for retries, [`BytePacer`] for bulk transfers,
//! [`FairQueue`] for contended resources, and [`LogLimiter`] for repeated log lines.
//!
//! *Architecture Invariant:* this crate spawns no task and draws no random number, so simulations
//! that use it stay repeatable.

mod backoff;
mod byte_pacer;
mod fair_queue;
mod log_limiter;
mod owner;

pub use backoff::Backoff;
pub use byte_pacer::BytePacer;
pub use fair_queue::{FairQueue, Turn};
pub use log_limiter::LogLimiter;
pub use owner::ResourceOwner;
