//! Irreversible steps that a site must not take while another history may know better.

use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::ShardId;

use crate::{Fork, SiteState};

/// Steps that the site may take now.
#[derive(Clone, Copy, Debug)]
pub struct Permissions {
    /// Erase mail, and lift legal holds from shards. An unmerged history may have legal holds, and may
    /// need packs of the cold tier.
    pub delete: bool,
    /// Reject an unknown recipient, or give its mail to the catch-all. An unmerged directory may have it,
    /// and so may a backup that has not been checked since a node's start.
    pub reject: bool,
    /// Send queued mail, and delete packs. A clone shares both with its original.
    pub send: bool,
}

impl Permissions {
    /// Reads the permissions.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn read(directory: &dyn AccountDirectory) -> Result<Permissions, StoreError> {
        Permissions::with_state(directory, &SiteState::read(directory).await?).await
    }

    pub(crate) async fn with_state(
        directory: &dyn AccountDirectory,
        state: &SiteState,
    ) -> Result<Permissions, StoreError> {
        let forks = Fork::list(directory).await?;
        let has_directory = |fork: &Fork| match fork {
            Fork::Backup(history) => history.forks.contains_key(&ShardId::META),
            Fork::Node { .. } | Fork::Superseded(_) => true,
        };
        Ok(Permissions {
            delete: forks.is_empty(),
            reject: !forks.iter().any(has_directory) && !state.is_unchecked(),
            send: !state.is_clone,
        })
    }
}
