//! Result of one run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::checker::Violation;

/// Result of one run. A seed always gives the same.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub violations: Vec<Violation>,
    /// Actions that succeeded, faults, commands of the operator, exceptions and the servers' warnings.
    pub reached: BTreeMap<String, u64>,
    /// Events with their operands and results.
    pub story: Vec<String>,
    pub simulated_seconds: u64,
    /// Number of context switches, and a digest of their order and times.
    pub schedule: (u64, u64),
}
