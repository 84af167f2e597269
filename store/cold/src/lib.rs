//! Packs of the cold tier, and reads from them.
//!
//! The tier is not trusted. Each part is encrypted under its own key, which only its record holds,
//! and is checked against its digest. A failed read is always temporary, and never damage.
//!
//! *Architecture Invariant:* this crate knows neither S3 nor files, and never decides what is stored
//! or deleted.

mod pack;
mod reader;
mod view;

use std::ops::Range;

use bytes::Bytes;
use mailrook_kv::KvError;
use mailrook_mailbox::PackId;
use mailrook_store_api::StoreError;

pub use self::{
    pack::{PackBuilder, check_header, open_part, read_parts},
    reader::{ColdReader, ReadFailure, ReadTotals},
    view::ColdView,
};

/// Storage of packs, which all nodes share. Calls block, and may come from many threads.
pub trait PackStore: Send + Sync {
    /// Reads exactly this range of a pack. A shorter pack is [`TierError::Wrong`].
    fn read(&self, pack: PackId, range: Range<u64>) -> Result<Vec<u8>, TierError>;

    /// Creates a pack atomically. It is durable when this returns.
    fn write(&self, pack: PackId, content: Bytes) -> Result<(), TierError>;

    /// Removes a pack if it exists.
    fn remove(&self, pack: PackId) -> Result<(), TierError>;

    /// Lists the names and lengths of the files in a [directory](PackId::directory), which need not
    /// exist.
    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, TierError>;

    /// Lists the directories of packs, of all clusters.
    fn directories(&self) -> Result<Vec<String>, TierError>;
}

/// Failure of the cold tier.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TierError {
    /// This node has no [`PackStore`].
    #[error("cold.to is not set")]
    NotConfigured,
    /// The storage did not respond, or refused the request.
    #[error("{0}")]
    Unavailable(String),
    /// The storage says that the pack does not exist.
    #[error("pack {0} is missing")]
    Missing(PackId),
    /// The pack is too short, or its bytes fail their check.
    #[error("pack {0} has the wrong content")]
    Wrong(PackId),
}

impl TierError {
    /// Pack that is at fault, as opposed to the storage as a whole.
    pub fn pack(&self) -> Option<PackId> {
        match self {
            TierError::Missing(pack) | TierError::Wrong(pack) => Some(*pack),
            TierError::NotConfigured | TierError::Unavailable(_) => None,
        }
    }
}

impl From<TierError> for StoreError {
    /// Leaves out the cause, which names the bucket and may reach a user. `status` shows it.
    fn from(_: TierError) -> StoreError {
        StoreError::Unavailable(StoreError::COLD_TIER.to_owned())
    }
}

impl From<TierError> for KvError {
    fn from(error: TierError) -> KvError {
        KvError::Engine(format!("cannot read from the cold tier: {error}"))
    }
}

#[cfg(test)]
mod tests;
