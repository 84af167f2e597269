//! Tests of the founding protocol and the secret.

mod decisions;
mod secrets;
mod simulation;

use crate::decision::{EmptyState, FoundingId};

/// State of the empty founder `at`, of `count`. Its address is its number.
fn empty(at: usize, count: usize, commitment: Option<FoundingId>) -> EmptyState {
    EmptyState {
        process: at as u64,
        name: format!("n{at}"),
        founders: (0..count).map(|at| at.to_string()).collect(),
        veto: None,
        commitment,
    }
}
