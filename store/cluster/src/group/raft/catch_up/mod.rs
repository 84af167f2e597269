//! Incremental catch-up for a replica that needs entries which the leader has already purged. The
//! cost is proportional to the data that it missed.
//!
//! The replica creates a checkpoint of its own state, the *staging store*, and reconciles it range
//! by range with a checkpoint of the leader's state. The result is installed as a snapshot. Any
//! store is a valid starting point, so after a lost connection, a restart or a leader change, the
//! transfer resumes simply by starting over from the staging store.
//!
//! [`protocol`] defines the messages. [`sender`] and [`source`] implement the leader's side, and
//! [`receiver`] and [`reconciler`] the replica's side. See `docs/design/consensus.md`.

mod channel;
mod log_pins;
mod progress;
mod protocol;
mod receiver;
mod reconciler;
mod sender;
mod source;
#[cfg(test)]
mod tests;
mod traffic;
mod urgency;

pub(crate) use log_pins::{LogPins, pinned_log_bytes_max};
pub(super) use progress::CatchUpProgress;
pub use progress::CatchUpStatus;
pub(crate) use progress::SpaceShortage;
pub(crate) use protocol::{PROBE, VERSION};
pub(super) use sender::{probe, send_differences};
pub(crate) use traffic::CatchUpTraffic;
pub(super) use urgency::CommitMonitor;
