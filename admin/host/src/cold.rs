//! Interface to the cold tier.

use futures::future::BoxFuture;
use mailrook_admin_api::ColdStatus;
use mailrook_config::Config;

use crate::AdminError;

/// Cold tier operations of the running server.
pub trait ColdHost: Send + Sync + 'static {
    /// Collects the reports of the shards' leaders.
    fn status(&self) -> BoxFuture<'_, ColdStatus>;
    /// Tries the location and credentials of `config`, unless they are in use. Except in a dry run,
    /// this initialises a new location.
    fn check_access(&self, config: &Config, dry_run: bool) -> BoxFuture<'_, Result<(), String>>;
    /// Starts or cancels a recall.
    fn recall(&self, is_recalling: bool) -> BoxFuture<'_, Result<(), AdminError>>;
}
