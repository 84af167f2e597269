//! Typed access to the state that all nodes share.
//!
//! - [`Table`]: rows of a cluster-wide table, changed through a [`Change`].
//! - [`Setting`]: a value in the directory. Reads are local, and writes wait for every node.
//! - [`policies`]: the directory's policy records.
//! - [`Lease`]: a row that lets one node at a time do a job.
//! - [`ClusterBroadcast`]: small messages to all processes.
//!
//! A [`Codec`] defines the stored form of a row or setting.
//!
//! *Architecture Invariant:* this crate knows the ID of each table, but not what its rows mean.

mod change;
mod cluster_broadcast;
mod codec;
mod lease_row;
pub mod policies;
mod setting;
mod table;
pub mod table_ids;

pub use change::{Change, NotACounter, Swap};
pub use cluster_broadcast::ClusterBroadcast;
pub use codec::{Codec, DecodeError};
pub use lease_row::LeaseRow;
pub use mailrook_supervisor::lease::{
    Expiry, Lease, LeaseFormat, LeaseHolder, LeaseStore, LeaseTerms, Token,
};
pub use setting::Setting;
pub use table::{Edit, Scan, Table};

use mailrook_store_api::StoreError;

/// Maximum attempts of a read-modify-write. Each conflict means that another writer has succeeded.
pub const UPDATE_ATTEMPTS_MAX: usize = 64;

/// Row or setting as it was read, for a later compare-and-put.
pub struct Row<T> {
    /// Decoded value; `None` if it is absent.
    pub value: Option<T>,
    /// Stored bytes, to pass as `expected`. Encoding `value` again may give different bytes.
    pub stored: Option<Vec<u8>>,
}

/// Returns the error for a read-modify-write that has used up its attempts.
pub fn too_many_conflicts() -> StoreError {
    StoreError::Unavailable("too many concurrent changes of one entry".to_owned())
}
