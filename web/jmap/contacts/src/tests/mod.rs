//! The methods over the in-memory store.

mod cards;
mod queries;
mod rig;
mod sync;
