//! Moves of table slots and accounts during use, with movers that die at any step.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod accounts;
#[path = "../../../../cluster/src/node/tests/closing.rs"]
mod closing;
mod damage;
mod edges;
mod instructions;
mod recovery;
mod rig;
mod slots;
