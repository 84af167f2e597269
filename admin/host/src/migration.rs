//! Interface to the migration service.

use futures::future::BoxFuture;
use mailrook_admin_api::{AdminReply, AdminRequest};
use mailrook_types::{AccountId, Address};

use crate::AdminError;

/// Interface to the cluster's account migration service.
pub trait MigrationHost: Send + Sync + 'static {
    /// Handles one of the `migration-…` requests.
    fn handle(&self, request: AdminRequest) -> BoxFuture<'_, Result<AdminReply, AdminError>>;
    /// True if the account has a migration that has not ended.
    fn is_migrating(&self, account: AccountId) -> BoxFuture<'_, Result<bool, AdminError>>;
    /// True if the account has been cut over, and its migration has not ended.
    fn is_cut_over(&self, account: AccountId) -> BoxFuture<'_, Result<bool, AdminError>>;
    /// Returns an account whose migration from this back end has not ended, if there is one.
    fn migrating_from(&self, backend: String)
    -> BoxFuture<'_, Result<Option<Address>, AdminError>>;
    /// Deletes the migration of a removed account, with its password.
    fn forget(&self, account: AccountId) -> BoxFuture<'_, Result<(), AdminError>>;
}
