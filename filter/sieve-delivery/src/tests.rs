//! Deliveries through scripts, on the in-memory store.

mod actions;
mod exactly_once;
mod rig;
