//! Bounds on the mail that is held as undeliverable.
//!
//! [`HeldMailSweep`] deletes such mail after 30 days, and unauthenticated mail sooner if
//! there is too much. If that is not enough, it publishes the failing addresses, for which
//! [`FailingTargets`] has new mail deferred.

mod expiry;
mod failing_targets;
#[cfg(test)]
mod tests;

pub use expiry::{
    HeldMailSweep, UNDELIVERABLE_EXPIRY_TICK, UNDELIVERABLE_JOB_OVERHEAD, UNDELIVERABLE_RETENTION,
};
pub use failing_targets::{FailingTargets, FullStore};
