//! The cluster's own records, tested through commands, replies and answers.

#![allow(clippy::unwrap_used, reason = "tests may")]

mod account_ids;
mod account_moves;
mod ca;
mod model;
mod nodes;
mod placement;
mod restored;
mod revocations;
mod rig;
mod second_factor;
mod settings;
mod storeless_nodes;
