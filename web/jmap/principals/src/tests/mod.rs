//! Calls of `alice@a.test`, over the in-memory store.

mod cost;
mod lookup;
mod methods;
mod privacy;
mod rig;
