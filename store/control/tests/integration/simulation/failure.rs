//! Outcome of a simulation that breaks a promise.

use thiserror::Error;

/// A broken promise, with its evidence.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Failure {
    /// Something happened that must never happen.
    #[error("{0}")]
    Safety(String),
    /// Something that must happen did not happen in time.
    #[error("{0}")]
    Liveness(String),
    /// The named invariants do not hold.
    #[error("{}", describe(.0))]
    Invariants(Vec<(&'static str, Failure)>),
}

fn describe(broken: &[(&str, Failure)]) -> String {
    let lines = broken.iter().map(|(name, failure)| format!("{name}: {failure}"));
    lines.collect::<Vec<_>>().join("\n")
}
