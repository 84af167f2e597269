//! Tests over the shard's real state machine, in memory.

mod cold;
mod jobs;
mod model;
mod rig;
