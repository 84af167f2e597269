//! A node's memory: the [`sizing`] of its caches and buffers, and its pool for messages in flight.
//!
//! The pool has two partitions:
//!
//! - **Bulk** memory is for large requests. Each declares a *claim*, the most that it will need,
//!   and grows only while the rest of its claim is free. The request that grew last can therefore
//!   finish, and then the one before it (a strict form of the banker's algorithm).
//! - **Headroom** is for small requests, and for those that never wait. Nobody depends on its
//!   release, because a request that does not fit there uses bulk memory.
//!
//! An upload depends on its client, so the pool may evict it while others wait.
//!
//! **Architecture Invariant:** this crate knows no protocol, store or configuration.

mod ledger;
mod partitions;
mod pool;
pub mod sizing;
mod stall_clock;
#[cfg(test)]
mod tests;
mod upload_buffer;
mod usage;

pub use mailrook_pacing::ResourceOwner;
pub use pool::{MemoryPool, OutOfMemory, Reservation};
pub use upload_buffer::UploadBuffer;
pub use usage::{MemoryUse, PoolUsage, UseUsage};
