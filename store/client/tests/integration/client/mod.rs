//! Tests of the client with groups in its own process and on other nodes.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod account_removal;
mod append_many;
mod body_reads;
mod cached_directory;
mod cluster;
mod cold_reads;
mod delivery;
mod exactly_once;
mod expiry;
mod features;
mod keywords;
mod log_time;
mod maildrop;
mod no_op;
mod queue;
mod quota;
mod reads;
pub mod rig;
mod settings;
mod table_ranges;
mod unknown_account;
