//! Catch-up of a replica that the leader's log no longer reaches, at the cost of what it missed.
//!
//! The replica makes a checkpoint of its own state, the *staging store*, and reconciles that with a checkpoint
//! of the leader's, range by range. The result is installed as a snapshot. Any store is a valid starting
//! point, so a transfer resumes after a broken connection, a restart or a change of leader by starting again
//! with what it has.
//!
//! [`protocol`] has the messages. [`sender`] and [`source`] are the leader's side, [`receiver`] and
//! [`reconciler`] the replica's. See `docs/design/consensus.md`.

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

pub(crate) use log_pins::{LogPins, pinned_log_bytes_max};
pub(super) use progress::CatchUpProgress;
pub use progress::CatchUpStatus;
pub(crate) use protocol::{PROBE, PROBE_REFUSAL, VERSION};
pub(super) use sender::{probe, send_differences};
pub(crate) use traffic::CatchUpTraffic;
