//! Interface to the cold tier.

use futures::future::BoxFuture;
use mailrook_admin_api::ColdStatus;

use crate::AdminError;

/// Cold tier operations of the running server.
pub trait ColdHost: Send + Sync + 'static {
    /// Collects the reports of the shards' leaders.
    fn status(&self) -> BoxFuture<'_, ColdStatus>;
    /// Starts or cancels a recall.
    fn recall(&self, is_recalling: bool) -> BoxFuture<'_, Result<(), AdminError>>;
}
