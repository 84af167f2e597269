//! Errors of a survival run.

use std::fmt;

/// Reason why a run failed, with its evidence.
#[derive(Debug)]
pub enum Failure {
    /// A client observed something that must never happen.
    Safety(String),
    /// A client was not served in time.
    Liveness(String),
    /// A failure during the described step.
    During(String, Box<Failure>),
}

impl Failure {
    /// Adds the step during which the failure occurred.
    pub fn during(self, step: String) -> Failure {
        Failure::During(step, Box::new(self))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Safety(evidence) | Failure::Liveness(evidence) => f.write_str(evidence),
            Failure::During(step, failure) => write!(f, "{step}: {failure}"),
        }
    }
}
