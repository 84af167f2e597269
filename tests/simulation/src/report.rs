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

/// Returns the start of a log line or problem, without its fields, numbers and node names.
pub fn fixed_words(text: &str) -> String {
    let words = text.split(' ').take_while(|word| !word.contains('='));
    let words = words.filter(|word| !word.contains(|it: char| it.is_ascii_digit()));
    Vec::from_iter(words.take(12)).join(" ")
}
